//! Compaction: what stays and what goes, and that a crash in the middle does no harm.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use ottla_commit_log::disk::{CrashImage, SimDisk, SimFault};
use ottla_commit_log::{
    AppendOrigin, CleanStats, CleanerLimits, Disk, Log, LogConfig, LogDir, StorageError, SyncKind,
};
use ottla_model::{BrokerEpoch, ErrorCode, Millis, Monotonic, Offset, ProducerEpoch, ProducerId};
use ottla_record::control::TransactionResult;
use ottla_record::{Batch, BatchBuilder, Codec, Compression, compression};

use crate::support::*;

fn settings() -> LogConfig {
    LogConfig {
        segment_bytes: 1500,
        index_interval_bytes: 200,
        cleanup_compact: true,
        cleanup_delete: false,
        min_cleanable_dirty_ratio: 0.01,
        delete_retention_ms: 1000,
        ..config()
    }
}

fn keyed(key: &str, value: Option<&str>, codec: Codec) -> Batch {
    let mut builder = BatchBuilder::new(Compression::of(codec));
    builder.append(NOW, Some(key.as_bytes()), value.map(str::as_bytes));
    builder.append(NOW + 1, Some(b"every"), Some(key.as_bytes()));
    Batch::parse(&builder.build()).unwrap()
}

pub fn clean(
    dir: &LogDir,
    log: &mut Log,
    limits: CleanerLimits,
    now: Millis,
) -> Result<CleanStats, StorageError> {
    log.set_high_watermark(log.log_end_offset());
    let cleanable = log.cleanable(dir.cleaner_offset(log.partition()), now)?.unwrap();
    assert!(cleanable.is_due(log.config()), "{cleanable:?}");
    let mut cleaning = log.clean_job(cleanable, limits, now).start(&mut |_| ())?;
    while let Some(group) = cleaning.next_group(&mut |_| ())? {
        assert!(log.put_cleaned(group)?);
    }
    let (end, stats) = log.complete_clean(cleaning).unwrap();
    assert!(end > cleanable.first_dirty && end <= cleanable.first_uncleanable);
    let partition = log.partition().clone();
    dir.set_cleaner_offset(&partition, end)?;
    Ok(stats)
}

/// Latest value and offset by key, tombstones included.
fn latest(batches: &[Batch]) -> BTreeMap<Bytes, (Offset, Option<Bytes>)> {
    let records =
        batches.iter().filter(|batch| !batch.header.is_control()).flat_map(|batch| batch.records().unwrap());
    records.map(|record| record.unwrap()).map(|r| (r.key.unwrap(), (r.offset, r.value))).collect()
}

fn keys(batches: &[Batch]) -> Vec<(i64, Bytes)> {
    let records = batches.iter().flat_map(|batch| batch.records().unwrap()).map(|record| record.unwrap());
    records.map(|record| (record.offset.0, record.key.unwrap_or_default())).collect()
}

