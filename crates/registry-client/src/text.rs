//! The text of a schema file: its line endings, the format that it is written in, and a registry's envelope around it.

use ottla_schemas::store::{Definition, StoreError};
use ottla_schemas::{Format, Json};
use serde_json::{Deserializer, Value};

/// The keywords that only JSON Schema has at the top of a schema.
const JSON_KEYWORDS: &str = "$schema $id $ref $defs definitions properties additionalProperties patternProperties \
    required title oneOf anyOf allOf not const enum pattern format minLength maxLength minimum maximum \
    minItems maxItems";
/// The other keywords of JSON Schema, besides `id`, which is more often a field of data.
const OTHER_KEYWORDS: &str = "type description default examples $comment $anchor $dynamicRef $dynamicAnchor \
    $recursiveRef $recursiveAnchor $vocabulary items prefixItems additionalItems unevaluatedItems contains minContains \
    maxContains uniqueItems propertyNames unevaluatedProperties minProperties maxProperties dependencies \
    dependentRequired dependentSchemas if then else multipleOf exclusiveMinimum exclusiveMaximum contentEncoding \
    contentMediaType contentSchema readOnly writeOnly deprecated";
/// The keywords that constrain nothing, and are common names of fields in data.
const ANNOTATIONS: [&str; 4] = ["title", "description", "default", "examples"];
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

/// Returns the schema inside a registry's request or response, or inside the JSON of `ottla schemas describe`. Returns
/// `None` for any other text. As a JSON Schema, such an envelope would be valid and accept everything.
pub fn enveloped(text: &str) -> Option<Result<Definition, StoreError>> {
    let object = leading_object(text)?;
    object.field("schema").as_str()?;
    // These are the names that `ottla schemas describe` uses.
    let [kind, rule_set] = object.fields(["type", "rule_set"]).map(Json::given);
    let format = match kind {
        Some(name) => Some(Format::from_name(&name.as_str()?)?),
        None => None,
    };
    if has_keyword(object, JSON_KEYWORDS) {
        return None;
    }
    Some(Definition::read(object).map(|read| Definition {
        format: format.unwrap_or(read.format),
        rule_set: rule_set.map(Into::into).or(read.rule_set.clone()),
        ..read
    }))
}

/// Returns whether the text is a JSON object with a field that is no keyword of Avro or JSON Schema, and with no
/// keyword that constrains anything. That is usually a record, or a registry's error.
pub fn lacks_keywords(text: &str) -> bool {
    leading_object(text).is_some_and(|object| {
        let is_annotation = |name: &str| ANNOTATIONS.contains(&name);
        let is_keyword = |name: &str| {
            JSON_KEYWORDS.split_whitespace().chain(OTHER_KEYWORDS.split_whitespace()).any(|it| it == name)
        };
        object.members().any(|(name, _)| !is_annotation(&name))
            && object.members().all(|(name, _)| is_annotation(&name) || !is_keyword(&name))
    })
}

fn has_keyword(object: Json<'_>, keywords: &str) -> bool {
    object.members().any(|(name, _)| keywords.split_whitespace().any(|keyword| keyword == name))
}

/// Returns the JSON object with which the text starts. The text after it was often copied along from a terminal.
fn leading_object(text: &str) -> Option<Json<'_>> {
    let start = after_comments(text);
    let mut documents = Deserializer::from_str(start).into_iter::<Value>();
    documents.next()?.ok()?;
    Json::parse(&start.as_bytes()[..documents.byte_offset()]).ok().filter(|it| it.is_object())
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

    #[test]
    fn envelope_is_told_from_a_schema_that_has_a_field_named_schema() {
        let read = |text| enveloped(text).map(|it| it.map(|it| (it.format, it.text.to_string())).ok());
        let avro = Some(Some((Format::Avro, "\"int\"".to_owned())));
        assert_eq!(read(r#"{"subject":"s","version":1,"id":1,"schema":"\"int\""}%"#), avro);
        assert_eq!(read(r#"{"schema":"{}","type":"JSON"}"#), Some(Some((Format::Json, "{}".to_owned()))));
        assert_eq!(read(r#"{"schema":"<a/>","schemaType":"XML"}"#), Some(None));
        for schema in [r#"{"schema":"a","type":"object"}"#, r#"{"schema":"a","properties":{}}"#, "{}", "["] {
            assert_eq!(read(schema), None, "{schema}");
        }
    }

    #[test]
    fn only_an_object_with_fields_but_no_keyword_lacks_keywords() {
        assert!([r#"{"id":1}"#, r#"{"error_code":40401,"message":"x"}"#].into_iter().all(lacks_keywords));
        let schemas =
            ["{}", "true", r#"{"items":{}}"#, r#"{"$ref":"a"}"#, r#"{"type":"int"}"#, "message A {}"];
        assert!(!schemas.into_iter().any(lacks_keywords));
    }
}
