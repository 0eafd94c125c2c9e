//! Journals that are damaged, or do not belong to the logs beside them.

use std::path::{Path, PathBuf};

use ottla_commit_log::disk::{CrashImage, read_file, write_file_atomically};
use ottla_commit_log::{Disk, OnDamage, OpenMode, ReplayOutcome, SimDisk, StorageError, checkpoint, names};
use ottla_model::{LeaderEpoch, Uuid};
use ottla_record::crc::crc32c;
use ottla_record::{Batch, BatchHeader, Batches, StampedBatch};

use super::workload::Step::*;
use super::workload::{Workload, is_marked, journal_files, start};
use crate::support::*;

fn file(index: usize) -> PathBuf {
    Path::new(DIR).join(names::journal_file(index))
}

fn overwrite(disk: &SimDisk, index: usize, position: u64, bytes: &[u8]) {
    disk.open(&file(index), OpenMode::ReadWrite).unwrap().write_all_at(bytes, position).unwrap();
}

/// Returns a disk on which the first log has one batch in its segment, five in journal file 0 and two in file 1.
fn crashed() -> SimDisk {
    let commits = |count| [Small(0), Commit].repeat(count);
    Workload::after(&[commits(4), vec![Maintain(0)], commits(3)].concat())
        .disk
        .crash(CrashImage::LoseUnsynced)
}

fn log_end(disk: &SimDisk) -> i64 {
    start(disk).unwrap()[0].log_end_offset().0
}

#[test]
fn damage_keeps_the_directory_offline_until_the_journal_is_discarded() {
    type Damage = fn(&SimDisk);
    let cases: [(Damage, &str, i64); 9] = [
        (|disk| overwrite(disk, 0, 2 * 4096, &[0; 8192]), "commit 2 is invalid", 2),
        (
            |disk| {
                [(0, 5), (1, 1)]
                    .into_iter()
                    .for_each(|(file, at)| overwrite(disk, file, at * 4096 + 200, b"x"))
            },
            "commit 5 is invalid",
            5,
        ),
        (|disk| overwrite(disk, 1, 0, &[0; 24 << 10]), "it is empty", 6),
        (|disk| overwrite(disk, 1, 20, b"x"), "header is invalid", 6),
        (|disk| overwrite(disk, 1, 0, &[0; 4096]), "header is invalid", 6),
        (|disk| overwrite(disk, 1, 0, &[0; 8192]), "header is invalid", 6),
        (|disk| disk.open(&file(0), OpenMode::ReadWrite).unwrap().set_len(0).unwrap(), "it is empty", 1),
        (
            |disk| disk.open(&file(1), OpenMode::ReadWrite).unwrap().set_len(8192).unwrap(),
            "has 8192 bytes",
            6,
        ),
        (|disk| change_header(disk, 27), "belongs to the directory", 1),
    ];
    for (damage, reason, intact_end) in cases {
        let disk = crashed();
        damage(&disk);
        let error = start(&disk).unwrap_err().to_string();
        assert!(error.contains(reason) && error.contains("--discard"), "{error}");
        assert_eq!((journal_files(&disk), is_marked(&disk)), (2, true));
        let outcome = open_dir(disk.clone(), DIR).replay_journal(OnDamage::Discard);
        assert!(matches!(outcome, Ok(ReplayOutcome::Discarded(_))), "{outcome:?}");
        read_file(&disk, &Path::new(DIR).join("journal.0.damaged")).unwrap();
        assert_eq!(
            (journal_files(&disk), is_marked(&disk), log_end(&disk)),
            (0, false, intact_end),
            "{reason}"
        );
    }
}

#[test]
fn discarded_journal_changes_no_stored_batch() {
    const SEGMENT: &str = "00000000000000000000.log";
    let disk = crashed();
    let stored = [read_file(&disk, &path_of(SEGMENT)).unwrap(), vec![7; 10]].concat();
    write(&disk, SEGMENT, &stored);
    overwrite(&disk, 0, 2 * 4096, &[0; 8192]);
    open_dir(disk.clone(), DIR).replay_journal(OnDamage::Discard).unwrap();
    assert_eq!(read_file(&disk, &path_of(SEGMENT)).unwrap(), stored);
}