#[test]
fn only_the_latest_of_each_key_stays() {
    for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
        let disk = SimDisk::new();
        let dir = open_dir(disk.clone(), DIR);
        let mut log = create(&dir, &settings());
        for n in 0..200 {
            append(
                &mut log,
                keyed(&format!("k{}", n % 7), Some(&format!("value {n} {}", "x".repeat(40))), codec),
            );
        }
        let before = read_all(&log.view(), Offset(0), 1000);
        let active_base = 400 - before.iter().rev().map(|b| b.header.record_count).take(2).sum::<i32>();
        let stats = clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
        assert!(
            stats.bytes_written < stats.bytes_read / 3 && stats.segments_after <= stats.segments_before,
            "{stats:?}"
        );
        let after = read_all(&log.view(), Offset(0), 1000);
        assert_eq!(latest(&after), latest(&before));
        // In the clean part each key is there once, but for what is in the active segment as well.
        let cleaned = dir.cleaner_offset(log.partition()).unwrap();
        let mut seen: Vec<_> =
            keys(&after).into_iter().filter(|(at, _)| *at < cleaned.0).map(|(_, key)| key).collect();
        seen.sort();
        let count = seen.len();
        seen.dedup();
        assert_eq!(count, seen.len());
        assert!(cleaned.0 <= i64::from(active_base));
        for batch in &after {
            let found = log.view().read(
                batch.header.last_offset(),
                log.log_end_offset(),
                1,
                ottla_commit_log::FirstBatch::Whole,
            );
            assert_eq!(found.unwrap().to_bytes().unwrap(), batch.bytes);
        }
        // A gap is skipped forward; nothing of it is lost after restarts of both kinds.
        let found =
            log.view().read(Offset(0), log.log_end_offset(), 1, ottla_commit_log::FirstBatch::Whole).unwrap();
        assert_eq!(found.base_offset, Some(after[0].header.base_offset));
        let crashed = open_dir(disk.crash(CrashImage::ProcessKilled), DIR);
        let loaded = load_dir(&crashed, &settings());
        assert_eq!(read_all(&loaded.logs[0].view(), Offset(0), 1000), after);
        log.close().unwrap();
        dir.close_clean(BrokerEpoch(0)).unwrap();
        let dir = open_dir(disk, DIR);
        let mut log = load_dir(&dir, &settings()).logs.pop().unwrap();
        assert_eq!(read_all(&log.view(), Offset(0), 1000), after);
        // The next round continues where the last one ended.
        for n in 0..60 {
            append(&mut log, keyed(&format!("k{}", n % 3), Some("later"), codec));
        }
        let before = read_all(&log.view(), Offset(0), 1000);
        clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
        assert_eq!(latest(&read_all(&log.view(), Offset(0), 1000)), latest(&before));
    }
}

#[test]
fn tombstones_stay_until_their_horizon() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &settings());
    let fill = |log: &mut Log| {
        (0..30).for_each(|n| _ = append(log, keyed(&format!("f{}", n % 3), Some("x"), Codec::None)))
    };
    append(&mut log, keyed("gone", Some("value"), Codec::None));
    append(&mut log, keyed("gone", None, Codec::None));
    fill(&mut log);
    let tombstones = |log: &Log| {
        let batches = read_all(&log.view(), Offset(0), 1000);
        latest(&batches).into_iter().filter(|(_, (_, value))| value.is_none()).count()
    };
    clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
    assert_eq!(tombstones(&log), 1);
    let batches = read_all(&log.view(), Offset(0), 1000);
    let batch = batches.iter().find(|batch| batch.header.delete_horizon().is_some()).unwrap();
    assert_eq!(batch.header.delete_horizon(), Some(NOW + 1000));
    let record = batch.records().unwrap().next().unwrap().unwrap();
    assert_eq!((record.timestamp, &record.key.unwrap()[..], record.value), (NOW, &b"gone"[..], None));
    fill(&mut log);
    clean(&dir, &mut log, CleanerLimits::default(), NOW + 999).unwrap();
    assert_eq!(tombstones(&log), 1);
    fill(&mut log);
    clean(&dir, &mut log, CleanerLimits::default(), NOW + 1000).unwrap();
    assert_eq!(tombstones(&log), 0);
    assert!(!latest(&read_all(&log.view(), Offset(0), 1000)).contains_key(&b"gone"[..]));
}

