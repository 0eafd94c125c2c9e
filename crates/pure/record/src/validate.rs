//! Validation of produced batches on the leader, and the changes that the leader makes to them.
//!
//! There are two steps, because checks that need the partition run between them: [`request_batch`] checks the structure
//! of a request's `records`, and [`produce_batch`] checks the batch. Both check and accept the same as Apache Kafka 4.4
//! (for example, offset deltas of uncompressed batches are stored as received). Nothing is allocated for a valid batch:
//! records are scanned in place, or in a reusable per-thread buffer if they are compressed.

mod recompress;
mod schemas;
mod screen;
mod stream;
mod walk;

use std::cell::RefCell;
use std::fmt;

use bytes::Bytes;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset, TopicPartition};

use crate::batch::{Batch, StampedBatch};
use crate::compression::{self, Codec, Compression};
use crate::crc;
use crate::error::BatchError;
use crate::header::{
    BatchHeader, CRC_START, HEADER_BYTES, LOG_OVERHEAD_BYTES, MIN_ENTRY_BYTES, TimestampType,
};
use schemas::Unchecked;
pub use schemas::{SchemaCheck, SchemaFailure, SchemaRules, SubjectStrategy};
use walk::Walk;

/// The topic configs that a produced batch is validated against.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProduceRules {
    /// `max.message.bytes`: of the batch, as sent and as stored.
    pub max_message_bytes: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub after_max_ms: i64,
    /// Whether `cleanup.policy` contains `compact`: records need keys.
    pub compacted: bool,
    /// `compression.type`, with the level of its codec; `None` is `producer`: stored as it came.
    pub compression: Option<Compression>,
    /// `max.decompressed.message.bytes`: of one record in a compressed batch.
    pub max_decompressed_record_bytes: usize,
    /// Of all records of a compressed batch. Ottla's own bound on the work that a compression bomb causes.
    pub max_decompressed_batch_bytes: u64,
    /// Set if the topic validates schemas. A client's batch must then pass [`produce_batch_checked`].
    pub schemas: Option<SchemaRules>,
}

impl Default for ProduceRules {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            max_message_bytes: 1_048_588,
            timestamp_type: TimestampType::CreateTime,
            before_max_ms: i64::MAX,
            after_max_ms: 3_600_000,
            compacted: false,
            compression: None,
            max_decompressed_record_bytes: 2_147_483_639,
            max_decompressed_batch_bytes: Batch::MAX_DECOMPRESSED_BYTES as u64,
            schemas: None,
        }
    }
}

/// An invalid record, identified by its index in the batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordError {
    pub index: i32,
    pub message: Option<String>,
}

/// The reason why a batch was rejected, as reported in the produce response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidBatch {
    pub error: ErrorCode,
    /// The error message for the client. Most errors have none.
    pub message: Option<String>,
    pub record_errors: Vec<RecordError>,
    /// For the log.
    pub reason: String,
}

impl InvalidBatch {
    pub fn new(error: ErrorCode, reason: impl Into<String>) -> Self {
        Self { error, message: None, record_errors: Vec::new(), reason: reason.into() }
    }
}

impl fmt::Display for InvalidBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.error.name(), self.reason)
    }
}

impl std::error::Error for InvalidBatch {}

impl From<BatchError> for InvalidBatch {
    fn from(error: BatchError) -> Self {
        Self::new(error.error_code(), error.to_string())
    }
}