#[test]
fn discarded_journal_leaves_a_note_if_all_its_files_are_missing() {
    let disk = crashed();
    (0..2).for_each(|index| disk.remove_file(&file(index)).unwrap());
    let dir = open_dir(disk.clone(), DIR);
    dir.replay_journal(OnDamage::Discard).unwrap();
    assert_eq!(Vec::from_iter(dir.kept_files().into_iter().map(|it| (it.records, it.bytes))), [(None, 0)]);
}

#[test]
fn entries_begin_a_new_segment_unless_the_crash_can_have_shortened_their_own() {
    const SEGMENT: &str = "00000000000000000000.log";
    for (kept_bytes, is_checkpointed, is_damage) in
        [(None, false, true), (Some(0), false, true), (Some(2000), true, true), (Some(2000), false, false)]
    {
        let mut workload = Workload::after(&[Large(0), Sync(0)]);
        if is_checkpointed {
            workload.dir.checkpoint_high_watermarks().unwrap();
        }
        workload.run(&[Small(0), Commit]).unwrap();
        let disk = workload.disk.crash(CrashImage::LoseUnsynced);
        let content = read_file(&disk, &path_of(SEGMENT)).unwrap();
        let files = file_names(&disk).into_iter().filter(|name| name.starts_with("00000000000000000000."));
        files.for_each(|name| disk.remove_file(&path_of(&name)).unwrap());
        kept_bytes.into_iter().for_each(|len| write(&disk, SEGMENT, &content[..len]));
        let dir = open_dir(disk.clone(), DIR);
        dir.replay_journal(OnDamage::Fail).unwrap();
        let has = |suffix| file_names(&disk).contains(&format!("{:020}{suffix}", 9));
        assert_eq!((has(".log"), has(".stranded.unlisted")), (is_damage, is_damage), "{kept_bytes:?}");
        let stored = read_file(&disk, &path_of(SEGMENT)).ok();
        assert_eq!(stored.as_deref(), kept_bytes.map(|len| &content[..len]), "replay leaves no hole");
    }
}

#[test]
fn one_damaged_commit_costs_only_its_own_batch() {
    for (file, position, bytes, commit) in [
        (0, 4096 + 200, &b"x"[..], 1),
        (0, 2 * 4096 + 200, b"x", 2),
        (0, 5 * 4096, &[0; 4096], 5),
        (1, 4096 + 4, &[0xff; 4], 6),
    ] {
        let disk = crashed();
        overwrite(&disk, file, position, bytes);
        let dir = open_dir(disk.clone(), DIR);
        let loaded = load_dir(&dir, &config());
        assert!(loaded.report.logs_shortened > 0 && !is_marked(&disk));
        assert_eq!(loaded.logs[0].log_end_offset().0, commit);
        let kept = dir
            .kept_files()
            .into_iter()
            .map(|it| it.records.map(|(_, offsets)| offsets.start.0..offsets.end.0));
        assert_eq!(Vec::from_iter(kept), [None, Some(commit..8)]);
    }
}

#[test]
fn mark_stays_until_the_missing_files_are_restored() {
    for missing in [&[0][..], &[1], &[0, 1]] {
        let (disk, hidden) = (crashed(), |index| Path::new(DIR).join(format!("hidden{index}")));
        missing.iter().for_each(|index| disk.rename(&file(*index), &hidden(*index)).unwrap());
        let error = start(&disk).unwrap_err().to_string();
        assert!(error.contains("this file is missing") && error.contains("--discard"), "{error}");
        missing.iter().for_each(|index| disk.rename(&hidden(*index), &file(*index)).unwrap());
        assert_eq!(log_end(&disk), 8);
    }
}

/// Increments a byte of the first file's header, and corrects the checksum.
fn change_header(disk: &SimDisk, position: usize) {
    let mut header = read_file(disk, &file(0)).unwrap()[..52].to_vec();
    header[position] += 1;
    header.extend(crc32c(&header).to_be_bytes());
    overwrite(disk, 0, 0, &header);
}

#[test]
fn journal_that_is_intact_or_of_an_unknown_version_is_not_discarded() {
    let disk = crashed();
    let outcome = open_dir(disk.clone(), DIR).replay_journal(OnDamage::Discard);
    assert!(matches!(outcome, Ok(ReplayOutcome::Replayed { writes: 7, .. })), "{outcome:?}");
    assert_eq!(log_end(&disk.crash(CrashImage::LoseUnsynced)), 8);

    let disk = crashed();
    change_header(&disk, 11);
    let outcome = open_dir(disk.clone(), DIR).replay_journal(OnDamage::Discard);
    assert!(matches!(outcome, Err(StorageError::Foreign { .. })), "{outcome:?}");
    assert_eq!((journal_files(&disk), is_marked(&disk)), (2, true));
}

