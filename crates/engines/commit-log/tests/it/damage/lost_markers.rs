//! Transactions whose markers are lost, for example because a power failure has taken the end of a segment, but not the
//! later ones.

use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::{Disk, Outcomes, Proof};

use super::exact_listing::{proofs, running, start};
use super::*;

/// Writes three unsynced segments, and empties the second. It has the abort marker of a transaction that begins in the
/// first if `is_open`, and else in the second. The same producer commits the offset 26 in the third.
fn without_second_segment(is_open: bool) -> SimDisk {
    let (disk, _dir, mut log) = running(&settings());
    let aborted = |sequence| (producer_batch(7, 0, sequence, 1, true), CLIENT);
    let plain = || (batch(1, 3, NOW.0), CLIENT);
    for segment in [
        vec![plain(), if is_open { aborted(0) } else { plain() }],
        vec![aborted(is_open.into()), (marker(7, 0, TransactionResult::Abort), MARKER)],
        vec![
            plain(),
            (producer_batch(7, 1, 0, 1, true), CLIENT),
            (marker(7, 1, TransactionResult::Commit), MARKER),
        ],
    ] {
        log.close_segments_below(log.log_end_offset(), NOW).unwrap();
        segment.into_iter().for_each(|(batch, origin)| _ = stage(&mut log, batch, 2, origin));
        log.write_staged().unwrap();
    }
    let disk = disk.crash(CrashImage::ProcessKilled);
    write(&disk, "00000000000000000023.log", &[]);
    disk
}

fn lead(log: &mut Log) {
    log.become_leader(LeaderEpoch(3));
    log.set_high_watermark(log.log_end_offset());
}

fn visible(log: &Log) -> Vec<i64> {
    committed_from(log, Offset(21)).iter().map(|it| it.header.base_offset.0).collect()
}

#[test]
fn transaction_that_is_open_at_a_lost_tail_is_not_committed_by_a_later_marker() {
    for previous_id in [1, 7] {
        for restarts in [0, 1, 2] {
            let mut disk = without_second_segment(true);
            let (mut dir, mut log) = start(&disk, &settings(), (previous_id, 2), false);
            lead(&mut log);
            if restarts == 2 {
                settle(&dir, &mut log);
            }
            if restarts > 0 {
                disk = disk.kill();
                (dir, log) = start(&disk, &settings(), (2, 3), true);
                lead(&mut log);
            }
            assert_eq!(
                (proofs(&log), visible(&log)),
                (vec![Proof::Loss], vec![]),
                "{previous_id} {restarts}"
            );
            give_up(&dir, &mut log).unwrap();
            assert_eq!((visible(&log), log.log_end_offset()), (vec![21, 25, 26], Offset(28)));
        }
    }
}

#[test]
fn lost_tail_without_an_open_transaction_needs_no_operator() {
    let (dir, mut log) = start(&without_second_segment(false), &settings(), (1, 2), false);
    lead(&mut log);
    scrub(&log);
    assert!(proofs(&log).iter().all(|proof| *proof == Proof::None));
    log.read_bytes(Offset(23), Offset::MAX, 1).unwrap_err();
    confirm_gaps(&dir, &mut log);
    assert_eq!((visible(&log), log.log_end_offset()), (vec![21, 22, 25, 26], Offset(28)));
}

#[test]
fn open_ended_loss_has_room_to_end_every_open_transaction() {
    let (_disk, dir, mut log) = running(&settings());
    let start = log.log_end_offset();
    (7..10).for_each(|producer| _ = stage(&mut log, producer_batch(producer, 0, 0, 1, true), 2, CLIENT));
    settle(&dir, &mut log);
    log.stop_at_unknown_end(NOW).unwrap();
    lead(&mut log);
    give_up(&dir, &mut log).unwrap();
    assert_eq!((log.last_stable_offset(), log.log_end_offset()), (start + 6, start + 6));
}