/// Returns whether the first batch of a partition is transactional. This is the first check of a request, and an error
/// here fails all of the request's partitions.
///
/// Errors: `CORRUPT_MESSAGE` for a length or magic that cannot be, `UNKNOWN_SERVER_ERROR` for a length that no
/// buffer has.
pub fn is_transactional(records: &[u8]) -> Result<bool, InvalidBatch> {
    let corrupt = |message: String| {
        let error = InvalidBatch::new(ErrorCode::CorruptMessage, message.as_str());
        Err(InvalidBatch { message: Some(message), ..error })
    };
    let Some(length) = records.get(8..12).and_then(|length| length.try_into().ok()) else { return Ok(false) };
    let length = i32::from_be_bytes(length);
    if length < MIN_ENTRY_BYTES {
        return corrupt(format!(
            "Record size {length} is less than the minimum record overhead ({MIN_ENTRY_BYTES})"
        ));
    }
    let Some(magic) = records.get(16).map(|magic| *magic as i8) else { return Ok(false) };
    if !(0..=BatchHeader::MAGIC).contains(&magic) {
        return corrupt(format!("Invalid magic found in record: {magic}"));
    }
    if length.checked_add(LOG_OVERHEAD_BYTES as i32).is_none() {
        return Err(InvalidBatch::new(ErrorCode::UnknownServerError, "batch length overflows"));
    }
    let whole = records.len() >= length as usize + LOG_OVERHEAD_BYTES;
    Ok(whole && BatchHeader::parse(records).is_ok_and(|header| header.attributes.is_transactional()))
}

/// Takes the one batch out of a produce request's `records` of one partition.
///
/// Errors: `INVALID_RECORD` for no complete batch, a second one, or formats 0 and 1; `CORRUPT_MESSAGE` for a length
/// or magic that cannot be, in what follows too; `UNSUPPORTED_COMPRESSION_TYPE` for zstd below version 7. An incomplete
/// tail is ignored.
pub fn request_batch(records: &Bytes, produce_version: i16) -> Result<Batch, InvalidBatch> {
    let header = request_header(records, produce_version)?;
    Ok(Batch { header, bytes: records.slice(..header.size_bytes()) })
}

/// As [`request_batch`], but returns only the header of the batch with which `records` begins.
#[inline]
pub fn request_header(records: &[u8], produce_version: i16) -> Result<BatchHeader, InvalidBatch> {
    let invalid = |reason| Err(InvalidBatch::new(ErrorCode::InvalidRecord, reason));
    let header = match BatchHeader::parse(records) {
        Ok(header) if header.size_bytes() <= records.len() => header,
        Ok(_) | Err(BatchError::Truncated { .. }) => return invalid("no complete batch"),
        Err(BatchError::Magic(0 | 1)) => return invalid("only record batch format 2 is accepted"),
        Err(error) => return Err(error.into()),
    };
    if let tail @ [_, ..] = &records[header.size_bytes()..] {
        // A tail too short for a magic still has a length that must be possible.
        if let Some(length) = tail.get(8..12).and_then(|length| length.try_into().ok())
            && i32::from_be_bytes(length) < MIN_ENTRY_BYTES
        {
            return Err(BatchError::Length(i32::from_be_bytes(length)).into());
        }
        match BatchHeader::parse(tail) {
            Err(BatchError::Truncated { .. }) => {}
            Ok(next) if next.size_bytes() > tail.len() => {}
            Ok(_) | Err(BatchError::Magic(0 | 1)) => return invalid("more than one batch"),
            Err(error) => return Err(error.into()),
        }
    }
    if header.codec() == Ok(Codec::Zstd) && produce_version < 7 {
        return Err(InvalidBatch::new(
            ErrorCode::UnsupportedCompressionType,
            "zstd requires Produce version 7 or later",
        ));
    }
    Ok(header)
}

/// Checks a client's batch and gives it the timestamps and the compression of the topic. The caller appends it with
/// [`ValidBatch::stamp`] once it knows the offset.
///
/// `partition` only names itself in messages. Errors: `INVALID_RECORD`, `MESSAGE_TOO_LARGE`,
/// `CORRUPT_MESSAGE`, `INVALID_TIMESTAMP`, `UNKNOWN_SERVER_ERROR` for what cannot be decompressed.
pub fn produce_batch(
    batch: Batch,
    rules: &ProduceRules,
    partition: &TopicPartition,
    now: Millis,
) -> Result<ValidBatch, InvalidBatch> {
    produce_batch_with(batch, rules, partition, now, |work| work())
}