#[test]
fn aborted_data_goes_and_markers_follow() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &settings());
    let markers = AppendOrigin::Marker { bumped_epoch: false };
    let fill = |log: &mut Log| {
        (0..30).for_each(|n| _ = append(log, keyed(&format!("f{}", n % 3), Some("x"), Codec::None)))
    };
    let txn = |log: &mut Log, sequence: i32, result| {
        append(log, producer_batch(7, 0, sequence, 2, true));
        stage(log, marker(7, 0, result), 0, markers);
        log.write_staged().unwrap();
    };
    txn(&mut log, 0, TransactionResult::Abort);
    txn(&mut log, 2, TransactionResult::Commit);
    // The producer writes again later in the log, so these batches are no longer its last.
    append(&mut log, producer_batch(7, 0, 4, 1, false));
    fill(&mut log);
    let of_producer = |log: &Log| {
        let batches = read_all(&log.view(), Offset(0), 1000);
        let mine = batches.into_iter().filter(|batch| batch.header.producer_id == ProducerId(7));
        mine.map(|batch| (batch.header.base_offset.0, batch.header.record_count)).collect::<Vec<_>>()
    };
    assert_eq!(of_producer(&log), [(0, 2), (2, 1), (3, 2), (5, 1), (6, 1)]);
    clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
    // Aborted data is removed. Its marker stays, also in the index, because consumers may have read the data earlier.
    assert_eq!(of_producer(&log), [(2, 1), (3, 1), (5, 1), (6, 1)]);
    let aborted = log.view().aborted_transactions(Offset(0), log.log_end_offset()).unwrap();
    assert_eq!(
        aborted.iter().map(|txn| (txn.first_offset.0, txn.last_offset.0)).collect::<Vec<_>>(),
        [(0, 2)]
    );
    fill(&mut log);
    clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
    assert_eq!(of_producer(&log)[0], (2, 1), "no data left: the marker gets its horizon");
    let first = read_all(&log.view(), Offset(0), 1000)
        .into_iter()
        .find(|b| b.header.base_offset == Offset(2))
        .unwrap();
    assert_eq!(first.header.delete_horizon(), Some(NOW + 1000));
    fill(&mut log);
    clean(&dir, &mut log, CleanerLimits::default(), NOW + 1000).unwrap();
    assert_eq!(of_producer(&log)[0], (3, 1));
}

#[test]
fn transaction_that_was_open_at_the_recovery_point_stays_ended_after_its_marker_is_removed() {
    crash_after_the_removal_of_a_marker(false);
}

#[test]
fn cleaner_rebuilds_a_missing_snapshot_before_it_removes_a_marker() {
    crash_after_the_removal_of_a_marker(true);
}

fn crash_after_the_removal_of_a_marker(loses_snapshots: bool) {
    let (disk, dir, mut log) = new_log(&settings());
    let fill = |log: &mut Log| {
        (0..30).for_each(|n| _ = append(log, keyed(&format!("f{}", n % 3), Some("x"), Codec::None)))
    };
    append(&mut log, producer_batch(7, 0, 0, 2, true));
    // These keys keep the first segments too large to be merged, so the snapshots between them stay.
    (0..60).for_each(|n| _ = append(&mut log, keyed(&format!("{n:040}"), Some("x"), Codec::None)));
    checkpoint(&dir, &mut log);
    stage(&mut log, marker(7, 0, TransactionResult::Abort), 0, AppendOrigin::Marker { bumped_epoch: false });
    log.write_staged().unwrap();
    append(&mut log, producer_batch(7, 0, 2, 1, false));
    for after_ms in [0, 0, 1000] {
        fill(&mut log);
        if loses_snapshots {
            let name =
                file_names(&disk).into_iter().filter(|name| name.ends_with(".snapshot")).max().unwrap();
            disk.remove_file(&path_of(&name)).unwrap();
        }
        clean(&dir, &mut log, CleanerLimits::default(), NOW + after_ms).unwrap();
    }
    assert!(read_all(&log.view(), Offset(0), 1000).iter().all(|batch| !batch.header.is_control()));
    let still_open = log.log_end_offset();
    append(&mut log, producer_batch(8, 0, 0, 2, true));
    fill(&mut log);

    // As with `fsync`, the batches are durable, but the snapshots have had no checkpoint.
    let synced = log.sync_job(SyncKind::Commit).unwrap().run();
    log.complete_sync(synced).unwrap();
    for (disk, crash) in [(disk.crash(CrashImage::LoseUnsynced), "power failure"), (disk.kill(), "kill")] {
        let mut log = load_dir(&open_dir(disk, DIR), &settings()).logs.pop().unwrap();
        log.set_high_watermark(log.log_end_offset());
        assert_eq!(log.view().last_stable_offset(), still_open, "{crash}");
    }
}

