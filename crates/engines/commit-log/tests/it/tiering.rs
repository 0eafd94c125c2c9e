//! A tiered log has two starts, and keeps both through retention, restarts and truncation.

use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::producer_state::decode_snapshot;
use ottla_commit_log::{
    Disk, ExportedSegment, FirstBatch, Log, LogConfig, LogDir, ReadError, SimDisk, StorageError, SyncKind,
    Tiering,
};
use ottla_model::{LeaderEpoch, Offset, ProducerId};

use crate::support::*;

fn tiered(local_retention_ms: i64, local_retention_bytes: i64) -> LogConfig {
    let tiering = Some(Tiering::Copying { local_retention_ms, local_retention_bytes });
    let segment_bytes = 10 * producer_batch(1, 0, 0, 1, false).bytes.len() as u32;
    LogConfig { tiering, segment_bytes, index_interval_bytes: 100, ..config() }
}

/// Returns a synced log with 35 committed records of one producer, ten per segment, in epoch 0 and from 15 on in 2.
fn filled(config: &LogConfig) -> (SimDisk, LogDir, Log) {
    let (disk, dir, mut log) = new_log(config);
    for sequence in 0..35 {
        stage(&mut log, producer_batch(1, 0, sequence, 1, false), if sequence < 15 { 0 } else { 2 }, CLIENT);
        log.write_staged().unwrap();
    }
    log.set_high_watermark(Offset(35));
    checkpoint(&dir, &mut log);
    (disk, dir, log)
}

fn starts(log: &Log) -> (i64, i64) {
    (log.log_start_offset().0, log.local_start_offset().0)
}

fn retain(log: &mut Log, tiered_offset: i64) {
    log.set_tiered_offset(Offset(tiered_offset));
    log.apply_retention(NOW + 1).unwrap();
}

#[test]
fn local_retention_deletes_only_tiered_segments_and_keeps_the_log_start() {
    let (_, _, mut log) = filled(&tiered(-1, 1));
    log.apply_retention(NOW).unwrap();
    assert_eq!(starts(&log), (0, 0));
    retain(&mut log, 29);
    assert_eq!((starts(&log), log.epochs().epoch_of(Offset(0))), ((0, 20), Some(LeaderEpoch(0))));
    assert!(matches!(
        log.read(Offset(19), Offset(35), 999, FirstBatch::Whole),
        Err(ReadError::NotLocal { .. })
    ));
}

#[test]
fn active_segment_past_local_retention_is_rolled_but_not_deleted() {
    let (_, _, mut log) = filled(&tiered(0, -1));
    retain(&mut log, 30);
    assert_eq!((starts(&log), log.segment_count()), ((0, 30), 2));
}

#[test]
fn transaction_that_began_in_the_tier_keeps_its_first_offset_although_a_snapshot_was_lost() {
    let config = tiered(-1, 1);
    let (disk, dir, mut log) = new_log(&config);
    for sequence in 0..15 {
        stage(&mut log, producer_batch(1, 0, sequence, 1, true), 0, CLIENT);
        log.write_staged().unwrap();
    }
    log.set_high_watermark(Offset(15));
    checkpoint(&dir, &mut log);
    let snapshot = log.path().join("00000000000000000010.snapshot");
    disk.remove_file(&snapshot).unwrap();
    retain(&mut log, 10);
    assert_eq!(starts(&log), (0, 10));
    let producers = decode_snapshot(&log.local_start(NOW).unwrap().producer_snapshot).unwrap();
    assert_eq!(
        producers.iter().map(|it| it.current_txn_first_offset).collect::<Vec<_>>(),
        [-1, -1, -1, -1, 0]
    );
}

#[test]
fn producers_of_locally_deleted_segments_survive_a_power_failure() {
    let config = tiered(-1, 1);
    let (disk, dir, mut log) = new_log(&config);
    for sequence in 0..15 {
        stage(&mut log, producer_batch(1, 0, sequence, 1, true), 0, CLIENT);
        log.write_staged().unwrap();
        if sequence == 9 {
            checkpoint(&dir, &mut log);
        }
    }
    log.set_high_watermark(Offset(15));
    retain(&mut log, 10);
    assert_eq!(starts(&log), (0, 10));
    disk.sync_dir(log.path()).unwrap();
    let stored = read(&disk.crash(CrashImage::LoseUnsynced), "00000000000000000010.snapshot");
    assert_eq!(decode_snapshot(&stored).unwrap().last().map(|it| it.current_txn_first_offset), Some(0));
}

/// KAFKA-15351
#[test]
fn local_start_does_not_become_the_log_start_after_a_restart() {
    let config = tiered(-1, 1);
    let (disk, dir, mut log) = filled(&config);
    retain(&mut log, 30);
    assert_eq!(starts(&restart(&disk, &config).2), (0, 30), "without a checkpoint");
    log.delete_records(Offset(12)).unwrap();
    dir.checkpoint_log_starts().unwrap();
    let (_, _, crashed) = restart(&disk, &config);
    assert_eq!((starts(&crashed), crashed.high_watermark()), ((12, 30), Offset(30)));
    assert_eq!(crashed.epochs().epoch_of(Offset(14)), Some(LeaderEpoch(0)));
    stop(&dir, log);
    assert_eq!(starts(&restart(&disk, &config).2), (12, 30));
}

