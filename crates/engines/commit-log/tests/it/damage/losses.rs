//! Offsets of which no copy is left.

use ottla_commit_log::disk::{Disk, read_file, write_file_atomically};

use ottla_model::ErrorCode;
use ottla_record::ValidBatch;

use super::*;

#[test]
fn any_lost_batches_leave_the_other_records_and_their_outcomes_unchanged() {
    let intact = transactional_log(&settings()).2;
    let (original, expected) = (all(&intact), committed(&intact));
    for lost in (1..4).flat_map(|count| original.windows(count)) {
        let (disk, dir, mut log) = transactional_log(&settings());
        let lost_offsets: Vec<_> = lost.iter().map(|it| it.header.base_offset.0).collect();
        flip_records(&disk, &log, &lost_offsets);
        scrub(&log);
        let losses = give_up(&dir, &mut log).unwrap();
        let span = losses[0].offsets.start..losses[losses.len() - 1].offsets.end;
        assert_eq!(span, lost[0].header.base_offset..lost[lost.len() - 1].header.next_offset());
        let kept: usize = losses.iter().map(|it| read_file(&disk, &it.kept_file).unwrap().len()).sum();
        assert_eq!(kept, lost.iter().map(|it| it.bytes.len()).sum::<usize>());
        let left: Vec<_> = expected.iter().filter(|it| !lost.contains(it)).cloned().collect();
        assert_eq!(offsets(&committed(&log)), offsets(&left), "{span:?}");

        // A new follower derives the transactions and the epochs from the batches alone.
        let (_, follower_dir, mut follower) = new_log(&settings());
        follower.append_as_follower(all(&log), NOW).unwrap();
        settle(&follower_dir, &mut follower);
        assert_eq!(offsets(&committed(&follower)), offsets(&left), "{span:?}");
        assert_eq!(
            (follower.last_stable_offset(), follower.epochs()),
            (intact.log_end_offset(), intact.epochs())
        );
        assert_undamaged(&follower_dir, &mut follower, "follower");
        let (_, dir, mut log) = restart(&disk, &settings());
        assert_undamaged(&dir, &mut log, &format!("{span:?}"));
    }
}

#[test]
fn rewrite_fails_if_it_would_drop_offsets_that_were_not_given_up() {
    for holes in [Holes::None, Holes::Confirmed, Holes::Lost(vec![Offset(2)..Offset(3)])] {
        let (disk, dir, mut log) = transactional_log(&settings());
        flip_records(&disk, &log, &[2, 3]);
        scrub(&log);
        let files = file_names(&disk);
        let patch = |repair: &mut Repair, damage: &Damage| {
            repair.patch(damage, holes.clone());
            Ok(())
        };
        let error = repair_with(&dir, &mut log, patch).unwrap_err();
        assert!(error.to_string().contains("the repair lacks the offsets 2 to 3"), "{error}");
        assert_eq!((file_names(&disk), ranges(&log).len()), (files, 1));
    }
}

#[test]
fn kept_file_is_removed_when_the_log_start_passes_it() {
    let (disk, dir, mut log) = transactional_log(&settings());
    flip_records(&disk, &log, &[9]);
    scrub(&log);
    give_up(&dir, &mut log).unwrap();
    let listed = |dir: &LogDir| Vec::from_iter(dir.kept_files().into_iter().map(|it| it.records));
    assert_eq!(listed(&dir), [Some((tp(), Offset(9)..Offset(10)))]);
    let (disk, dir, mut log) = restart(&disk, &settings());
    assert_eq!(listed(&dir).len(), 1);
    for (log_start, is_kept) in [(9, true), (10, false)] {
        log.delete_records(Offset(log_start)).unwrap();
        dir.release_kept_files().unwrap();
        assert_eq!(file_names(&disk).contains(&"00000000000000000009.damaged".to_owned()), is_kept);
    }
}

#[test]
fn lost_marker_can_be_given_up_without_indexes_and_snapshots() {
    let (disk, dir, log) = transactional_log(&settings());
    let expected = committed(&log);
    flip_records(&disk, &log, &[4]);
    stop(&dir, log);
    let derived =
        file_names(&disk).into_iter().filter(|it| it.ends_with("index") || it.ends_with("snapshot"));
    derived.for_each(|name| disk.remove_file(&path_of(&name)).unwrap());
    let (_, dir, mut log) = restart(&disk, &settings());
    assert_eq!(give_up(&dir, &mut log).unwrap().len(), 1);
    let left = committed(&log);
    assert!(
        left.iter().all(|it| expected.contains(it)) && left.last() == expected.last(),
        "{:?}",
        offsets(&left)
    );
}

#[test]
fn producer_whose_last_batch_is_damaged_may_retry_until_the_repair() {
    let (disk, dir, mut log) = transactional_log(&settings());
    stage(&mut log, producer_batch(9, 0, 0, 1, false), 2, CLIENT);
    let last = stage(&mut log, producer_batch(9, 0, 1, 1, false), 2, CLIENT).base_offset;
    stage(&mut log, batch(1, 3, NOW.0), 2, CLIENT);
    settle(&dir, &mut log);
    let original = all(&log);
    flip_records(&disk, &log, &[last.0]);
    stop(&dir, log);
    let snapshots = file_names(&disk).into_iter().filter(|it| it.ends_with("snapshot"));
    snapshots.for_each(|name| disk.remove_file(&path_of(&name)).unwrap());
    let (_, dir, mut log) = restart(&disk, &settings());
    let code = |log: &mut Log, sequence| {
        let batch = ValidBatch::trusted(producer_batch(9, 0, sequence, 1, false));
        log.stage(batch, LeaderEpoch(2), CLIENT, NOW).err().map(|error| error.error_code())
    };
    assert_eq!(code(&mut log, 2), Some(ErrorCode::KafkaStorageError));
    repair_from(&dir, &mut log, &original).unwrap();
    assert_eq!(code(&mut log, 3), Some(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(code(&mut log, 2), None);
}

#[test]
fn file_that_was_restored_by_a_rename_repairs_its_range() {
    let (disk, dir, mut log) = transactional_log(&settings());
    let (original, path) = (all(&log), place_of(&log, 2).0);
    let backup = read_file(&disk, &path).unwrap();
    flip_records(&disk, &log, &[2]);
    scrub(&log);
    write_file_atomically(&disk, &path, &backup).unwrap();
    let reread = |repair: &mut Repair, damage: &Damage| {
        repair.reopen();
        repair.patch_from_cache(damage).map(drop)
    };
    repair_with(&dir, &mut log, reread).unwrap();
    assert_eq!(all(&log), original);
}
