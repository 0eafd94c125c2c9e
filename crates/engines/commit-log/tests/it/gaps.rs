//! Gaps between segments: left by operators, by compaction or by a power failure.

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{CleanerLimits, Disk, Log, LogConfig, LogDir, SimDisk};
use ottla_model::{LeaderEpoch, Offset};

use crate::support::*;

const SECOND_SEGMENT: &str = "00000000000000000010.log";

/// Returns a config with which a segment holds ten batches of [`four_segments`].
fn ten_per_segment() -> LogConfig {
    let batch_bytes = producer_batch(1, 0, 0, 1, false).bytes.len() as u32;
    LogConfig { segment_bytes: 10 * batch_bytes, index_interval_bytes: 150, retention_ms: -1, ..config() }
}

/// Returns a log with the offsets 0 to 39, none of them synced.
fn four_segments() -> (SimDisk, LogDir, Log) {
    let (disk, dir, mut log) = new_log(&ten_per_segment());
    (0..40).for_each(|sequence| _ = append(&mut log, producer_batch(1, 0, sequence, 1, false)));
    (disk, dir, log)
}

/// Removes the offsets 15 to 19.
fn lose_tail(disk: &SimDisk) {
    let bytes = read(disk, SECOND_SEGMENT);
    write(disk, SECOND_SEGMENT, &bytes[..bytes.len() / 2]);
}

fn markers(disk: &SimDisk) -> Vec<String> {
    file_names(disk).into_iter().filter(|name| name.ends_with(".unsynced")).collect()
}

fn base_offsets(log: &Log) -> Vec<i64> {
    offsets(&read_all(&log.view(), Offset(0), 1000)).into_iter().map(|(base, _)| base).collect()
}

#[test]
fn segments_after_a_removed_or_emptied_segment_are_served_once_the_gap_is_confirmed() {
    for is_removed in [true, false] {
        let (disk, _dir, mut log) = four_segments();
        // The recovery point is not written.
        log.close().unwrap();
        match is_removed {
            true => disk.remove_file(&path_of(SECOND_SEGMENT)).unwrap(),
            false => write(&disk, SECOND_SEGMENT, &[]),
        }
        let (_, dir, mut log) = restart(&disk, &ten_per_segment());
        assert_eq!((log.unconfirmed_gap(), log.lost_tail()), (Some(Offset(10)), None));
        log.become_leader(LeaderEpoch(0));
        assert_eq!(log.unconfirmed_gap(), None);
        assert!(log.read_bytes(Offset(10), Offset::MAX, 1).unwrap_err().awaits_repair());
        crate::damage::confirm_gaps(&dir, &mut log);
        assert_eq!(base_offsets(&log), (0..10).chain(20..40).collect::<Vec<_>>());
        assert_eq!(append(&mut log, batch(1, 1, 0)).base_offset, Offset(40));
    }
}

#[test]
fn segment_that_is_shorter_than_at_its_roll_has_a_lost_tail() {
    let (disk, dir, mut log) = four_segments();
    log.set_high_watermark(Offset(40));
    dir.checkpoint_high_watermarks().unwrap();
    lose_tail(&disk);
    let (disk, _dir, mut log) = restart(&disk, &ten_per_segment());
    assert_eq!((log.lost_tail(), log.log_end_offset()), (Some(Offset(15)), Offset(40)));
    assert_eq!(log.fetch_position(), (Offset(15), LeaderEpoch(0)));
    assert_eq!(log.high_watermark(), Offset(15), "consumers do not read across the gap");
    log.truncate_to(Offset(15), NOW).unwrap();
    assert_eq!((log.unconfirmed_gap(), log.lost_tail(), markers(&disk).len()), (None, None, 1));
    assert!(!append(&mut log, producer_batch(1, 0, 15, 1, false)).duplicate);
}

#[test]
fn unconfirmed_gap_survives_checkpoints_and_restarts() {
    for has_markers in [true, false] {
        let (disk, _dir, _log) = four_segments();
        lose_tail(&disk);
        if !has_markers {
            markers(&disk).iter().for_each(|name| disk.remove_file(&path_of(name)).unwrap());
        }
        let (disk, dir, mut log) = restart(&disk, &ten_per_segment());
        checkpoint(&dir, &mut log);
        let (disk, dir, log) = restart(&disk.crash(CrashImage::LoseUnsynced), &ten_per_segment());
        stop(&dir, log);
        let (disk, dir, mut log) = restart(&disk, &ten_per_segment());
        assert_eq!((log.unconfirmed_gap(), log.lost_tail()), (Some(Offset(15)), None));
        log.become_leader(LeaderEpoch(1));
        stop(&dir, log);
        assert_eq!(restart(&disk, &ten_per_segment()).2.unconfirmed_gap(), None);
    }
}

