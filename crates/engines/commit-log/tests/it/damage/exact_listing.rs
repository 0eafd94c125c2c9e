//! A listing that stays exact across a crash, the checksums of the checkpoints, and the files that are kept aside.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimFault, write_file_atomically};
use ottla_commit_log::{CleanerLimits, Disk, Disposition, Proof, Run};
use ottla_record::ValidBatch;

use super::*;

/// Loads an only replica in the process `id`, after the process `previous_id`.
pub(super) fn start(
    disk: &SimDisk,
    config: &LogConfig,
    (previous_id, id): (u64, u64),
    has_claim: bool,
) -> (LogDir, Log) {
    let dir = open_dir(disk.clone(), DIR);
    dir.begin_run(Run { id, previous_id: Some(previous_id), has_claim });
    let choose = |_: &_, _| Disposition::LoadOnlyReplica { config: config.clone(), is_fsync: false };
    let log = dir.load_all(1, &choose, NOW).unwrap().logs.pop().unwrap();
    (dir, log)
}

/// Returns the log of [`transactional_log`] in the process 1.
pub(super) fn running(config: &LogConfig) -> (SimDisk, LogDir, Log) {
    let disk = transactional_log(config).0.crash(CrashImage::ProcessKilled);
    let (dir, log) = start(&disk, config, (0, 1), false);
    dir.checkpoint_high_watermarks().unwrap();
    (disk, dir, log)
}

pub(super) fn compacted() -> LogConfig {
    LogConfig { cleanup_compact: true, min_cleanable_dirty_ratio: 0.0, ..settings() }
}

/// Deletes the first segment, compacts the log, and truncates it.
fn change(dir: &LogDir, log: &mut Log) -> Result<(), StorageError> {
    log.increment_log_start(log.segment_sizes()[1].0);
    log.apply_retention(NOW)?;
    let cleanable = log.cleanable(None, NOW)?.unwrap();
    let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ())?;
    while let Some(group) = cleaning.next_group(&mut |_| ())? {
        log.put_cleaned(group)?;
    }
    dir.set_cleaner_offset(&tp(), log.complete_clean(cleaning).unwrap().0)?;
    log.truncate_to(Offset(16), NOW)
}

pub(super) fn proofs(log: &Log) -> Vec<Proof> {
    log.damage().iter().flat_map(|it| &it.ranges).map(|it| it.proof).collect()
}

#[test]
fn crash_at_any_step_of_retention_compaction_or_truncation_is_no_loss() {
    for step in 0.. {
        let (disk, dir, mut log) = running(&compacted());
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let changed = change(&dir, &mut log).and_then(|()| dir.checkpoint_checks());
        for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced, CrashImage::Torn(step)] {
            let (dir, mut log) =
                start(&disk.crash(image), &compacted(), (1, 2), image == CrashImage::ProcessKilled);
            assert_undamaged(&dir, &mut log, &format!("step {step}, {image:?}"));
        }
        if changed.is_ok() && !disk.stopped() {
            return assert!(step > 30 && file_names(&disk).iter().all(|name| !name.ends_with(".unlisted")));
        }
    }
}

#[test]
fn changes_of_another_program_are_no_loss() {
    let (disk, dir, mut log) = running(&compacted());
    let path = Path::new(DIR).join(".ottla-checks");
    let listing = ottla_commit_log::disk::read_file(&disk, &path).unwrap();
    change(&dir, &mut log).and_then(|()| dir.checkpoint_checks()).unwrap();
    write_file_atomically(&disk, &path, &listing).unwrap();
    let (dir, mut log) = start(&disk.kill(), &compacted(), (7, 2), true);
    assert_undamaged(&dir, &mut log, "after another program");
    assert!(start(&disk.kill(), &compacted(), (1, 2), true).1.needs_repair());
}

