//! Crash images: a workload is stopped at every operation that changes the disk, and each possible disk state is
//! reopened. Everything acknowledged under the policy must be present, nothing unwritten may be served, and the log
//! must accept further appends.

use ottla_commit_log::disk::{CrashImage, SimDisk, SimFault};
use ottla_commit_log::{AppendOrigin, Disk, Disposition, Log, LogConfig, StorageError, SyncKind};
use ottla_model::{LeaderEpoch, Millis, Monotonic, Offset, ProducerId};
use ottla_record::control::TransactionResult;
use ottla_record::{Batch, ValidBatch};

use crate::support::*;

fn settings() -> LogConfig {
    LogConfig { segment_bytes: 1500, index_interval_bytes: 150, retention_ms: -1, ..config() }
}

/// What the workload knows when it is stopped.
#[derive(Default)]
struct Ledger {
    /// Every batch given to the log, in offset order, with truncations applied.
    written: Vec<Batch>,
    /// Batches truncated since the last sync. They may reappear after a crash.
    cut: Vec<Batch>,
    /// Everything below was acknowledged as durable.
    synced: Offset,
    log_start: Offset,
    created: bool,
}

fn run(disk: &SimDisk, ledger: &mut Ledger) -> Result<(), StorageError> {
    let dir = ottla_commit_log::LogDir::open(context(disk.clone()), DIR)
        .map_err(|error| StorageError::Offline(error.to_string()))?;
    let mut log = dir.create_log(&tp(), ottla_model::Uuid::from_u128(1 << 80), settings(), NOW)?;
    sync(&mut log, SyncKind::Commit, ledger)?;
    ledger.created = true;
    let mut sequence = 0;
    for round in 0..14 {
        log.become_leader(LeaderEpoch(round / 4));
        for n in 0..3 {
            let (batch, origin) = match (round + n) % 5 {
                4 => (marker(1, 0, TransactionResult::Abort), AppendOrigin::Marker { bumped_epoch: false }),
                0 | 1 => (batch(1 + n, 60, NOW.0 + i64::from(round)), CLIENT),
                _ => {
                    sequence += 1;
                    (producer_batch(1, 0, sequence - 1, 1, true), CLIENT)
                }
            };
            stage(&mut log, batch, round / 4, origin, ledger)?;
        }
        log.write_staged()?;
        log.set_high_watermark(log.log_end_offset());
        match round {
            1 | 3 | 5 | 9 => sync(&mut log, SyncKind::Commit, ledger)?,
            2 | 7 | 12 => {
                sync(&mut log, SyncKind::Checkpoint, ledger)?;
                dir.checkpoint_recovery_points()?;
                dir.checkpoint_high_watermarks()?;
            }
            8 => {
                // A follower gives up a part of what was acknowledged here; from then on it is not promised any more.
                let offset = read_all(&log.view(), Offset(0), 4000)[15].header.base_offset;
                ledger.cut.extend(ledger.written.iter().filter(|b| b.header.base_offset >= offset).cloned());
                ledger.written.retain(|batch| batch.header.base_offset < offset);
                ledger.synced = ledger.synced.min(offset);
                log.truncate_to(offset, NOW)?;
                sequence = log.producers().get(ProducerId(1)).map_or(0, |state| state.last_sequence() + 1);
            }
            10 => {
                log.set_config(LogConfig { retention_bytes: 2500, ..settings() });
                ledger.log_start = Offset(i64::MAX);
                log.apply_retention(NOW)?;
                ledger.log_start = log.log_start_offset();
                dir.checkpoint_log_starts()?;
                if let Some(job) = log.delete_job(Monotonic::MAX) {
                    job.run()?;
                }
            }
            _ => {}
        }
    }
    log.close()?;
    ledger.synced = log.log_end_offset();
    dir.close_clean(ottla_model::BrokerEpoch(1))
}

fn stage(
    log: &mut Log,
    batch: Batch,
    epoch: i32,
    origin: AppendOrigin,
    ledger: &mut Ledger,
) -> Result<(), StorageError> {
    let stamped = |offset| ValidBatch::trusted(batch.clone()).stamp(offset, LeaderEpoch(epoch)).to_bytes();
    match log.stage(ValidBatch::trusted(batch.clone()), LeaderEpoch(epoch), origin, NOW) {
        Ok(staged) => {
            ledger.written.push(Batch::parse(&stamped(staged.base_offset)).unwrap());
            Ok(())
        }
        Err(ottla_commit_log::AppendError::Storage(error)) => {
            // It may have been written when the roll failed.
            Err(error)
        }
        Err(other) => panic!("{other}"),
    }
}

fn sync(log: &mut Log, kind: SyncKind, ledger: &mut Ledger) -> Result<(), StorageError> {
    if let Some(job) = log.sync_job(kind) {
        let outcome = job.run();
        log.complete_sync(outcome)?;
    }
    ledger.synced = log.synced_offset();
    Ok(())
}

