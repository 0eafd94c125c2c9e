//! A power failure soon after a truncation or a kill.

use ottla_commit_log::disk::{CrashImage, SimDamage, SimFault};
use ottla_commit_log::{AppendOrigin, LogConfig, SimDisk, SyncKind};
use ottla_model::Offset;
use ottla_record::control::TransactionResult;

use crate::support::*;

const SEGMENT: &str = "00000000000000000000.log";

/// Returns a disk with five batches of one size after the recovery point, and that size.
fn five_batches() -> (SimDisk, usize) {
    let (disk, _dir, mut log) = new_log(&config());
    (0..5).for_each(|_| _ = append(&mut log, batch(1, 3, NOW.0)));
    (disk.crash(CrashImage::ProcessKilled), log.size_bytes() as usize / 5)
}

#[test]
fn batches_that_recovery_has_truncated_do_not_return_after_new_ones() {
    let (disk, size) = five_batches();
    disk.damage(&path_of(SEGMENT), SimDamage::Flip { position: 2 * size as u64 - 1, mask: 1 }).unwrap();
    let (disk, _dir, mut log) = restart(&disk, &config());
    assert_eq!(append(&mut log, batch(1, 3, NOW.0 + 1)).base_offset, Offset(1));
    for seed in 0..50 {
        let end = restart(&disk.crash(CrashImage::Torn(seed)), &config()).2.log_end_offset();
        assert!(end <= Offset(2), "seed {seed}: the log ends at {end}");
    }
}

#[test]
fn recovery_does_not_wait_for_the_disk_to_truncate_the_write_that_a_kill_has_cut_short() {
    let (disk, size) = five_batches();
    write(&disk, SEGMENT, &read(&disk, SEGMENT)[..5 * size - 1]);
    let (disk, _dir, log) = restart(&disk, &config());
    assert_eq!((log.log_end_offset(), disk.syncs(|path| path.ends_with(SEGMENT))), (Offset(4), 0));
}

#[test]
fn batches_that_a_follower_has_truncated_do_not_return_after_new_ones() {
    for is_synced in [true, false] {
        let (disk, dir, mut log) = new_log(&config());
        (0..5).for_each(|_| _ = append(&mut log, batch(1, 3, NOW.0)));
        if is_synced {
            checkpoint(&dir, &mut log);
        }
        log.truncate_to(Offset(1), NOW).unwrap();
        assert_eq!(append(&mut log, batch(1, 3, NOW.0 + 1)).base_offset, Offset(1));
        for seed in 0..50 {
            let end = restart(&disk.crash(CrashImage::Torn(seed)), &config()).2.log_end_offset();
            assert!(end <= Offset(2), "seed {seed}: the log ends at {end}");
        }
    }
}

#[test]
fn truncation_leaves_the_sync_of_unsynced_batches_to_a_job() {
    let (disk, dir, mut log) = new_log(&config());
    let syncs = || disk.syncs(|path| path.ends_with(SEGMENT));
    (0..5).for_each(|_| _ = append(&mut log, batch(1, 3, NOW.0)));
    log.truncate_to(Offset(1), NOW).unwrap();
    assert_eq!((syncs(), log.has_unsynced_truncation()), (0, true));
    checkpoint(&dir, &mut log);
    append(&mut log, batch(1, 3, NOW.0));
    assert_eq!((syncs(), log.has_unsynced_truncation()), (1, false));
}

#[test]
fn abort_marker_that_a_kill_has_left_in_the_page_cache_still_needs_a_sync() {
    let (disk, _dir, mut log) = new_log(&config());
    append(&mut log, producer_batch(1, 0, 0, 1, true));
    assert!(!restart(&disk, &config()).2.has_unsynced_abort());
    stage(&mut log, marker(1, 0, TransactionResult::Abort), 0, AppendOrigin::Marker { bumped_epoch: false });
    log.write_staged().unwrap();
    let (_disk, dir, mut log) = restart(&disk, &config());
    assert!(log.has_unsynced_abort());
    checkpoint(&dir, &mut log);
    assert!(!log.has_unsynced_abort());
}

#[test]
fn time_index_entry_is_stored_after_a_restart_although_its_sync_has_failed() {
    const INDEX: &str = "00000000000000000000.timeindex";
    let config = LogConfig { index_interval_bytes: 100, ..config() };
    let (disk, dir, mut log) = new_log(&config);
    append(&mut log, batch(1, 1, NOW.0 + 5));
    checkpoint(&dir, &mut log);
    (0..3).for_each(|_| _ = append(&mut log, batch(1, 100, NOW.0)));
    disk.aim_at(&path_of(INDEX));
    disk.inject(SimFault::FailSync(0));
    let failed = log.sync_job(SyncKind::Checkpoint).unwrap().run();
    log.complete_sync(failed).unwrap_err();

    let disk = disk.kill();
    let dir = open_dir(disk.clone(), DIR);
    checkpoint(&dir, &mut load_dir(&dir, &config).logs[0]);
    let entry = [&(NOW.0 + 5).to_be_bytes()[..], &[0; 4]].concat();
    assert_eq!(read(&disk.crash(CrashImage::LoseUnsynced), INDEX), entry);
}