#[test]
fn an_active_producers_last_batch_stays_even_empty() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    let mine = |sequence| {
        let mut builder = BatchBuilder::default().producer(ProducerId(3), ProducerEpoch(0), sequence);
        builder.append(NOW, Some(b"f0"), Some(b"mine"));
        Batch::parse(&builder.build()).unwrap()
    };
    append(&mut log, mine(0));
    append(&mut log, mine(1));
    for n in 0..40 {
        append(&mut log, keyed(&format!("f{}", n % 3), Some("x"), Codec::None));
    }
    // Until they are too old to be retried, the earlier batches stay too.
    log.set_high_watermark(log.log_end_offset());
    crate::support::maintain(&mut log, &[0, 600_000, 1_200_000]);
    clean(&dir, &mut log, CleanerLimits::default(), NOW + 1_200_000).unwrap();
    let batches = read_all(&log.view(), Offset(0), 1000);
    let header = batches[0].header;
    assert_eq!((header.base_offset, header.record_count, header.size_bytes()), (Offset(1), 0, 61));
    assert_eq!((header.producer_id, header.last_sequence(), header.max_timestamp), (ProducerId(3), 1, NOW));
    // It is what a restart without snapshots finds.
    drop(log);
    dir.unlock().unwrap();
    for file in disk.list("/data/t-0".as_ref()).unwrap() {
        if file.name.ends_with(".snapshot") {
            disk.remove_file(&std::path::Path::new("/data/t-0").join(file.name)).unwrap();
        }
    }
    let mut log = load_dir(&dir, &settings()).logs.pop().unwrap();
    assert!(append(&mut log, mine(1)).duplicate);
    assert!(!append(&mut log, mine(2)).duplicate);
}

#[test]
fn keys_beyond_the_map_capacity_wait_for_the_next_round() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &settings());
    for n in 0..300 {
        append(&mut log, keyed(&format!("k{}", n % 100), Some("x"), Codec::None));
    }
    let before = read_all(&log.view(), Offset(0), 1000);
    log.set_high_watermark(log.log_end_offset());
    let limits = CleanerLimits { map_bytes: 24 * 40, ..CleanerLimits::default() };
    let mut rounds = 0;
    while log.cleanable(dir.cleaner_offset(log.partition()), NOW).unwrap().unwrap().is_due(log.config())
        && rounds < 50
    {
        clean(&dir, &mut log, limits, NOW).unwrap();
        rounds += 1;
        assert_eq!(latest(&read_all(&log.view(), Offset(0), 1000)), latest(&before));
    }
    assert!(rounds > 3, "{rounds}");
}

#[test]
fn open_transactions_and_young_segments_are_left_alone() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &settings());
    let put = |log: &mut Log| {
        (0..40).for_each(|n| _ = append(log, keyed(&format!("f{}", n % 3), Some("x"), Codec::None)))
    };
    put(&mut log);
    let open = append(&mut log, producer_batch(1, 0, 0, 1, true)).base_offset;
    put(&mut log);
    log.set_high_watermark(log.log_end_offset());
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    assert!(cleanable.first_uncleanable <= open && cleanable.first_uncleanable > Offset(0));
    log.set_config(LogConfig { min_compaction_lag_ms: 5000, ..settings() });
    assert!(!log.cleanable(None, NOW + 5000).unwrap().unwrap().is_due(log.config()));
    assert!(log.cleanable(None, NOW + 5002).unwrap().unwrap().is_due(log.config()));
    log.set_config(LogConfig { min_cleanable_dirty_ratio: 1.0, max_compaction_lag_ms: 60_000, ..settings() });
    assert!(!log.cleanable(None, NOW).unwrap().unwrap().is_due(log.config()));
    assert!(log.cleanable(None, NOW + 60_002).unwrap().unwrap().is_due(log.config()));
    assert!(log.cleanable(Some(Offset(1 << 40)), NOW).unwrap().unwrap().checkpoint_invalid);
}

