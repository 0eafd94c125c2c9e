//! Entries of the journal whose segment is missing, too short, or in another log directory.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimFault, read_file};
use ottla_commit_log::{
    Disk, Disposition, Log, LogConfig, LogDir, OnDamage, Proof, Run, SimDisk, StorageError,
};
use ottla_model::{LeaderEpoch, Offset};
use ottla_record::{Batch, ValidBatch};

use super::workload::Step::{self, *};
use super::workload::{TOPIC_ID, Workload};
use crate::damage::give_up;
use crate::support::*;

const FIRST: &str = "00000000000000000000.log";
const SECOND: &str = "00000000000000000001.log";

/// Cuts the power in the process 1 after a first batch and these steps. Also returns the batches of the first log.
fn crashed(steps: &[Step]) -> (SimDisk, Vec<Batch>) {
    let mut workload = Workload::in_run(Some(Run { id: 1, previous_id: None, has_claim: false }));
    workload.run(&[Small(0), Checkpoint(0), Maintain(0)]).and_then(|()| workload.run(steps)).unwrap();
    let log = &workload.logs[0];
    (workload.disk.crash(CrashImage::LoseUnsynced), read_all(log, log.log_start_offset(), 1 << 20))
}

fn open(disk: &SimDisk, path: &str, id: u64) -> LogDir {
    let dir = open_dir(disk.clone(), path);
    dir.begin_run(Run { id, previous_id: Some(id - 1), has_claim: false });
    dir
}

fn load(dir: &LogDir) -> Result<Vec<Log>, StorageError> {
    let config = LogConfig { segment_ms: i64::MAX, ..config() };
    Ok(dir
        .load_all(1, &|_, _| Disposition::LoadOnlyReplica { config: config.clone(), is_fsync: true }, NOW)?
        .logs)
}

/// Loads the first log as an only replica in the process `id`.
fn start(disk: &SimDisk, id: u64) -> (LogDir, Log) {
    let dir = open(disk, DIR, id);
    let log = load(&dir).unwrap().remove(0);
    (dir, log)
}

fn losses(log: &Log) -> Vec<(i64, i64, Proof)> {
    let ranges = log.damage().into_iter().flat_map(|it| it.ranges);
    ranges.map(|it| (it.offsets.start.0, it.offsets.end.0, it.proof)).collect()
}

fn try_write(log: &mut Log) -> Option<i64> {
    let staged = log.stage(ValidBatch::trusted(batch(1, 3, NOW.0)), LeaderEpoch(0), CLIENT, NOW);
    staged.ok().map(|it| it.base_offset.0)
}

fn with_records(log: &Log) -> Vec<Batch> {
    let batches = read_all(log, log.log_start_offset(), 1 << 20);
    batches.into_iter().filter(|it| it.header.record_count > 0).collect()
}

/// The second segment has offset 1, and only the journal has the offsets 2 to 4.
const THREE_ENTRIES: [Step; 6] = [Roll(0), Sync(0), Small(0), Small(0), Small(0), Commit];

#[test]
fn entries_of_a_missing_or_empty_segment_are_served_once_the_loss_before_them_is_accepted() {
    for is_missing in [true, false] {
        let (disk, mut expected) = crashed(&THREE_ENTRIES);
        match is_missing {
            true => disk.remove_file(&path_of(SECOND)).unwrap(),
            false => write(&disk, SECOND, &[]),
        }
        drop(start(&disk, 2));
        let (dir, mut log) = start(&disk.crash(CrashImage::LoseUnsynced), 3);
        assert_eq!((losses(&log), try_write(&mut log)), (vec![(1, 2, Proof::OpenEndedLoss)], None));
        give_up(&dir, &mut log).unwrap();
        expected.remove(1);
        assert_eq!((with_records(&log), try_write(&mut log)), (expected, Some(5)));
    }
}

#[test]
fn transaction_that_is_open_after_the_entries_may_have_lost_its_marker() {
    let mut workload = Workload::in_run(Some(Run { id: 1, previous_id: None, has_claim: false }));
    workload.run(&[Small(0), Checkpoint(0), Maintain(0), Roll(0), Sync(0)]).unwrap();
    append(&mut workload.logs[0], producer_batch(7, 0, 0, 1, true));
    workload.run(&[Commit]).unwrap();
    let disk = workload.disk.crash(CrashImage::LoseUnsynced);
    disk.remove_file(&path_of(SECOND)).unwrap();
    let (_dir, log) = start(&disk, 2);
    assert_eq!(losses(&log), [(1, 2, Proof::OpenEndedLoss), (3, 4, Proof::OpenEndedLoss)]);
}

