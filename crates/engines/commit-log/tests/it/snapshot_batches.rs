//! The entries that a producer snapshot has for a producer's earlier batches.

use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::producer_state::{SnapshotEntry, decode_snapshot};
use ottla_commit_log::{Log, LogConfig, LogDir, SimDisk};
use ottla_model::{Millis, Offset, ProducerEpoch, ProducerId};
use ottla_record::{Batch, BatchBuilder};

use crate::support::*;

/// Returns a transactional batch of producer 1. Later ones have older timestamps.
fn numbered(sequence: i32) -> Batch {
    let mut builder =
        BatchBuilder::default().producer(ProducerId(1), ProducerEpoch(0), sequence).transactional();
    builder.append(Millis(NOW.0 - i64::from(sequence)), None, Some(b"value"));
    Batch::parse(&builder.build()).unwrap()
}

fn seven_batches() -> (SimDisk, LogDir, Log) {
    let (disk, dir, mut log) = new_log(&config());
    (0..7).for_each(|sequence| _ = append(&mut log, numbered(sequence)));
    log.set_high_watermark(Offset(7));
    (disk, dir, log)
}

fn last_snapshot(disk: &SimDisk) -> Vec<SnapshotEntry> {
    decode_snapshot(&read(disk, "00000000000000000007.snapshot")).unwrap()
}

#[test]
fn retry_of_a_deleted_batch_is_recognised_after_a_restart() {
    let config = LogConfig { segment_bytes: 100, ..config() };
    for is_clean in [true, false] {
        let (disk, dir, mut log) = new_log(&config);
        (0..3).for_each(|sequence| _ = append(&mut log, producer_batch(1, 0, sequence, 1, false)));
        log.set_high_watermark(Offset(3));
        log.delete_records(Offset(2)).unwrap();
        assert_eq!(log.apply_retention(NOW).unwrap(), 2);
        match is_clean {
            true => stop(&dir, log),
            false => checkpoint(&dir, &mut log),
        }
        let (_, _dir, mut log) = restart(&disk.crash(CrashImage::LoseUnsynced), &config);
        for sequence in 0..4 {
            let staged = append(&mut log, producer_batch(1, 0, sequence, 1, false));
            assert_eq!((staged.base_offset.0, staged.duplicate), (sequence.into(), sequence < 3));
        }
    }
}

/// Apache Kafka and earlier releases drop each expired entry, and then keep the last one of each producer. A restore by
/// an earlier release writes a marker for each entry with an open transaction.
#[test]
fn earlier_entries_precede_the_last_expire_no_later_and_have_no_open_transaction() {
    let (disk, dir, mut log) = seven_batches();
    checkpoint(&dir, &mut log);
    let fields = |it: &SnapshotEntry| (it.last_sequence, NOW.0 - it.timestamp, it.current_txn_first_offset);
    let entries = Vec::from_iter(last_snapshot(&disk).iter().map(fields));
    assert_eq!(entries, [(2, 6, -1), (3, 6, -1), (4, 6, -1), (5, 6, -1), (6, 6, 0)]);
    assert_eq!(restart(&disk, &config()).2.last_stable_offset(), Offset::ZERO);
}

#[test]
fn producer_that_can_no_longer_retry_has_one_entry() {
    let (disk, dir, mut log) = seven_batches();
    maintain(&mut log, &[0, 600_000, 1_200_000]);
    checkpoint(&dir, &mut log);
    assert_eq!(Vec::from_iter(last_snapshot(&disk).iter().map(|it| it.last_sequence)), [6]);
}
