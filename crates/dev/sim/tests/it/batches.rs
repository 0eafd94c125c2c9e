//! The comparison of compacted logs.

use bytes::Bytes;
use ottla_model::{Millis, Offset};
use ottla_record::{BatchBuilder, Codec, Compression};
use ottla_sim::cluster::batches::latest_by_key;

/// Returns a log with a batch for each offset, key and value.
fn log(records: &[(i64, &str, &str)]) -> Bytes {
    let batch = |(offset, key, value): &(i64, &str, &str)| {
        let mut batch = BatchBuilder::new(Compression::of(Codec::None));
        batch.append(Millis(1), Some(key.as_bytes()), Some(value.as_bytes()));
        let mut bytes = batch.build().to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes
    };
    records.iter().flat_map(batch).collect()
}

#[test]
fn logs_are_equal_if_one_has_compacted_a_repeated_key() {
    let source = latest_by_key(log(&[(0, "a", "1"), (1, "a", "1"), (2, "b", "2")]));
    assert_eq!(source[&Some(Bytes::from("a"))], (Offset(1), Some(Bytes::from("1"))));
    assert_eq!(source, latest_by_key(log(&[(1, "a", "1"), (2, "b", "2")])));
    assert_ne!(source, latest_by_key(log(&[(0, "a", "1"), (2, "b", "2")])));
    assert_ne!(source, latest_by_key(log(&[(1, "a", "1"), (2, "b", "3")])));
}
