//! The pass over a batch's records.

use ottla_model::{ErrorCode, Millis, TopicPartition};

use super::schemas::{SchemaCheck, SchemaFailure, Screened};
use super::screen::screen;
use super::{InvalidBatch, ProduceRules, RecordError};
use crate::error::BatchError;
use crate::header::{BatchHeader, TimestampType};
use crate::record::RecordView;

/// The most records that an error response lists. A compression bomb can have millions of invalid records.
const BLAMED_MAX: usize = 1000;

/// Checks each record and collects the invalid ones, which the response lists.
pub(super) struct Walk {
    count: i32,
    base_timestamp: i64,
    /// The timestamp of all records of a LogAppendTime batch.
    append_time: Option<i64>,
    now: i64,
    before_max_ms: i64,
    after_max_ms: i64,
    timestamp_type: TimestampType,
    needs_keys: bool,
    max_record_bytes: usize,
    pub max_batch_bytes: u64,
    compressed: bool,
    /// Whether offset deltas have to be 0, 1, 2, …
    pub continuous: bool,
    gap: bool,
    index: i32,
    /// The first [`BLAMED_MAX`] of `blamed_count`.
    blamed: Vec<Blame>,
    blamed_count: usize,
    /// The largest timestamp so far, -1 without any.
    pub max_timestamp: Millis,
}

/// The fields of a record that are validated.
pub(super) struct Fields {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key_len: Option<usize>,
    pub value_len: Option<usize>,
}

struct Blame {
    index: i32,
    kind: BlameKind,
}

enum BlameKind {
    NoKey,
    OutOfRange { timestamp: i64, offset: i32 },
    LogAppendTime { timestamp: i64, offset: i32, key_len: usize, value_len: usize },
    Schema { part: &'static str, cause: String },
}

impl Walk {
    pub fn new(header: &BatchHeader, rules: &ProduceRules, now: Millis, compressed: bool) -> Self {
        Self {
            count: header.record_count,
            base_timestamp: header.base_timestamp.0,
            append_time: (header.timestamp_type() == TimestampType::LogAppendTime)
                .then_some(header.max_timestamp.0),
            now: now.0,
            before_max_ms: rules.before_max_ms,
            after_max_ms: rules.after_max_ms,
            timestamp_type: rules.timestamp_type,
            needs_keys: rules.compacted,
            max_record_bytes: if compressed { rules.max_decompressed_record_bytes } else { usize::MAX },
            max_batch_bytes: rules.max_decompressed_batch_bytes,
            compressed,
            continuous: false,
            gap: false,
            index: 0,
            blamed: Vec::new(),
            blamed_count: 0,
            max_timestamp: Millis::NONE,
        }
    }

    /// Walks all records of a batch that is there as a whole.
    pub fn slice<C: SchemaCheck>(&mut self, data: &[u8], schemas: &mut C) -> Result<(), BatchError> {
        let mut screened = Screened { schemas, passed: 0, failure: None };
        if let Some(max_timestamp) = self.max_timestamp_if_plainly_valid(data, &mut screened) {
            (self.max_timestamp, self.index) = (max_timestamp, self.count);
            return Ok(());
        }
        let Screened { schemas, passed, mut failure } = screened;
        let mut at = 0;
        while self.index < self.count {
            let start = at;
            let view = RecordView::read(data, &mut at).map_err(|reason| {
                let endless = data[start..].iter().take(5).filter(|byte| **byte >= 0x80).count() == 5;
                if endless && !self.compressed {
                    BatchError::EndlessLength { index: self.index }
                } else {
                    self.error(reason)
                }
            })?;
            self.check_size(view.size_bytes)?;
            if C::IS_ACTIVE && self.index >= passed && self.blamed.len() < BLAMED_MAX {
                match failure.take().map_or_else(|| schemas.check(view.key, view.value, view.headers), Err) {
                    Ok(()) => {}
                    Err(SchemaFailure::Postponed) => {
                        return Err(self.error("its schema cannot be checked now"));
                    }
                    Err(SchemaFailure::Invalid { part, cause }) => {
                        self.blamed
                            .push(Blame { index: self.index, kind: BlameKind::Schema { part, cause } });
                        self.blamed_count += 1;
                    }
                }
            }
            self.record(Fields {
                timestamp_delta: view.timestamp_delta,
                offset_delta: view.offset_delta,
                key_len: view.key.map(<[u8]>::len),
                value_len: view.value.map(<[u8]>::len),
            });
        }
        if at != data.len() {
            return Err(self.error("Incorrect declared batch size, records still remaining in file"));
        }
        Ok(())
    }

    /// Returns the largest timestamp if a summary of the records shows that they are all valid.
    fn max_timestamp_if_plainly_valid(&self, data: &[u8], schemas: &mut impl SchemaCheck) -> Option<Millis> {
        if self.append_time.is_some() || data.len() > self.max_record_bytes {
            return None;
        }
        let summary = screen(data, self.count, schemas)?;
        let min = self.base_timestamp.checked_add(summary.timestamp_delta_min)?;
        let max = self.base_timestamp.checked_add(summary.timestamp_delta_max)?;
        // Without an overflow at either end, the timestamps in between are in range too.
        let is_in_range = self.now.checked_sub(min)? <= self.before_max_ms
            && max.checked_sub(self.now)? <= self.after_max_ms;
        let is_valid = (is_in_range || self.timestamp_type == TimestampType::LogAppendTime)
            && !(self.needs_keys && summary.has_null_key);
        is_valid.then_some(Millis(max).max(Millis::NONE))
    }

