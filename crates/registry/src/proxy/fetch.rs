//! `GET /topics/{topic}/partitions/{partition}/records`. It reads committed records that are due, and keeps no
//! position.
//!
//! At the end of the log, a fetch polls the last stable offset. It thus holds no place, connection or batch until there
//! are records to read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_admin::delivery::Deliveries;
use ottla_auth::acl::Operation;
use ottla_client::admin::OffsetSpec;
use ottla_client::consumer::EncodedBatch;
use ottla_client::{ClientConfig, Consumer, Error, RecordRef};
use ottla_http::FairQueue;
use ottla_model::{ErrorCode, Offset, TopicPartition};
use serde::de::IgnoredAny;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use super::metadata;
use super::terms::{BINARY, Embedding, failed};
use crate::access::{Caller, Gate, Session};
use crate::call::{Offload, Params};
use crate::describe::describe_topic;
use crate::error::ApiError;

/// The longest time that a fetch waits for records.
pub const WAIT_MAX: Duration = Duration::from_secs(30);
const WAIT_DEFAULT: Duration = Duration::from_secs(1);
/// The bounds of the pause between two checks for new records. It is half of the time that the fetch has waited.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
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

/// One fetch, with the parts of the proxy that it uses.
pub struct Fetch<'a> {
    pub gate: &'a Gate,
    pub coding: &'a Offload,
    pub reads: &'a FairQueue,
    pub caller: &'a Caller,
    pub partition: TopicPartition,
    pub embedding: Embedding,
}

/// Whether the broker returns the records of a range when it is asked for them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Supply {
    Certain,
    /// The broker may withhold records that are not due yet. A fetch that returns no records therefore ends the read.
    MayBeWithheld,
}

/// The result of one read.
enum Read {
    /// The body of the response.
    Records(Bytes),
    /// There is no record to return before this offset.
    NoneBefore(Offset),
}

impl Fetch<'_> {
    pub async fn run(&self, params: &Params) -> Result<Bytes, ApiError> {
        let wait = params.number("timeout")?.map_or(WAIT_DEFAULT, Duration::from_millis).min(WAIT_MAX);
        let bytes_max = params.number("max_bytes")?.unwrap_or(BYTES_DEFAULT).clamp(1, BYTES_MAX);
        let (wanted, began) = (params.number("offset")?.map(Offset), Instant::now());
        let (session, partition) = (self.gate.session(self.caller)?, &self.partition);
        // Keeps the partition's leader in the client's cache.
        let interest = session.client.interest(false);
        interest.want([partition.topic.clone()]);
        let (offsets, only) = (
            consumer(&session, Supply::Certain, bytes_max).map_err(not_fetched)?,
            std::slice::from_ref(partition),
        );
        let own = |mut found: BTreeMap<_, _>| found.remove(partition).unwrap_or(Offset::ZERO);
        let start = own(offsets.beginning_offsets(only).await.map_err(not_fetched)?);
        let mut stable = own(offsets.end_offsets(only).await.map_err(not_fetched)?);
        let mut from = wanted.unwrap_or(start);
        if from < start
            || (from > stable
                && from > metadata::offset(&session.client, partition, OffsetSpec::Latest).await?)
        {
            let message = format!(
                "Offset {from} is out of range: the committed records are from {start} up to {stable}"
            );
            return Err(ApiError::new(OUT_OF_RANGE, message));
        }
        // The timeout applies only at the end of the log, so that a short one does not hide existing records.
        loop {
            if from < stable {
                let deliveries =
                    Deliveries::of_partitions(&session.client, only, session.client.api_timeout()).await;
                // The broker decides which records are due. The limit is only the first offset from which it may
                // withhold records.
                let (end, supply) = match deliveries.pending.get(partition).map(|it| it.limit) {
                    Some(limit) if limit <= from => (stable, Supply::MayBeWithheld),
                    limit => (limit.map_or(stable, |it| it.min(stable)), Supply::Certain),
                };
                match self.read(from..end, supply, bytes_max).await? {
                    Read::Records(body) => return Ok(body),
                    Read::NoneBefore(next) if next > from => {
                        from = next;
                        continue;
                    }
                    Read::NoneBefore(_) => {}
                }
            }
            let waited = began.elapsed();
            if waited >= wait {
                self.check_read_right().await?;
                return Ok(Bytes::from_static(b"[]"));
            }
            sleep_until(began + wait.min(waited + (waited / 2).clamp(PAUSE_MIN, PAUSE_MAX))).await;
            stable = own(offsets.end_offsets(only).await.map_err(not_fetched)?);
        }
    }

    /// Fails unless the caller may read the topic. Listing its offsets needs only DESCRIBE.
    async fn check_read_right(&self) -> Result<(), ApiError> {
        let (session, topic) = (self.gate.session(self.caller)?, &*self.partition.topic);
        let described = describe_topic(&session.client, topic, true).await.map_err(not_fetched)?;
        // Brokers before version 2.3 do not report rights.
        let rights = Some(described.topic_authorized_operations).filter(|it| *it != i32::MIN);
        if rights.is_some_and(|it| it & (1 << Operation::Read.id()) == 0) {
            return Err(not_fetched(Error::broker(ErrorCode::TopicAuthorizationFailed, Some(topic))));
        }
        Ok(())
    }

    /// Reads the first records from the start of `offsets`.
    async fn read(&self, offsets: Range<Offset>, supply: Supply, bytes_max: usize) -> Result<Read, ApiError> {
        let (party, partition, embedding) = (self.caller.party(), &self.partition, self.embedding);
        let _place = self.reads.acquire(&party).await;
        // The session is another one if an ACL with a host has been created during the wait.
        let session = self.gate.session(self.caller)?;
        let mut consumer = consumer(&session, supply, bytes_max).map_err(not_fetched)?;
        consumer.assign([partition.clone()]).map_err(not_fetched)?;
        consumer.seek(partition, offsets.start).map_err(not_fetched)?;
        let poll_timeout = if supply == Supply::Certain { POLL_TIMEOUT } else { PAUSE_MIN };
        let mut had_response = false;
        loop {
            let position = consumer.position(partition).await.map_err(not_fetched)?;
            let has_first_result = had_response || position > offsets.start;
            if position >= offsets.end || supply == Supply::MayBeWithheld && has_first_result {
                return Ok(Read::NoneBefore(position));
            }
            // The next poll returns the records of a response that has arrived by now.
            had_response = consumer.lag(partition).is_some();
            let batches = consumer.poll_encoded(poll_timeout).await.map_err(not_fetched)?;
            if !batches.is_empty()
                && let Some(body) =
                    self.coding.run(&party, move || write(&batches, embedding, bytes_max)).await?
            {
                return Ok(Read::Records(body));
            }
        }
    }
}

fn not_fetched(error: Error) -> ApiError {
    let general = failed("fetch records", &error);
    match error.code() {
        Some(ErrorCode::OffsetOutOfRange) => ApiError { code: OUT_OF_RANGE, ..general },
        _ => general,
    }
}

fn consumer(session: &Session, supply: Supply, bytes_max: usize) -> Result<Consumer, Error> {
    let config = ClientConfig::from_pairs([
        ("allow.auto.create.topics", "false"),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "none"),
        ("isolation.level", "read_committed"),
        ("fetch.max.wait.ms", if supply == Supply::Certain { "500" } else { "10" }),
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
