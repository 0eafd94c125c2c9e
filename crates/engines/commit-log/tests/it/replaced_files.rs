//! Segment files that somebody replaces or removes while their log writes them.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimDamage, SimFault, write_file_atomically};
use ottla_commit_log::{Disk, Log, LogDir, RealDisk, SimDisk, StorageError, SyncKind};
use ottla_model::{BrokerEpoch, Offset, TopicPartition, Uuid};
use ottla_record::Batch;

use crate::support::*;

const SEGMENT: &str = "00000000000000000000.log";

fn append_some(log: &mut Log) {
    let first = NOW.0 + log.log_end_offset().0;
    (first..first + 3).for_each(|timestamp| _ = append(log, batch(1, 30, timestamp)));
}

fn sync(log: &mut Log) -> Result<(), StorageError> {
    let job = log.sync_job(SyncKind::Commit).unwrap();
    log.complete_sync(job.run())
}

fn all(log: &Log) -> Vec<Batch> {
    read_all(log, Offset::ZERO, 1 << 20)
}

fn replace(disk: &SimDisk, bytes: &[u8]) {
    write_file_atomically(disk, &path_of(SEGMENT), bytes).unwrap();
}

fn written() -> (SimDisk, LogDir, Log) {
    let (disk, dir, mut log) = new_log(&config());
    append_some(&mut log);
    sync(&mut log).unwrap();
    (disk, dir, log)
}

#[test]
fn synced_batches_are_in_the_file_that_has_the_name() {
    let changes: [fn(&SimDisk, Vec<u8>); 6] = [
        |disk, bytes| replace(disk, &bytes),
        |disk, bytes| replace(disk, &bytes[..100]),
        |disk, bytes| replace(disk, &[bytes, vec![b'\n']].concat()),
        |disk, bytes| replace(disk, &Vec::from_iter(bytes.iter().map(u8::to_ascii_uppercase))),
        |disk, _| disk.remove_file(&path_of(SEGMENT)).unwrap(),
        |disk, bytes| {
            disk.rename(&path_of(SEGMENT), Path::new("/data/backup")).unwrap();
            replace(disk, &bytes);
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let (disk, dir, mut log) = written();
        change(&disk, read(&disk, SEGMENT));
        append_some(&mut log);
        sync(&mut log).unwrap();
        assert_eq!(all(&restart(&disk.crash(CrashImage::LoseUnsynced), &config()).2), all(&log), "{index}");
        assert!(!dir.findings().is_empty());
        append_some(&mut log);
        assert_eq!(all(&restart(&disk, &config()).2), all(&log), "{index}: later appends need no sync");
    }
}

#[test]
fn changes_during_the_sync_reach_the_file_that_has_the_name() {
    let (disk, _dir, mut log) = written();
    replace(&disk, &read(&disk, SEGMENT));
    append_some(&mut log);
    let outcome = log.sync_job(SyncKind::Commit).unwrap().run();
    log.truncate_to(Offset(2), NOW).unwrap();
    append(&mut log, batch(2, 5, NOW.0));
    log.complete_sync(outcome).unwrap();
    assert_eq!(all(&restart(&disk, &config()).2), all(&log));
}

#[test]
fn intact_copy_of_a_damaged_file_keeps_its_bytes() {
    // The second batch's base offset, its length, and its records.
    for position in [7, 11, 70] {
        let (disk, _dir, mut log) = written();
        let intact = read(&disk, SEGMENT);
        let position = position + intact.len() as u64 / 3;
        disk.damage(&path_of(SEGMENT), SimDamage::Flip { position, mask: 1 }).unwrap();
        replace(&disk, &intact);
        append_some(&mut log);
        sync(&mut log).unwrap();
        assert_eq!(all(&restart(&disk, &config()).2).len(), 6, "{position}");
    }
}

#[test]
fn restored_copy_of_a_shortened_file_keeps_its_length() {
    let (disk, _dir, _log) = written();
    let intact = read(&disk, SEGMENT);
    write(&disk, SEGMENT, &intact[..intact.len() / 3]);
    let (disk, _dir, mut log) = restart(&disk, &config());
    replace(&disk, &intact);
    sync(&mut log).unwrap();
    assert_eq!(read(&disk, SEGMENT), intact);
}

#[test]
fn nothing_counts_as_synced_if_the_file_that_has_the_name_cannot_take_it() {
    let (disk, _dir, mut log) = written();
    replace(&disk, &read(&disk, SEGMENT));
    append_some(&mut log);
    disk.inject(SimFault::Full(disk.used_bytes()));
    sync(&mut log).unwrap_err();
    assert_eq!((log.synced_offset(), log.is_offline()), (Offset(3), true));
}

#[test]
fn clean_shutdown_completes_a_replaced_file_on_a_real_disk() {
    // So many logs are synced with their whole file system.
    for count in [1, 64] {
        let temp = tempfile::tempdir().unwrap();
        let dir = open_dir(RealDisk, temp.path());
        let create =
            |index| dir.create_log(&TopicPartition::new("t", index), Uuid::ONE, config(), NOW).unwrap();
        let mut logs = Vec::from_iter((0..count).map(create));
        logs.iter_mut().for_each(append_some);
        let (path, copy) = (logs[0].path().join(SEGMENT), temp.path().join("copy"));
        std::fs::copy(&path, &copy).and_then(|_| std::fs::rename(&copy, &path)).unwrap();
        append_some(&mut logs[0]);
        let expected = all(&logs[0]);
        dir.close_logs(logs).and_then(|()| dir.close_clean(BrokerEpoch(1))).unwrap();
        assert_eq!(all(&load_dir(&open_dir(RealDisk, temp.path()), &config()).logs[0]), expected);
    }
}

#[test]
fn files_that_their_log_renames_during_a_sync_are_not_restored() {
    let changes: [fn(&LogDir, Log); 3] = [
        |_, mut log| log.truncate_fully_and_start_at(Offset::ZERO, NOW).unwrap(),
        |dir, log| _ = dir.delete_log(log).unwrap(),
        |dir, log| _ = dir.stray_log(log).unwrap(),
    ];
    for change in changes {
        let (disk, dir, mut log) = written();
        append_some(&mut log);
        let job = log.sync_job(SyncKind::Commit).unwrap();
        change(&dir, log);
        drop(job.run());
        let named = disk.inspect(&path_of(SEGMENT)).unwrap_or_default();
        assert!(dir.findings().is_empty() && named.is_empty());
    }
}
