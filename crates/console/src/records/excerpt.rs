//! The copies of records that the console keeps after it has released their batch.

use std::ops::Range;

use bytes::Bytes;
use ottla_admin::decode::{Decoded, RecordDecoder, Source};
use ottla_admin::filter::Path;
use ottla_admin::units;
use ottla_client::consumer::EncodedBatch;
use ottla_client::{ConsumerRecord, RecordRef};
use ottla_model::{Millis, Offset};

use super::columns;
use crate::failure::Failure;

/// The bytes that each record and each header counts for, besides its content.
const OVERHEAD_BYTES: usize = 64;
/// The most headers that are copied of one record. An empty header takes two bytes in a batch.
pub const HEADERS_MAX: usize = 10_000;

/// A record that can be decoded is copied up to this multiple of the bytes that are shown, because a part is useless.
const DECODED_FACTOR: usize = 8;
/// The most bytes of a header with a schema id.
const SCHEMA_HEADER_BYTES_MAX: usize = 256;

/// An entry in a list of records.
pub enum Entry {
    Record(Box<Excerpt>),
    Oversized(Oversized),
}

impl Entry {
    pub fn partition(&self) -> i32 {
        match self {
            Self::Record(excerpt) => excerpt.record.partition,
            Self::Oversized(batch) => batch.partition,
        }
    }

    pub fn offsets(&self) -> Range<i64> {
        match self {
            Self::Record(excerpt) => excerpt.record.offset.0..excerpt.record.offset.0 + 1,
            Self::Oversized(batch) => batch.offsets.clone(),
        }
    }

    pub fn timestamp(&self) -> Millis {
        match self {
            Self::Record(excerpt) => excerpt.record.timestamp,
            Self::Oversized(batch) => batch.max_timestamp,
        }
    }

    /// Returns the memory that the entry occupies.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Record(excerpt) => excerpt.bytes,
            Self::Oversized(_) => size_of::<Self>(),
        }
    }

    /// Returns the record, for a caller that cannot show a note in its place.
    pub fn into_record(self) -> Result<Excerpt, Failure> {
        match self {
            Self::Record(excerpt) => Ok(*excerpt),
            Self::Oversized(batch) => Err(Failure::too_large(batch.note())),
        }
    }
}

/// A batch that exceeds the limit on decompression.
pub struct Oversized {
    partition: i32,
    offsets: Range<i64>,
    max_timestamp: Millis,
    bytes_max: usize,
}

impl Oversized {
    pub fn new(batch: &EncodedBatch, bytes_max: usize) -> Self {
        let Range { start: Offset(start), end: Offset(end) } = batch.offsets();
        let (partition, max_timestamp) = (batch.partition().partition, batch.max_timestamp());
        Self { partition, offsets: start..end, max_timestamp, bytes_max }
    }

    /// Returns the text that takes the place of the records.
    pub fn note(&self) -> String {
        let offsets = match (self.offsets.start, self.offsets.end - 1) {
            (first, last) if first == last => format!("offset {first}"),
            (first, last) => format!("offsets {first} to {last}"),
        };
        format!(
            "The batch at {offsets} of partition {} is too large to show, search or export: it exceeds the console's \
             limit of {} when decompressed. Read it with ottla consume.",
            self.partition,
            units::bytes(self.bytes_max as f64)
        )
    }
}

/// Returns the bytes that reading a record counts for.
pub fn size(record: &RecordRef<'_>) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers().map(|(name, value)| OVERHEAD_BYTES + name.len() + length(value));
    OVERHEAD_BYTES + length(record.key()) + length(record.value()) + headers.sum::<usize>()
}

/// A copy of a record, or of its beginning, that does not keep the consumer's buffer alive.
pub struct Excerpt {
    pub record: ConsumerRecord,
    /// The lengths of the complete key and value.
    pub key_bytes: usize,
    pub value_bytes: usize,
    /// Whether headers, or parts of them, are missing.
    pub lacks_headers: bool,
    /// The most bytes of the key and of the value that are to be shown.
    pub part_bytes_max: usize,
    /// The headers with the schema ids of the key and the value, even if other headers are missing.
    schema_headers: [Option<Bytes>; 2],
    /// The chosen fields if the value's bytes are JSON. They are read before the value is cut.
    pub fields: Vec<Option<String>>,
    /// The memory that the copy occupies.
    pub bytes: usize,
}

impl Excerpt {
    /// Copies at most `part_bytes_max` each of the key, the value and the headers, or more for `decoder`.
    pub fn new(
        source: &RecordRef<'_>,
        part_bytes_max: usize,
        decoder: Option<&RecordDecoder>,
        paths: &[Path],
    ) -> Self {
        let copy = |bytes: &[u8], limit: usize| Bytes::copy_from_slice(&bytes[..bytes.len().min(limit)]);
        let (mut headers, mut left, mut lacks_headers) = (Vec::new(), part_bytes_max, false);
        for (name, value) in source.headers() {
            let needed = OVERHEAD_BYTES + name.len() + value.map_or(0, <[u8]>::len);
            headers.push((copy(name, left), value.map(|value| copy(value, left))));
            lacks_headers = needed > left || headers.len() > HEADERS_MAX;
            left = left.saturating_sub(needed);
            if lacks_headers {
                break;
            }
        }
        let parts = Source::from(source);
        let factor = if decoder.is_some_and(|it| it.applies_to(&parts)) { DECODED_FACTOR } else { 1 };
        let limit = |part: &[u8]| match part.len() <= part_bytes_max.saturating_mul(factor) {
            true => part.len(),
            false => part_bytes_max,
        };
        let [key, value] = parts.parts.map(|part| part.map(|part| copy(part, limit(part))));
        let schema_headers = parts.headers.map(|it| it.map(|it| copy(it, SCHEMA_HEADER_BYTES_MAX)));
        let copied =
            [&key, &value].into_iter().chain(&schema_headers).flatten().map(Bytes::len).sum::<usize>()
                + (part_bytes_max - left);
        let record = ConsumerRecord {
            topic: source.topic_partition().topic.clone(),
            partition: source.partition(),
            offset: source.offset(),
            timestamp: source.timestamp(),
            timestamp_type: source.timestamp_type(),
            leader_epoch: source.leader_epoch(),
            key,
            value,
            headers,
        };
        let [key_bytes, value_bytes] = [source.key(), source.value()].map(|part| part.map_or(0, <[u8]>::len));
        let fields = columns::read(paths, &parts, &Decoded::Raw);
        let bytes = size_of::<Self>() + copied + fields.iter().flatten().map(String::len).sum::<usize>();
        Self { record, key_bytes, value_bytes, lacks_headers, part_bytes_max, schema_headers, fields, bytes }
    }

    /// Returns what decoding reads. Its parts may be [cut](Self::is_cut).
    pub fn source(&self) -> Source<'_> {
        let (record, headers) = (&self.record, self.schema_headers.each_ref().map(Option::as_deref));
        Source { topic: &record.topic, parts: [record.key.as_deref(), record.value.as_deref()], headers }
    }

    /// Returns for the key and for the value whether only its beginning was copied.
    pub fn is_cut(&self) -> [bool; 2] {
        let parts = [(&self.record.key, self.key_bytes), (&self.record.value, self.value_bytes)];
        parts.map(|(part, length)| part.as_ref().is_some_and(|part| part.len() < length))
    }
}