#[test]
fn segment_that_is_restored_after_a_start_gets_its_entries() {
    // The file may also have had some of the entries, or a later write that was synced in it.
    let steps = [&THREE_ENTRIES[..], &[Large(0)]].concat();
    for (restored_halves, end) in [(2, 5), (4, 5), (5, 5), (24, 13)] {
        for is_clean in [true, false] {
            let (disk, expected) = crashed(&steps);
            let whole = Vec::from_iter(expected[1..].iter().flat_map(|it| it.bytes.clone()));
            disk.remove_file(&path_of(SECOND)).unwrap();
            let (dir, log) = start(&disk, 2);
            if is_clean {
                stop(&dir, log);
            }
            let disk = disk.kill();
            write(&disk, SECOND, &whole[..whole.len() * restored_halves / 24]);
            let (dir, mut log) = start(&disk, 3);
            assert_eq!(
                (losses(&log), &with_records(&log)[..]),
                (vec![], &expected[..end]),
                "{restored_halves}"
            );
            assert_eq!((try_write(&mut log), dir.kept_files()), (Some(end as i64), vec![]));
        }
    }
}

#[test]
fn entries_of_the_only_segment_do_not_raise_the_log_start_offset() {
    let (disk, expected) = crashed(&[Small(0), Checkpoint(0), Small(0), Commit]);
    disk.remove_file(&path_of(FIRST)).unwrap();
    let (_dir, log) = start(&disk, 2);
    assert_eq!((log.log_start_offset(), losses(&log)), (Offset::ZERO, vec![(0, 1, Proof::OpenEndedLoss)]));
    assert_eq!(read_all(&log, Offset(1), 1 << 20), expected[1..]);
}

#[test]
fn entries_of_an_unlisted_replica_do_not_raise_its_log_start_offset() {
    let (disk, _) = crashed(&[Small(0), Checkpoint(0), Small(0), Commit]);
    disk.remove_file(&path_of(FIRST)).unwrap();
    disk.remove_file(&Path::new(DIR).join(ottla_commit_log::names::CHECKS)).unwrap();
    let log = load_dir(&open(&disk, DIR, 2), &config()).logs.remove(0);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset::ZERO, Offset::ZERO));
}

#[test]
fn entries_of_a_lost_replica_do_not_raise_its_log_start_offset_after_an_interrupted_start() {
    let (disk, _) = crashed(&[Small(0), Checkpoint(0), Small(0), Commit]);
    disk.remove_dir(&Path::new(DIR).join("t-0")).unwrap();
    // Another process has registered since the listing was written, so the listing is not exact.
    let dir = open(&disk, DIR, 5);
    dir.create_replacements(&[(tp(), TOPIC_ID)]).unwrap();
    let log = load_dir(&dir, &config()).logs.remove(0);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset::ZERO, Offset::ZERO));
    assert_eq!((log.is_replacement(), dir.kept_files().len()), (true, 1));
}

/// The broker replaces the lost directory by a gap, which the entries must not pass for an operator's restored files.
#[test]
fn entries_of_a_lost_log_that_was_never_listed_follow_its_loss() {
    // The entries begin at the end of the gap, after it, or inside it.
    for (first_entry, gap_end) in [(1, 1), (9, 1), (1, 2), (1, 3)] {
        let synced_in_segment = if first_entry > 1 { &[Large(0), Sync(0)][..] } else { &[] };
        let (disk, expected) = crashed(&[synced_in_segment, &[Small(0), Small(0), Commit]].concat());
        disk.remove_dir(&Path::new(DIR).join("t-0")).unwrap();
        let dir = open(&disk, DIR, 2);
        dir.replace_unlisted_logs(&[(tp(), TOPIC_ID, Offset(gap_end))], NOW).unwrap();
        drop((load(&dir).unwrap(), dir));

        let (dir, mut log) = start(&disk.kill(), 3);
        let what = format!("entries from {first_entry}, gap up to {gap_end}");
        assert_eq!(losses(&log), [(0, first_entry, Proof::OpenEndedLoss)], "{what}");
        assert_eq!(try_write(&mut log), None, "{what}");
        give_up(&dir, &mut log).unwrap();
        assert_eq!(with_records(&log), expected[first_entry as usize..], "{what}");
    }
}

