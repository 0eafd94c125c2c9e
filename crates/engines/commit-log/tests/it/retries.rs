//! Retries of pipelined batches, after the producer state was loaded from a snapshot.

use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::names::{SNAPSHOT, parse_offset_file};
use ottla_commit_log::producer_state::decode_snapshot;
use ottla_commit_log::{CleanerLimits, Disk, Log, LogConfig, LogDir, SimDisk};
use ottla_model::{LeaderEpoch, Offset};
use ottla_record::ValidBatch;

use crate::support::*;

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const TEN_MINUTES_MS: i64 = 600_000;

fn small() -> LogConfig {
    LogConfig { segment_bytes: 2000, index_interval_bytes: 200, retention_ms: -1, ..config() }
}

/// Returns a log in which producer 1 wrote the sequences 0 to 7, each followed by `others` batches without a producer,
/// and the offsets of those eight batches.
fn pipelined(config: &LogConfig, others: usize) -> (SimDisk, LogDir, Log, Vec<Offset>) {
    let (disk, dir, mut log) = new_log(config);
    let mut offsets = Vec::new();
    for sequence in 0..8 {
        offsets.push(append(&mut log, producer_batch(1, 0, sequence, 1, false)).base_offset);
        (0..others).for_each(|_| _ = append(&mut log, batch(1, 20, NOW.0)));
    }
    log.set_high_watermark(log.log_end_offset());
    (disk, dir, log, offsets)
}

fn error_code(log: &mut Log, epoch: i16, sequence: i32) -> i16 {
    let batch = ValidBatch::trusted(producer_batch(1, epoch, sequence, 1, false));
    log.stage(batch, LeaderEpoch(0), CLIENT, NOW).unwrap_err().error_code().code()
}

/// Asserts that the log recognises exactly the last five of the batches at `offsets`, and accepts the next one.
fn assert_last_five_are_recognised(log: &mut Log, offsets: &[Offset]) {
    let count = offsets.len() as i32;
    for sequence in count - 5..count {
        let retry = append(log, producer_batch(1, 0, sequence, 1, false));
        assert_eq!((retry.duplicate, retry.base_offset), (true, offsets[sequence as usize]));
    }
    assert_eq!(error_code(log, 0, count - 6), OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert!(!append(log, producer_batch(1, 0, count, 1, false)).duplicate);
}

/// Returns the offsets of the snapshots that Apache Kafka would find.
fn snapshots(disk: &SimDisk) -> Vec<Offset> {
    file_names(disk).iter().filter_map(|name| parse_offset_file(name, SNAPSHOT)).collect()
}

#[test]
fn retries_are_recognised_after_a_clean_shutdown() {
    for others in [0, 3, 100] {
        let (disk, dir, log, offsets) = pipelined(&small(), others);
        stop(&dir, log);
        assert_last_five_are_recognised(&mut restart(&disk, &small()).2, &offsets);
    }
}

#[test]
fn retries_are_recognised_after_a_crash_that_follows_a_checkpoint() {
    for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced] {
        let (disk, dir, mut log, offsets) = pipelined(&small(), 10);
        checkpoint(&dir, &mut log);
        assert_last_five_are_recognised(&mut restart(&disk.crash(image), &small()).2, &offsets);
    }
}

/// Apache Kafka always leaves such a snapshot.
#[test]
fn retries_of_an_idle_producer_are_recognised_with_a_snapshot_at_the_log_end() {
    let (disk, dir, mut log, offsets) = pipelined(&small(), 10);
    (0..500).for_each(|_| _ = append(&mut log, batch(1, 20, NOW.0)));
    let end = log.log_end_offset();
    log.set_high_watermark(end);
    crate::support::maintain(&mut log, &[0, TEN_MINUTES_MS, 2 * TEN_MINUTES_MS]);
    stop(&dir, log);
    assert_eq!(snapshots(&disk).last(), Some(&end));
    assert_last_five_are_recognised(&mut restart(&disk, &small()).2, &offsets);
}

#[test]
fn retries_are_recognised_after_a_truncation() {
    let (_disk, _dir, mut log, offsets) = pipelined(&small(), 30);
    log.truncate_to(offsets[7], NOW).unwrap();
    assert_last_five_are_recognised(&mut log, &offsets[..7]);
}

#[test]
fn retries_are_recognised_in_a_copy_that_was_interrupted_by_a_restart() {
    let (_disk, _dir, source, offsets) = pipelined(&small(), 10);
    let mut batches = read_all(&source.view(), Offset(0), 1 << 20);
    let rest = batches.split_off(offsets[7].0 as usize);
    let (disk, dir, mut copy) = new_log(&small());
    copy.append_as_follower(batches, NOW).unwrap();
    stop(&dir, copy);
    let mut copy = restart(&disk, &small()).2;
    copy.append_as_follower(rest, NOW).unwrap();
    assert_last_five_are_recognised(&mut copy, &offsets);
}

