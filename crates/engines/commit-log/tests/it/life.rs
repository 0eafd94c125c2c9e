//! What a log does between its creation and its end.

use ottla_commit_log::{
    AppendOrigin, Disk, Disposition, FirstBatch, Log, LogConfig, LogDir, OpenDirError, OpenMode, RealDisk,
    SimDisk, SyncKind,
    disk::{CrashImage, SimFault},
};
use ottla_model::{BrokerEpoch, LeaderEpoch, Millis, Monotonic, Now, Offset, ProducerId, TopicPartition};
use ottla_record::control::TransactionResult;
use ottla_record::{Batch, BatchBuilder, Codec, Compression, ValidBatch};

use crate::support::*;

fn small() -> LogConfig {
    LogConfig { segment_bytes: 2000, index_interval_bytes: 200, ..config() }
}

#[test]
fn batches_are_read_back_from_every_segment() {
    let temp = tempfile::tempdir().unwrap();
    let dir = open_dir(RealDisk, temp.path());
    let mut log = create(&dir, &small());
    let view = log.view();
    for n in 0..100 {
        let staged = append(&mut log, batch(1 + n % 3, 50, 1000 + i64::from(n)));
        assert_eq!(staged.last_offset + 1, view.log_end_offset());
    }
    assert!(view.segment_count() > 5);
    let all = read_all(&view, Offset(0), 1 << 20);
    assert_eq!(all.len(), 100);
    assert_eq!(offsets(&all), offsets(&read_all(&view, Offset(0), 1)));
    for batch in &all {
        assert_eq!(batch.header.leader_epoch, LeaderEpoch(0));
        for offset in batch.header.base_offset.0..=batch.header.last_offset().0 {
            let plan = view.read(Offset(offset), view.log_end_offset(), 1, FirstBatch::Whole).unwrap();
            assert_eq!(plan.to_bytes().unwrap(), batch.bytes, "offset {offset}");
        }
    }
    // The same after a restart, clean or not.
    for clean in [true, false] {
        log.close().unwrap();
        if clean {
            dir.close_clean(BrokerEpoch(7)).unwrap()
        } else {
            dir.unlock().unwrap()
        }
        drop(log);
        let dir = open_dir(RealDisk, temp.path());
        let mut loaded = load_dir(&dir, &small());
        assert_eq!((loaded.clean, loaded.previous_broker_epoch.0), (clean, if clean { 7 } else { -1 }));
        log = loaded.logs.pop().unwrap();
        assert_eq!(offsets(&read_all(&log.view(), Offset(0), 700)), offsets(&all));
        assert_eq!(log.log_end_offset(), view.log_end_offset());
        dir.unlock().unwrap();
    }
}

/// Other replicas may have the records, but clients do not turn to them while this log appears healthy.
#[test]
fn file_that_cannot_be_opened_takes_the_log_offline() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &small());
    for n in 0..100 {
        append(&mut log, batch(1, 50, n));
    }
    let view = log.view();
    log.close().unwrap();
    disk.fail_dir(DIR.as_ref());
    assert!(!view.is_offline());
    assert!(view.read(Offset(0), view.log_end_offset(), 1 << 20, FirstBatch::Whole).is_err());
    assert!(view.is_offline());
}

#[test]
fn several_batches_are_one_write() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &config());
    append(&mut log, batch(1, 10, 0));
    let before = disk.operations();
    for _ in 0..40 {
        stage(&mut log, batch(1, 1000, 0), 0, CLIENT);
    }
    assert_eq!(log.log_end_offset(), Offset(1), "nothing is visible before it is written");
    log.write_staged().unwrap();
    assert_eq!(disk.operations(), before + 1);
    assert_eq!(log.log_end_offset(), Offset(41));
}