#[test]
fn invalid_last_commit_is_torn_and_loses_no_void() {
    let disk = crashed();
    overwrite(&disk, 1, 2 * 4096 + 200, b"x");
    assert_eq!(log_end(&disk), 7);

    let workload = Workload::after(&[Small(0), Commit, Truncate(0, 1)]);
    let last = workload.journal.stats().commits.load(std::sync::atomic::Ordering::Relaxed);
    overwrite(&workload.disk, 0, last * 4096, &[0; 512]);
    workload.check(&workload.disk.kill(), "with a damaged last commit");
}

#[test]
fn files_without_the_mark_are_removed_unread_and_rewriting_the_properties_keeps_it() {
    let disk = crashed();
    let dir = open_dir(disk.clone(), DIR);
    let meta = dir.meta_properties().unwrap().unwrap();
    dir.write_meta_properties(&meta).unwrap();
    assert!(is_marked(&disk));
    drop(dir);
    write_file_atomically(&disk, &Path::new(DIR).join("meta.properties"), meta.format().as_bytes()).unwrap();
    assert_eq!((log_end(&disk), journal_files(&disk)), (1, 0));
}

#[test]
fn replay_skips_another_topic_and_creates_no_directory() {
    const SEGMENT: &str = "00000000000000000000.log";
    let changes: [fn(&SimDisk); 2] = [
        |disk| {
            let other = checkpoint::format_partition_metadata(Uuid::from_u128(0xffff << 80));
            write(disk, names::PARTITION_METADATA, other.as_bytes());
        },
        |disk| disk.remove_dir(Path::new("/data/t-0")).unwrap(),
    ];
    for change in changes {
        let disk = crashed();
        change(&disk);
        let before = read_file(&disk, &path_of(SEGMENT)).ok();
        let outcome = open_dir(disk.clone(), DIR).replay_journal(OnDamage::Fail);
        assert!(matches!(outcome, Ok(ReplayOutcome::Replayed { writes: 0, .. })), "{outcome:?}");
        assert_eq!(read_file(&disk, &path_of(SEGMENT)).ok(), before);
    }
}

#[test]
fn replay_repairs_a_damaged_leader_epoch() {
    const SEGMENT: &str = "00000000000000000000.log";
    let (disk, replayed) = (crashed(), crashed());
    assert_eq!(log_end(&replayed), 8);
    let intact = read_file(&replayed, &path_of(SEGMENT)).unwrap();
    let position: usize = Batches::new(intact.clone().into()).take(6).map(|it| it.unwrap().bytes.len()).sum();
    let mut damaged = intact.clone();
    damaged[position + 15] ^= 4;
    write(&disk, SEGMENT, &damaged);
    assert_eq!((log_end(&disk), read_file(&disk, &path_of(SEGMENT)).unwrap()), (8, intact));
}

#[test]
fn replay_changes_nothing_if_a_log_was_replaced_by_that_of_a_later_leader() {
    const SEGMENT: &str = "00000000000000000000.log";
    let (disk, replayed) = (crashed(), crashed());
    assert_eq!(log_end(&replayed), 8);
    let batches = Batches::new(read_file(&replayed, &path_of(SEGMENT)).unwrap().into()).map(Result::unwrap);
    let of_later_leader = |batch: Batch| {
        let BatchHeader { base_offset, leader_epoch, .. } = batch.header;
        let epoch = LeaderEpoch(leader_epoch.0 + i32::from(base_offset.0 >= 6));
        StampedBatch::restamp(batch, base_offset, epoch).to_bytes()
    };
    let copy = Vec::from_iter(batches.flat_map(of_later_leader));
    write(&disk, SEGMENT, &copy);
    for on_damage in [OnDamage::Fail, OnDamage::Discard] {
        let error = open_dir(disk.clone(), DIR).replay_journal(on_damage).unwrap_err().to_string();
        assert!(error.contains("offset 6 has leader epoch") && error.contains("move it out"), "{error}");
    }
    assert_eq!((journal_files(&disk), read_file(&disk, &path_of(SEGMENT)).unwrap()), (2, copy));
}
