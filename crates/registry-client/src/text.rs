//! The text of a schema file: its line endings, and the format that it is written in.

use ottla_schemas::Format;
use serde_json::Value;

/// The keywords that only JSON Schema has at the top of a schema.
const JSON_KEYWORDS: &str = "$schema $id $ref $defs definitions properties additionalProperties patternProperties \
    required title oneOf anyOf allOf not const enum pattern format minLength maxLength minimum maximum \
    minItems maxItems";
const AVRO_TYPES: [&str; 10] =
    ["record", "error", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"];

/// Returns the text with LF as its only line ending, and without a byte order mark.
pub fn clean(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n")
}

/// Returns the format that a file's extension or else its content indicates. `{"type": "string"}` indicates none.
pub fn format_of(extension: &str, text: &str) -> Option<Format> {
    match &*extension.to_ascii_lowercase() {
        "avsc" | "avro" => return Some(Format::Avro),
        "proto" => return Some(Format::Protobuf),
        _ => {}
    }
    let start = after_comments(text);
    match start.parse::<Value>() {
        Ok(value) => format_of_json(&value),
        // The parser of the intended format has the most useful error.
        Err(_) if !start.starts_with(['{', '[']) => Some(Format::Protobuf),
        Err(_) if text.contains("\"fields\"") || text.contains("\"symbols\"") => Some(Format::Avro),
        Err(_) => Some(Format::Json),
    }
}

/// Skips the comments at the start, and the fence of a text that was copied from Markdown.
fn after_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let ends = [("/*", "*/"), ("//", "\n"), ("#", "\n"), ("```", "\n")];
        match ends.iter().find_map(|(start, end)| text.strip_prefix(start)?.split_once(end)) {
            Some((_, rest)) => text = rest,
            None => return text,
        }
    }
}

fn format_of_json(value: &Value) -> Option<Format> {
    let object = match value {
        Value::Object(object) => object,
        Value::String(_) | Value::Array(_) => return Some(Format::Avro),
        _ => return Some(Format::Json),
    };
    let has_keyword = JSON_KEYWORDS.split_whitespace().any(|keyword| object.contains_key(keyword));
    match value["type"].as_str() {
        Some(name) if AVRO_TYPES.contains(&name) || object.contains_key("logicalType") => Some(Format::Avro),
        None | Some("object" | "number" | "integer") => Some(Format::Json),
        _ if has_keyword => Some(Format::Json),
        Some("array") => object.get("items").map_or(Some(Format::Json), format_of_json),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_follows_the_extension_and_then_the_content() {
        for (extension, text, expected) in [
            ("AVSC", r#"{"type":"string"}"#, Some(Format::Avro)),
            ("json", r#"{"type":"record","name":"A","title":"x","fields":[]}"#, Some(Format::Avro)),
            ("", r#"["null","string"]"#, Some(Format::Avro)),
            ("", r#"{"type":"array","items":"long"}"#, Some(Format::Avro)),
            ("", r#"{"type":"record","fields":[,]}"#, Some(Format::Avro)),
            ("", r#"{"type":"array","items":{"type":"number"}}"#, Some(Format::Json)),
            ("", r#"{"type":"string","maxLength":3}"#, Some(Format::Json)),
            ("", "/* A licence. */ // A note.\n{}", Some(Format::Json)),
            ("", "message A { int32 a = 1 [json_name = \"fields\"]; }", Some(Format::Protobuf)),
            ("", "{}", Some(Format::Json)),
            ("txt", "// An order.\nsyntax = \"proto3\";", Some(Format::Protobuf)),
            ("json", r#"{"type":"string"}"#, None),
        ] {
            assert_eq!(format_of(extension, text), expected, "{text}");
        }
    }
}