#[test]
fn a_read_stops_at_its_limits() {
    let dir = open_dir(SimDisk::new(), DIR);
    // The tail holds the bytes of these batches, only their positions, or nothing.
    for kept in 0..3 {
        let mut log = create(&dir, &config());
        let sizes: Vec<usize> = (0..10)
            .map(|n| {
                let batch = batch(1, 100 + 300 * n, 0);
                let size = batch.bytes.len();
                append(&mut log, batch);
                size
            })
            .collect();
        match kept {
            0 => {}
            1 => crate::support::maintain(&mut log, &[0, 100_000]),
            _ => {
                for _ in 0..200 {
                    append(&mut log, batch(1, 1, 0));
                }
            }
        }
        let view = log.view();
        let end = log.log_end_offset().0;
        let read = |from, upper, max, first| view.read(Offset(from), Offset(upper), max, first).unwrap();
        let len = |from, upper, max, first| {
            let plan = read(from, upper, max, first);
            assert_eq!(plan.to_bytes().unwrap().len(), plan.size_bytes);
            (plan.size_bytes, plan.found_bytes)
        };
        let whole = |size| (size, size);
        assert_eq!(len(2, 5, 1 << 20, FirstBatch::WithinLimit), whole(sizes[2] + sizes[3] + sizes[4]));
        // The last batch is returned incomplete when its boundaries are not known.
        let limit = sizes[2] + 7;
        let sent = if kept < 2 { sizes[2] } else { limit };
        assert_eq!(len(2, 5, limit, FirstBatch::WithinLimit), (sent, limit));
        assert_eq!(len(2, 5, sizes[2], FirstBatch::WithinLimit), whole(sizes[2]));
        assert_eq!(len(2, 5, sizes[2] - 1, FirstBatch::WithinLimit), whole(0));
        assert_eq!(len(2, 5, sizes[2] - 1, FirstBatch::Whole), whole(sizes[2]));
        assert_eq!(len(5, 5, 1 << 20, FirstBatch::Whole), whole(0));
        assert_eq!(len(end, end, 1 << 20, FirstBatch::Whole), whole(0));
        let rejected = view.read(Offset(end + 1), Offset(end + 1), 1, FirstBatch::Whole).unwrap_err();
        assert_eq!(rejected.error_code().code(), 1);
        dir.delete_log(log).unwrap();
    }
}

#[test]
fn a_second_process_is_locked_out() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    assert!(matches!(LogDir::open(context(disk.clone()), DIR), Err(OpenDirError::Locked(_))));
    dir.unlock().unwrap();
    open_dir(disk, DIR);
    let temp = tempfile::tempdir().unwrap();
    let dir = open_dir(RealDisk, temp.path());
    for _ in 0..2 {
        // Not even within one process, where the system would allow it.
        assert!(matches!(LogDir::open(context(RealDisk), temp.path()), Err(OpenDirError::Locked(_))));
    }
    dir.unlock().unwrap();
    open_dir(RealDisk, temp.path());
}

#[test]
fn truncation_forgets_batches_epochs_and_producers() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &small());
    for n in 0..60 {
        log.become_leader(LeaderEpoch(n / 20));
        stage(&mut log, producer_batch(1, 0, n * 2, 2, false), n / 20, CLIENT);
        log.write_staged().unwrap();
    }
    log.set_high_watermark(Offset(120));
    let all = read_all(&log.view(), Offset(0), 1 << 20);
    for cut in [119, 90, 80, 41, 40, 7, 0] {
        log.truncate_to(Offset(cut), NOW).unwrap();
        assert_eq!(log.log_end_offset(), Offset(cut));
        assert_eq!(log.high_watermark(), Offset(cut));
        let left = read_all(&log.view(), Offset(0), 1 << 20);
        let expected: Vec<_> = all.iter().filter(|b| b.header.last_offset() < Offset(cut)).cloned().collect();
        assert_eq!(offsets(&left), offsets(&expected), "cut at {cut}");
        let latest = log.latest_epoch().map(|entry| entry.epoch.0);
        assert_eq!(latest, (cut > 0).then_some((cut as i32 - 1) / 40));
        let sequence = log.producers().get(ProducerId(1)).map(|state| state.last_sequence());
        assert_eq!(sequence, expected.last().map(|batch| batch.header.last_sequence()), "cut at {cut}");
    }
    let staged = append(&mut log, producer_batch(1, 0, 0, 2, false));
    assert_eq!(staged.base_offset, Offset(0));
    log.truncate_fully_and_start_at(Offset(500), NOW).unwrap();
    assert_eq!(append(&mut log, batch(1, 1, 0)).base_offset, Offset(500));
    assert_eq!(log.log_start_offset(), Offset(500));
}

/// Damage before the truncation point is left for readers to report. Damage after it is removed anyway.
#[test]
fn truncation_passes_earlier_damage_and_forgets_what_it_removes() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &config());
    (0..10).for_each(|n| _ = append(&mut log, batch(1, 100, n)));
    let fifth = log.size_bytes() / 2;
    let path = "/data/t-0/00000000000000000000.log";
    disk.open(path.as_ref(), OpenMode::ReadWrite).unwrap().write_all_at(&[9], fifth + 16).unwrap();
    log.truncate_to(Offset(7), NOW).unwrap();
    assert_eq!(
        (log.damage()[0].ranges[0].offsets.clone(), log.log_end_offset()),
        (Offset(5)..Offset(6), Offset(7))
    );
    log.truncate_to(Offset(5), NOW).unwrap();
    assert_eq!(append(&mut log, batch(1, 100, 0)).base_offset, Offset(5));
    assert_eq!(read_all(&log.view(), Offset(0), 1).len(), 6);
}

