//! Logs on a disk that runs full, and the descriptors and space that pending reads hold.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimFault, write_file_atomically};
use ottla_commit_log::{
    AppendError, Disk, FirstBatch, Log, LogConfig, LogDir, OpenMode, SimDisk, Staged, SyncKind,
};
use ottla_model::{LeaderEpoch, Millis, Monotonic, Offset, TopicPartition, Uuid};
use ottla_record::control::TransactionResult;
use ottla_record::{Batch, StampedBatch, ValidBatch};

use crate::support::*;

const DISK_BYTES: u64 = 4 << 20;
const RESERVE_BYTES: u64 = DISK_BYTES / 16;
const SEGMENT: &str = "00000000000000000000.log";

fn small_disk() -> (SimDisk, LogDir) {
    let disk = SimDisk::new();
    disk.inject(SimFault::Full(DISK_BYTES));
    let dir = open_dir(disk.clone(), DIR);
    dir.reserve_space().unwrap();
    (disk, dir)
}

/// Takes all free space but `left` bytes, as another program would.
fn fill(disk: &SimDisk, left: u64) {
    let filler = disk.open(Path::new("/data/filler"), OpenMode::Create).unwrap();
    filler.extend(filler.len().unwrap() + DISK_BYTES - disk.used_bytes() - left).unwrap();
}

fn free(disk: &SimDisk, dir: &LogDir) {
    disk.remove_file(Path::new("/data/filler")).unwrap();
    dir.check_space().unwrap();
    assert!(!dir.is_full());
}

fn reserved_bytes(disk: &SimDisk) -> u64 {
    disk.open(Path::new("/data/.ottla-reserve"), OpenMode::Read).unwrap().len().unwrap()
}

fn try_append(log: &mut Log, batch: Batch) -> Result<Staged, AppendError> {
    let staged = log.stage(ValidBatch::trusted(batch), LeaderEpoch(0), CLIENT, NOW)?;
    log.write_staged()?;
    Ok(staged)
}

fn append_until_full(log: &mut Log) {
    let error = std::iter::repeat_with(|| try_append(log, batch(1, 10_000, NOW.0))).find_map(Result::err);
    assert_eq!(error.unwrap().error_code().code(), 56);
    assert!(log.is_disk_full() && !log.is_offline());
    log.set_high_watermark(log.log_end_offset());
}

fn stored(log: &Log) -> Vec<(i64, i64)> {
    offsets(&read_all(&log.view(), log.log_start_offset(), 1 << 20))
}

/// The disk runs full at every byte of a write that includes a roll, an idempotent batch and an abort marker.
#[test]
fn append_that_finds_no_space_leaves_no_trace_and_can_be_repeated() {
    let config = LogConfig { segment_bytes: 420, index_interval_bytes: 1, ..config() };
    let batches = || {
        let abort = marker(8, 0, TransactionResult::Abort);
        [producer_batch(8, 0, 0, 1, true), producer_batch(7, 0, 0, 2, false), abort]
            .into_iter()
            .chain((1..5).map(|n| producer_batch(7, 0, 2 * n, 2, false)))
    };
    let run = |left: u64| {
        let disk = SimDisk::new();
        disk.inject(SimFault::Full(DISK_BYTES));
        let dir = open_dir(disk.clone(), DIR);
        let mut log = create(&dir, &config);
        let mut next = Offset(0);
        let all: Vec<Batch> = batches()
            .zip([0, 0, 0, 1, 1, 2, 2])
            .map(|(batch, epoch)| {
                let stamped = StampedBatch::restamp(batch, next, LeaderEpoch(epoch));
                next = stamped.header.next_offset();
                Batch::parse(&stamped.to_bytes()).unwrap()
            })
            .collect();
        log.append_as_follower(all[..1].to_vec(), NOW).unwrap();
        fill(&disk, left);
        let was_full = log.append_as_follower(all[1..].to_vec(), NOW).is_err();
        assert!(!log.is_offline(), "{left} bytes left");
        let end = log.log_end_offset();
        assert!(log.epochs().entries().iter().all(|entry| entry.start_offset < end), "{left} bytes left");
        free(&disk, &dir);
        let crashed = load_dir(&open_dir(disk.crash(CrashImage::ProcessKilled), DIR), &config);
        assert_eq!(stored(&crashed.logs[0]), stored(&log), "{left} bytes left");
        let rest: Vec<Batch> = all.into_iter().filter(|batch| batch.header.base_offset >= end).collect();
        log.append_as_follower(rest, NOW).unwrap();
        log.set_high_watermark(log.log_end_offset());
        let aborted = log.aborted_transactions(Offset(0), Offset(100)).unwrap();
        let duplicates: Vec<bool> =
            batches().skip(3).map(|batch| stage(&mut log, batch, 2, CLIENT).duplicate).collect();
        (was_full, (stored(&log), aborted, log.last_stable_offset(), log.epochs().clone(), duplicates))
    };
    let (was_full, expected) = run(1 << 20);
    assert!(!was_full && expected.1.len() == 1 && expected.4 == [true; 4], "{expected:?}");
    for left in (0..640).step_by(7) {
        assert_eq!(run(left), (true, expected.clone()), "{left} bytes left");
    }
}

