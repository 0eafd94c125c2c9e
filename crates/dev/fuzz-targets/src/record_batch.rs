//! Reads arbitrary bytes as a record batch or a legacy message, and validates them as a leader does.
//!
//! Records that decode must survive being rebuilt into a batch, as the cleaner does. A batch that a leader accepts must
//! have a valid checksum as stored, and decode to the records that were sent.
//!
//! The first byte of the input selects the topic's configs, and whether the batch's checksum is corrected first.

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Offset, TopicPartition};
use ottla_record::crc::crc32c;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{
    Batch, BatchBuilder, BatchError, BatchHeader, Codec, Compression, ProduceRules, Record, TimestampType,
    Timestamps, validate,
};

/// Larger batches are not validated: their memory is bounded by limits far above what a fuzzer allows.
const DECOMPRESSED_BYTES_MAX: usize = 128 << 10;
const NOW: Millis = Millis(1_700_000_100_000);

pub fn check(input: &[u8]) {
    let Some((options, bytes)) = split_options(input) else { return };
    check_legacy(&bytes);
    let is_transactional = validate::is_transactional(&bytes);
    let Ok(batch) = Batch::parse(&bytes) else {
        return assert!(validate::request_batch(&bytes, 13).is_err());
    };
    assert!(batch.bytes.starts_with(&batch.header.to_array()));
    assert_eq!(is_transactional, Ok(batch.header.is_transactional()));

    let decoded = records(&batch);
    if let Ok(decoded) = &decoded
        && !decoded.is_empty()
    {
        let mut builder = BatchBuilder::like(&batch.header);
        decoded.iter().for_each(|record| builder.append_record(record));
        let rebuilt = stored_records(&builder.build());
        assert_same_content(&rebuilt, decoded);
        let position = |record: &Record| (record.offset, record.timestamp);
        assert!(rebuilt.iter().map(position).eq(decoded.iter().map(position)));
    }
    if !matches!(decoded, Err(BatchError::TooLarge { .. })) {
        check_produce(&bytes, &rules(options), decoded);
    }
}

/// Splits an input into its byte of options and its batches. The lowest bit of the options corrects the checksums.
pub fn split_options(input: &[u8]) -> Option<(u8, Bytes)> {
    let (&options, bytes) = input.split_first()?;
    let mut bytes = bytes.to_vec();
    if options & 1 != 0 {
        correct_checksums(&mut bytes);
    }
    Some((options, bytes.into()))
}

/// Corrects the checksum of each complete batch in `bytes`, because a fuzzer cannot guess one.
fn correct_checksums(mut bytes: &mut [u8]) {
    while let Ok(header) = BatchHeader::parse(bytes)
        && let Some((batch, rest)) = bytes.split_at_mut_checked(header.size_bytes())
    {
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes = rest;
    }
}

fn rules(options: u8) -> ProduceRules {
    ProduceRules {
        timestamp_type: if options & 2 == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        },
        compacted: options & 4 != 0,
        compression: (options >> 3).checked_sub(1).and_then(Codec::from_id).map(Compression::of),
        ..ProduceRules::default()
    }
}

fn records(batch: &Batch) -> Result<Vec<Record>, BatchError> {
    batch.records_within(DECOMPRESSED_BYTES_MAX)?.collect()
}

/// Decodes a batch that Ottla has written, which must be valid.
fn stored_records(bytes: &Bytes) -> Vec<Record> {
    let batch = Batch::parse(bytes).expect("a stored batch parses");
    batch.verify_crc().expect("a stored batch has a valid checksum");
    let records: Vec<Record> = batch.records().and_then(Iterator::collect).expect("a stored batch decodes");
    let walked: Result<Vec<_>, _> =
        Timestamps::new(&batch.header, &batch.payload()).and_then(Iterator::collect);
    assert_eq!(walked, Ok(records.iter().map(|record| (record.offset, record.timestamp)).collect()));
    records
}

fn check_produce(bytes: &Bytes, rules: &ProduceRules, sent: Result<Vec<Record>, BatchError>) {
    let Ok(batch) = validate::request_batch(bytes, 13) else { return };
    let (crc, sent_type) = (batch.verify_crc(), batch.header.timestamp_type());
    let Ok(valid) = validate::produce_batch(batch, rules, &TopicPartition::new("topic", 0), NOW) else {
        return;
    };
    crc.expect("an accepted batch has a valid checksum");
    let sent = sent.expect("an accepted batch decodes");
    let stamped = valid.stamp(Offset(1000), LeaderEpoch(3));
    assert_eq!(stamped.header.next_offset(), Offset(1000 + sent.len() as i64));
    let stored = stored_records(&stamped.to_bytes());
    assert_same_content(&stored, &sent);
    assert!(!rules.compacted || stored.iter().all(|record| record.key.is_some()));
    // If the producer claims LogAppendTime, only the header's timestamp is validated, not those of the records.
    if sent_type == TimestampType::CreateTime {
        assert!(stored.iter().all(|record| record.timestamp <= stamped.header.max_timestamp));
    }
}

/// Compares keys, values and decoded headers. The same headers can be encoded in several ways.
fn assert_same_content(actual: &[Record], expected: &[Record]) {
    assert_eq!(actual.len(), expected.len());
    for (actual, expected) in actual.iter().zip(expected) {
        assert_eq!((&actual.key, &actual.value), (&expected.key, &expected.value));
        assert!(actual.headers.iter().eq(expected.headers.iter()), "{actual:?} {expected:?}");
    }
}

fn check_legacy(bytes: &Bytes) {
    let Ok(Some((entry, rest))) = LegacyEntry::split_first(bytes) else { return };
    assert_eq!(entry.bytes.len() + rest.len(), bytes.len());
    let Ok(batch) = entry.to_batch(DECOMPRESSED_BYTES_MAX) else { return };
    let content =
        |records: Vec<Record>| records.into_iter().map(|record| (record.offset, record.key, record.value));
    let original = entry.records(DECOMPRESSED_BYTES_MAX).expect("a message that converts also decodes");
    assert!(content(stored_records(&batch.bytes)).eq(content(original)));
}
