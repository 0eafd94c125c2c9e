//! Reads JSON into a tree whose numbers keep their digits, and writes strings.

use std::borrow::Cow;

use ottla_budget::{Budget, OverBudget};
use serde::de::IgnoredAny;

use super::memory::{Buffer, Charge};
use crate::format::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

#[derive(Debug)]
pub enum Json<'a> {
    Null,
    Bool(bool),
    Number(&'a str),
    String(Cow<'a, str>),
    List(Vec<Json<'a>>),
    Object(Vec<Member<'a>>),
}

pub type Member<'a> = (Cow<'a, str>, Json<'a>);

impl Json<'_> {
    /// Returns the kind of the value, for an error.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::List(_) => "a list",
            Self::Object(_) => "an object",
        }
    }
}

/// Returns the tree of a text, which stays charged.
pub fn read<'a>(text: &'a str, budget: &Budget) -> Result<Json<'a>, PayloadError> {
    budget.spend(text.len() as u64 / 4)?;
    // The library checks the grammar, with a byte for each level in a vector that doubles.
    let scope = budget.scope();
    budget.allocate(3 * text.len())?;
    serde_json::from_str::<IgnoredAny>(text).map_err(not_json)?;
    drop(scope);
    Reader { rest: text, budget }.value(0)
}

fn not_json(error: serde_json::Error) -> PayloadError {
    PayloadError(format!("the value is not JSON: {error}"))
}

/// A position in valid JSON.
struct Reader<'a, 'b> {
    rest: &'a str,
    budget: &'b Budget,
}

impl<'a> Reader<'a, '_> {
    /// Skips separators, and returns the next byte.
    fn peek(&mut self) -> u8 {
        self.take_while(|it| it.is_ascii_whitespace() || matches!(it, b',' | b':'));
        self.rest.as_bytes()[0]
    }

    fn take_while(&mut self, mut continues: impl FnMut(u8) -> bool) -> &'a str {
        self.take(self.rest.bytes().take_while(|it| continues(*it)).count())
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn value(&mut self, depth: usize) -> Result<Json<'a>, PayloadError> {
        self.budget.spend(2)?;
        Ok(match self.peek() {
            b'[' | b'{' if depth >= PAYLOAD_DEPTH_MAX => {
                return Err(PayloadError(format!("the value is nested more than {PAYLOAD_DEPTH_MAX} deep")));
            }
            b'[' => Json::List(self.items(|it| it.value(depth + 1))?),
            b'{' => Json::Object(self.items(|it| Ok((it.string()?, it.value(depth + 1)?)))?),
            b'"' => Json::String(self.string()?),
            _ => match self.take_while(|it| it.is_ascii_alphanumeric() || matches!(it, b'+' | b'-' | b'.')) {
                "null" => Json::Null,
                word @ ("true" | "false") => Json::Bool(word == "true"),
                number => Json::Number(number),
            },
        })
    }

    fn items<T>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, PayloadError>,
    ) -> Result<Vec<T>, PayloadError> {
        let mut items = Vec::new();
        self.take(1);
        while !matches!(self.peek(), b']' | b'}') {
            self.budget.push(&mut items, item(self)?)?;
        }
        self.take(1);
        Ok(items)
    }

    fn string(&mut self) -> Result<Cow<'a, str>, PayloadError> {
        let (bytes, mut end, mut has_escapes) = (self.rest.as_bytes(), 1, false);
        while bytes[end] != b'"' {
            has_escapes |= bytes[end] == b'\\';
            end += 1 + usize::from(bytes[end] == b'\\');
        }
        let quoted = self.take(end + 1);
        if !has_escapes {
            return Ok(Cow::Borrowed(&quoted[1..end]));
        }
        // The library has a buffer that doubles, beside the result.
        self.budget.allocate(4 * quoted.len() + 32)?;
        self.budget.spend(4 + quoted.len() as u64 / 4)?;
        let text = serde_json::from_str(quoted).map_err(not_json)?;
        self.budget.release(3 * quoted.len());
        Ok(Cow::Owned(text))
    }
}

/// Appends a string with its quotes. Bytes that are not UTF-8 become the replacement character.
pub fn write_string(out: &mut Buffer<'_, u8>, bytes: &[u8]) -> Result<(), OverBudget> {
    out.budget.spend(bytes.len() as u64 / 6)?;
    out.text("\"")?;
    for chunk in bytes.utf8_chunks() {
        let mut rest = chunk.valid().as_bytes();
        while let Some(at) = rest.iter().position(|it| matches!(it, ..b' ' | b'"' | b'\\')) {
            out.append(&rest[..at])?;
            match b"\"\\\x08\x0c\n\r\t".iter().position(|it| *it == rest[at]) {
                Some(index) => out.append(&[b'\\', b"\"\\bfnrt"[index]])?,
                None => write!(out, "\\u{:04x}", rest[at])?,
            }
            rest = &rest[at + 1..];
        }
        out.append(rest)?;
        if !chunk.invalid().is_empty() {
            out.text("\u{fffd}")?;
        }
    }
    out.text("\"")
}