fn check(disk: SimDisk, ledger: &Ledger, what: &str) {
    let dir = open_dir(disk.clone(), DIR);
    let mut loaded = load_dir(&dir, &settings());
    let Some(mut log) = loaded.logs.pop() else {
        assert!(!ledger.created, "{what}: the log is missing");
        return;
    };
    // Every gap that a crash leaves is known to be lost data.
    assert_eq!(log.unconfirmed_gap(), log.lost_tail(), "{what}");
    if let Some(offset) = log.lost_tail() {
        log.truncate_to(offset, NOW).unwrap();
    }
    let view = log.view();
    let batches = read_all(&view, log.log_start_offset(), 1000);
    for batch in &batches {
        assert!(
            ledger.written.contains(batch) || ledger.cut.contains(batch),
            "{what}: batch at {} was never written",
            batch.header.base_offset
        );
    }
    let log_start = ledger.log_start.max(log.log_start_offset());
    if ledger.log_start != Offset(i64::MAX) {
        assert!(log.log_start_offset() <= ledger.log_start.max(Offset(0)), "{what}: log start");
    }
    for written in ledger.written.iter().filter(|batch| batch.header.last_offset() < ledger.synced) {
        if written.header.base_offset >= log_start {
            assert!(batches.contains(written), "{what}: lost {}", written.header.base_offset);
        }
    }
    // No holes, every batch found by its offset, epochs and producers as the batches say.
    for pair in batches.windows(2) {
        assert_eq!(pair[0].header.next_offset(), pair[1].header.base_offset, "{what}");
        let epoch = log.epochs().epoch_of(pair[1].header.base_offset);
        assert_eq!(
            epoch,
            Some(pair[1].header.leader_epoch),
            "{what}: epoch at {}",
            pair[1].header.base_offset
        );
    }
    let last = batches.iter().rev().find(|b| b.header.has_producer_id() && !b.header.is_control());
    if let Some(last) = last.filter(|_| log.log_start_offset() == Offset(0)) {
        let sequence = log.producers().get(ProducerId(1)).map(|state| state.last_sequence());
        assert_eq!(sequence, Some(last.header.last_sequence()), "{what}");
    }
    for batch in &batches {
        let found = view.read(
            batch.header.last_offset(),
            view.log_end_offset(),
            1,
            ottla_commit_log::FirstBatch::Whole,
        );
        assert_eq!(found.unwrap().to_bytes().unwrap(), batch.bytes, "{what}");
        let timestamp = view.offset_for_timestamp(batch.header.max_timestamp).unwrap();
        assert!(timestamp.is_some_and(|(found, _)| found >= batch.header.max_timestamp), "{what}");
    }
    crate::damage::assert_undamaged(&dir, &mut log, what);
    // The log accepts appends, and a clean shutdown preserves all of it.
    let end = log.log_end_offset();
    append(&mut log, crate::support::batch(1, 10, 0));
    log.close().unwrap();
    dir.close_clean(ottla_model::BrokerEpoch(2)).unwrap();
    let dir = open_dir(disk.crash(CrashImage::LoseUnsynced), DIR);
    let loaded = load_dir(&dir, &settings());
    assert!(loaded.clean, "{what}");
    assert_eq!(loaded.logs[0].log_end_offset(), end + 1, "{what}");
    assert_eq!(
        read_all(&loaded.logs[0].view(), log_start, 1000).last().unwrap().header.base_offset,
        end,
        "{what}"
    );
}

#[test]
fn every_crash_image_keeps_what_was_acknowledged() {
    let whole = SimDisk::new();
    run(&whole, &mut Ledger::default()).unwrap();
    let operations = whole.operations();
    assert!(operations > 100, "{operations}");
    for stop_at in 0..=operations {
        let disk = SimDisk::new();
        disk.set_clock_ms(NOW.0);
        disk.inject(SimFault::StopAt(stop_at));
        let mut ledger = Ledger::default();
        let result = run(&disk, &mut ledger);
        assert_eq!(result.is_err(), stop_at < operations);
        let images = [CrashImage::ProcessKilled, CrashImage::LoseUnsynced]
            .into_iter()
            .chain((0..4).map(|seed| CrashImage::Torn(seed * 7919 + stop_at)));
        for image in images {
            check(disk.crash(image), &ledger, &format!("stopped at {stop_at} of {operations}, {image:?}"));
        }
    }
}

/// Damages one byte of the second of several segments.
fn damage_second_segment(disk: &SimDisk, position: impl Fn(u64) -> u64) {
    let files = disk.list("/data/t-0".as_ref()).unwrap();
    let logs: Vec<_> = files.into_iter().filter(|file| file.name.ends_with(".log")).collect();
    assert!(logs.len() > 3);
    let path = std::path::Path::new("/data/t-0").join(&logs[1].name);
    let file = disk.open(&path, ottla_commit_log::OpenMode::ReadWrite).unwrap();
    file.write_all_at(&[0xee], position(logs[1].len)).unwrap();
}