#[test]
fn log_start_survives_a_crash_once_records_below_it_are_dropped() {
    let config = tiered(-1, -1);
    let (disk, _dir, mut log) = filled(&config);
    log.delete_records(Offset(22)).unwrap();
    log.apply_retention(NOW).unwrap();
    assert_eq!(starts(&restart(&disk, &config).2), (22, 22));
    log.truncate_fully_and_start_at(Offset(50), NOW).unwrap();
    assert_eq!(starts(&restart(&disk, &config).2), (50, 50));
}

#[test]
fn truncation_into_the_tier_restarts_at_the_log_start() {
    let (_, _, mut log) = filled(&tiered(-1, 1));
    retain(&mut log, 30);
    log.truncate_to(Offset(25), NOW).unwrap();
    assert_eq!((starts(&log), log.log_end_offset()), ((0, 0), Offset(0)));
}

#[test]
fn disabling_raises_the_log_start_and_a_read_only_tier_keeps_it() {
    let (_, _, mut log) = filled(&tiered(-1, 1));
    retain(&mut log, 20);
    log.set_config(LogConfig { tiering: Some(Tiering::ReadOnly), ..tiered(-1, 1) });
    retain(&mut log, 30);
    assert_eq!(starts(&log), (0, 20));
    log.set_config(config());
    assert_eq!(starts(&log), (20, 20));
}

#[test]
fn replica_that_starts_after_the_tier_has_its_epochs_and_producers_after_a_crash() {
    let config = tiered(-1, 1);
    let (_, _, mut leader) = filled(&config);
    retain(&mut leader, 30);
    let (disk, _dir, mut follower) = new_log(&config);
    append(&mut follower, batch(1, 1, 1));
    follower.restart_after_tier(&leader.local_start(NOW).unwrap(), NOW).unwrap();
    for log in [&restart(&disk, &config).2, &follower] {
        assert_eq!((starts(log), log.fetch_position()), ((0, 30), (Offset(30), LeaderEpoch(2))));
        assert_eq!(log.epochs(), leader.epochs());
        assert_eq!(log.producers().get(ProducerId(1)).unwrap().last_sequence(), 29);
    }
}

#[test]
fn checkpoint_from_before_a_start_after_the_tier_leaves_the_new_epochs() {
    let config = tiered(-1, 1);
    let (_, _, mut leader) = filled(&config);
    retain(&mut leader, 30);
    let (disk, _dir, mut follower) = new_log(&config);
    append(&mut follower, batch(1, 1, 1));
    let job = follower.sync_job(SyncKind::Checkpoint).unwrap();
    follower.restart_after_tier(&leader.local_start(NOW).unwrap(), NOW).unwrap();
    follower.complete_sync(job.run()).unwrap();
    assert_eq!(restart(&disk, &config).2.epochs(), leader.epochs());
}

#[test]
fn export_has_the_files_of_the_segment_and_rebuilds_a_missing_snapshot() {
    let (disk, _dir, log) = filled(&tiered(-1, 1));
    let stored = read(&disk, "00000000000000000020.snapshot");
    disk.remove_file(&path_of("00000000000000000020.snapshot")).unwrap();
    let exported = log.export_job(Offset(12), NOW).unwrap().run().unwrap();
    assert_eq!((exported.offsets.clone(), exported.epochs.len()), (Offset(10)..Offset(20), 2));
    assert_eq!(read_in_parts(&exported, 1 << 20).unwrap(), read(&disk, "00000000000000000010.log"));
    let indexes = exported.finish().unwrap().unwrap();
    assert_eq!(indexes.offset_index, read(&disk, "00000000000000000010.index"));
    assert_eq!(indexes.time_index, read(&disk, "00000000000000000010.timeindex"));
    assert_eq!(decode_snapshot(&exported.producer_snapshot), decode_snapshot(&stored));
    assert!(log.export_job(Offset(30), NOW).is_none());
}

fn read_in_parts(exported: &ExportedSegment, part_bytes: usize) -> Result<Vec<u8>, StorageError> {
    let mut bytes = vec![0; exported.size_bytes as usize];
    bytes.chunks_mut(part_bytes).try_for_each(|part| exported.read_next(part))?;
    Ok(bytes)
}