#[test]
fn records_rewritten_after_truncation_are_dirty() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &settings());
    let put = |log: &mut Log| {
        for n in 0..60 {
            append(log, keyed(&format!("k{}", n % 3), Some("x"), Codec::None));
        }
    };
    put(&mut log);
    clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
    assert!(dir.cleaner_offset(log.partition()).unwrap() > Offset(20));
    log.truncate_to(Offset(20), NOW).unwrap();
    assert_eq!(dir.cleaner_offset(log.partition()), Some(Offset(20)));
    put(&mut log);
    log.set_high_watermark(log.log_end_offset());
    let cleanable = log.cleanable(dir.cleaner_offset(log.partition()), NOW).unwrap().unwrap();
    assert_eq!((cleanable.first_dirty, cleanable.checkpoint_invalid), (Offset(20), false));
}

#[test]
fn cleaning_is_discarded_after_a_concurrent_truncation() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &settings());
    for n in 0..60 {
        append(&mut log, keyed(&format!("k{}", n % 3), Some("x"), Codec::None));
    }
    log.set_high_watermark(log.log_end_offset());
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ()).unwrap();
    let group = cleaning.next_group(&mut |_| ()).unwrap().unwrap();
    log.truncate_to(Offset(20), NOW).unwrap();
    let left = read_all(&log.view(), Offset(0), 1000);
    assert!(!log.put_cleaned(group).unwrap());
    assert_eq!(log.complete_clean(cleaning), None);
    assert_eq!(read_all(&log.view(), Offset(0), 1000), left);
}

/// The topic is deleted and recreated while its old log is being cleaned.
#[test]
fn a_new_log_of_the_same_name_gets_nothing_of_a_cleaning() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    for n in 0..100 {
        append(&mut log, keyed(&format!("k{}", n % 7), Some("value"), Codec::None));
    }
    log.set_high_watermark(log.log_end_offset());
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    let job = log.clean_job(cleanable, CleanerLimits::default(), NOW);
    let deleted = dir.delete_log(log).unwrap();
    let _new = create(&dir, &settings());
    let mut cleaning = job.start(&mut |_| ()).unwrap();
    assert!(cleaning.next_group(&mut |_| ()).unwrap().is_some());
    let cleaned = |dir: &Path| disk.list(dir).unwrap().iter().any(|file| file.name.ends_with(".cleaned"));
    assert!(cleaned(&deleted) && !cleaned("/data/t-0".as_ref()));
}

/// For example, an operator enables compaction by mistake on a topic whose records have no keys.
#[test]
fn a_log_that_is_not_compacted_any_more_keeps_what_it_has() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &settings());
    for _ in 0..60 {
        append(&mut log, keyed("k", Some("x"), Codec::None));
    }
    log.set_high_watermark(log.log_end_offset());
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ()).unwrap();
    let group = cleaning.next_group(&mut |_| ()).unwrap().unwrap();
    log.set_config(LogConfig { cleanup_compact: false, cleanup_delete: true, ..settings() });
    assert!(!log.put_cleaned(group).unwrap());
    assert_eq!(read_all(&log.view(), Offset(0), 1000).len(), 60);
}

