//! Tests when the checkpoint entries of a deleted log are removed.

use std::fs;

use ottla_commit_log::checkpoint::{
    CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT,
    parse_offsets,
};
use ottla_commit_log::{LogDir, RealDisk, SyncKind};
use ottla_model::{BrokerEpoch, Offset, TopicPartition, Uuid};
use tempfile::TempDir;

use crate::support::*;

/// Returns how many of the four checkpoints list `t-0`.
fn entries(temp: &TempDir) -> usize {
    let files = [RECOVERY_POINT_CHECKPOINT, LOG_START_CHECKPOINT, REPLICATION_CHECKPOINT, CLEANER_CHECKPOINT];
    let read = |name| parse_offsets(&fs::read_to_string(temp.path().join(name)).unwrap()).unwrap();
    files.into_iter().filter(|name| read(*name).contains_key(&tp())).count()
}

/// Returns a directory in which `t-0` was deleted while all four checkpoints listed it.
fn after_deletion() -> (TempDir, LogDir) {
    let temp = TempDir::new().unwrap();
    let dir = open_dir(RealDisk, temp.path());
    let mut log = create(&dir, &config());
    append(&mut log, batch(5, 10, 1000));
    log.set_high_watermark(Offset(5));
    log.delete_records(Offset(2)).unwrap();
    let outcome = log.sync_job(SyncKind::Checkpoint).unwrap().run();
    log.complete_sync(outcome).unwrap();
    dir.set_cleaner_offset(&tp(), Offset(3)).unwrap();
    dir.checkpoint_recovery_points().unwrap();
    dir.checkpoint_log_starts().unwrap();
    dir.checkpoint_high_watermarks().unwrap();
    dir.delete_log(log).unwrap();
    (temp, dir)
}

#[test]
fn checkpoints_are_rewritten_only_when_the_name_of_a_deleted_log_is_reused() {
    let (temp, dir) = after_deletion();
    dir.create_log(&TopicPartition::new("other", 0), Uuid::ONE, config(), NOW).unwrap();
    assert_eq!(entries(&temp), 4);
    create(&dir, &config());
    assert_eq!(entries(&temp), 0);
}

#[test]
fn future_log_does_not_inherit_the_entries_of_a_deleted_log() {
    let (temp, dir) = after_deletion();
    dir.create_future_log(&tp(), Uuid::ONE, config(), NOW).unwrap();
    assert_eq!(entries(&temp), 0);
}

#[test]
fn log_created_after_a_crash_does_not_inherit_the_offsets_of_a_deleted_log() {
    let (temp, dir) = after_deletion();
    drop(dir);
    let dir = open_dir(RealDisk, temp.path());
    load_dir(&dir, &config());
    create(&dir, &config());
    assert_eq!((entries(&temp), dir.cleaner_offset(&tp())), (0, None));
}

#[test]
fn clean_shutdown_removes_the_entries_of_deleted_logs() {
    let (temp, dir) = after_deletion();
    dir.close_clean(BrokerEpoch(1)).unwrap();
    assert_eq!(entries(&temp), 0);
}
