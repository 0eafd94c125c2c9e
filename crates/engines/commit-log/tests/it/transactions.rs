//! Transactions in one log: verification guards, markers, the last stable offset and the aborted transactions.

use ottla_commit_log::{
    AppendOrigin, CleanerLimits, FirstBatch, Log, LogConfig, LogDir, ReadLimit, TransactionProtocol,
    VerificationGuard,
};
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset, ProducerEpoch, ProducerId};
use ottla_record::control::TransactionResult::{self, Abort, Commit};
use ottla_record::{Batch, BatchBuilder, Batches, ValidBatch};

use crate::support::*;

const V1: TransactionProtocol = TransactionProtocol::V1;
const V2: TransactionProtocol = TransactionProtocol::V2;

/// Returns the config of a compacted log whose segments hold about four batches.
pub fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 340,
        index_interval_bytes: 100,
        cleanup_compact: true,
        cleanup_delete: false,
        delete_retention_ms: 1000,
        ..config()
    }
}

/// Returns a transactional batch of one record in epoch 0.
pub fn keyed(producer: i64, sequence: i32, key: &str) -> Batch {
    let builder = BatchBuilder::default().producer(ProducerId(producer), ProducerEpoch(0), sequence);
    let mut builder = builder.transactional();
    builder.append(NOW, Some(key.as_bytes()), Some(b"value"));
    Batch::parse(&builder.build()).unwrap()
}

/// Appends a marker of transaction version 1 in epoch 0, and returns its offset.
pub fn end(log: &mut Log, producer: i64, result: TransactionResult) -> Offset {
    try_append(log, marker(producer, 0, result), AppendOrigin::Marker { bumped_epoch: false }).unwrap()
}

/// Compacts all that may be compacted at `now`.
pub fn compact(dir: &LogDir, log: &mut Log, now: Millis) {
    let cleanable = log.cleanable(dir.cleaner_offset(&tp()), now).unwrap().unwrap();
    if cleanable.first_uncleanable <= cleanable.first_dirty {
        return;
    }
    let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), now).start(&mut |_| ()).unwrap();
    while let Some(group) = cleaning.next_group(&mut |_| ()).unwrap() {
        assert!(log.put_cleaned(group).unwrap());
    }
    dir.set_cleaner_offset(&tp(), log.complete_clean(cleaning).unwrap().0).unwrap();
}

/// Returns a new replica that has fetched all of `leader`.
pub fn replica_of(leader: &Log) -> Log {
    let (_, _, mut replica) = new_log(leader.config());
    replica.truncate_fully_and_start_at(leader.log_start_offset(), NOW).unwrap();
    replica.append_as_follower(read_all(&leader.view(), leader.log_start_offset(), 1000), NOW).unwrap();
    replica.set_high_watermark(leader.high_watermark());
    replica
}

/// Returns the offsets of the records that a read-committed consumer delivers, in fetches of `max_bytes`. Like a real
/// one, it knows only the aborted transactions of the current response.
pub fn consume(log: &Log, mut position: Offset, max_bytes: usize) -> Vec<i64> {
    let mut delivered = Vec::new();
    loop {
        let (plan, mut aborted) =
            log.read_committed(position, log.last_stable_offset(), max_bytes, FirstBatch::Whole).unwrap();
        if plan.size_bytes == 0 {
            return delivered;
        }
        let mut aborting = Vec::new();
        for batch in Batches::new(plan.to_bytes().unwrap()) {
            let batch = batch.unwrap();
            let header = batch.header;
            let begun = aborted.extract_if(.., |txn| txn.first_offset <= header.last_offset());
            aborting.extend(begun.map(|txn| txn.producer_id));
            if header.is_control() {
                aborting.retain(|producer| *producer != header.producer_id);
            } else if !header.is_transactional() || !aborting.contains(&header.producer_id) {
                delivered.extend(batch.records().unwrap().map(|record| record.unwrap().offset.0));
            }
            position = header.next_offset();
        }
    }
}

fn try_append(log: &mut Log, batch: Batch, origin: AppendOrigin) -> Result<Offset, ErrorCode> {
    let staged = log.stage(ValidBatch::trusted(batch), LeaderEpoch(0), origin, NOW);
    let staged = staged.map_err(|error| error.error_code())?;
    log.write_staged().unwrap();
    Ok(staged.base_offset)
}

fn commit_all(log: &mut Log) {
    log.set_high_watermark(log.log_end_offset());
}

fn verifying_log() -> Log {
    new_log(&LogConfig::default()).2
}