#[test]
fn followers_append_verbatim() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut leader = create(&dir, &small());
    for n in 0..30 {
        stage(&mut leader, batch(2, 30, 0), n / 10, CLIENT);
        leader.write_staged().unwrap();
    }
    let other = open_dir(SimDisk::new(), DIR);
    let mut follower = create(&other, &small());
    let batches = read_all(&leader.view(), Offset(0), 1000);
    for chunk in batches.chunks(7) {
        follower.append_as_follower(chunk.to_vec(), NOW).unwrap();
    }
    assert_eq!(read_all(&follower.view(), Offset(0), 100), batches);
    assert_eq!(follower.epochs(), leader.epochs());
    let rejected = follower.append_as_follower(batches[3..4].to_vec(), NOW).unwrap_err();
    assert!(rejected.to_string().contains("append at offset 6"), "{rejected}");
}

/// A rejected append leaves no trace: the follower accepts the same batch again, and its later appends as leader follow
/// directly.
#[test]
fn a_follower_takes_all_or_nothing() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut leader = create(&dir, &config());
    append(&mut leader, batch(2, 30, 0));
    append(&mut leader, batch(2, 5000, 0));
    let batches = read_all(&leader.view(), Offset(0), 1000);
    let other = open_dir(SimDisk::new(), DIR);
    let mut follower = create(&other, &LogConfig { segment_bytes: 1000, ..config() });
    follower.append_as_follower(batches.clone(), NOW).unwrap_err();
    assert_eq!(follower.log_end_offset(), Offset(0));
    follower.append_as_follower([batches[0].clone(), batches[0].clone()], NOW).unwrap_err();
    follower.append_as_follower(batches[..1].to_vec(), NOW).unwrap();
    append(&mut follower, batch(1, 1, 0));
    assert_eq!(offsets(&read_all(&follower.view(), Offset(0), 1000)), [(0, 1), (2, 2)]);
}

#[test]
fn truncation_also_removes_staged_batches() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &config());
    append(&mut log, batch(2, 30, 0));
    for cut in [2, 3] {
        stage(&mut log, batch(2, 30, 0), 0, CLIENT);
        log.truncate_to(Offset(cut), NOW).unwrap();
        assert_eq!(offsets(&read_all(&log.view(), Offset(0), 1000)), [(0, 1)]);
        assert_eq!(append(&mut log, batch(1, 1, 0)).base_offset, Offset(cut));
        log.truncate_to(Offset(2), NOW).unwrap();
    }
}

#[test]
fn aborted_transactions_are_found_and_hold_the_last_stable_offset() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &small());
    let markers = AppendOrigin::Marker { bumped_epoch: false };
    for round in 0..40 {
        let first = append(&mut log, producer_batch(1, 0, round * 2, 2, true)).base_offset;
        log.set_high_watermark(log.log_end_offset());
        assert_eq!(log.last_stable_offset(), first);
        let result = if round % 2 == 0 { TransactionResult::Abort } else { TransactionResult::Commit };
        stage(&mut log, marker(1, 0, result), 0, markers);
        log.write_staged().unwrap();
        assert_eq!(log.last_stable_offset(), first, "the marker is not replicated yet");
        log.set_high_watermark(log.log_end_offset());
        assert_eq!(log.last_stable_offset(), log.log_end_offset());
    }
    let check = |log: &ottla_commit_log::Log| {
        let view = log.view();
        assert!(view.segment_count() > 3);
        let aborted = |from, to| {
            let found = view.aborted_transactions(Offset(from), Offset(to)).unwrap();
            found.iter().map(|txn| (txn.first_offset.0, txn.last_offset.0)).collect::<Vec<_>>()
        };
        assert_eq!(aborted(0, 120).len(), 20);
        assert_eq!(aborted(0, 3), [(0, 2)]);
        assert_eq!(aborted(2, 9), [(0, 2), (6, 8)]);
        assert_eq!(aborted(3, 6), []);
        assert_eq!(aborted(60, 61), [(60, 62)]);
    };
    check(&log);
    // Indexes and producers are rebuilt after a crash.
    drop(log);
    dir.unlock().unwrap();
    let mut loaded = load_dir(&dir, &small());
    assert!(loaded.report.segments_recovered > 3);
    check(&loaded.logs.pop().unwrap());
}

#[test]
fn duplicates_return_their_original_offsets() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &config());
    append(&mut log, batch(3, 10, 5));
    let first = append(&mut log, producer_batch(9, 0, 0, 2, false));
    append(&mut log, producer_batch(9, 0, 2, 1, false));
    let again = append(&mut log, producer_batch(9, 0, 0, 2, false));
    assert!(again.duplicate);
    assert_eq!((again.base_offset, again.last_offset), (first.base_offset, first.last_offset));
    assert_eq!(log.log_end_offset(), Offset(6));
    let rejected =
        log.stage(ValidBatch::trusted(producer_batch(9, 0, 7, 1, false)), LeaderEpoch(0), CLIENT, NOW);
    assert_eq!(rejected.unwrap_err().error_code().code(), 45);
}

