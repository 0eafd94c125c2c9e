//! Batches as a leader sends them, and what of them an application sees.

use ottla_model::{ProducerEpoch, ProducerId};
use ottla_record::{BatchBuilder, Codec, Compression, Record};

use super::*;

struct Log {
    bytes: Vec<u8>,
    next: i64,
}

impl Log {
    fn new() -> Self {
        Self { bytes: Vec::new(), next: 0 }
    }

    fn batch(mut self, records: i64, codec: Codec, producer: Option<i64>) -> Self {
        let mut batch = BatchBuilder::new(Compression::of(codec))
            .base_offset(Offset(self.next))
            .leader_epoch(LeaderEpoch(self.next as i32));
        if let Some(producer) = producer {
            batch = batch.producer(ProducerId(producer), ProducerEpoch(0), 0).transactional();
        }
        for record in 0..records {
            let offset = self.next + record;
            batch.append_record(&Record {
                timestamp: Millis(1_000 + offset),
                offset: Offset(offset),
                value: Some(format!("v{offset}").into()),
                headers: [(&b"h"[..], None)].into_iter().collect(),
                ..Default::default()
            });
        }
        self.bytes.extend_from_slice(&batch.build());
        self.next += records;
        self
    }

    fn marker(mut self, producer: i64, result: TransactionResult) -> Self {
        let marker = EndTxnMarker { result, coordinator_epoch: 0 };
        let bytes = marker.to_batch(ProducerId(producer), ProducerEpoch(0), Millis(5));
        let batch = Batch::parse(&bytes).unwrap();
        self.bytes.extend_from_slice(
            &ottla_record::StampedBatch::restamp(batch, Offset(self.next), LeaderEpoch(0)).to_bytes(),
        );
        self.next += 1;
        self
    }

    fn fetched(self, from: i64, aborted: Option<Vec<AbortedTransaction>>) -> Fetched {
        Fetched::new(TopicPartition::new("t", 0), 1, Offset(from), self.bytes.into(), aborted, true)
    }
}

/// The offsets that calls of `take(max)` give.
fn taken(fetched: &mut Fetched, max: usize) -> Vec<Vec<i64>> {
    let mut all = Vec::new();
    while let Some(batch) = fetched.take(max).unwrap() {
        let offsets: Vec<i64> = batch.iter().map(|record| record.offset().0).collect();
        assert_eq!((offsets.len(), batch.iter().len()), (batch.len(), batch.len()));
        for record in &batch {
            assert_eq!(record.value().unwrap(), format!("v{}", record.offset()).as_bytes());
            assert_eq!(record.timestamp().0, 1_000 + record.offset().0);
            assert_eq!(record.headers().collect::<Vec<_>>(), [(&b"h"[..], None)]);
            let shared = record.to_shared();
            assert_eq!((shared.value.as_deref(), shared.offset), (record.value(), record.offset()));
        }
        assert_eq!(fetched.position(), batch.next_position());
        all.push(offsets);
    }
    all
}

#[test]
fn batches_are_split_at_the_limit_and_start_at_the_position() {
    for codec in Codec::ALL {
        let log = Log::new().batch(5, codec, None).batch(2, codec, None);
        assert_eq!(Fetched::end_of(&Bytes::copy_from_slice(&log.bytes)), Ok(Some(Offset(7))));
        let mut fetched = log.fetched(1, None);
        assert_eq!(taken(&mut fetched, 3), [vec![1, 2, 3], vec![4], vec![5, 6]]);
        assert_eq!(fetched.position(), Position { offset: Offset(7), epoch: LeaderEpoch(5) });
    }
}

#[test]
fn encoded_batches_continue_after_taken_records_and_are_decoded_within_a_limit() {
    let offsets = |batch: &EncodedBatch, bytes_max| {
        Some(batch.decode(bytes_max).unwrap()?.iter().map(|record| record.offset().0).collect::<Vec<_>>())
    };
    for codec in Codec::ALL {
        let log = Log::new().batch(3, codec, None).marker(1, TransactionResult::Commit).batch(2, codec, None);
        let mut fetched = log.fetched(1, None);
        fetched.take(1).unwrap();
        let batches: Vec<_> = std::iter::from_fn(|| fetched.take_encoded().unwrap()).collect();
        assert_eq!((batches.len(), fetched.position().offset), (2, Offset(6)));
        assert_eq!(offsets(&batches[0], 100), Some(vec![2]));
        assert_eq!(offsets(&batches[1], 100), Some(vec![4, 5]));
        assert_eq!(offsets(&batches[1], 10).is_some(), codec == Codec::None);
    }
}

#[test]
fn aborted_transactions_and_markers_are_skipped() {
    let log = || {
        Log::new()
            .batch(2, Codec::None, Some(1))
            .batch(1, Codec::None, Some(2))
            .marker(1, TransactionResult::Abort)
            .batch(1, Codec::None, Some(1))
            .marker(2, TransactionResult::Commit)
            .marker(1, TransactionResult::Commit)
    };
    let aborted = vec![AbortedTransaction { producer_id: 1, first_offset: 0 }];
    let mut committed = log().fetched(0, Some(aborted));
    assert_eq!(taken(&mut committed, 9), [[2], [4]]);
    // The position is past the trailing markers too.
    assert_eq!(committed.position().offset, Offset(7));
    assert_eq!(taken(&mut log().fetched(0, None), 9), [vec![0, 1], vec![2], vec![4]]);
}

