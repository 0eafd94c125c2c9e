//! Shortens users' texts for messages.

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

/// Returns the start of a text as a JSON string.
pub fn quoted(text: &str) -> String {
    serde_json::Value::from(shortened(text, 40)).to_string()
}