#[test]
fn offsets_are_found_by_time() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &small());
    for n in 0..100 {
        append(&mut log, batch(1, 40, 1000 + n * 10));
    }
    append(&mut log, batch(1, 40, 1005));
    let view = log.view();
    for (timestamp, offset) in [(0, 0), (1000, 0), (1001, 1), (1500, 50), (1985, 99), (1990, 99)] {
        let found = view.offset_for_timestamp(Millis(timestamp)).unwrap();
        assert_eq!(found.map(|(_, offset)| offset.0), Some(offset), "{timestamp}");
    }
    assert_eq!(view.offset_for_timestamp(Millis(1991)).unwrap(), None);
    assert_eq!(view.max_timestamp().unwrap(), Some((Millis(1990), Offset(99))));
}

#[test]
fn largest_timestamp_is_among_the_records_from_the_log_start_on() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &small());
    let mut first = BatchBuilder::default();
    [90, 10, 30, 30].into_iter().for_each(|time| first.append(Millis(time), None, Some(b"v")));
    append(&mut log, Batch::parse(&first.build()).unwrap());
    // These fill several segments.
    for time in [20; 60].into_iter().chain([25]).chain([5; 60]) {
        append(&mut log, batch(1, 40, time));
    }
    log.set_high_watermark(log.log_end_offset());
    for (start, expected) in [
        (0, Some((90, 0))),
        (1, Some((30, 2))),
        (3, Some((30, 3))),
        (4, Some((25, 64))),
        (65, Some((5, 65))),
        (125, None),
    ] {
        log.delete_records(Offset(start)).unwrap();
        let found = log.view().max_timestamp().unwrap();
        assert_eq!(found.map(|(time, offset)| (time.0, offset.0)), expected, "from {start}");
    }
}

/// With twenty records.
fn committed_log() -> (SimDisk, LogDir, Log) {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &small());
    for _ in 0..20 {
        append(&mut log, batch(1, 10, 1000));
    }
    log.set_high_watermark(Offset(20));
    (disk, dir, log)
}

/// A topic was deleted and created again while the broker was away, which is killed soon after it is back.
#[test]
fn a_new_log_does_not_begin_where_another_of_its_name_did() {
    let (disk, dir, mut log) = committed_log();
    log.increment_log_start(Offset(15));
    dir.checkpoint_log_starts().unwrap();
    dir.checkpoint_high_watermarks().unwrap();
    let disk = disk.crash(CrashImage::ProcessKilled);
    let restarted = open_dir(disk.clone(), DIR);
    restarted.load_all(1, &|_, _| Disposition::Stray, NOW).unwrap();
    let mut log = create(&restarted, &small());
    append(&mut log, batch(3, 10, 1000));
    drop((log, restarted));
    let loaded = load_dir(&open_dir(disk.crash(CrashImage::ProcessKilled), DIR), &small());
    assert_eq!(loaded.logs[0].log_start_offset(), Offset(0));
}

/// Nor does it count what is not committed, where the one before was deleted by this broker.
#[test]
fn a_new_log_is_not_committed_as_far_as_a_deleted_one_of_its_name() {
    let (disk, dir, log) = committed_log();
    dir.checkpoint_high_watermarks().unwrap();
    dir.checkpoint_recovery_points().unwrap();
    dir.delete_log(log).unwrap();
    let mut log = create(&dir, &small());
    append(&mut log, batch(3, 10, 1000));
    drop((log, dir));
    let loaded = load_dir(&open_dir(disk.crash(CrashImage::ProcessKilled), DIR), &small());
    assert_eq!(loaded.logs[0].high_watermark(), Offset(0));
}

/// An unreadable batch is not skipped, or a consumer would start after records that exist.
#[test]
fn a_lookup_by_time_reports_a_damaged_batch() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &small());
    let mut damaged = BatchBuilder::new(Compression::of(Codec::Lz4));
    damaged.append(Millis(1000), None, Some(&[7; 1000]));
    let mut damaged = damaged.build().to_vec();
    damaged[70..].fill(0x33);
    append(&mut log, Batch::parse(&damaged.into()).unwrap());
    append(&mut log, batch(1, 10, 2000));
    assert!(log.view().offset_for_timestamp(Millis(900)).is_err());
    // The timestamp in the damaged header proves nothing.
    assert!(log.view().offset_for_timestamp(Millis(1500)).is_err());
    log.set_high_watermark(Offset(1));
    log.delete_records(Offset(1)).unwrap();
    assert_eq!(log.view().offset_for_timestamp(Millis(1500)).unwrap(), Some((Millis(2000), Offset(1))));
}