#[test]
fn rejected_batch_of_an_idempotent_producer_is_not_taken_for_a_duplicate() {
    let (disk, dir) = small_disk();
    let mut log = create(&dir, &config());
    append(&mut log, producer_batch(7, 0, 0, 1, false));
    fill(&disk, 10);
    for _ in 0..2 {
        let error = try_append(&mut log, producer_batch(7, 0, 1, 1, false)).unwrap_err();
        assert!(matches!(&error, AppendError::Storage(error) if error.is_full()), "{error}");
    }
    assert!(try_append(&mut log, producer_batch(7, 0, 0, 1, false)).unwrap().duplicate);
    dir.check_space().unwrap();
    assert!(dir.is_full());
    free(&disk, &dir);
    let staged = append(&mut log, producer_batch(7, 0, 1, 1, false));
    assert_eq!((staged.duplicate, staged.base_offset), (false, Offset(1)));
}

#[test]
fn retention_and_deletion_free_a_full_disk_without_the_delete_delay() {
    type Remedy = fn(&LogDir, Log) -> Log;
    fn delete_segments(mut log: Log, now: Millis) -> Log {
        assert_eq!(log.apply_retention(now).unwrap(), 1);
        log.delete_job(Monotonic::MAX).unwrap().run().unwrap();
        log
    }
    let remedies: [Remedy; 3] = [
        |_, log| delete_segments(log, NOW + 1001),
        |_, mut log| {
            log.delete_records(log.log_end_offset()).unwrap();
            delete_segments(log, NOW)
        },
        |dir, log| {
            dir.delete_log(log).unwrap();
            dir.deleted_dirs().iter().for_each(|path| dir.remove_dir(path).unwrap());
            create(dir, &config())
        },
    ];
    for remedy in remedies {
        let (disk, dir) = small_disk();
        let mut log = create(&dir, &LogConfig { retention_ms: 1000, ..config() });
        append_until_full(&mut log);
        fill(&disk, 0);
        // A stalled consumer must not keep the space.
        let pending = log.read(Offset(0), log.log_end_offset(), 1 << 20, FirstBatch::Whole).unwrap();
        let mut log = remedy(&dir, log);
        dir.check_space().unwrap();
        append(&mut log, batch(1, 1 << 20, NOW.0));
        pending.to_bytes().unwrap_err();
    }
}