/// A start does not trust a gap in a listing that is not exact, so only the marker shows the loss.
#[test]
fn entries_do_not_end_the_replacement_of_a_lost_log() {
    let (disk, expected) = crashed(&[Small(0), Small(0), Commit]);
    disk.remove_dir(&Path::new(DIR).join("t-0")).unwrap();
    let dir = open(&disk, DIR, 5);
    dir.replace_unlisted_logs(&[(tp(), TOPIC_ID, Offset(1))], NOW).unwrap();
    drop((load(&dir).unwrap(), dir));

    let (_dir, mut log) = start(&disk.kill(), 6);
    assert!(log.is_replacement());
    assert_eq!(read_all(&log, Offset(1), 1 << 20), expected[1..]);
    log.stop_at_unknown_end(NOW).unwrap();
    assert_eq!(try_write(&mut log), None);
}

#[test]
fn replacement_whose_entries_end_in_a_transaction_may_have_lost_its_marker() {
    // The entry begins or ends at the checkpointed high watermark.
    for (is_transactional, gap_end) in [(true, 1), (true, 2), (false, 1)] {
        let mut workload = Workload::in_run(Some(Run { id: 1, previous_id: None, has_claim: false }));
        workload.run(&[Small(0), Checkpoint(0), Maintain(0)]).unwrap();
        append(&mut workload.logs[0], producer_batch(7, 0, 0, 1, is_transactional));
        workload.run(&[Commit]).unwrap();
        let disk = workload.disk.crash(CrashImage::LoseUnsynced);
        disk.remove_dir(&Path::new(DIR).join("t-0")).unwrap();
        let dir = open(&disk, DIR, 5);
        dir.replace_unlisted_logs(&[(tp(), TOPIC_ID, Offset(gap_end))], NOW).unwrap();
        let mut log = load(&dir).unwrap().remove(0);
        assert!(log.is_replacement());
        for _ in 0..2 {
            log.stop_at_unknown_end(NOW).unwrap();
            let marker = Vec::from_iter(is_transactional.then_some((2, 3, Proof::OpenEndedLoss)));
            assert_eq!((&losses(&log)[1..], try_write(&mut log)), (&marker[..], None), "{gap_end}");
        }
    }
}

#[test]
fn entries_of_a_missing_earlier_segment_are_kept_around_a_write_that_was_synced_in_it() {
    let steps = [Small(0), Commit, Large(0), Sync(0), Small(0), Commit, Roll(0), Sync(0)];
    let (disk, expected) = crashed(&steps);
    disk.remove_file(&path_of(FIRST)).unwrap();
    let (dir, mut log) = start(&disk, 2);
    assert_eq!(losses(&log), [(0, 1, Proof::OpenEndedLoss), (2, 10, Proof::OpenEndedLoss)]);
    give_up(&dir, &mut log).unwrap();
    assert_eq!(with_records(&log), [1, 10, 11].map(|offset| expected[offset].clone()));
}

#[test]
fn replay_of_stranded_entries_can_be_interrupted_at_any_step() {
    for step in 0.. {
        let (disk, expected) = crashed(&THREE_ENTRIES);
        disk.remove_file(&path_of(SECOND)).and_then(|()| disk.sync_all(Path::new(DIR))).unwrap();
        let dir = open_dir(disk.clone(), DIR);
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let replayed = dir.replay_journal(OnDamage::Fail);
        for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced, CrashImage::Torn(step)] {
            let (_dir, log) = start(&disk.crash(image), 2);
            assert_eq!(losses(&log), [(1, 2, Proof::OpenEndedLoss)], "{step} {image:?}");
            assert_eq!(read_all(&log, Offset(2), 1 << 20), expected[2..], "{step} {image:?}");
        }
        if replayed.is_ok() {
            return;
        }
    }
}