#[test]
fn retries_are_recognised_after_compaction_and_a_restart() {
    let config = LogConfig { cleanup_compact: true, min_cleanable_dirty_ratio: 0.01, ..small() };
    let (disk, dir, mut log, offsets) = pipelined(&config, 30);
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ()).unwrap();
    while let Some(group) = cleaning.next_group(&mut |_| ()).unwrap() {
        assert!(log.put_cleaned(group).unwrap());
    }
    let first = read_all(&log.view(), Offset(0), 1000)[0].header;
    assert_eq!((first.base_offset, first.record_count), (offsets[3], 0));
    stop(&dir, log);
    assert_last_five_are_recognised(&mut restart(&disk, &config).2, &offsets);
}

/// A log accepts any first sequence, so a lower one is not necessarily a duplicate.
#[test]
fn earlier_sequence_that_was_never_appended_in_this_epoch_is_rejected() {
    let (disk, dir, mut log) = new_log(&small());
    append(&mut log, producer_batch(2, 0, 4, 1, false));
    append(&mut log, producer_batch(1, 0, 5, 1, false));
    stop(&dir, log);
    let (disk, dir, mut log) = restart(&disk, &small());
    assert_eq!(error_code(&mut log, 0, 4), OUT_OF_ORDER_SEQUENCE_NUMBER);
    append(&mut log, producer_batch(1, 1, 0, 8, false));
    stop(&dir, log);
    assert_eq!(error_code(&mut restart(&disk, &small()).2, 1, 5), OUT_OF_ORDER_SEQUENCE_NUMBER);
}

#[test]
fn retries_are_recognised_across_the_sequence_wrap() {
    let (disk, dir, mut log) = new_log(&small());
    for sequence in [i32::MAX - 1, i32::MAX, 0, 1] {
        append(&mut log, producer_batch(1, 0, sequence, 1, false));
    }
    stop(&dir, log);
    let retry = append(&mut restart(&disk, &small()).2, producer_batch(1, 0, i32::MAX - 1, 1, false));
    assert_eq!((retry.duplicate, retry.base_offset), (true, Offset(0)));
}

#[test]
fn clean_shutdown_leaves_only_snapshots_before_the_batches_that_may_be_retried() {
    for others in [0, 30] {
        let (mut disk, mut dir, mut log, offsets) = pipelined(&small(), others);
        // The second shutdown knows only the last batch of the producer.
        for _ in 0..2 {
            stop(&dir, log);
            disk = disk.crash(CrashImage::LoseUnsynced);
            let newest = *snapshots(&disk).last().expect("Apache Kafka replays nothing without a snapshot");
            assert!(newest <= offsets[3] && (others == 0 || newest > offsets[2]), "{newest} {offsets:?}");
            let bytes = read(&disk, &ottla_commit_log::names::offset_file(newest, SNAPSHOT));
            assert!(decode_snapshot(&bytes).unwrap().iter().all(|entry| entry.last_offset < newest.0));
            (disk, dir, log) = restart(&disk, &small());
            assert_eq!(snapshots(&disk).last(), Some(&log.log_end_offset()), "Ottla replays nothing");
        }
    }
}

#[test]
fn checkpoint_snapshot_before_the_retriable_batches_is_kept_for_apache_kafka() {
    let (disk, dir, mut log, _) = pipelined(&config(), 0);
    checkpoint(&dir, &mut log);
    (8..20).for_each(|sequence| _ = append(&mut log, producer_batch(1, 0, sequence, 1, false)));
    checkpoint(&dir, &mut log);
    stop(&dir, log);
    assert_eq!(snapshots(&disk), [Offset(0), Offset(8)]);
}

#[test]
fn uncommitted_batches_may_be_retried_at_any_age() {
    let (disk, dir, mut log, offsets) = pipelined(&config(), 0);
    log.set_high_watermark(offsets[5]);
    crate::support::maintain(&mut log, &[0, TEN_MINUTES_MS, 2 * TEN_MINUTES_MS]);
    stop(&dir, log);
    assert_eq!(snapshots(&disk), [Offset(0)]);
}

#[test]
fn snapshot_that_apache_kafka_was_about_to_delete_is_not_loaded() {
    let (disk, dir, mut log) = new_log(&small());
    append(&mut log, producer_batch(1, 0, 0, 3, false));
    stop(&dir, log);
    let empty = ottla_commit_log::producer_state::encode_snapshot(&[]);
    for offset in [2, 3, 9] {
        write(&disk, &format!("{offset:020}.snapshot.deleted"), &empty);
    }
    let (disk, _dir, log) = restart(&disk, &small());
    assert_eq!((snapshots(&disk), log.producers().len()), (vec![Offset(3)], 1));
    assert!(disk.list(log.path()).unwrap().iter().all(|file| !file.name.ends_with(".deleted")));
}
