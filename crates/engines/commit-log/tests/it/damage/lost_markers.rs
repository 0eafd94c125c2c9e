//! An only replica from which a power failure has taken the end of a segment, but not the later ones.

use ottla_commit_log::Proof;
use ottla_commit_log::disk::CrashImage;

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