#[test]
fn a_batch_with_a_wrong_checksum_ends_the_log() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    for n in 0..40 {
        append(&mut log, batch(1, 50, n));
    }
    let batches = read_all(&log.view(), Offset(0), 1 << 20);
    drop(log);
    dir.unlock().unwrap();
    damage_second_segment(&disk, |len| len / 2);
    let dir = open_dir(disk.clone(), DIR);
    let loaded = load_dir(&dir, &settings());
    let log = &loaded.logs[0];
    assert!(loaded.report.bytes_truncated > 0);
    assert_eq!(log.view().segment_count(), 2, "batches after the damage are removed");
    let left = read_all(&log.view(), Offset(0), 1 << 20);
    assert!(!left.is_empty() && batches.starts_with(&left));
    let _ = Millis(0);
}

/// A compacted log may have gaps between segments, so later segments must not survive the truncation of an earlier one.
#[test]
fn an_interrupted_recovery_leaves_no_hole() {
    let settings = LogConfig { cleanup_compact: true, ..settings() };
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings);
    for n in 0..40 {
        append(&mut log, batch(1, 50, n));
    }
    let batches = read_all(&log.view(), Offset(0), 1 << 20);
    drop(log);
    damage_second_segment(&disk, |len| len - 10);
    let damaged = disk.crash(CrashImage::ProcessKilled);
    let recover = |disk: &SimDisk| {
        let dir = ottla_commit_log::LogDir::open(context(disk.clone()), DIR)
            .map_err(|error| StorageError::Offline(error.to_string()))?;
        dir.load_all(1, &|_, _| Disposition::Load(settings.clone()), NOW)
    };
    let whole = damaged.crash(CrashImage::ProcessKilled);
    recover(&whole).unwrap();
    assert!(whole.operations() > 10);
    for stop_at in 0..=whole.operations() {
        let interrupted = damaged.crash(CrashImage::ProcessKilled);
        interrupted.inject(SimFault::StopAt(stop_at));
        let _ = recover(&interrupted);
        for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced]
            .into_iter()
            .chain((0..8).map(CrashImage::Torn))
        {
            let loaded = recover(&interrupted.crash(image)).unwrap();
            let left = read_all(&loaded.logs[0].view(), Offset(0), 1 << 20);
            assert!(!left.is_empty() && batches.starts_with(&left), "stopped at {stop_at}, {image:?}");
        }
    }
}

/// Other replicas of a compacted log, and copies in other directories, have its gaps but not its config.
#[test]
fn gaps_between_segments_of_a_copied_log_are_no_loss() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    let batches: Vec<Batch> = (0..40)
        .map(|n| {
            let stamped = ValidBatch::trusted(batch(1, 50, n)).stamp(Offset(3 * n), LeaderEpoch(0));
            Batch::parse(&stamped.to_bytes()).unwrap()
        })
        .collect();
    log.append_as_follower(batches.to_vec(), NOW).unwrap();
    assert!(log.view().segment_count() > 3);
    drop(log);
    let dir = open_dir(disk.crash(CrashImage::ProcessKilled), DIR);
    let log = load_dir(&dir, &settings()).logs.pop().unwrap();
    assert_eq!(read_all(&log.view(), Offset(0), 1 << 20), batches);
}

#[test]
fn copied_gaps_of_a_compacted_log_are_not_fetched_again_after_a_kill() {
    let (disk, mut settings) = (SimDisk::new(), settings());
    settings.cleanup_compact = true;
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings);
    let stamped = (0..40).map(|n| ValidBatch::trusted(batch(1, 50, n)).stamp(Offset(3 * n), LeaderEpoch(0)));
    let batches: Vec<_> = stamped.map(|it| Batch::parse(&it.to_bytes()).unwrap()).collect();
    log.append_as_follower(batches.to_vec(), NOW).unwrap();
    assert!(log.view().segment_count() > 3);
    let dir = open_dir(disk.crash(CrashImage::ProcessKilled), DIR);
    let log = load_dir(&dir, &settings).logs.pop().unwrap();
    assert_eq!((log.view().unconfirmed_gap(), read_all(&log.view(), Offset(0), 1 << 20)), (None, batches));
    assert!(dir.findings().is_empty());
}

/// A sync job carries a producer snapshot, whose batches may have been truncated by the time it is written.
#[test]
fn a_sync_that_a_truncation_overtakes_leaves_no_snapshot() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    for sequence in 0..5 {
        append(&mut log, producer_batch(1, 0, sequence, 1, false));
    }
    let job = log.sync_job(SyncKind::Checkpoint).unwrap();
    log.truncate_to(Offset(2), NOW).unwrap();
    log.complete_sync(job.run()).unwrap();
    let files = disk.list("/data/t-0".as_ref()).unwrap();
    assert!(files.iter().all(|file| !file.name.ends_with(".snapshot")), "{files:?}");
}