    pub fn is_complete(&self) -> bool {
        self.index >= self.count
    }

    pub fn error(&self, reason: &'static str) -> BatchError {
        BatchError::Record { index: self.index, reason }
    }

    #[inline]
    pub fn check_size(&self, record_bytes: usize) -> Result<(), BatchError> {
        if record_bytes > self.max_record_bytes {
            return Err(BatchError::TooLarge { limit: self.max_record_bytes });
        }
        Ok(())
    }

    #[inline]
    pub fn record(&mut self, fields: Fields) {
        let timestamp = match self.append_time {
            None => self.base_timestamp.wrapping_add(fields.timestamp_delta),
            Some(append_time) => append_time,
        };
        if timestamp > self.max_timestamp.0 {
            self.max_timestamp = Millis(timestamp);
        }
        let age = self.now.wrapping_sub(timestamp);
        let in_range = age <= self.before_max_ms && age.wrapping_neg() <= self.after_max_ms;
        let judged = self.timestamp_type == TimestampType::CreateTime && timestamp != -1;
        if (self.needs_keys && fields.key_len.is_none())
            || (judged && !in_range)
            || (!judged && self.append_time.is_some())
        {
            self.blame(&fields, timestamp, judged);
        }
        self.gap |= fields.offset_delta != self.index;
        self.index += 1;
    }

    #[cold]
    fn blame(&mut self, fields: &Fields, timestamp: i64, judged: bool) {
        // A response lists a record once.
        if self.blamed.last().is_some_and(|last| last.index == self.index) {
            return;
        }
        self.blamed_count += 1;
        if self.blamed.len() == BLAMED_MAX {
            return;
        }
        let offset = fields.offset_delta;
        let kind = if self.needs_keys && fields.key_len.is_none() {
            BlameKind::NoKey
        } else if judged {
            BlameKind::OutOfRange { timestamp, offset }
        } else {
            let key_len = fields.key_len.unwrap_or(0);
            let value_len = fields.value_len.unwrap_or(0);
            BlameKind::LogAppendTime { timestamp, offset, key_len, value_len }
        };
        self.blamed.push(Blame { index: self.index, kind });
    }

    /// Whether the batch may be appended, after all records.
    #[inline]
    pub fn verdict(&self, partition: &TopicPartition) -> Result<(), InvalidBatch> {
        if !self.blamed.is_empty() {
            return Err(self.rejection(partition));
        }
        if self.continuous && self.gap {
            return Err(InvalidBatch::new(ErrorCode::UnknownServerError, "offset deltas are not continuous"));
        }
        Ok(())
    }

    #[cold]
    fn rejection(&self, partition: &TopicPartition) -> InvalidBatch {
        let record_errors: Vec<RecordError> = self
            .blamed
            .iter()
            .map(|blame| RecordError { index: blame.index, message: Some(self.describe(blame, partition)) })
            .collect();
        let by_schema = self.blamed.iter().find(|blame| matches!(blame.kind, BlameKind::Schema { .. }));
        let by_time = self.blamed.iter().any(|blame| !matches!(blame.kind, BlameKind::NoKey));
        let (error, message) = if let Some(first) = by_schema {
            // Many clients show only this message.
            let others = match record_errors.len() {
                1 => String::new(),
                BLAMED_MAX => format!(" (at least {BLAMED_MAX} records of the batch are invalid)"),
                count => format!(" ({count} records of the batch are invalid)"),
            };
            (ErrorCode::InvalidRecord, self.describe(first, partition) + &others)
        } else if by_time {
            let message = "One or more records have been rejected due to invalid timestamp".to_owned();
            (ErrorCode::InvalidTimestamp, message)
        } else {
            let first: Vec<String> = record_errors
                .iter()
                .take(3)
                .map(|error| {
                    let message = error.message.as_deref().unwrap_or("null");
                    format!("RecordError(batchIndex={}, message='{message}')", error.index)
                })
                .collect();
            let message = format!(
                "One or more records have been rejected due to {} record errors in total, and only showing the \
                 first three errors at most: [{}]",
                self.blamed_count,
                first.join(", ")
            );
            (ErrorCode::InvalidRecord, message)
        };
        InvalidBatch { error, reason: message.clone(), message: Some(message), record_errors }
    }

    fn describe(&self, blame: &Blame, partition: &TopicPartition) -> String {
        match blame.kind {
            BlameKind::Schema { part, ref cause } => {
                let index = blame.index;
                format!(
                    "The {part} of record {index} in the batch for {partition} failed schema validation: {cause}"
                )
            }
            BlameKind::NoKey => {
                format!("Compacted topic cannot accept message without key in topic partition {partition}")
            }
            BlameKind::OutOfRange { timestamp, offset } => format!(
                "Timestamp {timestamp} of message with offset {offset} is out of range. The timestamp should be \
                 within [{}, {}]",
                self.now.wrapping_sub(self.before_max_ms),
                self.now.wrapping_add(self.after_max_ms)
            ),
            BlameKind::LogAppendTime { timestamp, offset, key_len, value_len } => {
                let class = if self.compressed { "PartialDefaultRecord" } else { "DefaultRecord" };
                format!(
                    "Invalid timestamp type in message {class}(offset={offset}, timestamp={timestamp}, \
                     key={key_len} bytes, value={value_len} bytes). Producer should not set timestamp type to \
                     LogAppendTime."
                )
            }
        }
    }
}
