//! Finds fields in the text of a JSON value.
//!
//! The text is validated once. A lookup then reads it once, and recurses no deeper than its path is long.

use std::borrow::Cow;
use std::str::FromStr;

use ottla_model::text::UTF8_MARK;
use serde::de::IgnoredAny;

use crate::decode::{Decoded, Source};

/// The most names in a path.
pub const PATH_NAMES_MAX: usize = 100;
/// Deeper levels are not indented, because the spaces would grow with the square of the depth.
const INDENTED_LEVELS_MAX: usize = 32;

/// Names separated by dots, such as `items.0.price`. A number selects an element of an array. A name in the value may
/// itself contain dots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path(String);

impl Path {
    /// Returns the path as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Path {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.split('.').any(str::is_empty) {
            return Err(
                "expected the name of a field, or names separated by dots, such as customer.id".into()
            );
        }
        if text.split('.').count() > PATH_NAMES_MAX {
            return Err(format!("a path has at most {PATH_NAMES_MAX} names"));
        }
        Ok(Self(text.to_owned()))
    }
}

/// The text of one valid JSON value.
#[derive(Clone, Debug)]
pub struct Document<'a>(Cow<'a, str>);

impl<'a> Document<'a> {
    /// Returns the decoded form of a record's value, or else its bytes if they are JSON.
    pub fn of_value(source: &Source<'a>, decoded: &Decoded) -> Option<Self> {
        match decoded {
            Decoded::Json(value, _) => Some(Self(value.to_string().into())),
            Decoded::Raw | Decoded::Failed(_) => Self::parse(source.parts[1]?),
        }
    }

    /// Returns `None` unless the bytes are one JSON value in UTF-8.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes)).ok()?;
        // Ignoring a value needs no recursion, so any depth is valid.
        serde_json::from_str::<IgnoredAny>(text).ok().map(|_| Self(text.into()))
    }

    /// Returns the value itself.
    pub fn whole(&self) -> Field<'_> {
        Field(self.0.trim_ascii())
    }

    /// Returns a field. Of members with the same name, the last one counts.
    pub fn get(&self, path: &Path) -> Option<Field<'_>> {
        find(self.0.trim_ascii_start(), &path.0).0
    }
}

/// The JSON text of a value in a [`Document`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a>(pub &'a str);

impl<'a> Field<'a> {
    /// Returns the content of a string, and [the JSON](Self::json) of any other value.
    pub fn text(self) -> Cow<'a, str> {
        match self.0.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
            // An unpaired surrogate stays escaped.
            Some(content) if content.contains('\\') => {
                serde_json::from_str::<String>(self.0).map_or(content.into(), Into::into)
            }
            Some(content) => content.into(),
            None => self.json(),
        }
    }

    /// Returns the value as JSON without spaces.
    pub fn json(self) -> Cow<'a, str> {
        if !self.0.starts_with(['{', '[']) {
            return self.0.into();
        }
        let (mut json, mut rest) = (String::new(), self.0);
        while !rest.is_empty() {
            let (token, after) = split_token(rest);
            json.push_str(token);
            rest = after;
        }
        json.into()
    }

    /// Returns the value as JSON with one member or element per line. Strings and numbers stay as they are written.
    pub fn indented(self) -> String {
        let (mut json, mut rest, mut depth, mut previous) = (String::new(), self.0, 0, "");
        while !rest.is_empty() {
            let (token, after) = split_token(rest);
            let (is_first, closes) = (matches!(previous, "{" | "["), matches!(token, "}" | "]"));
            if (is_first != closes || previous == ",") && depth <= INDENTED_LEVELS_MAX {
                json.push('\n');
                json.extend(std::iter::repeat_n("  ", depth - usize::from(closes)));
            }
            json.push_str(if token == ":" { ": " } else { token });
            depth = depth + usize::from(matches!(token, "{" | "[")) - usize::from(closes);
            (previous, rest) = (token, after);
        }
        json
    }

    /// Returns the digits if the value is a number.
    pub(super) fn number(self) -> Option<&'a str> {
        self.0.starts_with(|it: char| it == '-' || it.is_ascii_digit()).then_some(self.0)
    }
}

/// Splits valid JSON after its first token, and drops the whitespace that follows.
fn split_token(json: &str) -> (&str, &str) {
    let bytes = json.as_bytes();
    let length = match bytes.first() {
        None => 0,
        Some(b'{' | b'}' | b'[' | b']' | b',' | b':') => 1,
        Some(b'"') => {
            let mut at = 1;
            loop {
                at += memchr::memchr2(b'"', b'\\', &bytes[at..]).expect("a valid string ends");
                if bytes[at] == b'"' {
                    break at + 1;
                }
                at += 2;
            }
        }
        Some(_) => {
            let is_end = |byte: &u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
            bytes.iter().position(is_end).unwrap_or(bytes.len())
        }
    };
    (&json[..length], json[length..].trim_ascii_start())
}

/// Splits valid JSON after its first value.
fn split_value(json: &str) -> (Field<'_>, &str) {
    let (mut depth, mut rest) = (0_usize, json);
    loop {
        let (token, after) = split_token(rest);
        depth = depth + usize::from(matches!(token, "{" | "[")) - usize::from(matches!(token, "}" | "]"));
        rest = after;
        if depth == 0 {
            return (Field(json[..json.len() - rest.len()].trim_ascii_end()), rest);
        }
    }
}

/// Returns the field at `path` in the first value of `json`, and the text after that value.
fn find<'a>(json: &'a str, path: &str) -> (Option<Field<'a>>, &'a str) {
    let (opening, mut rest) = split_token(json);
    if !matches!(opening, "{" | "[") {
        return (None, rest);
    }
    let (first, mut index) = (path.split('.').next().unwrap_or_default(), 0);
    // The field, and the length of the name through which it was reached.
    let (wanted_index, mut found) = (first.parse::<usize>().ok(), None);
    while !rest.starts_with(['}', ']']) {
        let length = if opening == "[" {
            (wanted_index == Some(index)).then_some(first.len())
        } else {
            let (name, after) = split_token(rest);
            rest = split_token(after).1;
            let below = path.strip_prefix(&*Field(name).text());
            below.filter(|it| it.is_empty() || it.starts_with('.')).map(|it| path.len() - it.len())
        };
        let (field, after) = match length.and_then(|length| path.get(length + 1..)) {
            Some(below) => find(rest, below),
            None => {
                let (field, after) = split_value(rest);
                (Some(field), after)
            }
        };
        // Nested objects take precedence over a name with dots.
        if let Some(length) = length
            && found.is_none_or(|(_, known)| length == known || (length < known && field.is_some()))
        {
            found = field.map(|field| (field, length));
        }
        (rest, index) = (after.strip_prefix(',').unwrap_or(after).trim_ascii_start(), index + 1);
    }
    (found.map(|(field, _)| field), split_token(rest).1)
}
