//! Parses and prints JSON within limits.

use serde_json::Value;

/// Parses one JSON value. The limits are checked before it allocates. An error is a sentence without a subject.
pub fn parse(bytes: &[u8], depth_max: usize, values_max: usize) -> Result<Value, String> {
    let (mut depth, mut values, mut in_string, mut is_escaped) = (0_usize, 1, false, false);
    for byte in bytes {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'[' | b'{' if depth == depth_max => return Err(format!("is nested more than {depth_max} deep")),
            b'[' | b'{' => (depth, values) = (depth + 1, values + 1),
            b']' | b'}' => depth = depth.saturating_sub(1),
            b',' => values += 1,
            _ => {}
        }
    }
    if values > values_max {
        return Err(format!("has more than {values_max} values"));
    }
    serde_json::from_slice(bytes).map_err(|error| format!("is not JSON: {error}"))
}

/// Prints compact JSON with sorted keys.
pub fn sorted(mut value: Value) -> String {
    value.sort_all_objects();
    value.to_string()
}

/// Returns at most `chars_max` characters of a text, and an ellipsis if it has more.
pub fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns a name as a segment of a JSON pointer, shortened for a message.
pub fn segment(name: &str) -> String {
    shortened(name, 100).replace('~', "~0").replace('/', "~1")
}

/// Returns roughly the steps that comparing or copying a value takes.
pub fn size(value: &Value) -> u64 {
    1 + match value {
        Value::String(text) => text.len() as u64 / 32,
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(members) => members.iter().map(|(name, it)| name.len() as u64 / 32 + size(it)).sum(),
        _ => 0,
    }
}