#[test]
fn sync_removes_the_markers_and_confirms_earlier_gaps() {
    let (disk, dir, mut log) = four_segments();
    assert_eq!(markers(&disk).len(), 3);
    checkpoint(&dir, &mut log);
    assert_eq!(markers(&disk).len(), 0);
    disk.remove_file(&path_of(SECOND_SEGMENT)).unwrap();
    assert_eq!(restart(&disk, &ten_per_segment()).2.unconfirmed_gap(), None);
}

/// Apache Kafka has run on the directory in the meantime, and has compacted the segment.
#[test]
fn marker_of_a_segment_before_the_recovery_point_proves_nothing() {
    let (disk, dir, mut log) = four_segments();
    let stale = markers(&disk);
    checkpoint(&dir, &mut log);
    stale.iter().for_each(|name| write(&disk, name, &[]));
    lose_tail(&disk);
    let (disk, dir, log) = restart(&disk, &ten_per_segment());
    assert_eq!((log.unconfirmed_gap(), log.lost_tail()), (None, None));
    stop(&dir, log);
    assert_eq!(markers(&disk).len(), 0);
}

#[test]
fn compaction_of_an_unsynced_segment_is_never_taken_for_a_lost_tail() {
    let config = LogConfig { cleanup_compact: true, ..ten_per_segment() };
    for operations in 0.. {
        let (disk, _dir, mut log) = four_segments();
        log.set_config(config.clone());
        log.set_high_watermark(Offset(40));
        let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
        let mut cleaning =
            log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ()).unwrap();
        let group = cleaning.next_group(&mut |_| ()).unwrap().unwrap();
        disk.inject(SimFault::StopAt(disk.operations() + operations));
        let swapped = log.put_cleaned(group);
        let log = restart(&disk, &config).2;
        assert_eq!((log.lost_tail(), log.log_end_offset()), (None, Offset(40)), "{operations}");
        if swapped.is_ok() {
            assert_eq!(base_offsets(&log)[0], 10);
            return;
        }
    }
}

#[test]
fn election_counts_the_batches_after_a_gap_only_if_compaction_explains_it() {
    for (cleanup_compact, end) in [(true, 40), (false, 10)] {
        let (disk, _dir, _log) = four_segments();
        disk.remove_file(&path_of(SECOND_SEGMENT)).unwrap();
        let log = restart(&disk, &LogConfig { cleanup_compact, ..ten_per_segment() }).2;
        assert_eq!((log.unconfirmed_gap(), log.end_for_election()), (Some(Offset(10)), Offset(end)));
    }
}

/// A power failure undid the truncation of a segment, but kept the segment that was created after it.
#[test]
fn segments_that_overlap_an_earlier_one_are_deleted() {
    let (disk, _dir, mut log) = four_segments();
    let before = read(&disk, SECOND_SEGMENT);
    log.truncate_to(Offset(15), NOW).unwrap();
    append(&mut log, batch(1, 500, 0));
    assert_eq!(log.segment_count(), 3);
    write(&disk, SECOND_SEGMENT, &before);
    assert_eq!(base_offsets(&restart(&disk, &ten_per_segment()).2), (0..20).collect::<Vec<_>>());
}

#[test]
fn follower_that_ends_at_its_log_start_offset_takes_the_batch_that_holds_it() {
    let (_disk, _dir, mut leader) = new_log(&config());
    let (_disk, _dir, mut follower) = new_log(&config());
    for log in [&mut leader, &mut follower] {
        append(log, batch(1, 1, NOW.0));
        append(log, batch(4, 1, NOW.0));
        log.set_high_watermark(Offset(5));
    }
    let second = read_all(&leader, Offset(2), 1).remove(0);
    follower.truncate_to(Offset(2), NOW).unwrap();
    assert!(follower.stage_verbatim(second.clone(), NOW).is_err());
    follower.increment_log_start(Offset(2));
    assert_eq!(follower.stage_verbatim(second, NOW).unwrap().last_offset, Offset(4));
}
