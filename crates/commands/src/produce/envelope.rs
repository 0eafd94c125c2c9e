//! Parses a line of JSON as `ottla consume --output json` prints it. It ignores the topic, offset, `fields` and `json`.

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::json::first_document;
use ottla_model::Millis;
use ottla_model::text::UTF8_MARK;
use ottla_schemas::{CompactJson, Json};
use serde_json::{Map, Value};

use super::input::OwnedRecord;
use crate::exit::{Usage, usage};

const FIELDS: &[&str] = &[
    "topic",
    "partition",
    "offset",
    "timestamp",
    "timestamp_type",
    "headers",
    "key",
    "key_base64",
    "value",
    "value_base64",
    "fields",
    "json",
];

/// Returns whether a line has no content.
pub fn is_blank(line: &[u8]) -> bool {
    content(line).is_empty()
}

/// Strips whitespace, and the byte order mark that concatenating files leaves.
fn content(line: &[u8]) -> &[u8] {
    line.strip_prefix(UTF8_MARK).unwrap_or(line).trim_ascii()
}

/// Parses a record. Text after the object is ignored, unless it could be another record.
///
/// A key, a value or a header that is not a string or null is returned as its JSON text. `is_json` says whether that
/// also applies to a string in the key and in the value.
pub fn read(line: &[u8], is_json: [bool; 2]) -> Result<OwnedRecord> {
    let line = content(line);
    let (object, text) = match first_document(line) {
        Ok((Value::Object(_), rest)) if rest.contains(&b'{') => {
            return usage("more than one JSON object; put each on its own line");
        }
        Ok((Value::Object(object), rest)) => (object, &line[..line.len() - rest.len()]),
        Ok(_) => return usage("not a JSON object; expected one object per line"),
        Err(error) => return usage(format!("not a JSON object: {error}")),
    };
    if let Some(unknown) = object.keys().find(|name| !FIELDS.contains(&name.as_str())) {
        return usage(format!("unknown field {unknown}; expected one of {}", FIELDS.join(", ")));
    }
    // Records in old message formats have no timestamp, and are printed with -1.
    let is_none = |name: &str, value: &Value| name == "timestamp" && value.as_i64() == Some(-1);
    let number = |name: &str| match object.get(name).filter(|value| !is_none(name, value)) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => match value.as_i64().filter(|number| *number >= 0) {
            Some(number) => Ok(Some(number)),
            None => usage(format!("{name}: {value} is not a non-negative integer")),
        },
    };
    let partition = match number("partition")? {
        Some(partition) => Some(i32::try_from(partition).context("partition")?),
        None => None,
    };
    let mut own_headers = Vec::new();
    let headers = object.get("headers").cloned().unwrap_or_else(|| Value::Array(Vec::new()));
    let Value::Array(headers) = headers else { return usage("headers: expected an array") };
    // Take the values from the source text, because parsing has rounded long numbers.
    let source = Json::parse(text)?;
    let [key, value, header_sources] = source.fields(["key", "value", "headers"]);
    for (header, source) in headers.into_iter().zip(header_sources.items()) {
        let Value::Object(header) = header else {
            return usage("headers: expected objects with key and value");
        };
        let key = bytes(&header, "key", source.field("key"))?.unwrap_or_default();
        let key = String::from_utf8(key).map_err(|_| Usage("headers: a key is not valid UTF-8".into()))?;
        own_headers.push((key, bytes(&header, "value", source.field("value"))?));
    }
    let part = |name: &str, source: Json<'_>, is_json: bool| {
        if !is_json {
            return bytes(&object, name, source);
        } else if object.contains_key(&format!("{name}_base64")) {
            return usage(format!(
                "{name}_base64 cannot be encoded with a schema; write {name} as a JSON value"
            ));
        }
        Ok(source.given().map(json_text))
    };
    Ok(OwnedRecord {
        partition,
        timestamp: number("timestamp")?.map(Millis),
        key: part("key", key, is_json[0])?,
        value: part("value", value, is_json[1])?,
        own_headers,
    })
}

fn json_text(source: Json<'_>) -> Vec<u8> {
    CompactJson::from(source).text().into()
}

/// Reads a field that is text, base64, null or another JSON value. `source` is the text of the field `name`.
fn bytes(object: &Map<String, Value>, name: &str, source: Json<'_>) -> Result<Option<Vec<u8>>> {
    let encoded = format!("{name}_base64");
    match (object.get(name), object.get(&encoded)) {
        (None | Some(Value::Null), None | Some(Value::Null)) => Ok(None),
        (Some(Value::String(text)), None) => Ok(Some(text.clone().into_bytes())),
        (Some(_), None) => Ok(Some(json_text(source))),
        (None, Some(Value::String(text))) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) => usage(format!("{encoded}: {error}")),
        },
        _ => usage(format!("expected either {name}, or {encoded} as text")),
    }
}