#[test]
fn retention_without_a_free_inode_is_no_loss() {
    let (disk, _dir, mut log) = running(&settings());
    disk.inject(SimFault::InodesLeft(0));
    log.increment_log_start(log.segment_sizes()[1].0);
    assert_eq!(log.apply_retention(NOW).unwrap(), 1);
    let (dir, mut log) = start(&disk.kill(), &settings(), (1, 2), true);
    assert_undamaged(&dir, &mut log, "without a marker");
}

#[test]
fn lost_end_rejects_writes_across_restarts_until_the_file_is_restored() {
    let (disk, _dir, mut log) = running(&settings());
    let try_write = |log: &mut Log| {
        log.stage(ValidBatch::trusted(batch(1, 3, NOW.0)), LeaderEpoch(2), CLIENT, NOW)
            .map(|it| it.base_offset)
    };
    log.close_segments_below(log.log_end_offset(), NOW).unwrap();
    (0..3).for_each(|_| drop(try_write(&mut log)));
    let (end, name) =
        (log.write_staged().unwrap().log_end_offset, segment_name(&log, log.segment_sizes().len() - 1));
    let (bytes, mut disk) = (read(&disk, &name), disk.kill());
    disk.remove_file(&path_of(&name)).unwrap();
    for id in 2..5 {
        let (dir, mut log) = start(&disk, &settings(), (id - 1, id), id != 4);
        assert_eq!((proofs(&log), try_write(&mut log).is_ok()), (vec![Proof::OpenEndedLoss], false));
        if id == 3 {
            stop(&dir, log);
        }
        disk = disk.kill();
    }
    write(&disk, &name, &bytes);
    let (_dir, mut log) = start(&disk, &settings(), (4, 5), true);
    assert_eq!((proofs(&log), try_write(&mut log).unwrap()), (vec![], end));
}

#[test]
fn open_transaction_is_rebuilt_if_all_snapshots_are_missing() {
    let (disk, dir, mut log) = running(&settings());
    let first = stage(&mut log, producer_batch(9, 0, 0, 1, true), 2, CLIENT).base_offset;
    settle(&dir, &mut log);
    stop(&dir, log);
    file_names(&disk)
        .iter()
        .filter(|name| name.contains(".snapshot"))
        .for_each(|name| disk.remove_file(&path_of(name)).unwrap());
    let (dir, log) = start(&disk, &settings(), (1, 2), false);
    assert_eq!((log.last_stable_offset(), dir.findings().rebuilds()), (first, 1));
}

#[test]
fn cleaner_offset_counts_only_with_its_checksum() {
    let (disk, dir, _log) = running(&compacted());
    dir.set_cleaner_offset(&tp(), Offset(7)).unwrap();
    let loaded = || start(&disk.kill(), &compacted(), (1, 2), true).0.cleaner_offset(&tp());
    assert_eq!(loaded(), Some(Offset(7)));
    write_file_atomically(&disk, &Path::new(DIR).join("cleaner-offset-checkpoint"), b"0\n1\nt 0 17\n")
        .unwrap();
    assert_eq!(loaded(), None);
}

#[test]
fn log_that_has_lost_its_segments_loses_its_cleaner_offset() {
    let (disk, dir, _log) = running(&compacted());
    dir.set_cleaner_offset(&tp(), Offset(7)).unwrap();
    let (disk, path) = (disk.kill(), Path::new(DIR).join(tp().to_string()));
    for file in disk.list(&path).unwrap().iter().filter(|it| it.name != "partition.metadata") {
        disk.remove_file(&path.join(&file.name)).unwrap();
    }
    let dir = open_dir(disk, DIR);
    dir.begin_run(Run { id: 2, previous_id: Some(1), has_claim: true });
    let logs = dir.load_all(1, &|_, _| Disposition::Load(compacted()), NOW).unwrap().logs;
    assert_eq!((logs[0].log_end_offset(), dir.cleaner_offset(&tp())), (Offset(0), Some(Offset(0))));
}

