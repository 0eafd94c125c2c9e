//! Sync jobs whose segments are deleted before they end.

use std::sync::Arc;

use ottla_commit_log::disk::SimFault;
use ottla_commit_log::{Log, LogConfig, LogDir, SimDisk, SyncKind};
use ottla_model::{Monotonic, Offset};
use parking_lot::Mutex;

use crate::support::*;

/// Returns a log with three unsynced segments, whose indexes have entries.
fn unsynced() -> (SimDisk, LogDir, Log) {
    let config = LogConfig { segment_bytes: 400, index_interval_bytes: 1, ..config() };
    let (disk, dir, mut log) = new_log(&config);
    (0..14).for_each(|n| _ = append(&mut log, batch(1, 3, NOW.0 + n)));
    log.set_high_watermark(log.log_end_offset());
    assert_eq!(log.segment_count(), 3);
    (disk, dir, log)
}

#[test]
fn sync_skips_the_files_that_their_log_has_removed() {
    let removals: [fn(&mut Log); 2] = [
        |log| {
            log.delete_records(Offset(10)).unwrap();
            assert_eq!(log.apply_retention(NOW).unwrap(), 2);
        },
        |log| log.truncate_to(Offset(3), NOW).unwrap(),
    ];
    for remove in removals {
        let (disk, _dir, mut log) = unsynced();
        let job = log.sync_job(SyncKind::Checkpoint).unwrap();
        remove(&mut log);
        log.delete_job(Monotonic::MAX).unwrap().run().unwrap();
        log.complete_sync(job.run()).unwrap();
        assert!(file_names(&disk).iter().all(|name| !name.ends_with(".deleted")), "{:?}", file_names(&disk));
    }
}

#[test]
fn sync_skips_the_indexes_of_a_segment_that_is_removed_during_the_sync_of_its_batches() {
    let (disk, _dir, mut log) = unsynced();
    let job = log.closed_sync_job(Offset(10)).unwrap();
    let log = Arc::new(Mutex::new(log));
    let owner = log.clone();
    disk.interrupt(&path_of("00000000000000000000.log"), move || {
        let mut log = owner.lock();
        log.delete_records(Offset(10)).unwrap();
        log.apply_retention(NOW).unwrap();
        log.delete_job(Monotonic::MAX).unwrap().run().unwrap();
    });
    let outcome = job.run();
    log.lock().complete_sync(outcome).unwrap();
    assert_eq!(log.lock().segment_count(), 1);
}

#[test]
fn failed_sync_of_an_index_takes_the_log_offline() {
    let (disk, _dir, mut log) = unsynced();
    disk.aim_at(&path_of("00000000000000000000.index"));
    disk.inject(SimFault::FailSync(0));
    let job = log.sync_job(SyncKind::Checkpoint).unwrap();
    log.complete_sync(job.run()).unwrap_err();
    assert!(log.is_offline());
}
