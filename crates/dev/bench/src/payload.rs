//! The batches that are sent: records of 100 bytes, compressible about two to one.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use ottla_model::Millis;
use ottla_record::{BatchBuilder, Codec, Compression};

/// How large a batch is on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Size {
    Large,
    /// Eight records of 100 KiB.
    LargeRecords,
    Usual,
    OneRecord,
}

impl Size {
    pub fn name(self) -> &'static str {
        match self {
            Self::Large => "960k",
            Self::LargeRecords => "800k",
            Self::Usual => "16k",
            Self::OneRecord => "1rec",
        }
    }
}

pub fn now() -> Millis {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis(since_epoch.as_millis() as i64)
}

/// Builds a batch that is as close below the size as complete records allow.
pub fn batch(size: Size, codec: Codec) -> Bytes {
    let bytes = match size {
        Size::OneRecord => return build(1, codec),
        Size::LargeRecords => return build_with_values(8, 100 << 10, codec),
        Size::Large => 960 << 10,
        Size::Usual => 16 << 10,
    };
    let mut records = 1;
    let mut best = build(records, codec);
    // The compressed size is nearly proportional to the number of records.
    for _ in 0..6 {
        records = (records * bytes / best.len()).max(1);
        best = build(records, codec);
    }
    while best.len() > bytes {
        records -= 1 + records / 1000;
        best = build(records, codec);
    }
    best
}

/// Builds a batch with this many records.
pub fn build(records: usize, codec: Codec) -> Bytes {
    build_with_values(records, 100, codec)
}

/// Builds a batch with this many records, whose values have `value_bytes` each.
pub fn build_with_values(records: usize, value_bytes: usize, codec: Codec) -> Bytes {
    build_records(|_| None, records, value_bytes, codec)
}

/// Builds an uncompressed batch whose keys are consecutive numbers.
pub fn build_with_keys(first_key: u64, records: usize) -> Bytes {
    build_records(|record| Some(first_key + record), records, 100, Codec::None)
}

/// Fills a value with pseudo-random letters and digits, and advances the generator's state.
pub fn fill(value: &mut [u8], state: &mut u64) {
    for pair in value.as_chunks_mut::<2>().0 {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        pair[0] = b'a' + (*state >> 60) as u8;
        pair[1] = b'0' + (*state >> 58) as u8 % 4;
    }
}

/// Builds a batch in which `key` maps the index of each record to its key.
pub fn build_records(
    key: impl Fn(u64) -> Option<u64>,
    records: usize,
    value_bytes: usize,
    codec: Codec,
) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::of(codec));
    let timestamp = now();
    let mut state = 1u64;
    let mut value = vec![0; value_bytes];
    for record in 0..records as u64 {
        fill(&mut value, &mut state);
        let key = key(record).map(u64::to_be_bytes);
        builder.append(timestamp, key.as_ref().map(|key| &key[..]), Some(&value[..]));
    }
    builder.build()
}
