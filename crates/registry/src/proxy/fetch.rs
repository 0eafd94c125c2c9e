//! `GET /topics/{topic}/partitions/{partition}/records`. It reads committed records, and keeps no position.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_client::consumer::EncodedBatch;
use ottla_client::{ClientConfig, Consumer, Error, RecordRef};
use ottla_model::{Offset, TopicPartition};
use serde::de::IgnoredAny;
use serde_json::Value;
use tokio::time::Instant;

use super::{BINARY, Embedding, Proxy, failed};
use crate::access::Session;
use crate::call::Params;
use crate::error::ApiError;

/// The longest time that a fetch waits for records.
pub const WAIT_MAX: Duration = Duration::from_secs(30);
const WAIT_DEFAULT: Duration = Duration::from_secs(1);
/// The longest wait of one poll, after which the position is checked.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// The default and the largest `max_bytes`, which counts keys and values. The first record is returned in any case.
const BYTES_DEFAULT: usize = 1 << 20;
const BYTES_MAX: usize = 4 << 20;
/// The most records of one response.
const RECORDS_MAX: usize = 10_000;
/// The most bytes to which a batch is decompressed.
const BATCH_BYTES_MAX: usize = 16 << 20;

const OUT_OF_RANGE: u32 = 40002;
const NOT_REPRESENTABLE: u32 = 40601;

impl Proxy {
    pub(super) async fn fetch(
        &self,
        session: &Session,
        (topic, index): (&str, i32),
        embedding: Embedding,
        params: &Params,
    ) -> Result<Bytes, ApiError> {
        let wait = params.number("timeout")?.map_or(WAIT_DEFAULT, Duration::from_millis).min(WAIT_MAX);
        let bytes_max = params.number("max_bytes")?.unwrap_or(BYTES_DEFAULT).clamp(1, BYTES_MAX);
        let (wanted, deadline) = (params.number("offset")?.map(Offset), Instant::now() + wait);
        let (_permit, partition) = (self.fetches.acquire().await, TopicPartition::new(topic, index));
        let failed = |error: Error| failed("fetch records", &error);
        let mut consumer = consumer(session, bytes_max).map_err(failed)?;
        let only = std::slice::from_ref(&partition);
        let start = consumer
            .beginning_offsets(only)
            .await
            .map_err(failed)?
            .remove(&partition)
            .unwrap_or(Offset::ZERO);
        let stable =
            consumer.end_offsets(only).await.map_err(failed)?.remove(&partition).unwrap_or(Offset::ZERO);
        let from = wanted.unwrap_or(start);
        let out_of_range = || {
            let message = format!(
                "Offset {from} is out of range: the committed records are from {start} up to {stable}"
            );
            ApiError::new(OUT_OF_RANGE, message)
        };
        if from < start {
            return Err(out_of_range());
        }
        consumer
            .assign([partition.clone()])
            .and_then(|()| consumer.seek(&partition, from))
            .map_err(failed)?;
        // The timeout applies only at the end of the log, so that a short one does not hide existing records.
        loop {
            let batches = consumer.poll_encoded(POLL_TIMEOUT).await.map_err(|error| match error.code() {
                Some(ottla_model::ErrorCode::OffsetOutOfRange) => out_of_range(),
                _ => failed(error),
            })?;
            if !batches.is_empty()
                && let Some(body) = self.coding.run(move || write(&batches, embedding, bytes_max)).await?
            {
                return Ok(body);
            } else if Instant::now() >= deadline
                && consumer.position(&partition).await.map_err(failed)? >= stable
            {
                return Ok(Bytes::from_static(b"[]"));
            }
        }
    }
}

fn consumer(session: &Session, bytes_max: usize) -> Result<Consumer, Error> {
    let config = ClientConfig::from_pairs([
        ("allow.auto.create.topics", "false"),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "none"),
        ("isolation.level", "read_committed"),
        ("max.poll.records", &RECORDS_MAX.to_string()),
        // Batches also have headers, which `max_bytes` does not count.
        ("fetch.max.bytes", &(bytes_max * 2 + 4096).to_string()),
        ("max.partition.fetch.bytes", &(bytes_max * 2 + 4096).to_string()),
    ])?;
    Consumer::with_client(session.client.clone(), &config)
}

/// Returns the response, or `None` if the batches have no record. It ends before a record that cannot be written.
fn write(
    batches: &[EncodedBatch],
    embedding: Embedding,
    bytes_max: usize,
) -> Result<Option<Bytes>, ApiError> {
    let (mut records, mut bytes, mut decoded_bytes) = (Vec::new(), 0, 0);
    let mut add = |batch: &EncodedBatch| {
        let decoded = batch.decode(BATCH_BYTES_MAX).map_err(|error| failed("decode records", &error))?;
        let decoded = decoded.ok_or_else(|| {
            let (first, next) = (batch.offsets().start, batch.offsets().end);
            let message = format!(
                "The batch from offset {first} up to {next} decompresses to over {BATCH_BYTES_MAX} bytes"
            );
            ApiError::new(NOT_REPRESENTABLE, message)
        })?;
        for record in &decoded {
            bytes += record.key().map_or(0, <[u8]>::len) + record.value().map_or(0, <[u8]>::len);
            if records.len() == RECORDS_MAX || (bytes > bytes_max && !records.is_empty()) {
                return Ok(false);
            }
            records.push(write_record(&record, embedding)?);
        }
        decoded_bytes += decoded.buffer_bytes();
        Ok(decoded_bytes <= BATCH_BYTES_MAX || records.is_empty())
    };
    let ended = batches.iter().map(&mut add).find(|added: &Result<bool, ApiError>| *added != Ok(true));
    match ended {
        Some(Err(error)) if records.is_empty() => Err(error),
        _ => Ok((!records.is_empty()).then(|| format!("[{}]", records.join(",")).into())),
    }
}

fn write_record(record: &RecordRef<'_>, embedding: Embedding) -> Result<String, ApiError> {
    let (topic, partition, offset) = (Value::from(record.topic()), record.partition(), record.offset());
    let embed = |name: &str, bytes: Option<&[u8]>| match (bytes, embedding) {
        (None, _) => Ok("null".to_owned()),
        (Some(bytes), Embedding::Base64) => Ok(format!("\"{}\"", STANDARD.encode(bytes))),
        (Some(bytes), Embedding::Json) => {
            let json =
                str::from_utf8(bytes).ok().filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
            let message =
                || format!("The {name} at offset {offset} is not JSON. Fetch it with Accept: {BINARY}");
            json.map(str::to_owned).ok_or_else(|| ApiError::new(NOT_REPRESENTABLE, message()))
        }
    };
    let (key, value) = (embed("key", record.key())?, embed("value", record.value())?);
    Ok(format!(
        r#"{{"topic":{topic},"partition":{partition},"offset":{offset},"key":{key},"value":{value}}}"#
    ))
}
