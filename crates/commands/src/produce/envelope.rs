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
/// `is_json` says whether the key and the value may be any JSON value, which is then returned as its text.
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
    for header in headers {
        let Value::Object(header) = header else {
            return usage("headers: expected objects with key and value");
        };
        let key = bytes(&header, "key")?.unwrap_or_default();
        let key = String::from_utf8(key).map_err(|_| Usage("headers: a key is not valid UTF-8".into()))?;
        own_headers.push((key, bytes(&header, "value")?));
    }
    let part = |name: &str, is_json: bool| {
        if !is_json {
            return bytes(&object, name);
        } else if object.contains_key(&format!("{name}_base64")) {
            return usage(format!(
                "{name}_base64 cannot be encoded with a schema; write {name} as a JSON value"
            ));
        }
        // The parsed value has its long numbers rounded.
        Ok(Json::parse(text)?.field(name).given().map(|it| CompactJson::from(it).text().into()))
    };
    Ok(OwnedRecord {
        partition,
        timestamp: number("timestamp")?.map(Millis),
        key: part("key", is_json[0])?,
        value: part("value", is_json[1])?,
        own_headers,
    })
}

/// Reads a field that is text, base64 or null.
fn bytes(object: &Map<String, Value>, name: &str) -> Result<Option<Vec<u8>>> {
    let encoded = format!("{name}_base64");
    match (object.get(name), object.get(&encoded)) {
        (None | Some(Value::Null), None | Some(Value::Null)) => Ok(None),
        (Some(Value::String(text)), None) => Ok(Some(text.clone().into_bytes())),
        (None, Some(Value::String(text))) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) => usage(format!("{encoded}: {error}")),
        },
        _ => usage(format!("expected {name} or {encoded}, as text or null")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &[u8]) -> Result<OwnedRecord> {
        super::read(line, [false; 2])
    }

    #[test]
    fn output_of_consume_is_parsed() {
        let line = br#"{"topic":"a","partition":1,"offset":7,"timestamp":5,"timestamp_type":"create",
            "headers":[{"key":"h","value":null},{"key":"i","value_base64":"/w=="}],"key":"k","value_base64":"AP8="}"#;
        let expected = OwnedRecord {
            partition: Some(1),
            timestamp: Some(Millis(5)),
            key: Some(b"k".into()),
            value: Some(vec![0, 255]),
            own_headers: vec![("h".into(), None), ("i".into(), Some(vec![255]))],
        };
        assert_eq!(read(line).unwrap(), expected);
        assert_eq!(read(b"{}").unwrap(), OwnedRecord::default());
        assert_eq!(read(b"\xef\xbb\xbf {}, // a comment").unwrap(), OwnedRecord::default());
        assert_eq!(read(br#"{"timestamp":-1}"#).unwrap(), OwnedRecord::default());
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let error = |line: &str| {
            let error = read(line.as_bytes()).unwrap_err();
            assert_eq!(crate::exit::code(&error), 2);
            error.to_string()
        };
        assert!(error("[1]").starts_with("not a JSON object"));
        assert!(error("{}, {}").starts_with("more than one JSON object"));
        assert!(error(r#"{"vaule":"x"}"#).starts_with("unknown field vaule; expected one of topic, "));
        assert!(error(r#"{"partition":-1}"#).starts_with("partition: -1"));
        assert!(error(r#"{"value":7}"#).starts_with("expected value or value_base64"));
        assert!(error(r#"{"value_base64":"?"}"#).starts_with("value_base64: "));
        assert!(error(r#"{"headers":{}}"#).starts_with("headers: expected"));
    }
}