#[test]
fn incomplete_trailing_batch_waits_for_the_next_fetch() {
    let mut log = Log::new().batch(1, Codec::None, None).batch(1, Codec::None, None);
    log.bytes.truncate(log.bytes.len() - 1);
    assert_eq!(taken(&mut log.fetched(0, None), 9), [[0]]);
}

#[test]
fn broken_bytes_are_an_error_not_a_loss() {
    let mut log = Log::new().batch(1, Codec::None, None).batch(1, Codec::None, None);
    let last = log.bytes.len() - 1;
    log.bytes[last] ^= 1;
    let mut fetched = log.fetched(0, None);
    assert!(fetched.take(9).unwrap().is_some());
    for _ in 0..2 {
        let error = fetched.take(9).unwrap_err().to_string();
        assert!(error.starts_with("t-0: offset 1: checksum mismatch"), "{error}");
    }
    assert_eq!(fetched.position().offset, Offset(1));
}

/// A message as clients before Kafka 0.11 sent it.
fn message(offset: i64, magic: u8, codec: Codec, value: &[u8]) -> Vec<u8> {
    let mut body = vec![magic, codec as u8];
    if magic == 1 {
        body.extend(7_i64.to_be_bytes());
    }
    body.extend((-1_i32).to_be_bytes());
    body.extend((value.len() as i32).to_be_bytes());
    body.extend(value);
    let (length, crc) = (body.len() as i32 + 4, crc32fast::hash(&body));
    [&offset.to_be_bytes()[..], &length.to_be_bytes(), &crc.to_be_bytes(), &body].concat()
}

/// One by one, or several that were compressed together.
#[test]
fn messages_of_the_old_formats_are_read_too() {
    let (inner, mut compressed) = ([2, 3, 4].map(|n| message(n - 2, 1, Codec::None, &[n as u8])), Vec::new());
    ottla_record::compression::compress(Compression::of(Codec::Gzip), &inner.concat(), &mut compressed);
    let mut log = Log::new();
    log.bytes = [
        message(0, 0, Codec::None, &[0]),
        message(1, 1, Codec::None, &[1]),
        message(4, 1, Codec::Gzip, &compressed),
    ]
    .concat();
    let last = log.bytes.len() - 1;
    assert_eq!(Fetched::end_of(&Bytes::copy_from_slice(&log.bytes)), Ok(Some(Offset(5))));
    assert_eq!(Fetched::end_of(&Bytes::copy_from_slice(&log.bytes[..last])), Ok(Some(Offset(2))));
    let (mut fetched, mut read) = (log.fetched(1, None), Vec::new());
    while let Some(batch) = fetched.take(2).unwrap() {
        read.extend(
            batch.iter().map(|record| (record.offset().0, record.timestamp().0, record.value().unwrap()[0])),
        );
    }
    assert_eq!(read, [(1, 7, 1), (2, 7, 2), (3, 7, 3), (4, 7, 4)]);
    assert_eq!(fetched.position().offset, Offset(5));
    let unknown = message(0, 3, Codec::None, &[]);
    assert_eq!(Fetched::end_of(&unknown.into()), Err(BatchError::Magic(3)));
}

#[test]
fn the_buffer_counts_what_waits() {
    let mut buffer = FetchBuffer::default();
    buffer.push(Log::new().batch(1, Codec::None, None).fetched(0, None));
    let bytes = buffer.size_of(|partition| partition.partition == 0);
    assert_eq!(buffer.size_of(|partition| partition.partition == 1), 0);
    assert!(bytes > 0 && buffer.take_first(|fetched| fetched.run == 2).is_none());
    let fetched = buffer.take_first(|fetched| fetched.run == 1).unwrap();
    assert_eq!(buffer.size_of(|_| true), 0);
    buffer.push_front(fetched);
    assert_eq!(buffer.size_of(|_| true), bytes);
}

#[test]
fn only_the_awaited_response_is_exempt_from_the_buffer_limit() {
    let mut buffer = FetchBuffer::default();
    let response = || Log::new().batch(1, Codec::None, None).fetched(0, None);
    assert!(buffer.take_first(|_| true).is_none());
    buffer.push(response());
    assert_eq!(buffer.size_of(|_| true), 0);
    // As for a paused partition: data that is skipped repeatedly must not pile up.
    assert!(buffer.take_first(|_| false).is_none());
    buffer.push(response());
    let bytes = buffer.size_of(|_| true);
    assert!(bytes > 0 && buffer.take_first(|_| true).is_some());
    buffer.push(response());
    assert_eq!(buffer.size_of(|_| true), 2 * bytes);
}

#[test]
fn a_check_ahead_spares_the_checksums_only_where_all_hold() {
    let log = || Log::new().batch(2, Codec::None, None).batch(2, Codec::None, None);
    let mut cut = log();
    cut.bytes.pop();
    let mut fetched = cut.fetched(0, None);
    fetched.check_ahead()();
    assert!(!fetched.check_crcs.load(Ordering::Relaxed));
    assert_eq!(taken(&mut fetched, 9), [[0, 1]]);

    let mut damaged = log();
    let value = damaged.bytes.iter().rposition(|byte| *byte == b'v').unwrap();
    damaged.bytes[value] = b'w';
    let mut fetched = damaged.fetched(0, None);
    fetched.check_ahead()();
    assert_eq!(fetched.take(9).unwrap().unwrap().len(), 2);
    assert!(matches!(fetched.take(9), Err(Error::Malformed { .. })));
}
