//! The part of JSONPath's filters that Ottla supports in Strimzi's `oauth.custom.claim.check`.

use serde_json::Value;

use super::claim_path::{ClaimPath, split_quoted};
use super::jwt::Members;

/// Conditions that a token's claims must all meet. The default has none.
#[derive(Clone, Debug, Default)]
pub struct ClaimCheck(Vec<Condition>);

#[derive(Clone, Debug)]
enum Condition {
    /// `@.a.b`, which `null` does not meet.
    Exists(ClaimPath),
    /// `@.a.b == 'text'`
    Equals(ClaimPath, String),
    /// `'text' in @.a.b`
    Contains(ClaimPath, String),
}

impl ClaimCheck {
    /// Parses an expression. The error does not quote it.
    pub fn parse(mut text: &str) -> Result<Self, &'static str> {
        const SUPPORTED: &str = "only @.a.b, @.a.b == 'text' and 'text' in @.a.b are supported, joined by &&";
        let mut conditions = Vec::new();
        loop {
            let (condition, rest) = split_condition(text.trim()).ok_or(SUPPORTED)?;
            conditions.push(condition);
            if rest.is_empty() {
                return Ok(Self(conditions));
            }
            text = rest.trim_start().strip_prefix("&&").ok_or(SUPPORTED)?;
        }
    }

    /// Returns the claim of the first condition that is not met.
    pub(super) fn failed_claim(&self, claims: &Members) -> Option<&ClaimPath> {
        self.0.iter().find_map(|condition| {
            let (Condition::Exists(path) | Condition::Equals(path, _) | Condition::Contains(path, _)) =
                condition;
            let is_met = match (condition, path.find(claims)) {
                (Condition::Exists(_), Ok(Some(value))) => !value.is_null(),
                (Condition::Equals(_, text), Ok(Some(value))) => is_equal(value, text),
                (Condition::Contains(_, text), Ok(Some(Value::Array(all)))) => {
                    all.iter().any(|it| is_equal(it, text))
                }
                _ => false,
            };
            (!is_met).then_some(path)
        })
    }
}

/// As in Strimzi, a number equals its digits.
fn is_equal(value: &Value, text: &str) -> bool {
    match value {
        Value::Number(number) => number.to_string() == text,
        value => value.as_str() == Some(text),
    }
}

fn split_condition(text: &str) -> Option<(Condition, &str)> {
    if let Some((element, rest)) = split_quoted(text) {
        let (path, rest) = split_path(rest.trim_start().strip_prefix("in ")?.trim_start())?;
        return Some((Condition::Contains(path, element.to_owned()), rest));
    }
    let (path, rest) = split_path(text)?;
    let Some(rest) = rest.trim_start().strip_prefix("==") else {
        return Some((Condition::Exists(path), rest));
    };
    let (value, rest) = split_quoted(rest.trim_start())?;
    Some((Condition::Equals(path, value.to_owned()), rest))
}

fn split_path(text: &str) -> Option<(ClaimPath, &str)> {
    let text = text.strip_prefix("@.")?;
    let end = text.find(|c: char| !c.is_alphanumeric() && !"._-:".contains(c));
    let (path, rest) = text.split_at(end.unwrap_or(text.len()));
    let names: Vec<_> = path.split('.').map(str::to_owned).collect();
    (!names.iter().any(String::is_empty)).then_some((ClaimPath { names, has_brackets: true }, rest))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_condition_must_hold() {
        let check = ClaimCheck::parse(" @.a.b=='x && y'&& 'ops' in @.roles ").unwrap();
        let failed = |claims| check.failed_claim(&Members::of(claims)).map(ToString::to_string);
        assert_eq!(failed(json!({"a": {"b": "x && y"}, "roles": ["dev", "ops"]})), None);
        assert_eq!(failed(json!({"a": {"b": "x && y"}, "roles": "ops"})).unwrap(), "['roles']");
        assert_eq!(failed(json!({"a": "x && y", "roles": ["ops"]})).unwrap(), "['a'].['b']");
    }

    #[test]
    fn bare_path_tests_that_a_claim_exists() {
        let check = ClaimCheck::parse("@.typ && @.a.b").unwrap();
        let is_met = |claims| check.failed_claim(&Members::of(claims)).is_none();
        assert!(is_met(json!({"typ": "", "a": {"b": 0}})));
        assert!(!is_met(json!({"typ": null, "a": {"b": 0}})) && !is_met(json!({"typ": "x", "a": {}})));
    }

    #[test]
    fn any_other_expression_is_rejected() {
        let others = "; @.a @.b; @.a != 'x'; @.a == 'x' || @.b == 'y'; @.a == 1; @.a == 'x' &&; !(@.a == 'x'); \
                      @..a == 'x'; @.* == 'x'; 'x' nin @.a; @.a in ['x']; @.a =~ /x/; @.a == 'x\\'; 'x' in @.a[0]";
        for text in others.split(';') {
            assert!(ClaimCheck::parse(text).is_err(), "{text}");
        }
    }
}