#[test]
fn coordinators_use_half_of_the_reserve_and_the_metadata_log_leaves_a_part_for_each_start() {
    let (disk, dir) = small_disk();
    let offsets = TopicPartition::new("__consumer_offsets", 0);
    let mut offsets = dir.create_log(&offsets, Uuid::from_u128(1 << 81), config(), NOW).unwrap();
    let mut metadata = dir.open_metadata_log(config(), NOW).unwrap();
    fill(&disk, 0);
    for (log, share) in [(&mut offsets, RESERVE_BYTES / 2), (&mut metadata, RESERVE_BYTES * 3 / 8)] {
        append_until_full(log);
        assert!(log.size_bytes().abs_diff(share) < 20_000, "{}: {}", log.partition(), log.size_bytes());
    }
    assert_eq!(reserved_bytes(&disk), RESERVE_BYTES / 8);

    let disk = disk.crash(CrashImage::ProcessKilled);
    disk.inject(SimFault::Full(DISK_BYTES));
    fill(&disk, 0);
    let dir = open_dir(disk.clone(), DIR);
    dir.reserve_space().unwrap();
    let mut reopened = dir.open_metadata_log(config(), NOW).unwrap();
    append_until_full(&mut reopened);
    assert!(reopened.log_end_offset() > metadata.log_end_offset());
    assert_eq!(reserved_bytes(&disk), RESERVE_BYTES / 16);
}

#[test]
fn marker_ends_a_transaction_without_free_blocks_or_inodes() {
    let faults: [fn(&SimDisk); 2] = [|disk| fill(disk, 0), |disk| disk.inject(SimFault::InodesLeft(0))];
    for fault in faults {
        let (disk, dir) = small_disk();
        // Every batch is due for a new segment.
        let mut log = create(&dir, &LogConfig { segment_bytes: 100, ..config() });
        let mut replicate = |batch| {
            let stamped = StampedBatch::restamp(batch, log.log_end_offset(), LeaderEpoch(0));
            log.append_as_follower([Batch::parse(&stamped.to_bytes()).unwrap()], NOW)
        };
        replicate(producer_batch(7, 0, 0, 1, true)).unwrap();
        fault(&disk);
        dir.checkpoint_high_watermarks().unwrap();
        fault(&disk);
        replicate(producer_batch(7, 0, 1, 1, true)).unwrap_err();
        replicate(marker(7, 0, TransactionResult::Abort)).unwrap();
        replicate(producer_batch(8, 0, 0, 1, true)).unwrap_err();
        log.set_high_watermark(Offset(2));
        assert_eq!(log.last_stable_offset(), Offset(2));
        assert_eq!(log.aborted_transactions(Offset(0), Offset(2)).unwrap().len(), 1);
    }
}

#[test]
fn lack_of_inodes_fails_only_writes_that_need_a_file() {
    let (disk, dir) = small_disk();
    let mut rolling = create(&dir, &LogConfig { segment_bytes: 15_000, ..config() });
    let mut other = dir.create_log(&TopicPartition::new("other", 0), Uuid::ONE, config(), NOW).unwrap();
    disk.inject(SimFault::InodesLeft(0));
    append_until_full(&mut rolling);
    for _ in 0..30 {
        dir.checkpoint_high_watermarks().unwrap();
        try_append(&mut rolling, batch(1, 10_000, NOW.0)).unwrap_err();
        append(&mut other, batch(1, 10_000, NOW.0));
        assert_eq!(reserved_bytes(&disk), RESERVE_BYTES);
        dir.check_space().unwrap();
        assert!(dir.is_full());
    }
    for start in [100, 200, 300] {
        other.truncate_fully_and_start_at(Offset(start), NOW).unwrap();
    }
    disk.inject(SimFault::InodesLeft(100));
    dir.check_space().unwrap();
    append(&mut rolling, batch(1, 10_000, NOW.0));
}

#[test]
fn checkpointed_log_restarts_at_a_higher_offset_on_a_disk_without_a_free_byte() {
    let (disk, dir, mut log) = new_log(&config());
    append(&mut log, batch(1, 10_000, NOW.0));
    checkpoint(&dir, &mut log);
    disk.inject(SimFault::Full(disk.used_bytes()));
    log.truncate_fully_and_start_at(Offset(100), NOW).unwrap();
    assert_eq!((log.is_offline(), log.log_end_offset()), (false, Offset(100)));
}

