//! Reads the text of a schema as JSON. As in Avro for Java, it may contain `//` and `/* */` comments.

use std::borrow::Cow;

use serde_json::Value;

use crate::limits::SCHEMA_DEPTH_MAX;

/// Parses the JSON of a schema. An error has the line and the column.
pub fn read(text: &str) -> Result<Value, String> {
    serde_json::from_slice(&without_comments(text)?).map_err(|error| format!("invalid JSON: {error}"))
}

/// Replaces comments with spaces, which keeps the positions in error messages. Fails if the text is nested too deeply.
pub fn without_comments(text: &str) -> Result<Cow<'_, [u8]>, String> {
    let bytes = text.as_bytes();
    let mut clean = Cow::Borrowed(bytes);
    let (mut at, mut depth) = (0, 0usize);
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => {
                at += 1;
                while let Some(byte) = bytes.get(at).filter(|byte| **byte != b'"') {
                    at += if *byte == b'\\' { 2 } else { 1 };
                }
            }
            b'[' | b'{' if depth == SCHEMA_DEPTH_MAX => {
                let line = text[..at].matches('\n').count() + 1;
                return Err(format!("the schema is nested more than {SCHEMA_DEPTH_MAX} deep at line {line}"));
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b'/' => {
                // The JSON parser reports a slash that starts no complete comment.
                let Some(length) = comment_length(&text[at..]) else { break };
                let comment = clean.to_mut()[at..at + length].iter_mut();
                comment.filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
                at += length - 1;
            }
            _ => {}
        }
        at += 1;
    }
    Ok(clean)
}

fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    text.strip_prefix("/*")?.find("*/").map(|end| end + 4)
}