#[test]
fn committed_records_are_kept_aside_also_on_a_nearly_full_disk() {
    let (disk, _dir, mut log) = running(&settings());
    let removed: Vec<u8> = read_all(&log, Offset(3), 1).into_iter().flat_map(|it| it.bytes).collect();
    log.set_aside_from(Offset(3), NOW).unwrap();
    assert_eq!(log.log_end_offset(), Offset(3));
    let disk = disk.crash(CrashImage::LoseUnsynced);
    let (dir, _log) = start(&disk, &settings(), (1, 2), false);
    dir.release_kept_files().unwrap();
    let kept = dir
        .kept_files()
        .into_iter()
        .flat_map(|it| ottla_commit_log::disk::read_file(&disk, &it.path).unwrap());
    assert_eq!(Vec::from_iter(kept), removed);
    let count = dir.kept_files().len();
    disk.inject(SimFault::Full(disk.used_bytes() + 10));
    dir.release_kept_files().unwrap();
    assert_eq!(dir.kept_files().len(), count);
}

#[test]
fn log_stays_unchanged_until_there_is_room_to_keep_its_records_aside() {
    let (disk, dir, mut log) = running(&settings());
    let (end, files) = (log.log_end_offset(), file_names(&disk));
    disk.inject(SimFault::Full(disk.used_bytes() + 10));
    assert!(log.set_aside_from(Offset(3), NOW).unwrap_err().is_full());
    assert_eq!((log.is_offline(), log.log_end_offset(), file_names(&disk)), (false, end, files));
    disk.inject(SimFault::Full(disk.used_bytes() * 2));
    log.set_aside_from(Offset(3), NOW).unwrap();
    assert!(dir.kept_files().iter().all(|it| it.bytes > 0) && log.log_end_offset() == Offset(3));
}

#[test]
fn replacement_stays_one_across_restarts_until_it_follows_or_its_files_are_restored() {
    let (old, dir, log) = running(&settings());
    let topic_id = log.topic_id().unwrap();
    stop(&dir, log);
    for is_restored in [false, true] {
        let disk = SimDisk::new();
        open_dir(disk.clone(), DIR).create_replacements(&[(tp(), topic_id)]).unwrap();
        let restart = |disk: &SimDisk, id| {
            let disk = disk.crash(CrashImage::LoseUnsynced);
            let dir = open_dir(disk.clone(), DIR);
            dir.begin_run(Run { id, previous_id: Some(id - 1), has_claim: false });
            (load_dir(&dir, &settings()).logs.pop().unwrap(), disk)
        };
        let (log, disk) = restart(&restart(&disk, 2).1, 3);
        assert!(log.is_replacement());
        match is_restored {
            true => file_names(&old).iter().for_each(|name| write(&disk, name, &read(&old, name))),
            false => log.forget_lost_end().unwrap(),
        }
        disk.sync_all(Path::new(DIR)).unwrap();
        assert!(!restart(&disk, 4).0.is_replacement());
    }
}

#[test]
fn kept_records_outlast_a_move_to_another_directory() {
    let (disk, dir, mut log) = running(&settings());
    log.set_aside_from(Offset(3), NOW).unwrap();
    let kept = |dir: &LogDir| {
        BTreeSet::from_iter(dir.kept_files().into_iter().map(|it| format!("{:?} {}", it.records, it.bytes)))
    };
    let before = kept(&dir);
    dir.detach_kept_files(&tp()).unwrap();
    dir.remove_dir(&dir.delete_log(log).unwrap()).unwrap();
    let dir = open_dir(disk.kill(), DIR);
    load_dir(&dir, &settings());
    assert!(!before.is_empty() && kept(&dir) == before);
}