#[test]
fn retention_removes_a_prefix_below_the_high_watermark() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let config = LogConfig { retention_ms: 1000, ..small() };
    let mut log = create(&dir, &config);
    for n in 0..60 {
        append(&mut log, batch(1, 100, NOW.0 + n * 100));
    }
    assert_eq!(log.apply_retention(NOW + 10_000).unwrap(), 0, "nothing is replicated");
    log.set_high_watermark(Offset(30));
    let removed = log.apply_retention(NOW + 3_000).unwrap();
    assert!(removed > 0 && log.log_start_offset() > Offset(0) && log.log_start_offset() <= Offset(20));
    assert_eq!(log.epochs().earliest().unwrap().start_offset, log.log_start_offset());
    let renamed = |disk: &SimDisk| {
        let files = ottla_commit_log::Disk::list(disk, "/data/t-0".as_ref()).unwrap();
        files.iter().filter(|file| file.name.ends_with(".deleted")).count()
    };
    assert_eq!(renamed(&disk), removed * 3);
    assert!(log.delete_job(Monotonic(3_000)).is_none());
    log.delete_job(Monotonic(63_000)).unwrap().run().unwrap();
    assert_eq!(renamed(&disk), 0);
    // By size, and then everything by time: an empty segment stays.
    log.set_high_watermark(Offset(60));
    log.set_config(LogConfig { retention_ms: -1, retention_bytes: 4000, ..config.clone() });
    log.apply_retention(NOW).unwrap();
    assert!((4000..6500).contains(&log.size_bytes()), "{}", log.size_bytes());
    log.set_config(config);
    log.apply_retention(NOW + 1_000_000).unwrap();
    assert_eq!((log.size_bytes(), log.log_start_offset()), (0, Offset(60)));
    assert_eq!(append(&mut log, batch(1, 1, 0)).base_offset, Offset(60));
}

#[test]
fn deleted_records_stay_deleted() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &small());
    for _ in 0..50 {
        append(&mut log, batch(2, 50, 0));
    }
    assert_eq!(log.delete_records(Offset(31)).unwrap_err().error_code().code(), 1);
    log.set_high_watermark(Offset(100));
    log.delete_records(Offset(31)).unwrap();
    assert_eq!(log.log_start_offset(), Offset(31));
    assert!(log.view().read(Offset(30), Offset(100), 1, FirstBatch::Whole).is_err());
    log.set_config(LogConfig { retention_ms: -1, ..small() });
    assert!(log.apply_retention(NOW).unwrap() > 0);
    log.close().unwrap();
    dir.close_clean(BrokerEpoch(1)).unwrap();
    let dir = open_dir(disk, DIR);
    let log = load_dir(&dir, &small()).logs.pop().unwrap();
    assert_eq!((log.log_start_offset(), log.high_watermark()), (Offset(31), Offset(100)));
}

#[test]
fn rolls_by_time_and_by_index_size() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut log = create(&dir, &LogConfig { segment_ms: 100, ..config() });
    for timestamp in [1000, 1050, 1100, 1101, 1150] {
        append(&mut log, batch(1, 10, timestamp));
    }
    assert_eq!(log.view().segment_count(), 2);
    dir.delete_log(log).unwrap();
    let mut log = create(&dir, &LogConfig { segment_index_bytes: 60, index_interval_bytes: 100, ..config() });
    for n in 0..40 {
        append(&mut log, batch(1, 100, n));
    }
    assert!((6..=12).contains(&log.view().segment_count()), "{}", log.view().segment_count());
}

#[test]
fn a_fault_takes_the_log_offline_for_good() {
    for fault in [SimFault::FailWrite(0), SimFault::StopAt(0)] {
        let disk = SimDisk::new();
        let dir = open_dir(disk.clone(), DIR);
        let mut log = create(&dir, &config());
        stage(&mut log, batch(1, 100, 0), 0, CLIENT);
        disk.inject(fault);
        let first = log.write_staged().unwrap_err();
        assert_eq!(first.error_code().code(), 56);
        disk.heal();
        assert_eq!(log.log_end_offset(), Offset(0));
        let rejected =
            log.stage(ValidBatch::trusted(batch(1, 1, 0)), LeaderEpoch(0), CLIENT, NOW).unwrap_err();
        assert_eq!(rejected.error_code().code(), 56);
        assert_eq!(rejected.to_string(), format!("the log is offline: {first}"));
        assert!(log.is_offline() && log.view().is_offline());
    }
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &config());
    append(&mut log, batch(1, 100, 0));
    disk.inject(SimFault::FailSync(0));
    let outcome = log.sync_job(SyncKind::Commit).unwrap().run();
    log.complete_sync(outcome).unwrap_err();
    assert_eq!(log.synced_offset(), Offset(0));
    assert!(log.sync_job(SyncKind::Commit).is_none(), "a failed sync is never tried again");
}