#[test]
fn cleaned_segments_survive_concurrent_retention_and_a_full_disk() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    for n in 0..200 {
        let value = format!("value {}", "x".repeat(40));
        append(&mut log, keyed(&format!("k{}", n % 50), Some(&value), Codec::None));
    }
    log.set_high_watermark(log.log_end_offset());
    let expected = latest(&read_all(&log.view(), Offset(0), 1000));
    let settings = LogConfig { segment_bytes: 3000, ..settings() };
    log.set_config(settings.clone());
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    let start =
        |log: &Log| log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ()).unwrap();
    // The first of two segments goes while they are rewritten: a restart must not find its records again.
    let group = start(&log).next_group(&mut |_| ()).unwrap().unwrap();
    let size = log.size_bytes() as i64;
    let settings = LogConfig { cleanup_delete: true, retention_bytes: size - 1500, ..settings };
    log.set_config(settings.clone());
    assert_eq!(log.apply_retention(NOW).unwrap(), 1);
    assert!(!log.put_cleaned(group).unwrap());
    let restarted = load_dir(&open_dir(disk.crash(CrashImage::ProcessKilled), DIR), &settings);
    assert_eq!(restarted.logs[0].log_start_offset(), log.log_start_offset());
    // Groups that are in place stay when a later one fails.
    let mut cleaning = start(&log);
    let group = cleaning.next_group(&mut |_| ()).unwrap().unwrap();
    assert!(log.put_cleaned(group).unwrap());
    disk.inject(SimFault::Full(0));
    // Empty segments need no room: the first that keeps something fails.
    while let Ok(group) = cleaning.next_group(&mut |_| ()) {
        assert!(log.put_cleaned(group.unwrap()).unwrap());
    }
    assert!((log.size_bytes() as i64) < size - 5000);
    let left = disk.list("/data/t-0".as_ref()).unwrap();
    assert!(left.iter().all(|file| !file.name.ends_with(".cleaned")), "{left:?}");
    assert_eq!(latest(&read_all(&log.view(), log.log_start_offset(), 1000)), expected);
}

/// A damaged header hides all later batches of its segment. Treating it as the end would lose them.
#[test]
fn damage_is_not_taken_for_the_end_of_a_segment() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    append(&mut log, keyed("written once", Some("x"), Codec::None));
    let fill = |log: &mut Log| {
        (0..40).for_each(|n| _ = append(log, keyed(&format!("k{}", n % 3), Some("x"), Codec::None)))
    };
    fill(&mut log);
    clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
    fill(&mut log);
    log.set_high_watermark(log.log_end_offset());
    let file = disk
        .open("/data/t-0/00000000000000000000.log".as_ref(), ottla_commit_log::OpenMode::ReadWrite)
        .unwrap();
    let [all, dirty] =
        [None, dir.cleaner_offset(log.partition())].map(|from| log.cleanable(from, NOW).unwrap().unwrap());
    file.write_all_at(&[9], 16).unwrap();
    let read = log.view().read(Offset(0), log.log_end_offset(), 1, ottla_commit_log::FirstBatch::Whole);
    assert_eq!(read.unwrap_err().error_code(), ErrorCode::CorruptMessage);
    // Both passes of the cleaner fail instead of skipping them.
    let job = |cleanable| log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ());
    assert!(matches!(job(all), Err(StorageError::Damaged { .. })));
    assert!(matches!(job(dirty).unwrap().next_group(&mut |_| ()), Err(StorageError::Damaged { .. })));
}

#[test]
fn replaced_segment_stays_for_its_own_delay_if_it_takes_the_names_of_an_earlier_one() {
    let (disk, dir, mut log) = new_log(&LogConfig { file_delete_delay_ms: 100, ..settings() });
    let delete_at = |log: &mut Log, now| {
        log.delete_job(Monotonic(now)).into_iter().for_each(|job| job.run().unwrap());
        Vec::from_iter(file_names(&disk).into_iter().filter(|name| name.ends_with(".log.deleted")))
    };
    for now in [0, 50] {
        (0..30).for_each(|_| _ = append(&mut log, keyed("k", Some("x"), Codec::None)));
        clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
        delete_at(&mut log, now);
    }
    assert!(delete_at(&mut log, 100).iter().any(|name| name.ends_with("00000000000000000000.log.deleted")));
    assert!(delete_at(&mut log, 150).is_empty());
}

