//! Finds fields in the text of a JSON value.
//!
//! The text is validated once. A lookup then reads it once, and recurses no deeper than its path is long.

use std::borrow::Cow;
use std::str::FromStr;

use ottla_model::text::UTF8_MARK;
use ottla_schemas::json_tokens::{self, split_token, split_value};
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
        if self.0.starts_with(['{', '[']) { json_tokens::compact(self.0).into() } else { self.0.into() }
    }

    /// Returns the value as JSON with one member or element per line. Strings and numbers stay as they are written.
    pub fn indented(self) -> String {
        json_tokens::indented(self.0, INDENTED_LEVELS_MAX)
    }

    /// Returns the digits if the value is a number.
    pub(super) fn number(self) -> Option<&'a str> {
        self.0.starts_with(|it: char| it == '-' || it.is_ascii_digit()).then_some(self.0)
    }
}

/// Returns the field at `path` in the first value of `json`, and the text after that value.
fn find<'a>(json: &'a str, path: &str) -> (Option<Field<'a>>, &'a str) {
    let (opening, mut rest) = split_token(json);
    if !matches!(opening, "{" | "[") {
        return (None, rest);
    }
    let first = path.split('.').next().unwrap_or_default();
    let wanted_index = first.parse::<usize>().ok();
    let mut index = 0;
    // The field, and the length of the name through which it was reached.
    let mut found = None;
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
                let (value, after) = split_value(rest);
                (Some(Field(value)), after)
            }
        };
        // Nested objects take precedence over a name with dots.
        if let Some(length) = length
            && found.is_none_or(|(_, known)| length == known || (length < known && field.is_some()))
        {
            found = field.map(|field| (field, length));
        }
        rest = after.strip_prefix(',').unwrap_or(after).trim_ascii_start();
        index += 1;
    }
    (found.map(|(field, _)| field), split_token(rest).1)
}
