//! The check of schemas within the validation of a produced batch.

use ottla_model::{ErrorCode, Millis, TopicPartition};
use ottla_record::validate::{self, SchemaCheck, SchemaFailure};
use ottla_record::{Batch, BatchBuilder, Codec, Compression, Headers, InvalidBatch, ProduceRules};

/// Judges a record by its value, and notes the keys and header values that it gets.
#[derive(Default)]
struct ByValue(Vec<u8>);

impl SchemaCheck for ByValue {
    fn check(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: Headers<&[u8]>,
    ) -> Result<(), SchemaFailure> {
        self.0.extend(key.into_iter().chain(headers.iter().filter_map(|(_, value)| value)).flatten());
        match value {
            Some(b"bad") => Err(SchemaFailure::Invalid { part: "value", cause: "it is bad".to_owned() }),
            Some(b"later") => Err(SchemaFailure::Postponed),
            _ => Ok(()),
        }
    }
}

/// Validates a batch of these values. Returns what the check has noted.
fn produce(codec: Codec, rules: &ProduceRules, values: &[&[u8]]) -> Result<Vec<u8>, InvalidBatch> {
    let (mut builder, mut check) = (BatchBuilder::new(Compression::of(codec)), ByValue::default());
    let headers: Headers = [(&b"name"[..], Some(&b"h"[..]))].into_iter().collect();
    for value in values {
        builder.append_with_headers(Millis(0), Some(b"k"), Some(value), headers.view());
    }
    let (batch, partition) = (Batch::parse(&builder.build()).unwrap(), TopicPartition::new("t", 0));
    validate::produce_batch_checked(batch, rules, &partition, Millis(0), |work| work(), &mut check)?;
    Ok(check.0)
}

#[test]
fn check_gets_each_record_once_and_its_failures_are_listed_with_any_compression() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        for compression in [None, Some(Compression::of(Codec::Lz4))] {
            let rules = ProduceRules { compression, ..ProduceRules::default() };
            assert_eq!(produce(codec, &rules, &[b"a", b"b"]).unwrap(), b"khkh");
            let invalid = produce(codec, &rules, &[b"a", b"bad", b"c", b"bad"]).unwrap_err();
            assert_eq!(invalid.error, ErrorCode::InvalidRecord);
            assert_eq!(Vec::from_iter(invalid.record_errors.iter().map(|it| it.index)), [1, 3]);
            let first = "The value of record 1 in the batch for t-0 failed schema validation: it is bad";
            assert_eq!(invalid.record_errors[0].message.as_deref(), Some(first));
            assert_eq!(invalid.message, Some(format!("{first} (2 records of the batch are invalid)")));
        }
    }
}

#[test]
fn record_of_a_failing_batch_is_checked_once() {
    let (mut builder, mut check) = (BatchBuilder::default(), ByValue::default());
    for (key, value) in [("1", "a"), ("2", "bad"), ("3", "c")] {
        builder.append(Millis(0), Some(key.as_bytes()), Some(value.as_bytes()));
    }
    let (batch, partition) = (Batch::parse(&builder.build()).unwrap(), TopicPartition::new("t", 0));
    let rules = ProduceRules::default();
    let result =
        validate::produce_batch_checked(batch, &rules, &partition, Millis(0), |work| work(), &mut check);
    assert_eq!((result.unwrap_err().record_errors[0].index, &check.0[..]), (1, &b"123"[..]));
}

#[test]
fn postponed_check_fails_the_batch() {
    assert!(produce(Codec::None, &ProduceRules::default(), &[b"a", b"later"]).is_err());
}

#[test]
fn batch_that_is_otherwise_streamed_is_checked_or_rejected() {
    let (large, rules) = (vec![0; 17 << 20], ProduceRules::default());
    assert_eq!(produce(Codec::Lz4, &rules, &[&large, b"bad"]).unwrap_err().record_errors[0].index, 1);
    assert!(produce(Codec::Lz4, &rules, &[&large, &large]).unwrap_err().reason.contains("exceeds"));
}