#[test]
fn a_crash_while_cleaning_loses_no_key() {
    let run = |disk: &SimDisk, expected: &mut Option<Vec<Batch>>| -> Result<(), StorageError> {
        let dir = LogDir::open(context(disk.clone()), DIR)
            .map_err(|error| StorageError::Offline(error.to_string()))?;
        let mut log = dir.create_log(&tp(), ottla_model::Uuid::from_u128(1 << 80), settings(), NOW)?;
        for n in 0..60 {
            let batch = keyed(&format!("k{}", n % 5), (n % 4 != 3).then_some("some value"), Codec::None);
            stage(&mut log, batch, 0, CLIENT);
            log.write_staged()?;
        }
        if let Some(job) = log.sync_job(SyncKind::Checkpoint) {
            let outcome = job.run();
            log.complete_sync(outcome)?;
        }
        dir.checkpoint_recovery_points()?;
        log.set_high_watermark(log.log_end_offset());
        dir.checkpoint_high_watermarks()?;
        *expected = Some(read_all(&log.view(), Offset(0), 1000));
        clean(&dir, &mut log, CleanerLimits::default(), NOW)?;
        if let Some(job) = log.sync_job(SyncKind::Checkpoint) {
            let outcome = job.run();
            log.complete_sync(outcome)?;
        }
        if let Some(job) = log.delete_job(Monotonic::MAX) {
            job.run()?;
        }
        Ok(())
    };
    let whole = SimDisk::new();
    let mut expected = None;
    run(&whole, &mut expected).unwrap();
    let expected = latest(&expected.unwrap());
    for stop_at in 0..=whole.operations() {
        let disk = SimDisk::new();
        disk.inject(SimFault::StopAt(stop_at));
        let mut complete = None;
        let stopped = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(&disk, &mut complete)));
        if complete.is_none() || stopped.is_err() {
            continue; // Before the cleaning: the other crash tests are about that.
        }
        let images = [CrashImage::ProcessKilled, CrashImage::LoseUnsynced].into_iter();
        for image in images.chain((0..4).map(|seed| CrashImage::Torn(seed * 31 + stop_at))) {
            let dir = open_dir(disk.crash(image), DIR);
            let log = load_dir(&dir, &settings()).logs.pop().unwrap();
            let found = latest(&read_all(&log.view(), Offset(0), 1000));
            assert_eq!(found, expected, "stopped at {stop_at}, {image:?}");
        }
    }
}

/// A message of format 1, as brokers before 0.11 wrote it; with a codec its value is several.
fn legacy_message(codec: Codec, offset: i64, key: &[u8], value: Option<&[u8]>) -> Vec<u8> {
    let mut body = vec![1u8, codec as u8];
    body.extend_from_slice(&(NOW.0 + offset).to_be_bytes());
    body.extend_from_slice(&(key.len() as u32).to_be_bytes());
    body.extend_from_slice(key);
    body.extend_from_slice(&value.map_or(-1, |value| value.len() as i32).to_be_bytes());
    body.extend_from_slice(value.unwrap_or_default());
    let mut message = offset.to_be_bytes().to_vec();
    message.extend_from_slice(&(body.len() as u32 + 4).to_be_bytes());
    message.extend_from_slice(&crc32fast::hash(&body).to_be_bytes());
    message.extend_from_slice(&body);
    message
}

#[test]
fn segments_of_older_formats_are_read_and_compacted() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &settings());
    log.close().unwrap();
    drop(log);
    dir.unlock().unwrap();
    let mut bytes = Vec::new();
    for offset in 0..30 {
        bytes.extend(legacy_message(
            Codec::None,
            offset,
            format!("k{}", offset % 4).as_bytes(),
            Some(b"old"),
        ));
    }
    let path = "/data/t-0/00000000000000000000.log";
    let file = disk.open(path.as_ref(), ottla_commit_log::OpenMode::ReadWrite).unwrap();
    file.write_all_at(&bytes, 0).unwrap();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = load_dir(&dir, &settings()).logs.pop().unwrap();
    assert_eq!(log.log_end_offset(), Offset(30));
    let size = bytes.len() / 30;
    let read = |log: &Log, offset| {
        let view = log.view();
        view.read(Offset(offset), view.log_end_offset(), 1, ottla_commit_log::FirstBatch::Whole).unwrap()
    };
    assert_eq!(read(&log, 7).to_bytes().unwrap(), bytes[7 * size..8 * size]);
    let found = log.view().offset_for_timestamp(NOW + 17).unwrap();
    assert_eq!(found, Some((NOW + 17, Offset(17))));
    for n in 0..30 {
        append(&mut log, keyed(&format!("k{}", n % 3), Some("new"), Codec::None));
    }
    clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
    // Of the old messages only the last of the key that was not written again is left.
    assert_eq!(read(&log, 0).to_bytes().unwrap(), bytes[27 * size..28 * size]);
    assert!(read(&log, 28).base_offset >= Some(Offset(30)));
    // A legacy entry does not reveal its first offset, so a run must not report the offsets before it as removed.
    let run =
        log.view().read_run(Offset(3)..Offset(9), ottla_commit_log::ReadLimit::LogEnd, 1).unwrap().unwrap();
    assert_eq!(run.offsets, Offset(3)..Offset(28));
    // A damaged one ends the log like any other batch.
    bytes[5 * size + 30] ^= 1;
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    drop(create(&dir, &settings()));
    dir.unlock().unwrap();
    disk.open(path.as_ref(), ottla_commit_log::OpenMode::ReadWrite).unwrap().write_all_at(&bytes, 0).unwrap();
    let dir = open_dir(disk, DIR);
    assert_eq!(load_dir(&dir, &settings()).logs[0].log_end_offset(), Offset(5));
}

