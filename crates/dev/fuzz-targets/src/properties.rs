//! Parses arbitrary bytes as a properties file.
//!
//! Line numbers must ascend within the file, the line ending must make no difference, and the properties must survive
//! being written with escapes and parsed again.

use ottla_model::properties::{self, Property};

pub fn check(input: &[u8]) {
    let text = properties::decode(input.to_vec());
    let parsed = properties::parse(&text);
    let unix = text.replace("\r\n", "\n").replace('\r', "\n");
    for ending in ["\n", "\r\n", "\r"] {
        assert_eq!(properties::parse(&unix.replace('\n', ending)), parsed, "with line ending {ending:?}");
    }
    let lines = 1..=unix.split('\n').count();
    let parsed = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return assert!(lines.contains(&error.line) && text.contains('\\'), "{error}"),
    };
    assert!(parsed.is_sorted_by(|a, b| a.line < b.line) && parsed.iter().all(|p| lines.contains(&p.line)));

    let written: String =
        parsed.iter().map(|p| format!("{}={}\n", escape(&p.name), escape(&p.value))).collect();
    let expected: Vec<_> = (1..).zip(parsed).map(|(line, property)| Property { line, ..property }).collect();
    assert_eq!(properties::parse(&written), Ok(expected), "{written}");
}

/// Escapes text as `java.util.Properties` does when it stores a name.
fn escape(text: &str) -> String {
    let escape_unit = |unit: u16| match u8::try_from(unit).map(char::from) {
        Ok(c @ (' ' | '=' | ':' | '#' | '!' | '\\')) => format!("\\{c}"),
        Ok('\n') => "\\n".to_owned(),
        Ok(c) if c.is_ascii_graphic() => c.to_string(),
        _ => format!("\\u{unit:04X}"),
    };
    text.encode_utf16().map(escape_unit).collect()
}