/// Returns a log that has rebuilt its producers without the damaged marker at offset 2, which ends the first segment
/// and commits offset 1 of producer 8. Producer 7 has a transaction open from offset 0. The second segment has `later`.
fn with_damaged_commit(later: Vec<(Batch, AppendOrigin)>) -> (LogDir, Log) {
    let (disk, dir, mut log) = new_log(&settings());
    (7..9).for_each(|producer| _ = stage(&mut log, producer_batch(producer, 0, 0, 1, true), 0, CLIENT));
    stage(&mut log, marker(8, 0, TransactionResult::Commit), 0, MARKER);
    log.close_segments_below(Offset(3), NOW).unwrap();
    later.into_iter().for_each(|(batch, origin)| _ = stage(&mut log, batch, 0, origin));
    settle(&dir, &mut log);
    flip_records(&disk, &log, &[2]);
    stop(&dir, log);
    let snapshots = file_names(&disk).into_iter().filter(|it| it.ends_with(".snapshot"));
    snapshots.for_each(|name| disk.remove_file(&path_of(&name)).unwrap());
    let (_, dir, log) = restart(&disk, &settings());
    (dir, log)
}

fn patch_as_lost(repair: &mut Repair, damage: &Damage, outcomes: &[(Offset, TransactionResult)]) {
    repair.patch(damage, Holes::Lost(vec![damage.offsets.clone()]));
    repair.set_outcomes(Outcomes::from_iter(outcomes.iter().copied()));
}

/// Returns the producers whose outcomes are in doubt if the damage of the first segment is given up.
fn doubted(log: &Log, outcomes: &[(Offset, TransactionResult)]) -> Vec<i64> {
    let mut repair = log.repair(Offset::ZERO).unwrap();
    let damage = repair.survey().unwrap().remove(0);
    patch_as_lost(&mut repair, &damage, outcomes);
    let rewritten = log.rewrite_job(repair, NOW).unwrap().run().unwrap().unwrap();
    rewritten.doubts().iter().map(|it| it.producer_id.0).collect()
}

/// Gives up all damage, and returns the offsets of the committed batches.
fn committed_after_loss(dir: &LogDir, log: &mut Log, outcomes: &[(Offset, TransactionResult)]) -> Vec<i64> {
    let give_up = |repair: &mut Repair, damage: &Damage| {
        patch_as_lost(repair, damage, outcomes);
        Ok(())
    };
    repair_with(dir, log, give_up).unwrap();
    log.set_high_watermark(log.log_end_offset());
    committed(log).iter().map(|it| it.header.base_offset.0).collect()
}

#[test]
fn transaction_that_ends_in_a_later_segment_does_not_take_the_place_of_a_lost_marker() {
    let (commit, abort) = (TransactionResult::Commit, TransactionResult::Abort);
    let (dir, mut log) = with_damaged_commit(vec![
        (marker(7, 0, abort), MARKER),
        (producer_batch(8, 1, 0, 1, true), CLIENT),
        (marker(8, 1, abort), MARKER),
    ]);
    assert_eq!(doubted(&log, &[(Offset(0), abort)]), [8]);
    let outcomes = [(Offset(0), abort), (Offset(1), commit)];
    assert!(doubted(&log, &outcomes).is_empty());
    assert_eq!(committed_after_loss(&dir, &mut log, &outcomes), [1]);
}

#[test]
fn transaction_that_ends_in_a_later_segment_is_in_doubt_until_its_own_outcome_is_known() {
    let (dir, mut log) = with_damaged_commit(vec![(marker(7, 0, TransactionResult::Commit), MARKER)]);
    // The marker of producer 8 may have yet to arrive, and the lost one may then be an abort of producer 7.
    assert_eq!(doubted(&log, &[(Offset(1), TransactionResult::Commit)]), [7]);
    let outcomes = [(Offset(0), TransactionResult::Commit), (Offset(1), TransactionResult::Commit)];
    assert!(doubted(&log, &outcomes).is_empty());
    assert_eq!(committed_after_loss(&dir, &mut log, &outcomes), [0, 1]);
}

#[test]
fn transaction_is_in_doubt_if_another_one_without_a_marker_takes_the_only_lost_offset() {
    let (_dir, log) = with_damaged_commit(vec![(batch(1, 3, NOW.0), CLIENT)]);
    assert_eq!(doubted(&log, &[]), [7, 8]);
    assert_eq!(doubted(&log, &[(Offset(0), TransactionResult::Abort)]), [8]);
}
