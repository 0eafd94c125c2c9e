//! Writes a record as a line of JSON, which `ottla produce --json` reads back unchanged.
//!
//! Keys and values that are not UTF-8 are written in base64, as `key_base64` and `value_base64`.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::ConsumerRecord;
use ottla_record::TimestampType;
use ottla_schemas::CompactJson;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

/// The fields of a line. A decoded key or value stays text, because a [`Value`] would round its numbers.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// The fields in their order, with a placeholder for each of `decoded`.
    pub fields: Map<String, Value>,
    pub(crate) decoded: Vec<(&'static str, CompactJson)>,
}

impl From<Map<String, Value>> for Line {
    fn from(fields: Map<String, Value>) -> Self {
        Self { fields, decoded: Vec::new() }
    }
}

impl Serialize for Line {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(Some(self.fields.len()))?;
        for (name, value) in &self.fields {
            match self.decoded.iter().find(|(decoded, _)| decoded == name) {
                Some((_, json)) => object.serialize_entry(name, json)?,
                None => object.serialize_entry(name, value)?,
            }
        }
        object.end()
    }
}

/// Writes a record and a newline.
pub fn write(record: &ConsumerRecord, out: &mut impl Write) -> io::Result<()> {
    write_object(&object(record), out)
}

/// Returns the fields of a record's line.
pub fn object(record: &ConsumerRecord) -> Map<String, Value> {
    let mut object = head(record);
    put(&mut object, "key", record.key.as_deref());
    put(&mut object, "value", record.value.as_deref());
    object
}

/// Writes an object and a newline.
pub fn write_object(object: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut *out, object)?;
    out.write_all(b"\n")
}

/// Returns the fields that precede the key and the value.
pub(crate) fn head(record: &ConsumerRecord) -> Map<String, Value> {
    let headers = record.headers.iter().map(|(key, value)| {
        let mut header = Map::new();
        put(&mut header, "key", Some(key));
        put(&mut header, "value", value.as_deref());
        Value::Object(header)
    });
    let timestamp_type = match record.timestamp_type {
        TimestampType::CreateTime => "create",
        TimestampType::LogAppendTime => "append",
    };
    let mut object = Map::new();
    object.insert("topic".into(), (*record.topic).into());
    object.insert("partition".into(), record.partition.into());
    object.insert("offset".into(), record.offset.0.into());
    object.insert("timestamp".into(), record.timestamp.0.into());
    object.insert("timestamp_type".into(), timestamp_type.into());
    object.insert("headers".into(), headers.collect());
    object
}

/// Adds bytes as null, as text or in base64.
pub(crate) fn put(object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(std::str::from_utf8) {
        None => object.insert(name.into(), Value::Null),
        Some(Ok(text)) => object.insert(name.into(), text.into()),
        Some(Err(_)) => {
            object.insert(format!("{name}_base64"), STANDARD.encode(bytes.unwrap_or_default()).into())
        }
    };
}