#[test]
fn replica_that_leads_without_its_committed_end_does_not_use_those_offsets_again() {
    let (mut disk, dir, log) = running(&settings());
    let (last, end) = (log.segment_sizes().last().unwrap().0, log.log_end_offset());
    stop(&dir, log);
    disk.remove_file(&path_of(&format!("{:020}.log", last.0))).unwrap();
    disk.sync_all(Path::new(DIR)).unwrap();
    // It restarts once before its election, and once after it.
    for id in 2..5 {
        disk = disk.crash(CrashImage::LoseUnsynced);
        let dir = open_dir(disk.clone(), DIR);
        dir.begin_run(Run { id, previous_id: Some(id - 1), has_claim: false });
        let mut log = load_dir(&dir, &settings()).logs.pop().unwrap();
        if id == 3 {
            log.continue_after_lost_end(NOW).unwrap();
        }
        assert_eq!(
            (log.log_end_offset(), proofs(&log)),
            if id == 2 { (last, vec![]) } else { (end, vec![Proof::Loss]) }
        );
    }
}

/// Returns a disk on which [`running`] has been replaced by a lost log, and the files that the log had.
fn replaced() -> (SimDisk, Vec<(String, Vec<u8>)>) {
    let (old, dir, log) = running(&settings());
    let topic_id = log.topic_id().unwrap();
    stop(&dir, log);
    let disk = SimDisk::new();
    open_dir(disk.clone(), DIR).replace_unlisted_logs(&[(tp(), topic_id, Offset(1))], NOW).unwrap();
    (disk, file_names(&old).into_iter().map(|name| (name.clone(), read(&old, &name))).collect())
}

#[test]
fn retention_does_not_end_a_loss_of_unknown_length() {
    let config = LogConfig { retention_ms: 1, retention_bytes: 0, ..settings() };
    let (_dir, mut log) = start(&replaced().0, &config, (1, 2), false);
    log.set_high_watermark(log.log_end_offset());
    assert_eq!(log.apply_retention(ottla_model::Millis::MAX).unwrap(), 0);
    assert_eq!(proofs(&log), [Proof::OpenEndedLoss]);
}

#[test]
fn files_that_are_restored_over_a_lost_log_take_its_place() {
    let intact = running(&settings()).2;
    for first in [Offset::ZERO, intact.segment_sizes()[1].0] {
        let (disk, files) = replaced();
        let (dir, log) = start(&disk, &settings(), (1, 2), false);
        stop(&dir, log);
        let restored = files.iter().filter(|(name, _)| **name >= *format!("{:020}", first.0));
        restored.for_each(|(name, bytes)| write(&disk, name, bytes));
        let (_dir, log) = start(&disk, &settings(), (2, 3), false);
        assert_eq!((proofs(&log), log.log_start_offset()), (vec![], first));
        assert_eq!(log.segment_sizes(), intact.segment_sizes()[usize::from(first.0 > 0)..]);
    }
}

#[test]
fn replica_that_leads_with_an_emptied_log_leaves_a_note_of_its_offsets() {
    let (disk, dir, log) = running(&settings());
    let end = log.log_end_offset();
    stop(&dir, log);
    file_names(&disk)
        .iter()
        .filter(|it| it.starts_with('0'))
        .for_each(|it| disk.remove_file(&path_of(it)).unwrap());
    let dir = open_dir(disk.kill(), DIR);
    dir.begin_run(Run { id: 2, previous_id: Some(1), has_claim: false });
    let mut log = load_dir(&dir, &settings()).logs.pop().unwrap();
    log.continue_after_lost_end(NOW).unwrap();
    let noted = Vec::from_iter(dir.kept_files().into_iter().map(|it| it.records));
    assert_eq!((log.log_end_offset(), noted), (Offset::ZERO, vec![Some((tp(), Offset::ZERO..end))]));
}

/// Stops [`running`] cleanly, and deletes one `.log` file. Returns the name and the bytes of that file.
pub(super) fn without_segment(index: usize, config: &LogConfig) -> (SimDisk, String, Vec<u8>) {
    let (disk, dir, log) = running(config);
    let name = segment_name(&log, index.min(log.segment_sizes().len() - 1));
    stop(&dir, log);
    let bytes = read(&disk, &name);
    disk.remove_file(&path_of(&name)).unwrap();
    (disk, name, bytes)
}