#[test]
fn entries_of_a_segment_that_retention_has_deleted_do_not_return() {
    let (disk, expected) = crashed(&[Small(0), Commit, Roll(0), Sync(0), Roll(0), Expire(0), Sync(0)]);
    let (dir, log) = start(&disk, 2);
    assert!(log.log_start_offset() > Offset(1) && dir.findings().is_empty());
    assert_eq!(with_records(&log), expected);
}

#[test]
fn entries_after_a_write_that_was_never_synced_are_no_loss() {
    let (disk, expected) = crashed(&[Large(0), Small(0), Commit]);
    let (dir, mut log) = start(&disk, 2);
    assert_eq!((&with_records(&log)[..], dir.findings().is_empty()), (&expected[..1], true));
    assert_eq!(try_write(&mut log), Some(1));
}

#[test]
fn entries_are_not_added_to_the_copy_of_a_replica_with_other_segments() {
    let (disk, expected) = crashed(&THREE_ENTRIES);
    disk.remove_file(&path_of(SECOND)).unwrap();
    write(&disk, FIRST, &Vec::from_iter(expected.iter().flat_map(|it| it.bytes.clone())));
    let (_dir, log) = start(&disk, 2);
    assert_eq!((log.segment_count(), with_records(&log)), (1, expected));
}

#[test]
fn entries_follow_a_partition_that_was_moved_to_another_log_directory() {
    const OTHER: &str = "/other";
    for is_source_first in [true, false] {
        let (disk, expected) = crashed(&THREE_ENTRIES);
        disk.create_dir(Path::new(OTHER)).unwrap();
        disk.rename(&Path::new(DIR).join("t-0"), &Path::new(OTHER).join("t-0")).unwrap();
        let (source, target) = (open(&disk, DIR, 2), open(&disk, OTHER, 2));
        target.adopt_entry(&source, &tp());
        let order = if is_source_first { [&source, &target] } else { [&target, &source] };
        let mut logs = order.into_iter().flat_map(|dir| load(dir).unwrap());
        let moved = logs.find(|log| *log.partition() == tp()).unwrap();
        assert_eq!((losses(&moved), with_records(&moved)), (vec![], expected));
        let durable = read_file(&disk.crash(CrashImage::LoseUnsynced), &moved.path().join(SECOND));
        assert_eq!(durable.unwrap().len() as u64, moved.segment_sizes()[1].1);
    }
}

/// The crash comes after the source's directory was renamed, and before its entries were voided.
#[test]
fn entries_do_not_follow_a_log_that_the_broker_has_copied_to_another_log_directory() {
    const OTHER: &str = "/other";
    let (disk, expected) = crashed(&THREE_ENTRIES);
    let other = open_dir(disk.clone(), OTHER);
    let mut copy = create(&other, &LogConfig { segment_bytes: 1100, ..config() });
    copy.append_as_follower(expected.clone(), NOW).unwrap();
    let (sizes, disk) = (copy.segment_sizes(), disk.kill());
    let deleted = ottla_commit_log::names::suffixed_dir(&tp(), 1, "-delete");
    disk.rename(&Path::new(DIR).join("t-0"), &Path::new(DIR).join(deleted)).unwrap();
    let (source, target) = (open(&disk, DIR, 2), open(&disk, OTHER, 2));
    target.adopt_entry(&source, &tp());
    let moved = load(&target).unwrap().remove(0);
    assert_eq!((moved.segment_sizes(), with_records(&moved)), (sizes, expected));
}

/// A log with a hole must not pass for the longest one in an election.
#[test]
fn replica_with_other_copies_keeps_the_entries_aside_and_ends_before_its_loss() {
    let (disk, expected) = crashed(&THREE_ENTRIES);
    disk.remove_file(&path_of(SECOND)).unwrap();
    let dir = open(&disk, DIR, 2);
    let loaded = load_dir(&dir, &config());
    assert_eq!((&with_records(&loaded.logs[0])[..], loaded.report.logs_shortened), (&expected[..1], 1));
    let kept = Vec::from_iter(dir.kept_files().iter().map(|it| read_file(&disk, &it.path).unwrap()));
    assert_eq!(kept, [Vec::from_iter(expected[2..].iter().flat_map(|it| it.bytes.clone()))]);
}
