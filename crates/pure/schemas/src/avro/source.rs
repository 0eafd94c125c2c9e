//! Reads the text of a schema or a value as JSON. As in Avro for Java, it may contain `//` and `/* */` comments.

use std::borrow::Cow;

use ottla_budget::{Budget, OverBudget};
use serde_json::Value;

use super::decimal;
use crate::json_text::{CompactJson, Json};
use crate::json_tokens::closing_quote;
use crate::limits::SCHEMA_DEPTH_MAX;

/// The most memory of a [`Value`] for an array or an object, for each further item, and for each name. A vector has
/// three times its size while it grows.
const CONTAINER_BYTES: usize = 400;
const ITEM_BYTES: usize = 3 * size_of::<Value>();
const NAME_BYTES: usize = 130;
/// The longest number that always keeps its value as a double.
const SHORT_NUMBER_BYTES_MAX: usize = 15;

/// A text that is not nested too deeply.
pub struct Source<'a> {
    /// The text with spaces for its comments, which keeps the positions in error messages.
    pub clean: Cow<'a, [u8]>,
    /// The most memory that parsing it takes.
    pub tree_bytes: usize,
    /// The numbers that parsing rounds.
    pub rounded: Vec<&'a str>,
}

impl<'a> Source<'a> {
    /// Reads a text once. The inner error says that it is nested too deeply.
    pub fn scan(text: &'a str, budget: &Budget) -> Result<Result<Self, String>, OverBudget> {
        budget.spend(text.len() as u64 / 8)?;
        let bytes = text.as_bytes();
        let mut source =
            Self { clean: Cow::Borrowed(bytes), tree_bytes: 3 * text.len(), rounded: Vec::new() };
        let (mut at, mut depth) = (0, 0usize);
        while let Some(byte) = bytes.get(at) {
            match byte {
                b'"' => at = closing_quote(bytes, at),
                b'[' | b'{' if depth == SCHEMA_DEPTH_MAX => {
                    let line = text[..at].matches('\n').count() + 1;
                    return Ok(Err(format!("is nested more than {SCHEMA_DEPTH_MAX} deep at line {line}")));
                }
                b'[' | b'{' => (depth, source.tree_bytes) = (depth + 1, source.tree_bytes + CONTAINER_BYTES),
                b']' | b'}' => depth = depth.saturating_sub(1),
                b',' => source.tree_bytes += ITEM_BYTES,
                b':' => source.tree_bytes += NAME_BYTES,
                b'-' | b'0'..=b'9' => {
                    let length = bytes[at..].iter().take_while(|it| b"+-.0123456789Ee".contains(it)).count();
                    source.note_number(&text[at..at + length], budget)?;
                    at += length - 1;
                }
                b'/' => {
                    // The JSON parser reports a slash that starts no complete comment.
                    let Some(length) = comment_length(&text[at..]) else { break };
                    if matches!(source.clean, Cow::Borrowed(_)) {
                        budget.allocate(text.len())?;
                    }
                    let comment = source.clean.to_mut()[at..at + length].iter_mut();
                    comment.filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
                    at += length - 1;
                }
                _ => {}
            }
            at += 1;
        }
        Ok(Ok(source))
    }

    fn note_number(&mut self, number: &'a str, budget: &Budget) -> Result<(), OverBudget> {
        if number.len() <= SHORT_NUMBER_BYTES_MAX
            || number.parse::<i64>().is_ok()
            || number.parse::<u64>().is_ok()
        {
            return Ok(());
        }
        budget.spend(30 + number.len() as u64)?;
        budget.allocate(64 + 3 * number.len())?;
        let printed = number.parse::<f64>().map(|double| format!("{double:e}")).unwrap_or_default();
        if decimal::split(&printed) != decimal::split(number) {
            self.rounded.push(number);
        }
        Ok(())
    }

    /// Parses the text. The inner error has the line and the column.
    pub fn parse(&self, budget: &Budget) -> Result<Result<Value, serde_json::Error>, OverBudget> {
        budget.allocate(self.tree_bytes)?;
        Ok(serde_json::from_slice(&self.clean))
    }

    /// Returns the text without comments and whitespace, if it is JSON.
    pub fn compact(&self) -> Option<String> {
        Json::parse(&self.clean).ok().map(|json| CompactJson::from(json).to_string())
    }
}

fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    text.strip_prefix("/*")?.find("*/").map(|end| end + 4)
}

/// Returns the memory of a copy of a value.
pub fn copy_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 16,
        Value::Array(items) => 16 + items.iter().map(|it| size_of::<Value>() + copy_bytes(it)).sum::<usize>(),
        Value::Object(members) => {
            let members = members.iter().map(|(name, it)| 2 * NAME_BYTES + name.len() + copy_bytes(it));
            2 * NAME_BYTES + members.sum::<usize>()
        }
        _ => 0,
    }
}