/// Like [`produce_batch`], but passes work that may take a second (unusually many records) to `run_long`. If `run_long`
/// does not run it, the result is an error that the caller must discard.
pub fn produce_batch_with(
    batch: Batch,
    rules: &ProduceRules,
    partition: &TopicPartition,
    now: Millis,
    run_long: impl FnOnce(&mut dyn FnMut()),
) -> Result<ValidBatch, InvalidBatch> {
    produce_batch_checked(batch, rules, partition, now, run_long, &mut Unchecked)
}

/// Like [`produce_batch_with`], and `schemas` checks each record in the same pass.
pub fn produce_batch_checked<C: SchemaCheck>(
    batch: Batch,
    rules: &ProduceRules,
    partition: &TopicPartition,
    now: Millis,
    run_long: impl FnOnce(&mut dyn FnMut()),
    schemas: &mut C,
) -> Result<ValidBatch, InvalidBatch> {
    let header = &batch.header;
    check_header(&batch, rules)?;
    // Verify the checksum first: an invalid codec is most likely a corrupt byte, and a producer retries on corruption.
    batch.verify_crc()?;
    let codec = header.codec()?;
    let target = rules.compression.unwrap_or(Compression::of(codec));
    let recompress = target.codec != codec;
    let mut walk = Walk::new(header, rules, now, codec != Codec::None);
    walk.continuous = codec != Codec::None && !recompress;

    let payload = &batch.bytes[HEADER_BYTES..];
    if codec == Codec::None {
        walk.slice(payload, schemas)?;
        if recompress {
            walk.verdict(partition)?;
            return recompress::rebuild(header, payload, target, rules, now);
        }
    } else {
        let quick_bytes_max = if recompress { QUICK_RECOMPRESS_MAX_BYTES } else { SCRATCH_MAX_BYTES };
        let limits = (quick_bytes_max, (recompress || C::IS_ACTIVE).then(|| whole_bytes_max(rules)));
        let rebuilt = with_decompressed(codec, payload, limits, run_long, |data| {
            match data {
                Decompressed::Whole(data) => {
                    walk.slice(data, schemas)?;
                    if recompress {
                        walk.verdict(partition)?;
                        return recompress::rebuild(header, data, target, rules, now).map(Some);
                    }
                }
                Decompressed::Beyond => stream::walk(&mut walk, codec, payload)?,
            }
            Ok(None)
        })?;
        if let Some(rebuilt) = rebuilt {
            return Ok(rebuilt);
        }
    }
    walk.verdict(partition)?;
    let max_timestamp = match rules.timestamp_type {
        TimestampType::CreateTime => walk.max_timestamp,
        TimestampType::LogAppendTime => now,
    };
    if header.max_timestamp == max_timestamp && header.timestamp_type() == rules.timestamp_type {
        return Ok(ValidBatch(batch));
    }
    Ok(ValidBatch::with_timestamps(batch, rules.timestamp_type, max_timestamp))
}

fn check_header(batch: &Batch, rules: &ProduceRules) -> Result<(), InvalidBatch> {
    let header = &batch.header;
    let invalid = |reason| Err(InvalidBatch::new(ErrorCode::InvalidRecord, reason));
    if header.base_offset != Offset::ZERO {
        return invalid("base offset is not 0");
    }
    if batch.bytes.len() > rules.max_message_bytes {
        return Err(InvalidBatch::new(
            ErrorCode::MessageTooLarge,
            format!(
                "batch of {} bytes exceeds the limit of {} bytes",
                batch.bytes.len(),
                rules.max_message_bytes
            ),
        ));
    }
    if header.record_count <= 0 || header.last_offset_delta.checked_add(1) != Some(header.record_count) {
        // A checksum mismatch explains the error better, and Kafka checks it first.
        batch.verify_crc()?;
        return invalid("record count and last offset delta do not agree");
    }
    if header.is_control() {
        batch.verify_crc()?;
        return invalid("clients may not write control records");
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        batch.verify_crc()?;
        return invalid("producer id without sequence number");
    }
    Ok(())
}