#[test]
fn a_compressed_message_of_an_older_format_is_searched_by_time() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    drop(create(&dir, &settings()));
    dir.unlock().unwrap();
    let inner: Vec<u8> =
        (0..3).flat_map(|n| legacy_message(Codec::None, n, b"key", Some(b"value"))).collect();
    let mut value = Vec::new();
    compression::compress(Compression::of(Codec::Gzip), &inner, &mut value);
    let bytes = legacy_message(Codec::Gzip, 2, b"", Some(&value));
    let path = "/data/t-0/00000000000000000000.log";
    disk.open(path.as_ref(), ottla_commit_log::OpenMode::ReadWrite).unwrap().write_all_at(&bytes, 0).unwrap();
    let log = load_dir(&open_dir(disk, DIR), &settings()).logs.pop().unwrap();
    assert_eq!(log.view().offset_for_timestamp(NOW + 1).unwrap(), Some((NOW + 1, Offset(1))));
}

/// No checksum covers a base offset. The wrong ones are before, in and after the batch's segment.
#[test]
fn compaction_fails_without_losing_records_when_a_base_offset_is_damaged() {
    for damaged in [1_000, 70, 20, -5, i64::MAX] {
        for in_clean_part in [false, true] {
            let (disk, dir, mut log) = new_log(&settings());
            for n in 0..40 {
                append(&mut log, keyed(&format!("k{}", n % 3), Some("value"), Codec::None));
            }
            if in_clean_part {
                dir.set_cleaner_offset(&tp(), Offset(50)).unwrap();
            }
            let (name, before) = ("00000000000000000000.log", read_all(&log.view(), Offset(0), 1000));
            let file = disk.open(&path_of(name), ottla_commit_log::OpenMode::ReadWrite).unwrap();
            file.write_all_at(&damaged.to_be_bytes(), 0).unwrap();

            let cleaned = clean(&dir, &mut log, CleanerLimits::default(), NOW);
            assert!(matches!(cleaned, Err(StorageError::Damaged { .. })), "{damaged}: {cleaned:?}");
            crate::damage::repair_from(&dir, &mut log, &before).unwrap();
            assert_eq!(keys(&read_all(&log.view(), Offset(0), 1000)), keys(&before));
        }
    }
}

#[test]
fn compaction_is_abandoned_without_an_error_when_a_truncated_segment_grows() {
    let (_disk, _dir, mut log) = new_log(&settings());
    for _ in 0..40 {
        append(&mut log, keyed("k", Some("value"), Codec::None));
    }
    log.set_high_watermark(log.log_end_offset());
    let job = log.clean_job(log.cleanable(None, NOW).unwrap().unwrap(), CleanerLimits::default(), NOW);
    log.truncate_to(Offset(2), NOW).unwrap();
    append(&mut log, batch(50, 1, NOW.0));
    let group = job.start(&mut |_| ()).unwrap().next_group(&mut |_| ()).unwrap().unwrap();
    assert!(!log.put_cleaned(group).unwrap());
}
