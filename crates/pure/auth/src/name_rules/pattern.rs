//! Regular expressions that match and replace like Java's, because ACLs name the results.

use ottla_patterns::{Budget, Captures, Dialect, OverBudget, Pattern, match_budget};

use super::RuleError;

/// A compiled `java.util.regex` pattern.
#[derive(Clone, Debug)]
pub struct JavaPattern(Pattern);

/// How many matches to replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Matches {
    First,
    All,
}

impl JavaPattern {
    /// Compiles a pattern in Java's syntax, including look-around and backreferences.
    pub fn new(java: &str) -> Result<Self, RuleError> {
        let invalid = |error| RuleError(format!("invalid regular expression {java}: {error}"));
        Pattern::new(java, Dialect::Java).map(Self).map_err(invalid)
    }

    /// Returns whether the pattern matches all of `text`.
    pub fn matches(&self, text: &str) -> Result<bool, RuleError> {
        self.0.matches_name(text).map_err(|cause| self.failed(cause))
    }

    /// Returns the parts of `text` between the matches, including empty ones.
    pub fn split<'a>(&self, text: &'a str) -> Result<Vec<&'a str>, RuleError> {
        let (mut parts, mut copied, budget) = (Vec::new(), 0, match_budget(text.len()));
        for found in self.find_all(text, &budget) {
            let found = found?.range();
            // An empty match directly after another one separates nothing.
            if parts.is_empty() || found.end > copied {
                parts.push(&text[copied..found.start]);
                copied = found.end;
            }
        }
        parts.push(&text[copied..]);
        Ok(parts)
    }

    /// Replaces matches by `replacement`.
    pub(super) fn replace(
        &self,
        text: &str,
        replacement: &str,
        matches: Matches,
    ) -> Result<String, RuleError> {
        let (mut result, mut copied, budget) = (String::new(), 0, match_budget(text.len()));
        for found in self.find_all(text, &budget).take(if matches == Matches::First { 1 } else { usize::MAX })
        {
            let found = found?;
            result.push_str(&text[copied..found.range().start]);
            let group = |number| found.group(number).map(|range| &text[range]);
            expand(replacement, &self.0, group, &mut result).ok_or_else(|| {
                RuleError(format!("invalid group reference in the replacement {replacement}"))
            })?;
            copied = found.range().end;
        }
        Ok(result + &text[copied..])
    }

    /// Returns the matches. As in Java, an empty match may directly follow another match.
    fn find_all(&self, text: &str, budget: &Budget) -> impl Iterator<Item = Result<Captures, RuleError>> {
        let mut from = Some(0);
        std::iter::from_fn(move || {
            let found = self.0.find(text, from.take()?, budget).transpose()?;
            from = found.as_ref().ok().map(Captures::range).and_then(|range| match range.is_empty() {
                true => text[range.end..].chars().next().map(|it| range.end + it.len_utf8()),
                false => Some(range.end),
            });
            Some(found.map_err(|cause| self.failed(cause)))
        })
    }

    fn failed(&self, cause: OverBudget) -> RuleError {
        RuleError(format!("cannot evaluate the regular expression {}: {cause}", self.0.as_str()))
    }
}

/// Appends `replacement` with `$n` and `${name}` replaced. The number of a group that does not exist stays as it is.
fn expand<'a>(
    replacement: &str,
    pattern: &Pattern,
    group: impl Fn(usize) -> Option<&'a str>,
    result: &mut String,
) -> Option<()> {
    let mut chars = replacement.chars().peekable();
    while let Some(next) = chars.next() {
        match next {
            '\\' => result.push(chars.next()?),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                result.push_str(pattern.group_named(&name).and_then(&group).unwrap_or_default());
            }
            '$' => {
                let digit = |c: &char| c.to_digit(10).map(|digit| digit as usize);
                let mut number = digit(&chars.next()?)?;
                while let Some(more) =
                    chars.peek().and_then(digit).filter(|d| number * 10 + d < pattern.groups())
                {
                    number = number * 10 + more;
                    chars.next();
                }
                match group(number) {
                    Some(text) => result.push_str(text),
                    None if number < pattern.groups() => {}
                    None if pattern.groups() > 1 => result.push_str(&format!("${number}")),
                    None => return None,
                }
            }
            _ => result.push(next),
        }
    }
    Some(())
}