#[test]
fn log_accepts_a_config_after_a_fault_at_any_step_of_its_restart() {
    for step in 0.. {
        let disk = SimDisk::new();
        let dir = open_dir(disk.clone(), DIR);
        let mut log = create(&dir, &config());
        append(&mut log, batch(1, 100, 0));
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let restarted = log.truncate_fully_and_start_at(Offset(7), NOW);
        log.set_config(small());
        assert_eq!(log.is_offline(), restarted.is_err(), "step {step}");
        if restarted.is_ok() {
            assert!(step > 3 && log.segment_count() == 1, "step {step}");
            break;
        }
    }
}

#[test]
fn directories_come_and_go() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &config());
    append(&mut log, batch(1, 100, 0));
    let view = log.view();
    let gone = dir.delete_log(log).unwrap();
    assert_eq!(read_all(&view, Offset(0), 100).len(), 1, "readers finish");
    let stray = dir.create_log(&TopicPartition::new("s", 3), ottla_model::Uuid::ONE, config(), NOW).unwrap();
    dir.stray_log(stray).unwrap();
    dir.unlock().unwrap();
    let loaded = load_dir(&dir, &config());
    assert_eq!(loaded.logs.len(), 0);
    assert_eq!(loaded.deleted_dirs, std::slice::from_ref(&gone));
    assert!(gone.ends_with("t-0.00000000000000000000000000000001-delete"), "{}", gone.display());
    dir.remove_dir(&gone).unwrap();
    assert_eq!(load_dir(&dir, &config()).deleted_dirs.len(), 0);
    // What an earlier process left keeps its name.
    let restarted = open_dir(disk.crash(CrashImage::ProcessKilled), DIR);
    load_dir(&restarted, &config());
    let next = restarted.delete_log(create(&restarted, &config())).unwrap();
    assert!(next.ends_with("t-0.00000000000000000000000000000003-delete"), "{}", next.display());
    ottla_commit_log::Disk::create_dir(&disk, "/data/lost+found".as_ref()).unwrap();
    assert!(dir.load_all(1, &|_, _| unreachable!(), NOW).unwrap().logs.is_empty());
}

/// The cleaner, a truncation and a deletion write the same files, each in its own thread.
#[test]
fn several_threads_write_one_checkpoint() {
    let dir = open_dir(SimDisk::new(), DIR);
    let partitions = [0, 1, 2, 3].map(|n| TopicPartition::new("t", n));
    std::thread::scope(|scope| {
        for partition in &partitions {
            scope.spawn(|| {
                for offset in 1..=200 {
                    dir.set_cleaner_offset(partition, Offset(offset)).unwrap();
                    dir.checkpoint_log_starts().unwrap();
                }
            });
        }
    });
    load_dir(&dir, &config());
    assert!(partitions.iter().all(|partition| dir.cleaner_offset(partition) == Some(Offset(200))));
}

#[test]
fn a_partition_moves_to_another_directory() {
    let (disk, other) = (SimDisk::new(), SimDisk::new());
    let (dir, target) = (open_dir(disk, DIR), open_dir(other.clone(), DIR));
    let mut log = create(&dir, &small());
    for n in 0..40 {
        append(&mut log, batch(1, 50, n));
    }
    let mut future = target.create_future_log(&tp(), log.topic_id().unwrap(), small(), NOW).unwrap();
    let batches = read_all(&log.view(), Offset(0), 1000);
    future.append_as_follower(batches.clone(), NOW).unwrap();
    assert_eq!(target.log_count(), 0);
    target.unlock().unwrap();
    let mut loaded = load_dir(&target, &small());
    assert_eq!(
        (loaded.logs.len(), loaded.future_logs.len()),
        (0, 1),
        "a restart finds the move where it was"
    );
    let mut future = loaded.future_logs.pop().unwrap();
    dir.delete_log(log).unwrap();
    target.promote_future_log(&mut future).unwrap();
    assert_eq!(read_all(&future.view(), Offset(0), 1000), batches);
    append(&mut future, batch(1, 2000 - 200, 0));
    target.close_logs(vec![future]).unwrap();
    target.close_clean(BrokerEpoch(0)).unwrap();
    let loaded = load_dir(&open_dir(other, DIR), &small());
    assert_eq!(
        (loaded.logs[0].log_end_offset(), loaded.logs[0].path().to_str()),
        (Offset(41), Some("/data/t-0"))
    );
}

