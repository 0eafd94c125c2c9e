//! Producers whose batches may be in a range that the producer state lacks.

use ottla_commit_log::{Disk, RepairState, RepairStatus, Run};
use ottla_model::ErrorCode;
use ottla_record::ValidBatch;

use super::exact_listing::running;
use super::*;

/// Returns whether the batch is a duplicate.
fn send(log: &mut Log, producer: i64, sequence: i32) -> Result<bool, ErrorCode> {
    let batch = ValidBatch::trusted(producer_batch(producer, 0, sequence, 1, false));
    let staged = log.stage(batch, LeaderEpoch(2), CLIENT, NOW).map_err(|error| error.error_code())?;
    log.write_staged().unwrap();
    Ok(staged.duplicate)
}

/// Returns a log that has rebuilt its producers without the second batch of producer 7 and the only one of producer 8.
/// Producer 9 has a batch after those. Also returns the original batches.
fn damaged() -> (LogDir, Log, Vec<Batch>) {
    let (disk, dir, mut log) = transactional_log(&settings());
    let first = log.log_end_offset().0;
    for (producer, sequence) in [(7, 0), (7, 1), (8, 0), (9, 0)] {
        assert_eq!(send(&mut log, producer, sequence), Ok(false));
    }
    settle(&dir, &mut log);
    let original = all(&log);
    flip_records(&disk, &log, &[first + 1, first + 2]);
    stop(&dir, log);
    let snapshots = file_names(&disk).into_iter().filter(|it| it.contains("snapshot"));
    snapshots.for_each(|name| disk.remove_file(&path_of(&name)).unwrap());
    let (_, dir, log) = restart(&disk, &settings());
    (dir, log, original)
}

#[test]
fn retry_of_a_damaged_batch_waits_for_the_repair_and_is_then_a_duplicate() {
    let (dir, mut log, original) = damaged();
    assert_eq!(send(&mut log, 7, 1), Err(ErrorCode::KafkaStorageError));
    assert_eq!(send(&mut log, 8, 0), Err(ErrorCode::KafkaStorageError));
    repair_from(&dir, &mut log, &original).unwrap();
    assert_eq!(
        [send(&mut log, 7, 1), send(&mut log, 8, 0), send(&mut log, 7, 2)],
        [Ok(true), Ok(true), Ok(false)]
    );
}

#[test]
fn damage_delays_no_batch_that_cannot_repeat_a_damaged_one() {
    let (_dir, mut log, _) = damaged();
    assert_eq!([send(&mut log, 9, 1), send(&mut log, 7, 0)], [Ok(false), Ok(true)]);
    stage(&mut log, batch(1, 3, NOW.0), 2, CLIENT);
}

#[test]
fn damage_that_the_producer_state_covers_delays_no_producer() {
    let (disk, _dir, mut log) = transactional_log(&settings());
    flip_records(&disk, &log, &[2]);
    scrub(&log);
    assert_eq!((log.needs_repair(), send(&mut log, 7, 0)), (true, Ok(false)));
}

#[test]
fn lost_range_delays_no_producer() {
    let (_dir, mut log, _) = damaged();
    let segment = log.damage().remove(0);
    let lost = RepairStatus { state: RepairState::Lost, ..RepairStatus::default() };
    log.set_repair_status(segment.base_offset, &segment.ranges[0], lost);
    assert_eq!(send(&mut log, 6, 0), Ok(false));
}

#[test]
fn retry_of_a_batch_in_the_lost_end_of_a_new_leader_waits_for_the_repair() {
    let (disk, dir, mut log) = running(&settings());
    let last = log.close_segments_below(log.log_end_offset(), NOW).unwrap();
    assert_eq!(send(&mut log, 7, 0), Ok(false));
    settle(&dir, &mut log);
    let original = all(&log);
    stop(&dir, log);
    disk.remove_file(&path_of(&format!("{:020}.log", last.0))).unwrap();
    let dir = open_dir(disk.kill(), DIR);
    dir.begin_run(Run { id: 2, previous_id: Some(1), has_claim: false });
    let mut log = load_dir(&dir, &settings()).logs.pop().unwrap();
    log.continue_after_lost_end(NOW).unwrap();
    assert_eq!(send(&mut log, 7, 0), Err(ErrorCode::KafkaStorageError));
    repair_from(&dir, &mut log, &original).unwrap();
    assert_eq!(send(&mut log, 7, 0), Ok(true));
}
