//! The place of a claim in a token: a top-level name, or a path into nested objects.

use std::fmt;

use serde_json::Value;

use super::jwt::Members;

/// A claim, written as a name such as `groups` or as a path such as `['realm_access'].['roles']`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimPath {
    /// The outermost name comes first. There is at least one.
    pub(super) names: Vec<String>,
    /// Whether it was written as a path.
    pub(super) has_brackets: bool,
}

/// A part of a path whose value exists but is not an object.
pub(super) struct NotAnObject;

impl ClaimPath {
    /// Parses a name or a path. A dot in a name has no special meaning. The error does not quote the text.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "expected the name of a claim, or a path with quotes such as ['a'].['b']";
        let mut rest = text.trim();
        // As a name, a JSONPath would match no claim, and nothing would show the mistake.
        if rest.is_empty() || rest.starts_with("$.") || rest.starts_with("$[") {
            return Err(EXPECTED);
        }
        if !rest.starts_with('[') {
            return Ok(Self { names: vec![rest.to_owned()], has_brackets: false });
        }
        let mut names = Vec::new();
        loop {
            let (name, tail) = rest.strip_prefix('[').and_then(split_quoted).ok_or(EXPECTED)?;
            names.push(name.to_owned());
            match tail.strip_prefix(']').ok_or(EXPECTED)? {
                "" => return Ok(Self { names, has_brackets: true }),
                tail => rest = tail.strip_prefix('.').unwrap_or(tail),
            }
        }
    }

    /// Returns the claim's value, which may be null, or `None` if the token does not have it.
    pub(super) fn find<'a>(&self, claims: &'a Members) -> Result<Option<&'a Value>, NotAnObject> {
        let inner = |outer: Option<&'a Value>, name: &String| match outer {
            Some(Value::Object(members)) => Ok(members.get(name)),
            Some(_) => Err(NotAnObject),
            None => Ok(None),
        };
        self.names[1..].iter().try_fold(claims.nullable(&self.names[0]), inner)
    }
}

/// Splits off a leading text in single quotes. Escapes are not supported.
pub(super) fn split_quoted(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix('\'')?.split_once('\'').filter(|(quoted, _)| !quoted.contains('\\'))
}

impl fmt::Display for ClaimPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.has_brackets {
            true => write!(f, "['{}']", self.names.join("'].['")),
            false => f.write_str(&self.names[0]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quoted_names_in_brackets_form_a_path() {
        for (text, names) in [
            (" a.b ", &["a.b"][..]),
            ("https://example.com/groups", &["https://example.com/groups"]),
            ("['a.b'].['c']", &["a.b", "c"]),
            ("['a']['b']", &["a", "b"]),
        ] {
            assert_eq!(ClaimPath::parse(text).unwrap().names, names);
        }
        for text in ["", "[a].[b]", "['a'].", "['a'].b", "['a'", "['a','b']", "['a']..['b']", "$.groups"] {
            assert!(ClaimPath::parse(text).is_err(), "{text}");
        }
    }
}