#[test]
fn recovery_scans_only_after_the_recovery_point() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let config = LogConfig { index_interval_bytes: 200, ..config() };
    let mut log = create(&dir, &config);
    for n in 0..500 {
        append(&mut log, producer_batch(1, 0, n, 1, false));
    }
    let outcome = log.sync_job(SyncKind::Checkpoint).unwrap().run();
    log.complete_sync(outcome).unwrap();
    assert_eq!((log.recovery_point(), log.view().dirty_bytes()), (Offset(500), 0));
    assert!(log.sync_job(SyncKind::Checkpoint).is_none());
    dir.checkpoint_recovery_points().unwrap();
    let size = log.size_bytes();
    for n in 500..510 {
        append(&mut log, producer_batch(1, 0, n, 1, false));
    }
    let behind = log.size_bytes() - size;
    let dir = open_dir(disk.crash(CrashImage::ProcessKilled), DIR);
    let mut loaded = load_dir(&dir, &config);
    assert_eq!((loaded.report.bytes_scanned, loaded.report.bytes_truncated), (behind, 0));
    let log = loaded.logs.pop().unwrap();
    assert_eq!(read_all(&log.view(), Offset(0), 3000).len(), 510);
    assert_eq!(log.producers().get(ProducerId(1)).unwrap().last_sequence(), 509);
    let found = log.view().read(Offset(321), Offset(510), 1, FirstBatch::Whole).unwrap();
    assert_eq!(found.base_offset, Some(Offset(321)));
}

/// An append would hide the damage, so the log is not opened, and the next start recovers as after a crash.
#[test]
fn damage_at_the_end_is_found_after_a_clean_stop() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &config());
    (0..2).for_each(|n| _ = append(&mut log, batch(1, 100, n)));
    let second = log.size_bytes() / 2;
    dir.close_logs(vec![log]).unwrap();
    dir.close_clean(BrokerEpoch(1)).unwrap();
    let path = "/data/t-0/00000000000000000000.log";
    disk.open(path.as_ref(), OpenMode::ReadWrite).unwrap().write_all_at(&[9], second + 16).unwrap();
    let (disk, _dir, after_stop) = restart(&disk, &config());
    for log in [after_stop, restart(&disk, &config()).2] {
        assert_eq!(
            (log.log_end_offset(), log.damage()[0].ranges[0].offsets.clone()),
            (Offset(2), Offset(1)..Offset(2))
        );
    }
}

/// A deleted index is rebuilt. That puts no record in doubt, however the node stopped.
#[test]
fn without_its_index_a_segment_keeps_what_follows_damage() {
    for (clean, snapshots_kept) in [(true, 1), (true, 0), (false, usize::MAX)] {
        let disk = SimDisk::new();
        let dir = open_dir(disk.clone(), DIR);
        let mut log = create(&dir, &small());
        for sequence in 0..60 {
            append(&mut log, producer_batch(1, 0, sequence, 1, true));
            let marker = marker(1, 0, TransactionResult::Abort);
            stage(&mut log, marker, 0, AppendOrigin::Marker { bumped_epoch: false });
            log.write_staged().unwrap();
        }
        let (end, size) = (log.log_end_offset(), log.size_bytes());
        let (aborted, batches) =
            (log.aborted_transactions(Offset(0), end).unwrap(), read_all(&log, Offset(0), 1000));
        dir.close_logs(vec![log]).unwrap();
        if clean { dir.close_clean(BrokerEpoch(1)) } else { dir.checkpoint_recovery_points() }.unwrap();
        let files = disk.list("/data/t-0".as_ref()).unwrap();
        let indexes: Vec<_> = files.iter().filter(|file| file.name.ends_with("index")).collect();
        let path = |name: &str| std::path::Path::new("/data/t-0").join(name);
        // The checksum of a batch in the second segment.
        let logs: Vec<_> = files.iter().filter(|file| file.name.ends_with(".log")).collect();
        assert!(logs.len() > 3);
        disk.open(&path(&logs[1].name), OpenMode::ReadWrite).unwrap().write_all_at(&[9], 17).unwrap();
        indexes.iter().for_each(|index| disk.remove_file(&path(&index.name)).unwrap());
        // Nor need there be snapshots of the producers.
        let snapshots = files.iter().rev().filter(|file| file.name.ends_with(".snapshot"));
        snapshots.skip(snapshots_kept).for_each(|snapshot| disk.remove_file(&path(&snapshot.name)).unwrap());
        let after = disk.crash(CrashImage::ProcessKilled);
        let dir = open_dir(after.clone(), DIR);
        let mut log = load_dir(&dir, &small()).logs.remove(0);
        assert_eq!((log.log_end_offset(), log.size_bytes()), (end, size));
        // The damaged batch may be a marker.
        assert!(log.aborted_transactions(Offset(0), end).is_err());
        crate::damage::repair_from(&dir, &mut log, &batches).unwrap();
        assert_eq!(log.view().aborted_transactions(Offset(0), end).unwrap(), aborted);
        assert_eq!(log.active_producers().count(), 1);
        dir.close_logs(vec![log]).unwrap();
        let files = after.list("/data/t-0".as_ref()).unwrap();
        assert!(indexes.iter().all(|index| files.contains(index)), "{indexes:?} {files:?}");
    }
}