enum Decompressed<'a> {
    Whole(&'a [u8]),
    /// More than is decompressed at once.
    Beyond,
}

/// What the buffer of a thread keeps between batches.
const SCRATCH_KEPT_BYTES: usize = 4 << 20;
/// What is decompressed at once; larger batches are walked piece by piece.
const SCRATCH_MAX_BYTES: usize = 16 << 20;
/// The largest decompressed batch whose recompression does not count as long work.
const QUICK_RECOMPRESS_MAX_BYTES: usize = 2 << 20;

/// Returns the largest decompressed batch that is recompressed or checked against schemas. To recompress it, it is held
/// in memory twice, and the result must fit into `max.message.bytes`.
fn whole_bytes_max(rules: &ProduceRules) -> usize {
    rules.max_message_bytes.saturating_mul(32).clamp(32 << 20, 256 << 20)
}

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Calls `then` with the decompressed records. With `whole_bytes_max` it gets all of them at once, up to that size.
/// More than `quick_bytes_max` are long work.
fn with_decompressed<T>(
    codec: Codec,
    input: &[u8],
    (quick_bytes_max, whole_bytes_max): (usize, Option<usize>),
    run_long: impl FnOnce(&mut dyn FnMut()),
    mut then: impl FnMut(Decompressed<'_>) -> Result<T, InvalidBatch>,
) -> Result<T, InvalidBatch> {
    SCRATCH.with_borrow_mut(|buffer| {
        let outcome = match compression::decompress_into(codec, input, buffer, quick_bytes_max) {
            Ok(len) => then(Decompressed::Whole(&buffer[..len])),
            Err(error @ BatchError::TooLarge { .. }) => {
                let mut outcome = Err(error.into());
                run_long(&mut || {
                    outcome = match whole_bytes_max {
                        Some(bytes_max) => compression::decompress_into(codec, input, buffer, bytes_max)
                            .map_err(InvalidBatch::from)
                            .and_then(|len| then(Decompressed::Whole(&buffer[..len]))),
                        None => then(Decompressed::Beyond),
                    };
                });
                outcome
            }
            Err(error) => Err(error.into()),
        };
        if buffer.len() > SCRATCH_KEPT_BYTES {
            *buffer = Vec::new();
        }
        outcome
    })
}

/// A batch that may be appended. Offset and leader epoch are still the client's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ValidBatch(Batch);

impl ValidBatch {
    /// A batch that this node has built itself.
    pub fn trusted(batch: Batch) -> Self {
        Self(batch)
    }

    /// The header as it will be written, but for base offset and leader epoch.
    pub fn header(&self) -> &BatchHeader {
        &self.0.header
    }

    /// Size of the whole batch.
    pub fn size_bytes(&self) -> usize {
        self.0.bytes.len()
    }

    /// Sets what the leader assigns. Neither is covered by the checksum.
    pub fn stamp(self, base_offset: Offset, leader_epoch: LeaderEpoch) -> StampedBatch {
        StampedBatch::restamp(self.0, base_offset, leader_epoch)
    }

    /// Corrects the maximum timestamp and the timestamp type. The checksum is adjusted, not recomputed.
    #[inline(never)]
    fn with_timestamps(mut batch: Batch, timestamp_type: TimestampType, max_timestamp: Millis) -> Self {
        let header = &mut batch.header;
        header.attributes = header.attributes.known().with_timestamp_type(timestamp_type);
        header.max_timestamp = max_timestamp;
        let old = &batch.bytes[CRC_START..HEADER_BYTES];
        let new = &header.to_array()[CRC_START..];
        header.crc = crc::replace_head(header.crc, old, new, batch.bytes.len() - HEADER_BYTES);
        Self(batch)
    }
}