#[test]
fn listing_stays_exact_if_a_start_ends_before_it_loads_the_directory() {
    let (disk, _dir, log) = running(&settings());
    let disk = disk.kill();
    let dir = open_dir(disk.clone(), DIR);
    dir.begin_run(Run { id: 2, previous_id: Some(1), has_claim: true });
    dir.continue_listing().unwrap();
    let disk = disk.kill();
    disk.remove_file(&path_of(&segment_name(&log, 0))).unwrap();
    let (_dir, log) = start(&disk, &settings(), (2, 3), false);
    assert_eq!((log.log_start_offset(), log.needs_repair()), (Offset::ZERO, true));
}

#[test]
fn gap_expires_only_with_the_segment_after_it() {
    let config = LogConfig { retention_ms: 1000, segment_bytes: 100, segment_ms: i64::MAX, ..settings() };
    let (disk, dir, mut log) = new_log(&config);
    let later = NOW + 86_400_000_000_000;
    for timestamp in [NOW, later, later, later] {
        stage(&mut log, batch(1, 3, timestamp.0), 0, CLIENT);
    }
    settle(&dir, &mut log);
    let name = segment_name(&log, 1);
    stop(&dir, log);
    disk.remove_file(&path_of(&name)).unwrap();
    let (_dir, mut log) = start(&disk, &config, (1, 2), false);
    assert_eq!((log.apply_retention(later).unwrap(), proofs(&log)), (0, vec![Proof::Loss]));
    assert_eq!(log.apply_retention(later + 1001).unwrap(), 3);
}

#[test]
fn restored_segment_hides_its_aborted_records() {
    let intact = running(&settings()).2;
    for index in 0..intact.segment_sizes().len() {
        let (disk, name, bytes) = without_segment(index, &settings());
        let (dir, mut log) = start(&disk, &settings(), (1, 2), false);
        if index == 0 {
            confirm_gaps(&dir, &mut log);
        }
        stop(&dir, log);
        write(&disk, &name, &bytes);
        let (_dir, mut log) = start(&disk, &settings(), (2, 3), false);
        log.set_high_watermark(log.log_end_offset());
        assert_eq!(committed(&log), committed(&intact), "{name}");
    }
}

#[test]
fn lost_segment_commits_no_aborted_record_and_keeps_all_outcomes_if_only_its_log_file_is_missing() {
    for (segment_bytes, has_indexes) in [(220, true), (300, true), (450, true), (220, false), (300, false)] {
        let config = LogConfig { segment_bytes, ..settings() };
        let intact = running(&config).2;
        let count = intact.segment_sizes().len();
        for index in 1..count {
            let disk = without_segment(index, &config).0;
            if !has_indexes {
                // A missing index makes the start recover the segments.
                let indexes = file_names(&disk).into_iter().filter(|it| it.ends_with(".index"));
                indexes.for_each(|it| disk.remove_file(&path_of(&it)).unwrap());
            }
            let (dir, mut log) = start(&disk, &config, (1, 2), false);
            give_up(&dir, &mut log).unwrap();
            log.set_high_watermark(log.log_end_offset());
            let end = intact.segment_sizes()[index].0;
            let [found, expected] = [&log, &intact].map(|log| {
                BTreeSet::from_iter(
                    committed(log).iter().map(|it| it.header.base_offset).filter(|it| *it < end),
                )
            });
            let is_exact = has_indexes && index + 1 < count;
            assert!(
                found.is_subset(&expected) && (found == expected || !is_exact),
                "segment {index} of {segment_bytes} bytes: {found:?} instead of {expected:?}"
            );
        }
    }
}

