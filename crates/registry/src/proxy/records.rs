//! The body of a produce request. Keys and values in JSON are never parsed into values, so their text is kept.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::terms::{Embedding, check_partition};
use crate::call::json_fields;
use crate::error::ApiError;

/// The most records of one request.
const RECORDS_MAX: usize = 10_000;
/// The fields with which Confluent's proxy encodes records by a schema.
const SCHEMA_FIELDS: [&str; 4] = ["key_schema", "key_schema_id", "value_schema", "value_schema_id"];
/// The fields that have an effect in a record, here or in version 3 of Confluent's API.
const RECORD_FIELDS: [&str; 6] = ["key", "value", "partition", "partition_id", "headers", "timestamp"];
const MALFORMED: u32 = 42201;

pub struct Record {
    pub partition: Option<i32>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
}

/// Parses the records for a topic with `count` partitions. `partition` is that of the path.
pub fn parse(
    body: &[u8],
    embedding: Embedding,
    partition: Option<i32>,
    count: usize,
) -> Result<Vec<Record>, ApiError> {
    let fields = json_fields(body)?;
    let is_set = |name: &&str| fields.get(*name).is_some_and(|value| value.get() != "null");
    if let Some(name) = SCHEMA_FIELDS.into_iter().find(is_set) {
        let message = format!("The field {name} is not supported. Send encoded records as binary instead");
        return Err(ApiError::new(MALFORMED, message));
    } else if let Some(name) = RECORD_FIELDS.into_iter().find(is_set) {
        return Err(ApiError::new(MALFORMED, format!("The field {name} is not supported beside records")));
    }
    let records = fields.get("records").and_then(|list| read::<Vec<&RawValue>>(list));
    let records = records.filter(|it| (1..=RECORDS_MAX).contains(&it.len())).ok_or_else(|| {
        ApiError::new(MALFORMED, format!("The field records must be a list of 1 to {RECORDS_MAX} records"))
    })?;
    let parse = |(index, record): (usize, &RawValue)| {
        let malformed =
            |reason: String| ApiError::new(MALFORMED, format!("Record {index} is malformed: {reason}"));
        let fields: BTreeMap<String, &RawValue> =
            read(record).ok_or_else(|| malformed("it is not an object".to_owned()))?;
        // A misspelt `value` would otherwise become a tombstone.
        if let Some(name) = fields.keys().find(|name| !["key", "value", "partition"].contains(&name.as_str()))
        {
            return Err(malformed(format!(
                "it has the field {name:.40}; only key, value and partition are known"
            )));
        } else if !fields.contains_key("key") && !fields.contains_key("value") {
            return Err(malformed("it has neither a key nor a value".to_owned()));
        }
        let field = |name: &str| fields.get(name).copied().filter(|value| value.get() != "null");
        let bytes = |name: &str| match (field(name), embedding) {
            (None, _) => Ok(None),
            (Some(value), Embedding::Json) => Ok(Some(compact(value))),
            (Some(value), Embedding::Base64) => {
                (read::<String>(value).and_then(|text| STANDARD.decode(text).ok()).map(Some))
                    .ok_or_else(|| malformed(format!("its {name} is not a string in base64")))
            }
        };
        let own = match field("partition").map(read::<i64>) {
            None => None,
            Some(Some(own)) => Some(check_partition(&own.to_string(), count)?),
            Some(None) => return Err(malformed("its partition is not an integer".to_owned())),
        };
        if own.zip(partition).is_some_and(|(own, partition)| own != partition) {
            return Err(malformed("its partition differs from that of the path".to_owned()));
        }
        Ok(Record { partition: own.or(partition), key: bytes("key")?, value: bytes("value")? })
    };
    records.into_iter().enumerate().map(parse).collect()
}

fn read<'a, T: Deserialize<'a>>(json: &'a RawValue) -> Option<T> {
    serde_json::from_str(json.get()).ok()
}

/// Returns JSON without whitespace between its tokens. Numbers and the order of members stay as they are.
///
/// Each string gets the shortest escapes, so that equal keys have equal bytes, and therefore the same partition.
pub fn compact(json: &RawValue) -> Vec<u8> {
    let (mut rest, mut compact) = (json.get(), Vec::new());
    loop {
        let (outside, quoted) = rest.split_at(rest.find('"').unwrap_or(rest.len()));
        compact.extend(outside.bytes().filter(|byte| !byte.is_ascii_whitespace()));
        if quoted.is_empty() {
            return compact;
        }
        let mut end = 1;
        while quoted.as_bytes()[end] != b'"' {
            end += if quoted.as_bytes()[end] == b'\\' { 2 } else { 1 };
        }
        let string;
        (string, rest) = quoted.split_at(end + 1);
        // A string with an unpaired surrogate has no other spelling.
        match string.contains('\\').then(|| serde_json::from_str::<String>(string).ok()).flatten() {
            Some(text) => {
                serde_json::to_writer(&mut compact, &text).expect("invariant: a string can be printed")
            }
            None => compact.extend_from_slice(string.as_bytes()),
        }
    }
}