/// Starts to verify a transaction of producer 1.
fn verify(
    log: &mut Log,
    epoch: i16,
    sequence: i32,
    protocol: TransactionProtocol,
) -> Option<VerificationGuard> {
    log.start_verification((ProducerId(1), ProducerEpoch(epoch)), sequence, protocol, NOW).unwrap()
}

/// Appends one transactional record of producer 1.
fn produce(
    log: &mut Log,
    epoch: i16,
    sequence: i32,
    verification: Option<VerificationGuard>,
) -> Result<Offset, ErrorCode> {
    try_append(log, producer_batch(1, epoch, sequence, 1, true), AppendOrigin::Client { verification })
}

/// Appends a commit marker of transaction version 2 for producer 1.
fn commit_v2(log: &mut Log, epoch: i16) -> Result<Offset, ErrorCode> {
    try_append(log, marker(1, epoch, Commit), AppendOrigin::Marker { bumped_epoch: true })
}

#[test]
fn repeated_marker_is_accepted_unless_the_next_transaction_is_open() {
    let mut log = verifying_log();
    let guard = verify(&mut log, 0, 0, V2);
    produce(&mut log, 0, 0, guard).unwrap();
    assert_eq!(commit_v2(&mut log, 1), Ok(Offset(1)));
    assert_eq!(commit_v2(&mut log, 1), Ok(Offset(2)));
    let guard = verify(&mut log, 1, 0, V2);
    assert_eq!(produce(&mut log, 1, 0, guard), Ok(Offset(3)));
    assert_eq!(commit_v2(&mut log, 1), Err(ErrorCode::InvalidProducerEpoch));
    commit_all(&mut log);
    assert_eq!(log.last_stable_offset(), Offset(3));
}

#[test]
fn marker_voids_a_guard_even_if_the_next_transaction_is_being_verified() {
    let mut log = verifying_log();
    assert_eq!(produce(&mut log, 0, 0, None), Err(ErrorCode::InvalidTxnState));
    let aborted = verify(&mut log, 0, 0, V1);
    end(&mut log, 1, Abort);
    assert_eq!(produce(&mut log, 0, 0, aborted), Err(ErrorCode::InvalidTxnState));
    let next = verify(&mut log, 0, 0, V1);
    assert_eq!(produce(&mut log, 0, 0, aborted), Err(ErrorCode::InvalidTxnState));
    assert_eq!(produce(&mut log, 0, 0, next), Ok(Offset(1)));
    assert_eq!(verify(&mut log, 0, 1, V1), None);
    assert_eq!(produce(&mut log, 0, 1, None), Ok(Offset(2)));
    end(&mut log, 1, Commit);
    assert_eq!(produce(&mut log, 0, 2, next), Err(ErrorCode::InvalidTxnState));
}

#[test]
fn version_2_guard_survives_the_markers_of_earlier_transactions_only() {
    let mut log = verifying_log();
    let (fenced, guard) = (verify(&mut log, 4, 0, V2), verify(&mut log, 6, 0, V2));
    commit_v2(&mut log, 5).unwrap();
    commit_v2(&mut log, 6).unwrap();
    assert_eq!(produce(&mut log, 4, 0, fenced), Err(ErrorCode::InvalidProducerEpoch));
    let late = log.start_verification((ProducerId(1), ProducerEpoch(5)), 0, V2, NOW);
    assert_eq!(late.unwrap_err().error_code(), ErrorCode::InvalidProducerEpoch);
    assert_eq!(produce(&mut log, 6, 0, guard), Ok(Offset(2)));
}

#[test]
fn guard_is_void_after_a_truncation_and_in_another_log() {
    let (mut log, mut moved) = (verifying_log(), verifying_log());
    let guard = verify(&mut log, 0, 0, V1);
    append(&mut log, batch(1, 1, 0));
    log.truncate_to(Offset(0), NOW).unwrap();
    for log in [&mut log, &mut moved] {
        verify(log, 0, 0, V1);
        assert_eq!(produce(log, 0, 0, guard), Err(ErrorCode::InvalidTxnState));
    }
}