#[test]
fn logs_are_synced_closed_and_loaded_on_a_disk_without_a_free_byte() {
    for (is_reserved, is_clean) in [(true, true), (true, false), (false, true), (false, false)] {
        let disk = SimDisk::new();
        disk.inject(SimFault::Full(DISK_BYTES));
        let open = |disk: &SimDisk| {
            let dir = open_dir(disk.clone(), DIR);
            if is_reserved {
                dir.reserve_space().unwrap();
            }
            dir
        };
        let config = LogConfig { segment_bytes: 1 << 20, ..config() };
        let dir = open(&disk);
        let mut log = create(&dir, &config);
        append(&mut log, producer_batch(7, 0, 0, 1, false));
        append_until_full(&mut log);
        fill(&disk, 0);
        let expected = stored(&log);
        let outcome = log.sync_job(SyncKind::Checkpoint).unwrap().run();
        log.complete_sync(outcome).unwrap();
        assert_eq!(log.synced_offset(), log.log_end_offset());
        if is_clean {
            let closed =
                dir.close_logs(vec![log]).and_then(|()| dir.close_clean(ottla_model::BrokerEpoch(5)));
            assert_eq!(closed.is_ok(), is_reserved, "{closed:?}");
        }
        let disk = disk.crash(CrashImage::ProcessKilled);
        disk.inject(SimFault::Full(DISK_BYTES));
        fill(&disk, 0);
        let dir = open(&disk);
        let mut loaded = load_dir(&dir, &config);
        assert_eq!(loaded.clean, is_reserved && is_clean);
        assert_eq!(stored(&loaded.logs[0]), expected);
        disk.inject(SimFault::Full(2 * DISK_BYTES));
        dir.check_space().unwrap();
        assert!(append(&mut loaded.logs[0], producer_batch(7, 0, 0, 1, false)).duplicate);
        append(&mut loaded.logs[0], batch(1, 100, NOW.0));
    }
}

#[test]
fn checkpoint_that_finds_no_space_syncs_the_records_and_is_repeated_later() {
    let disk = SimDisk::new();
    disk.inject(SimFault::Full(DISK_BYTES));
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &config());
    (0..3).for_each(|_| _ = append(&mut log, batch(1, 5000, NOW.0)));
    let checkpoint = |log: &mut Log| {
        let outcome = log.sync_job(SyncKind::Checkpoint).unwrap().run();
        log.complete_sync(outcome).unwrap();
        (log.synced_offset(), log.recovery_point())
    };
    fill(&disk, 0);
    assert_eq!(checkpoint(&mut log), (Offset(3), Offset(0)));
    free(&disk, &dir);
    assert_eq!(checkpoint(&mut log), (Offset(3), Offset(3)));
    let epochs = ottla_commit_log::disk::read_file(&disk, Path::new("/data/t-0/leader-epoch-checkpoint"));
    assert_eq!(epochs.unwrap(), b"0\n1\n0 0\n");
}

#[test]
fn pending_reads_hold_no_descriptors() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let create = |index| {
        let mut log = dir.create_log(&TopicPartition::new("t", index), Uuid::ONE, config(), NOW).unwrap();
        append(&mut log, batch(1, 5000, 0));
        log
    };
    let logs: Vec<Log> = (0..500).map(create).collect();
    let read = |log: &Log| log.read(Offset(0), Offset(1), 1 << 20, FirstBatch::Whole).unwrap();
    let pending: Vec<_> = (0..4).flat_map(|_| logs.iter().map(read)).collect();
    // The cache keeps 100 recently used files and 100 unsynced ones.
    assert!(disk.open_files() <= 200, "{}", disk.open_files());
    assert!(pending.iter().all(|plan| plan.to_bytes().unwrap().len() > 5000));
}