#[test]
fn search_by_time_fails_at_a_lost_end() {
    let (_dir, log) = start(&without_segment(usize::MAX, &settings()).0, &settings(), (1, 2), false);
    assert!(matches!(log.offset_for_timestamp(NOW + 12), Err(StorageError::Damaged { .. })));
}

#[test]
fn missing_first_local_segment_of_a_tiered_log_is_a_loss() {
    let tiering =
        Some(ottla_commit_log::Tiering::Copying { local_retention_ms: -1, local_retention_bytes: -1 });
    let config = LogConfig { tiering, ..settings() };
    let (disk, dir, log) = running(&config);
    let (first, second) = (segment_name(&log, 0), segment_name(&log, 1));
    stop(&dir, log);
    // The first segment stands for those that are only in the tier.
    disk.remove_file(&path_of(&first)).unwrap();
    disk.remove_file(&Path::new(DIR).join(".ottla-checks")).unwrap();
    let (dir, log) = start(&disk, &config, (1, 2), false);
    stop(&dir, log);
    disk.remove_file(&path_of(&second)).unwrap();
    assert_eq!(proofs(&start(&disk, &config, (2, 3), false).1), [Proof::Loss]);
}

#[test]
fn partly_restored_segment_commits_no_aborted_record() {
    let config = LogConfig { segment_bytes: 300, ..settings() };
    let intact = running(&config).2;
    let offsets = |log: &Log| BTreeSet::from_iter(committed(log).iter().map(|it| it.header.base_offset));
    for index in 1..intact.segment_sizes().len() - 1 {
        let first = read_all(&intact, intact.segment_sizes()[index].0, 1).remove(0);
        let (disk, name, _) = without_segment(index, &config);
        let (dir, log) = start(&disk, &config, (1, 2), false);
        stop(&dir, log);
        write(&disk, &name, &first.bytes);
        let (dir, mut log) = start(&disk, &config, (2, 3), false);
        give_up(&dir, &mut log).unwrap();
        log.set_high_watermark(log.log_end_offset());
        let end = first.header.last_offset();
        assert!(offsets(&log).range(..=end).all(|it| offsets(&intact).contains(it)), "{name}");
    }
}

#[test]
fn log_that_the_listing_lacks_yet_leaves_a_trace_until_it_is_listed() {
    let (disk, dir, _log) = running(&settings());
    let name = ottla_model::TopicPartition::new("new", 0);
    let _new = dir.create_log(&name, ottla_model::Uuid([7; 16]), settings(), NOW).unwrap();
    let traces = |disk: SimDisk, has_claim| {
        let dir = open_dir(disk, DIR);
        dir.begin_run(Run { id: 2, previous_id: Some(1), has_claim });
        let traces = dir.traces().unwrap();
        (traces.listed.unwrap().contains_key(&name), traces.unlisted.contains(&name))
    };
    assert_eq!(traces(disk.kill(), true), (false, true));
    assert_eq!(traces(disk.kill(), false), (false, false));
    // A start that is interrupted leaves no claim.
    let interrupted = disk.kill();
    traces(interrupted.clone(), true);
    assert_eq!(traces(interrupted.kill(), false), (false, true));
    dir.checkpoint_checks().unwrap();
    assert_eq!(traces(disk.kill(), true), (true, false));
}

#[test]
fn new_log_that_has_been_synced_leaves_a_trace_after_a_power_failure() {
    let (disk, dir, _log) = running(&settings());
    let names = ["synced", "unsynced"].map(|topic| ottla_model::TopicPartition::new(topic, 0));
    let create = |name| dir.create_log(name, ottla_model::Uuid([7; 16]), settings(), NOW).unwrap();
    let (mut synced, _unsynced) = (create(&names[0]), create(&names[1]));
    append(&mut synced, batch(1, 3, NOW.0));
    let outcome = synced.sync_job(ottla_commit_log::SyncKind::Commit).unwrap().run();
    synced.complete_sync(outcome).unwrap();
    let dir = open_dir(disk.crash(CrashImage::LoseUnsynced), DIR);
    dir.begin_run(Run { id: 2, previous_id: Some(1), has_claim: false });
    let unlisted = dir.traces().unwrap().unlisted;
    assert_eq!(names.map(|name| unlisted.contains(&name)), [true, false]);
}

