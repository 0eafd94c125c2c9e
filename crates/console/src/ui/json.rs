//! Splits a record's JSON into styled tokens.
//!
//! The fuzz target `record_json` includes this file, so it imports nothing from its crate.

/// Deeper JSON is not indented further, so that nesting cannot inflate a page.
const INDENT_LEVELS_MAX: usize = 12;

/// A style, which may be empty, and its text.
pub type Token = (&'static str, String);

/// Indents valid JSON. Parsing it into a value instead would round large numbers and drop repeated names.
pub fn tokens(json: &str) -> Vec<Token> {
    let (mut tokens, mut plain, mut depth, mut rest) = (Vec::new(), String::new(), 0usize, json.trim());
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '"' => {
                let mut is_escaped = true;
                let end = rest.bytes().position(|byte| {
                    let is_end = !is_escaped && byte == b'"';
                    is_escaped = !is_escaped && byte == b'\\';
                    is_end
                });
                end.map_or(rest.len(), |end| end + 1)
            }
            '{' | '[' | '}' | ']' | ',' | ':' => 1,
            _ => rest.find([',', '}', ']', ' ', '\t', '\r', '\n']).unwrap_or(rest.len()),
        };
        let (token, after) = (&rest[..length], rest[length..].trim_start());
        let style = match first {
            '"' if after.starts_with(':') => "name",
            '"' => "string",
            '{' | '[' | '}' | ']' | ',' | ':' => "",
            _ => "literal",
        };
        match (style, first) {
            ("", ':') => plain.push_str(": "),
            ("", _) => plain.push(first),
            _ => tokens.extend([("", std::mem::take(&mut plain)), (style, token.to_owned())]),
        }
        let (opens, closes) = (matches!(first, '{' | '['), after.starts_with(['}', ']']));
        depth = (depth + usize::from(opens)).saturating_sub(usize::from(closes));
        if first == ',' || opens != closes {
            plain.push('\n');
            plain.push_str(&"  ".repeat(depth.min(INDENT_LEVELS_MAX)));
        }
        rest = after;
    }
    tokens.push(("", plain));
    tokens
}
