//! Text from a peer, made safe for a log line.

/// The number of characters that are shown.
const CHARS_MAX: usize = 200;

/// Returns `text` in quotes, with control characters escaped, and shortened if it is long.
pub fn quote(text: &str) -> String {
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_is_one_short_line() {
        assert_eq!(quote("a\n\x1b\"b"), r#""a\n\u{1b}\"b""#);
        assert_eq!(quote(&"é".repeat(500)), format!("\"{}\"...", "é".repeat(CHARS_MAX)));
    }
}
