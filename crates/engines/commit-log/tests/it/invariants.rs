//! Misuse by a caller triggers the log's assertions. Bad bytes from a leader or the disk do not.

use ottla_commit_log::{AppendError, Disk, Log, LogConfig, LogDir, OpenMode, SimDisk, SyncKind};
use ottla_model::{BrokerEpoch, LeaderEpoch, Offset};
use ottla_record::{Batch, StampedBatch};

use crate::support::*;

fn empty_log() -> (LogDir, Log) {
    let dir = open_dir(SimDisk::new(), DIR);
    let log = create(&dir, &config());
    (dir, log)
}

fn backwards_batch() -> Batch {
    let mut backwards = batch(1, 10, 0);
    backwards.header.last_offset_delta = -3;
    backwards
}

#[test]
#[should_panic(expected = "t-0: append in leader epoch 4 after becoming leader in epoch 5")]
fn leader_append_in_an_older_epoch_panics() {
    let (_dir, mut log) = empty_log();
    log.become_leader(LeaderEpoch(5));
    stage(&mut log, batch(1, 10, 0), 4, CLIENT);
}

#[test]
#[should_panic(expected = "t-0: batch with offsets 5 to 2 does not follow the log end 5")]
fn unvalidated_leader_batch_with_backward_offsets_panics() {
    let (_dir, mut log) = empty_log();
    append(&mut log, batch(5, 10, 0));
    append(&mut log, backwards_batch());
}

#[test]
#[should_panic(expected = "durable offsets are out of order: recovery point 0, synced 5, log end 0")]
fn sync_outcome_of_another_log_panics() {
    let ((_dir, mut log), (_other_dir, mut other)) = (empty_log(), empty_log());
    append(&mut other, batch(5, 10, 0));
    let outcome = other.sync_job(SyncKind::Commit).unwrap().run();
    log.complete_sync(outcome).unwrap();
}

#[test]
fn follower_rejects_a_batch_with_backward_offsets() {
    let (_dir, mut log) = empty_log();
    append(&mut log, batch(5, 10, 0));
    let bytes = StampedBatch::restamp(backwards_batch(), Offset(5), LeaderEpoch(0)).to_bytes();
    let error = log.append_as_follower([Batch::parse(&bytes).unwrap()], NOW).unwrap_err();
    assert!(matches!(error, AppendError::Corrupt(_)), "{error}");
    assert_eq!(log.log_end_offset(), Offset(5));
}

/// The checksum does not cover a batch's base offset, and nothing is scanned after a clean shutdown.
#[test]
fn log_with_a_damaged_base_offset_loads_and_rolls_without_a_panic() {
    let config = LogConfig { segment_bytes: 300, ..config() };
    for damaged in [0, -7, i64::MIN] {
        let disk = SimDisk::new();
        let dir = open_dir(disk.clone(), DIR);
        let mut log = create(&dir, &config);
        log.truncate_fully_and_start_at(Offset(100), NOW).unwrap();
        append(&mut log, batch(1, 100, 0));
        log.close().unwrap();
        dir.close_clean(BrokerEpoch(1)).unwrap();
        let file = disk.open(&log.path().join("00000000000000000100.log"), OpenMode::ReadWrite).unwrap();
        file.write_all_at(&damaged.to_be_bytes(), 0).unwrap();

        let mut log = load_dir(&open_dir(disk, DIR), &config).logs.pop().unwrap();
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(100), Offset(101)), "{damaged}");
        for _ in 0..3 {
            append(&mut log, batch(1, 100, 0));
        }
        log.set_high_watermark(Offset::MAX);
        assert_eq!(log.high_watermark(), Offset(104));
    }
}