/// What one sync takes upon itself another that ends first has done, too.
#[test]
fn a_record_is_synced_with_the_name_of_its_segment() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let mut log = create(&dir, &small());
    let files = || disk.list("/data/t-0".as_ref()).unwrap();
    let segments = || files().iter().filter(|file| file.name.ends_with(".log")).count();
    while segments() < 3 {
        append(&mut log, batch(1, 100, 0));
    }
    let checkpoint = log.sync_job(SyncKind::Checkpoint).unwrap();
    let commit = log.sync_job(SyncKind::Commit).unwrap();
    log.complete_sync(commit.run()).unwrap();
    assert_eq!(log.synced_offset(), log.log_end_offset());
    let after = open_dir(disk.crash(CrashImage::LoseUnsynced), DIR);
    assert_eq!(load_dir(&after, &small()).logs[0].log_end_offset(), log.log_end_offset());
    log.complete_sync(checkpoint.run()).unwrap();
}

#[test]
fn many_logs_close_with_two_syncs() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    let logs: Vec<_> = (0..70)
        .map(|n| {
            let partition = TopicPartition::new("many", n);
            let mut log =
                dir.create_log(&partition, ottla_model::Uuid::from_u128(1 << 90), config(), NOW).unwrap();
            log.become_leader(LeaderEpoch(3));
            stage(&mut log, producer_batch(1, 0, 0, 1 + n, false), 3, CLIENT);
            log.write_staged().unwrap();
            log
        })
        .collect();
    let ends: Vec<_> = logs.iter().map(|log| log.log_end_offset()).collect();
    dir.close_logs(logs).unwrap();
    dir.close_clean(BrokerEpoch(1)).unwrap();
    let after = disk.crash(CrashImage::LoseUnsynced);
    let dir = open_dir(after.clone(), DIR);
    let mut loaded = load_dir(&dir, &config());
    assert!(loaded.clean);
    for (log, end) in loaded.logs.iter_mut().zip(&ends) {
        assert_eq!((log.log_end_offset(), log.recovery_point()), (*end, *end));
        assert_eq!(log.producers().get(ProducerId(1)).unwrap().last_sequence() + 1, end.0 as i32);
        assert_eq!(log.latest_epoch().unwrap().epoch, LeaderEpoch(3));
    }
    // Nothing happened: closing again writes nothing at all.
    let before = after.operations();
    dir.close_logs(loaded.logs).unwrap();
    assert_eq!(after.operations(), before);
    dir.close_clean(BrokerEpoch(1)).unwrap();
    // Every log reports the failing disk.
    let dir = open_dir(after.clone(), DIR);
    let mut loaded = load_dir(&dir, &config());
    loaded.logs.iter_mut().for_each(|log| _ = append(log, batch(1, 1, 0)));
    after.inject(SimFault::FailSync(0));
    dir.close_logs(loaded.logs).unwrap_err();
}

#[test]
fn maintenance_is_due_only_when_the_log_has_something_to_do() {
    let config = LogConfig { file_delete_delay_ms: 40_000, ..config() };
    let (_disk, dir, mut log) = new_log(&config);
    let due_in_seconds = |log: &Log| (0..).find(|it| log.is_maintenance_due(Monotonic(it * 1_000))).unwrap();
    // The wall clock, which runs backwards here, has no effect.
    let at = |seconds: i64| Now { wall: NOW + -seconds * 3_600_000, steady: Monotonic(seconds * 1_000) };
    log.maintain(at(0));
    log.maintain(at(20));
    assert_eq!(due_in_seconds(&log), 300, "the window for retries advances");
    append(&mut log, batch(1, 10, NOW.0));
    log.maintain(at(21));
    assert_eq!(due_in_seconds(&log), 32, "the tail is freed");
    log.set_config(LogConfig { flush_ms: 30_000, retention_ms: 1, ..config });
    assert_eq!(due_in_seconds(&log), 0);
    log.maintain(at(22));
    assert_eq!(due_in_seconds(&log), 30, "flush.ms");
    checkpoint(&dir, &mut log);
    log.set_high_watermark(Offset(1));
    assert_eq!(log.apply_retention(NOW + 30_000).unwrap(), 1);
    assert_eq!(due_in_seconds(&log), 0);
    assert!(log.delete_job(at(40).steady).is_none());
    log.maintain(at(40));
    assert_eq!(due_in_seconds(&log), 80, "the deleted segment is removed");
}