#[test]
fn unknown_producer_must_begin_with_its_first_batch() {
    let mut log = verifying_log();
    let guard = verify(&mut log, 0, 7, V1);
    assert_eq!(verify(&mut log, 0, 8, V1), guard);
    assert_eq!(produce(&mut log, 0, 8, guard), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(produce(&mut log, 0, 7, guard), Ok(Offset(0)));
    // A late copy of that batch does not restrict the sequence of the next transaction.
    end(&mut log, 1, Commit);
    verify(&mut log, 0, 7, V1);
    let guard = verify(&mut log, 0, 8, V1);
    assert_eq!(produce(&mut log, 0, 8, guard), Ok(Offset(2)));

    let mut log = verifying_log();
    let guard = verify(&mut log, 0, 7, V2);
    assert_eq!(produce(&mut log, 0, 7, guard), Err(ErrorCode::OutOfOrderSequenceNumber));
}

#[test]
fn only_version_1_can_disable_verification() {
    let (_, _, mut log) = new_log(&config());
    assert_eq!(verify(&mut log, 0, 0, V1), None);
    assert!(verify(&mut log, 0, 0, V2).is_some());
}

#[test]
fn overlapping_aborts_are_listed_for_every_fetch_that_touches_them() {
    let (_, _, mut log) = new_log(&small_segments());
    for sequence in 0..4 {
        append(&mut log, keyed(1, sequence, "k"));
        append(&mut log, keyed(2, sequence, "k"));
    }
    assert_eq!(end(&mut log, 1, Abort), Offset(8));
    append(&mut log, keyed(1, 4, "k"));
    end(&mut log, 1, Commit);
    (0..8).for_each(|_| _ = append(&mut log, batch(1, 1, NOW.0)));
    commit_all(&mut log);
    assert_eq!(log.last_stable_offset(), Offset(1));
    assert_eq!(end(&mut log, 2, Abort), Offset(19));
    commit_all(&mut log);
    assert!(log.segment_count() > 3);

    let listed = |from| {
        let (_, aborted) = log.read_committed(Offset(from), Offset(20), 1000, FirstBatch::Whole).unwrap();
        aborted.iter().map(|txn| (txn.producer_id.0, txn.first_offset.0)).collect::<Vec<_>>()
    };
    assert_eq!(listed(3), [(1, 0), (2, 1)]);
    assert_eq!(listed(9), [(2, 1)]);
    let committed: Vec<i64> = [9].into_iter().chain(11..19).collect();
    for from in 0..20 {
        // Most of these limits end a fetch in the middle of a batch.
        for max_bytes in (1..400).step_by(37) {
            let expected: Vec<i64> = committed.iter().copied().filter(|offset| *offset >= from).collect();
            assert_eq!(consume(&log, Offset(from), max_bytes), expected, "from {from} by {max_bytes} bytes");
        }
    }
}

#[test]
fn last_stable_offset_is_right_at_once_after_a_restart() {
    for is_clean in [true, false] {
        let (disk, dir, mut log) = new_log(&small_segments());
        append(&mut log, keyed(1, 0, "aborted"));
        end(&mut log, 1, Abort);
        append(&mut log, keyed(2, 0, "open"));
        (0..8).for_each(|_| _ = append(&mut log, batch(1, 1, NOW.0)));
        if is_clean {
            stop(&dir, log);
        }
        let (_, _, mut log) = restart(&disk, &small_segments());
        commit_all(&mut log);
        assert_eq!((log.last_stable_offset(), consume(&log, Offset(0), 1000)), (Offset(2), vec![]));
        end(&mut log, 2, Commit);
        commit_all(&mut log);
        assert_eq!(consume(&log, Offset(0), 1000), (2..11).collect::<Vec<_>>());
    }
}

#[test]
fn tail_is_copied_only_if_it_is_complete_and_needs_no_aborted_transactions() {
    let (_, _, mut log) = new_log(&config());
    let copy = |log: &Log, from: i64, limit, max_bytes| {
        let mut copied = None;
        let size =
            log.copy_tail(Offset(from)..log.limit(limit), limit, max_bytes, |it| copied = Some(it.concat()));
        assert_eq!(size, copied.as_ref().map(Vec::len));
        copied
    };
    let read = |log: &Log, from| log.read_bytes(Offset(from), log.log_end_offset(), 10_000).unwrap().to_vec();
    // The tail keeps bytes only after a reader has missed them.
    (0..20).for_each(|sequence| _ = append(&mut log, keyed(1, sequence, "k")));
    assert_eq!(copy(&log, 0, ReadLimit::LogEnd, 10_000), None);
    read(&log, 0);
    append(&mut log, keyed(1, 20, "k"));
    end(&mut log, 1, Commit);
    commit_all(&mut log);
    let both = read(&log, 20);
    assert_eq!(copy(&log, 20, ReadLimit::LastStableOffset, 10_000).as_ref(), Some(&both));
    assert_eq!(copy(&log, 20, ReadLimit::HighWatermark, both.len() - 1), None);

    append(&mut log, keyed(1, 21, "k"));
    assert_eq!(copy(&log, 20, ReadLimit::HighWatermark, 10_000), Some(both));
    end(&mut log, 1, Abort);
    commit_all(&mut log);
    assert_eq!(copy(&log, 22, ReadLimit::LastStableOffset, 10_000), None);
    assert_eq!(copy(&log, 22, ReadLimit::HighWatermark, 10_000), Some(read(&log, 22)));
    log.delete_records(Offset(23)).unwrap();
    assert_eq!(copy(&log, 22, ReadLimit::HighWatermark, 10_000), None);
}

#[test]
fn truncating_a_marker_reopens_its_transaction_and_removes_its_index_entry() {
    let (disk, dir, mut log) = new_log(&config());
    append(&mut log, keyed(1, 0, "k"));
    let marker = end(&mut log, 1, Abort);
    commit_all(&mut log);
    checkpoint(&dir, &mut log);
    assert_eq!(read(&disk, "00000000000000000000.txnindex").len(), 34);
    let stale = log.last_stable_offset();

    log.truncate_to(marker, NOW).unwrap();
    assert_eq!((log.last_stable_offset(), log.high_watermark()), (Offset(0), Offset(1)));
    assert!(read(&disk, "00000000000000000000.txnindex").is_empty());
    // A fetch that began before the truncation must not return the batch as committed.
    let (plan, _) = log.read_committed(Offset(0), stale, 1000, FirstBatch::Whole).unwrap();
    assert_eq!(plan.size_bytes, 0);
    end(&mut log, 1, Commit);
    commit_all(&mut log);
    assert_eq!(consume(&log, Offset(0), 1000), [0]);
}

#[test]
fn open_transaction_outlives_producer_expiry_and_the_deletion_of_its_records() {
    let config = LogConfig { producer_id_expiration_ms: 1, ..small_segments() };
    let (disk, dir, mut log) = new_log(&config);
    append(&mut log, keyed(1, 0, "k"));
    (0..12).for_each(|_| _ = append(&mut log, batch(1, 1, NOW.0)));
    commit_all(&mut log);
    log.delete_records(Offset(10)).unwrap();
    assert!(log.apply_retention(NOW).unwrap() > 0);
    crate::support::maintain(&mut log, &[0, 1_000_000]);
    assert_eq!(log.last_stable_offset(), Offset(10));
    stop(&dir, log);
    let (_, _, mut log) = restart(&disk, &config);
    commit_all(&mut log);
    assert_eq!(log.last_stable_offset(), log.log_start_offset());
    end(&mut log, 1, Abort);
    commit_all(&mut log);
    assert_eq!(consume(&log, Offset(10), 1000), [10, 11, 12]);
    crate::support::maintain(&mut log, &[0, 1_000_000]);
    assert!(log.producers().is_empty());
}

#[test]
fn compaction_keeps_committed_records_and_the_markers_that_a_new_replica_needs() {
    let (_, dir, mut log) = new_log(&small_segments());
    let fill = |log: &mut Log| (0..8).for_each(|_| _ = append(log, batch(1, 1, NOW.0)));
    for (sequence, key, result) in [(0, "a", Commit), (1, "b", Commit), (2, "a", Abort), (3, "b", Abort)] {
        append(&mut log, keyed(1, sequence, key));
        end(&mut log, 1, result);
    }
    fill(&mut log);
    let undecided = append(&mut log, keyed(2, 0, "a")).base_offset;
    let markers = |log: &Log| {
        let batches = read_all(&log.view(), Offset(0), 1000).into_iter();
        let markers = batches.filter(|batch| batch.header.is_control() && batch.header.producer_id.0 == 1);
        markers.map(|batch| batch.header.base_offset.0).collect::<Vec<_>>()
    };
    // The marker at 5 loses its record in the first round, gets its delete horizon in the second, and is removed once
    // that has passed. The marker at 7 stays with its producer's last batch.
    for (now, expected) in
        [(0, &[1, 3, 5, 7][..]), (0, &[1, 3, 5, 7]), (999, &[1, 3, 5, 7]), (1000, &[1, 3, 7])]
    {
        fill(&mut log);
        commit_all(&mut log);
        assert_eq!(log.last_stable_offset(), undecided);
        dir.set_cleaner_offset(&tp(), Offset(0)).unwrap();
        compact(&dir, &mut log, NOW + now);
        assert_eq!(markers(&log), expected);
        for log in [&log, &replica_of(&log)] {
            assert_eq!(log.last_stable_offset(), undecided);
            let delivered = consume(log, Offset(0), 1000);
            assert_eq!(delivered.into_iter().filter(|offset| *offset < 8).collect::<Vec<_>>(), [0, 2]);
        }
    }
}
