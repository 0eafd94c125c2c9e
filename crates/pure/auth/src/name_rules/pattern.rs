//! Regular expressions that match and replace like Java's, because ACLs name the results.

use fancy_regex::{Captures, Regex};

use super::RuleError;

/// A compiled `java.util.regex` pattern.
#[derive(Clone, Debug)]
pub struct Pattern {
    anywhere: Regex,
    whole: Regex,
}

/// How many matches to replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Matches {
    First,
    All,
}

impl Pattern {
    /// Compiles a pattern in Java's syntax, including look-around and backreferences.
    pub fn new(java: &str) -> Result<Self, RuleError> {
        let compile = |pattern: &str| {
            Regex::new(pattern)
                .map_err(|error| RuleError(format!("invalid regular expression {java}: {error}")))
        };
        let pattern = translate(java);
        Ok(Self { anywhere: compile(&pattern)?, whole: compile(&format!(r"\A(?:{pattern})\z"))? })
    }

    /// Returns whether the pattern matches all of `text`.
    pub fn matches(&self, text: &str) -> Result<bool, RuleError> {
        self.whole.is_match(text).map_err(|error| self.failed(&error))
    }

    /// Returns the parts of `text` between the matches, including empty ones.
    pub fn split<'a>(&self, text: &'a str) -> Result<Vec<&'a str>, RuleError> {
        self.anywhere.split(text).map(|part| part.map_err(|error| self.failed(&error))).collect()
    }

    /// Replaces matches by `replacement`. As in Java, an empty match may directly follow another match.
    pub(super) fn replace(
        &self,
        text: &str,
        replacement: &str,
        matches: Matches,
    ) -> Result<String, RuleError> {
        let mut result = String::new();
        let (mut copied, mut from) = (0, 0);
        while let Some(groups) = self.anywhere.captures_from_pos(text, from).map_err(|e| self.failed(&e))? {
            let Some(found) = groups.get(0) else { break };
            // `\K` in a look-behind can move the start into the previous match.
            result.push_str(text.get(copied..found.start()).ok_or_else(|| {
                RuleError(format!(
                    "the regular expression {} has overlapping matches",
                    self.anywhere.as_str()
                ))
            })?);
            expand(replacement, &groups, &mut result).ok_or_else(|| {
                RuleError(format!("invalid group reference in the replacement {replacement}"))
            })?;
            (copied, from) = (found.end(), found.end());
            if found.range().is_empty() {
                from += text[from..].chars().next().map_or(1, char::len_utf8);
            }
            if matches == Matches::First || from > text.len() {
                break;
            }
        }
        Ok(result + &text[copied..])
    }

    fn failed(&self, error: &fancy_regex::Error) -> RuleError {
        RuleError(format!("cannot evaluate the regular expression {}: {error}", self.anywhere.as_str()))
    }
}

/// Rewrites the escapes that mean something else here: Java's classes are ASCII only, and `\Q…\E` quotes.
fn translate(java: &str) -> String {
    const POSIX: [&str; 12] = [
        "Alnum", "Alpha", "ASCII", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
        "Upper",
    ];
    let mut pattern = String::new();
    let mut rest = java;
    while let Some((before, after)) = rest.split_once('\\') {
        pattern.push_str(before);
        let mut chars = after.chars();
        let Some(escaped) = chars.next() else { return pattern + "\\" };
        rest = chars.as_str();
        let class = match escaped {
            'd' | 'D' => "digit",
            's' | 'S' => "space",
            'w' | 'W' => "word",
            'p' | 'P' => match rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
                Some((name, tail)) if POSIX.contains(&name) => {
                    rest = tail;
                    name
                }
                _ => "",
            },
            _ => "",
        };
        match escaped {
            _ if !class.is_empty() => {
                let negation = if escaped.is_uppercase() { "^" } else { "" };
                pattern.push_str(&format!("[{negation}[:{}:]]", class.to_lowercase()));
            }
            'Q' => {
                let (literal, tail) = rest.split_once("\\E").unwrap_or((rest, ""));
                pattern.push_str(&fancy_regex::escape(literal));
                rest = tail;
            }
            '<' | '>' => pattern.push(escaped),
            _ => pattern.extend(['\\', escaped]),
        }
    }
    pattern + rest
}

/// Appends `replacement` with `$n` and `${name}` replaced. The number of a group that does not exist stays as it is.
fn expand(replacement: &str, groups: &Captures<'_, str>, result: &mut String) -> Option<()> {
    let mut chars = replacement.chars().peekable();
    while let Some(next) = chars.next() {
        match next {
            '\\' => result.push(chars.next()?),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                result.push_str(groups.name(&name).map_or("", |group| group.as_str()));
            }
            '$' => {
                let digit = |c: &char| c.to_digit(10).map(|digit| digit as usize);
                let mut number = digit(&chars.next()?)?;
                while let Some(more) = chars.peek().and_then(digit).filter(|d| number * 10 + d < groups.len())
                {
                    number = number * 10 + more;
                    chars.next();
                }
                match groups.get(number) {
                    Some(group) => result.push_str(group.as_str()),
                    None if number < groups.len() => {}
                    None if groups.len() > 1 => result.push_str(&format!("${number}")),
                    None => return None,
                }
            }
            _ => result.push(next),
        }
    }
    Some(())
}