/// Both the old and the new first segment are renamed to `00000000000000000000.log.deleted`.
#[test]
fn pending_read_of_a_deleted_segment_never_returns_another_segment() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &config());
    append(&mut log, batch(1, 5000, 1));
    let pending = log.read(Offset(0), Offset(1), 1 << 20, FirstBatch::Whole).unwrap();
    let expected = pending.to_bytes().unwrap();
    log.truncate_fully_and_start_at(Offset(0), NOW).unwrap();
    assert_eq!(pending.to_bytes().unwrap(), expected);
    append(&mut log, batch(1, 5000, 2));
    log.truncate_fully_and_start_at(Offset(0), NOW).unwrap();
    assert_eq!(pending.to_bytes().unwrap_err().kind(), std::io::ErrorKind::NotFound);
}

#[test]
fn failed_append_does_not_restore_epochs_from_before_a_full_truncation() {
    let (disk, dir) = small_disk();
    let mut log = create(&dir, &config());
    append(&mut log, batch(5, 10, NOW.0));
    stage(&mut log, batch(1, 10, NOW.0), 1, CLIENT);
    log.truncate_fully_and_start_at(Offset(100), NOW).unwrap();
    fill(&disk, 0);
    append_until_full(&mut log);
    assert_eq!((log.log_end_offset(), log.latest_epoch()), (Offset(100), None));
}

/// Returns a log on a full disk, with one batch before `change` and `count` after it. Each batch has 10 kB.
fn log_with_changed_file(change: fn(&SimDisk), count: usize) -> (SimDisk, LogDir, Log) {
    let (disk, dir) = small_disk();
    let mut log = create(&dir, &config());
    append(&mut log, batch(1, 10_000, NOW.0));
    change(&disk);
    for _ in 0..count {
        append(&mut log, batch(1, 10_000, NOW.0));
    }
    fill(&disk, 0);
    (disk, dir, log)
}

fn replace_segment(disk: &SimDisk) {
    write_file_atomically(disk, &path_of(SEGMENT), &read(disk, SEGMENT)).unwrap();
}

fn remove_segment(disk: &SimDisk) {
    disk.remove_file(&path_of(SEGMENT)).unwrap();
}

#[test]
fn sync_completes_a_replaced_segment_from_the_reserve() {
    let changes: [fn(&SimDisk); 2] = [replace_segment, remove_segment];
    for change in changes {
        let (disk, dir, mut log) = log_with_changed_file(change, 2);
        let outcome = log.sync_job(SyncKind::Commit).unwrap().run();
        log.complete_sync(outcome).unwrap();
        assert_eq!(log.synced_offset(), Offset(3));
        let crashed = load_dir(&open_dir(disk.crash(CrashImage::LoseUnsynced), DIR), &config());
        assert_eq!(stored(&crashed.logs[0]), [(0, 0), (1, 1), (2, 2)]);

        // Producers get none of the released space.
        try_append(&mut log, batch(1, 10, NOW.0)).unwrap_err();
        assert!(dir.is_full() && !log.is_offline());
        free(&disk, &dir);
        try_append(&mut log, batch(1, 10, NOW.0)).unwrap();
    }
}

#[test]
fn copy_into_a_replaced_segment_leaves_a_quarter_of_the_reserve() {
    let (disk, _dir, mut log) = log_with_changed_file(replace_segment, 30);
    let outcome = log.sync_job(SyncKind::Commit).unwrap().run();
    log.complete_sync(outcome).unwrap_err();
    assert_eq!((log.synced_offset(), log.is_offline()), (Offset(0), true));
    assert_eq!(reserved_bytes(&disk), RESERVE_BYTES / 4);
}

#[test]
fn electable_follower_keeps_its_log_end_if_the_batch_around_it_finds_the_disk_full() {
    let (_, _, mut leader) = new_log(&config());
    append(&mut leader, batch(5, 10_000, NOW.0));
    let batches = read_all(&leader.view(), Offset(0), 1 << 20);
    let (disk, dir) = small_disk();
    let mut log = create(&dir, &config());
    log.restart_durably_at(Offset(3), NOW).unwrap();
    fill(&disk, 0);
    log.append_as_electable_follower(batches.clone(), NOW).unwrap_err();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(3), Offset(3)));

    free(&disk, &dir);
    log.append_as_electable_follower(batches, NOW).unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(3), Offset(5)));
}
