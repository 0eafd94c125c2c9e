//! `POST /topics/{topic}`. The whole request is checked before its first record is sent.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::{ClientConfig, Error, Producer, Record, RecordMetadata};
use serde_json::{Value, json};

use super::{Embedding, check_partition, failed, is_denied};
use crate::access::Session;
use crate::call::json_object;
use crate::error::ApiError;

/// The most records of one request.
const RECORDS_MAX: usize = 10_000;
const MALFORMED: u32 = 42201;

/// The `error_code` of a record that would fail again, and of one that may be sent again.
const NOT_RETRIABLE: u32 = 1;
const RETRIABLE: u32 = 2;

pub struct Parsed {
    partition: Option<i32>,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

/// Parses the records for a topic with `count` partitions. `partition` is that of the path.
pub(super) fn parse(
    body: &[u8],
    embedding: Embedding,
    partition: Option<i32>,
    count: usize,
) -> Result<Vec<Parsed>, ApiError> {
    let body = json_object(body)?;
    let records =
        body.get("records").and_then(Value::as_array).filter(|it| (1..=RECORDS_MAX).contains(&it.len()));
    let records = records.ok_or_else(|| {
        ApiError::new(MALFORMED, format!("The field records must be a list of 1 to {RECORDS_MAX} records"))
    })?;
    let parse = |(index, record): (usize, &Value)| {
        let malformed =
            |reason: String| ApiError::new(MALFORMED, format!("Record {index} is malformed: {reason}"));
        let fields = record.as_object().ok_or_else(|| malformed("it is not an object".to_owned()))?;
        // A misspelt `value` would otherwise become a tombstone.
        if let Some(name) = fields.keys().find(|name| !["key", "value", "partition"].contains(&name.as_str()))
        {
            return Err(malformed(format!(
                "it has the field {name:.40}; only key, value and partition are known"
            )));
        } else if !fields.contains_key("key") && !fields.contains_key("value") {
            return Err(malformed("it has neither a key nor a value".to_owned()));
        }
        let bytes = |name: &str| match (&record[name], embedding) {
            (Value::Null, _) => Ok(None),
            (value, Embedding::Json) => Ok(Some(value.to_string().into_bytes())),
            (value, Embedding::Base64) => {
                (value.as_str().and_then(|text| STANDARD.decode(text).ok()).map(Some))
                    .ok_or_else(|| malformed(format!("its {name} is not a string in base64")))
            }
        };
        let own = match &record["partition"] {
            Value::Null => None,
            own if own.is_i64() => Some(check_partition(&own.to_string(), count)?),
            _ => return Err(malformed("its partition is not an integer".to_owned())),
        };
        if own.zip(partition).is_some_and(|(own, partition)| own != partition) {
            return Err(malformed("its partition differs from that of the path".to_owned()));
        }
        Ok(Parsed { partition: own.or(partition), key: bytes("key")?, value: bytes("value")? })
    };
    records.iter().enumerate().map(parse).collect()
}

/// Sends the records, and returns the response with the result of each.
pub(super) async fn send(session: &Session, topic: &str, records: &[Parsed]) -> Result<Value, ApiError> {
    let producer = producer(session).map_err(|error| failed("create a producer", &error))?;
    let mut receipts = Vec::with_capacity(records.len());
    for Parsed { partition, key, value } in records {
        // Each further record would wait for the same timeout.
        let timed_out = receipts.last().and_then(|it: &Result<_, Error>| it.as_ref().err());
        let receipt = match timed_out.filter(|it| matches!(it, Error::TimedOut { .. })) {
            Some(error) => Err(error.clone()),
            None => {
                let (partition, key, value) = (*partition, key.as_deref(), value.as_deref());
                producer.send(Record { partition, key, value, ..Record::to(topic) }).await
            }
        };
        receipts.push(receipt);
    }
    let mut results = Vec::with_capacity(records.len());
    for receipt in receipts {
        results.push(async { receipt?.await }.await);
    }
    let errors = || results.iter().filter_map(|it| it.as_ref().err());
    if errors().any(Error::is_fatal) {
        session.producer.lock().take_if(|current| Arc::ptr_eq(current, &producer));
    }
    match errors().next() {
        Some(error) if is_denied(error) && errors().count() == results.len() => Err(failed("produce", error)),
        _ => Ok(
            json!({ "offsets": Value::from_iter(results.iter().map(offset)), "key_schema_id": null, "value_schema_id": null }),
        ),
    }
}

fn offset(result: &Result<RecordMetadata, Error>) -> Value {
    match result {
        Ok(sent) => {
            json!({ "partition": sent.partition, "offset": sent.offset.0, "error_code": null, "error": null })
        }
        Err(error) => {
            let is_retriable = error.is_retriable() || matches!(error, Error::TimedOut { .. });
            let code = if is_retriable { RETRIABLE } else { NOT_RETRIABLE };
            json!({ "partition": null, "offset": null, "error_code": code, "error": error.to_string() })
        }
    }
}

fn producer(session: &Session) -> Result<Arc<Producer>, Error> {
    let mut producer = session.producer.lock();
    if let Some(producer) = &*producer {
        return Ok(producer.clone());
    }
    let config = ClientConfig::from_pairs([
        ("linger.ms", "1"),
        ("max.request.size", "8388608"),
        ("buffer.memory", "8388608"),
        ("max.block.ms", "10000"),
        ("request.timeout.ms", "10000"),
        ("delivery.timeout.ms", "20000"),
    ])?;
    Ok(producer.insert(Arc::new(Producer::with_client(session.client.clone(), &config)?)).clone())
}
