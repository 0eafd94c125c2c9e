//! Selects records by their key, headers, text and JSON fields, for `ottla consume` and for the console.
//!
//! The fields of a value are those of its decoded form, or else of its bytes if they are JSON. A value is never parsed
//! into a tree: the work is linear in its size, and its numbers keep every digit.

mod condition;
pub(crate) mod document;
pub(crate) mod number;

use std::str::FromStr;

use memchr::memmem::Finder;
use ottla_client::RecordRef;
use ottla_schemas::Part;

pub use self::condition::Condition;
pub use self::document::{Document, Field, Path};
use crate::decode::{Decoded, Source};

/// The conditions that a record must all meet.
#[derive(Clone, Debug, Default)]
pub struct RecordFilter {
    /// The key must be one of these, unless there are none. A decoded key is also compared, as a string without its
    /// quotes or as JSON without spaces.
    pub keys: Vec<Vec<u8>>,
    /// The headers that the record must have.
    pub headers: Vec<HeaderCondition>,
    /// The texts that the value must contain, in its bytes or in its decoded form as JSON without spaces.
    pub texts: Vec<Text>,
    /// The conditions on the fields of the value.
    pub conditions: Vec<Condition>,
}

impl RecordFilter {
    /// Returns whether every record matches.
    pub fn is_empty(&self) -> bool {
        self.headers.is_empty() && !self.reads_content()
    }

    /// Returns whether the result can depend on how keys and values are decoded.
    pub fn reads_content(&self) -> bool {
        !(self.keys.is_empty() && self.texts.is_empty() && self.conditions.is_empty())
    }

    /// Returns whether a record matches. It calls `decode` only for a part that it needs, and at most once for each.
    pub fn matches<E>(
        &self,
        record: &RecordRef<'_>,
        mut decode: impl FnMut(Part) -> Result<Decoded, E>,
    ) -> Result<bool, E> {
        let has = |it: &HeaderCondition| {
            record.headers().any(|header| header == (it.name.as_bytes(), Some(it.value.as_bytes())))
        };
        Ok(self.headers.iter().all(has)
            && self.matches_key(record.key(), || decode(Part::Key))?
            && self.matches_value(record, || decode(Part::Value))?)
    }

    fn matches_key<E>(
        &self,
        key: Option<&[u8]>,
        decode: impl FnOnce() -> Result<Decoded, E>,
    ) -> Result<bool, E> {
        let is_wanted = |key: &[u8]| self.keys.iter().any(|wanted| wanted == key);
        if self.keys.is_empty() || key.is_some_and(is_wanted) {
            return Ok(true);
        }
        Ok(match decode()? {
            Decoded::Json(key, _) => is_wanted(key.json().as_str().unwrap_or(key.text().into()).as_bytes()),
            Decoded::Raw | Decoded::Failed(_) => false,
        })
    }

    fn matches_value<E>(
        &self,
        record: &RecordRef<'_>,
        decode: impl FnOnce() -> Result<Decoded, E>,
    ) -> Result<bool, E> {
        let in_bytes = |text: &Text| record.value().is_some_and(|value| text.0.find(value).is_some());
        let mut missing = self.texts.iter().filter(|text| !in_bytes(text)).peekable();
        if self.conditions.is_empty() && missing.peek().is_none() {
            return Ok(true);
        }
        let decoded = decode()?;
        if missing.peek().is_some() {
            let Decoded::Json(value, _) = &decoded else { return Ok(false) };
            if !missing.all(|text| text.0.find(value.text().as_bytes()).is_some()) {
                return Ok(false);
            }
        }
        Ok(self.conditions.is_empty()
            || Document::of_value(&Source::from(record), &decoded)
                .is_some_and(|document| self.conditions.iter().all(|it| it.holds(&document))))
    }
}

/// A text to search for.
#[derive(Clone, Debug)]
pub struct Text(Finder<'static>);

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(Finder::new(text).into_owned())
    }
}

/// A header with an exact name and value, written `NAME=VALUE`. A null value equals no text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderCondition {
    name: String,
    value: String,
}

impl FromStr for HeaderCondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) =
            text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
        Ok(Self { name: name.to_owned(), value: value.to_owned() })
    }
}
