//! Splits and lays out JSON text without parsing it into a tree.
//!
//! Every function expects valid JSON that does not start with whitespace. None of them recurses, so the text may be
//! nested to any depth. Strings and numbers stay exactly as they are written.

/// Splits the text after its first token, and drops the whitespace that follows the token.
pub fn split_token(json: &str) -> (&str, &str) {
    let bytes = json.as_bytes();
    let length = match bytes.first() {
        None => 0,
        Some(b'{' | b'}' | b'[' | b']' | b',' | b':') => 1,
        Some(b'"') => closing_quote(bytes, 0) + 1,
        Some(_) => {
            let is_end = |byte: &u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
            bytes.iter().position(is_end).unwrap_or(bytes.len())
        }
    };
    (&json[..length], json[length..].trim_ascii_start())
}

/// Splits the text after its first value, and drops the whitespace that follows the value.
pub fn split_value(json: &str) -> (&str, &str) {
    let mut depth = 0;
    let mut rest = json;
    loop {
        let (token, after) = split_token(rest);
        depth = depth + usize::from(opens(token)) - usize::from(closes(token));
        rest = after;
        if depth == 0 {
            return (json[..json.len() - rest.len()].trim_ascii_end(), rest);
        }
    }
}

/// Returns the text without whitespace between its tokens.
pub fn compact(json: &str) -> String {
    let mut compact = String::with_capacity(json.len());
    compact.extend(tokens(json));
    compact
}

/// Returns the text with each member and item on a line of its own, indented by two spaces for each level. Levels
/// deeper than `levels_max` get no line breaks.
pub fn indented(json: &str, levels_max: usize) -> String {
    let mut indented = String::new();
    let mut depth = 0;
    let mut previous = "";
    for token in tokens(json) {
        // An empty object or array stays on one line.
        let starts_line = previous == "," || opens(previous) != closes(token);
        if starts_line && depth <= levels_max {
            indented.push('\n');
            indented.extend(std::iter::repeat_n("  ", depth - usize::from(closes(token))));
        }
        indented.push_str(if token == ":" { ": " } else { token });
        depth = depth + usize::from(opens(token)) - usize::from(closes(token));
        previous = token;
    }
    indented
}

fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (token, after) = split_token(rest);
        rest = after;
        (!token.is_empty()).then_some(token)
    })
}

fn opens(token: &str) -> bool {
    matches!(token, "{" | "[")
}

fn closes(token: &str) -> bool {
    matches!(token, "}" | "]")
}

/// Returns the index of the quote that ends the string at `start`. This function also accepts invalid JSON: if the
/// string does not end, the index is past the text.
pub(crate) fn closing_quote(bytes: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while let Some(distance) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += distance;
        if bytes[at] == b'"' {
            return at;
        }
        at += 2;
    }
    at.max(bytes.len())
}