#[test]
fn kept_file_of_a_future_log_is_still_listed_after_its_promotion() {
    let dir = open_dir(SimDisk::new(), DIR);
    let mut future = dir.create_future_log(&tp(), ottla_model::Uuid::ONE, settings(), NOW).unwrap();
    (0..2).for_each(|_| _ = append(&mut future, batch(1, 3, NOW.0)));
    future.set_aside_from(Offset(1), NOW).unwrap();
    dir.promote_future_log(&mut future).unwrap();
    let records = Vec::from_iter(dir.kept_files().into_iter().map(|it| it.records));
    assert_eq!(records, [Some((tp(), Offset(1)..Offset(2)))]);
}

/// Kills a replica before it has stored that epoch 3 begins at offset 21. Flips a bit in each of these `bytes` of the
/// batch at `offset`, and returns the recovered log.
fn recover_epoch_past_damage(offset: i64, bytes: &[u64]) -> (LogDir, Log) {
    let (disk, _dir, mut log) = running(&settings());
    log.close_segments_below(log.log_end_offset(), NOW).unwrap();
    log.become_leader(LeaderEpoch(3));
    for _ in 0..3 {
        stage(&mut log, batch(1, 3, NOW.0), 3, CLIENT);
    }
    log.write_staged().unwrap();
    let ((path, position), disk) = (place_of(&log, offset), disk.kill());
    for byte in bytes {
        disk.damage(&path, SimDamage::Flip { position: position + byte, mask: 2 }).unwrap();
    }
    let dir = open_dir(disk, DIR);
    dir.begin_run(Run { id: 2, previous_id: Some(1), has_claim: true });
    let log = dir.load_all(1, &|_, _| Disposition::Load(settings()), NOW).unwrap().logs.pop().unwrap();
    assert_eq!(ranges(&log), [(DamageKind::Batch, offset, offset)]);
    (dir, log)
}

#[test]
fn epoch_begins_at_its_first_batch_although_that_is_damaged() {
    let (_dir, log) = recover_epoch_past_damage(21, &[63]);
    let diverged = ottla_record::StampedBatch::restamp(batch(1, 4, NOW.0), Offset(21), LeaderEpoch(2));
    assert!(!log.epochs().is_own(&Batch::parse(&diverged.to_bytes()).unwrap().header));
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(2)), Some((LeaderEpoch(2), Offset(21))));
}

#[test]
fn wrong_epoch_of_a_damaged_batch_changes_no_entry() {
    let (_dir, expected) = recover_epoch_past_damage(22, &[63]);
    // A flip in byte 12 raises the epoch, and one in byte 15 lowers it.
    for epoch_byte in [12, 15] {
        let (_dir, log) = recover_epoch_past_damage(22, &[epoch_byte, 63]);
        assert_eq!(log.epochs().entries(), expected.epochs().entries());
    }
}

#[test]
fn rebuilt_epochs_are_right_although_a_segments_last_batch_has_a_raised_one() {
    let (disk, dir, mut log) = running(&settings());
    log.close_segments_below(log.log_end_offset(), NOW).unwrap();
    stage(&mut log, batch(1, 3, NOW.0), 2, CLIENT);
    settle(&dir, &mut log);
    let ((path, position), disk) = (place_of(&log, 20), disk.kill());
    disk.damage(&path, SimDamage::Flip { position: position + 12, mask: 2 }).unwrap();
    disk.remove_file(&path_of("leader-epoch-checkpoint")).unwrap();

    let (_dir, restarted) = start(&disk, &settings(), (1, 2), true);
    assert_eq!(restarted.epochs().entries(), log.epochs().entries());
}