#[test]
fn export_verifies_each_batch_in_the_parts_that_it_returns_wherever_they_are_split() {
    let (disk, _dir, log) = filled(&tiered(-1, 1));
    let (name, export) =
        ("00000000000000000000.log", || log.export_job(Offset(0), NOW).unwrap().run().unwrap());
    let intact = read(&disk, name);
    // The checksum, and the low and the high byte of a batch's length.
    let places = [intact.len() - 1, intact.len() / 10 * 9 + 11, 8];
    for part_bytes in 1..=intact.len() / 4 {
        let exported = export();
        assert_eq!(read_in_parts(&exported, part_bytes).unwrap(), intact);
        assert_eq!(
            exported.finish().unwrap().unwrap().offset_index,
            read(&disk, "00000000000000000000.index")
        );
        for at in places {
            let mut bytes = intact.clone();
            bytes[at] ^= 1;
            let (disk, _dir, log) = filled(&tiered(-1, 1));
            write(&disk, name, &bytes);
            let read = read_in_parts(&log.export_job(Offset(0), NOW).unwrap().run().unwrap(), part_bytes);
            assert!(matches!(read, Err(StorageError::Damaged { .. })), "byte {at} in parts of {part_bytes}");
        }
    }
}

#[test]
fn sync_of_closed_segments_leaves_the_active_one_and_lets_local_retention_proceed() {
    let config = tiered(-1, 1);
    let (disk, dir, mut log) = new_log(&config);
    for sequence in 0..15 {
        stage(&mut log, producer_batch(1, 0, sequence, 1, false), 0, CLIENT);
        log.write_staged().unwrap();
    }
    log.set_high_watermark(Offset(15));
    let job = log.closed_sync_job(Offset(10)).unwrap();
    log.complete_sync(job.run()).unwrap();
    assert_eq!((log.recovery_point(), log.synced_offset()), (Offset(10), Offset(10)));
    assert!(log.closed_sync_job(Offset(10)).is_none());
    retain(&mut log, 10);
    dir.checkpoint_recovery_points().unwrap();
    let (_, _, log) = restart(&disk, &config);
    assert_eq!((starts(&log), log.epochs().epoch_of(Offset(0))), ((0, 10), Some(LeaderEpoch(0))));
}

#[test]
fn active_segment_is_rolled_by_the_clock_whatever_its_timestamps_are() {
    let (_, _, mut log) = new_log(&LogConfig { segment_ms: 1_000, ..tiered(-1, -1) });
    assert_eq!(
        (log.roll_by_clock(log.config().segment_ms, NOW + 5_000).unwrap(), log.segment_count()),
        (1_000, 1)
    );
    append(&mut log, batch(1, 1, NOW.0 + 999_999));
    assert_eq!(
        (log.roll_by_clock(log.config().segment_ms, NOW + 400).unwrap(), log.segment_count()),
        (600, 1)
    );
    assert_eq!(
        (log.roll_by_clock(log.config().segment_ms, NOW + 1_000).unwrap(), log.segment_count()),
        (1_000, 2)
    );
    assert_eq!([0, 1].map(|offset| log.first_append(Offset(offset))), [Some(NOW), None]);
}

#[test]
fn start_without_a_checkpoint_stays_assumed_until_it_is_confirmed() {
    let config = tiered(-1, 1);
    let (disk, _dir, mut log) = filled(&config);
    retain(&mut log, 30);
    let (disk, dir, log) = restart(&disk, &config);
    assert!(log.is_start_assumed());
    dir.checkpoint_log_starts().unwrap();
    let (disk, dir, mut log) = restart(&disk, &config);
    assert!(log.is_start_assumed());
    log.confirm_log_start();
    dir.checkpoint_log_starts().unwrap();
    assert!(!restart(&disk, &config).2.is_start_assumed());
}

#[test]
fn lowered_log_start_survives_a_crash() {
    let config = tiered(-1, -1);
    let (disk, _dir, mut log) = filled(&config);
    log.delete_records(Offset(30)).unwrap();
    log.apply_retention(NOW).unwrap();
    log.lower_log_start(Offset(10)).unwrap();
    assert_eq!([starts(&log), starts(&restart(&disk, &config).2)], [(10, 30); 2]);
}

#[test]
fn deletion_back_to_the_start_before_a_lowering_survives_a_crash() {
    let config = tiered(-1, -1);
    let (disk, _dir, mut log) = filled(&config);
    let delete = |log: &mut Log| {
        log.delete_records(Offset(30)).unwrap();
        log.view().store_log_start().unwrap();
    };
    delete(&mut log);
    log.lower_log_start(Offset(10)).unwrap();
    delete(&mut log);
    assert_eq!(restart(&disk, &config).2.log_start_offset(), Offset(30));
}

#[test]
fn log_that_restarts_below_its_checkpointed_start_keeps_the_lower_start_after_a_crash() {
    let config = tiered(-1, -1);
    let (disk, dir, mut log) = filled(&config);
    log.delete_records(Offset(30)).unwrap();
    dir.checkpoint_log_starts().unwrap();
    log.truncate_fully_and_start_at(Offset(5), NOW).unwrap();
    append(&mut log, batch(2, 10, NOW.0));
    let (_, _, log) = restart(&disk, &config);
    assert_eq!((starts(&log), log.log_end_offset()), ((5, 5), Offset(7)));
}
