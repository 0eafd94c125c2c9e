//! Pauses after failed deliveries, scheduled records, and the limits of a window in which records wait.

use ottla_delivery::StoredStatus::{Archived, Available};
use ottla_delivery::{AcquireMode, Cause, RedeliveryBackoff, SPANS_MAX};
use ottla_model::Millis;

use crate::leader::{ACCEPT, GAP, Leader, REJECT, RELEASE, batches_of};

fn with_backoff(count: i64, len: i64) -> Leader {
    let mut leader = Leader::new(count, len);
    leader.config.backoff = RedeliveryBackoff { first_ms: 1_000, ..RedeliveryBackoff::OFF };
    leader
}

/// Returns the leader of a scheduled topic. `after_ms` returns the time from now at which an offset is due.
fn scheduled(count: i64, len: i64, after_ms: impl Fn(i64) -> i64) -> Leader {
    let mut leader = Leader::new(count, len);
    leader.config.is_scheduled = true;
    leader.timestamps = (0..count * len).map(|offset| (offset, leader.wall + after_ms(offset))).collect();
    leader.wait(0);
    leader
}

/// Checks that the next delivery comes after exactly `ms`.
#[track_caller]
fn check_after(leader: &mut Leader, ms: i64, expected: &[(i64, i64, i16)]) {
    leader.wait(ms - 1);
    assert_eq!(leader.fetch("a", 500), []);
    leader.wait(1);
    assert_eq!(leader.fetch("a", 500), expected);
}

/// Accepts all records that can be acquired now, and returns their offsets.
fn accept_available(leader: &mut Leader) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let Some(read) = leader.read(2_000) {
        for (first, last, _) in leader.acquire("a", 2_000, &read) {
            leader.stage("a", first, last, &[ACCEPT]).unwrap();
            offsets.extend(first..=last);
        }
        leader.write();
    }
    offsets
}

#[test]
fn pause_grows_by_a_fractional_multiplier_up_to_its_maximum() {
    let backoff = RedeliveryBackoff { first_ms: 1_000, multiplier: 1.5, pause_ms_max: 3_000 };
    assert_eq!(
        [1, 2, 3, 4, i16::MAX].map(|count| backoff.pause_ms(count)),
        [1_000, 1_500, 2_250, 3_000, 3_000]
    );
}

#[test]
fn every_kind_of_failure_pauses_and_the_last_goes_to_the_dead_letters_at_once() {
    let mut leader = with_backoff(1, 2);
    (leader.config.delivery_count_max, leader.config.has_dead_letter_topic) = (4, true);
    leader.fetch("a", 500);
    assert_eq!(batches_of(&leader.acknowledge("a", 0, 1, &[RELEASE, REJECT]))[0], (0, 0, Available, 1));
    let rejected = leader.partition.take_dead_letters();
    assert_eq!(
        (rejected[0].cause, leader.partition.next_deadline()),
        (Cause::Rejected, Some(leader.now + 1_000))
    );
    leader.partition.dead_letters_written(leader.now, &rejected);
    check_after(&mut leader, 1_000, &[(0, 0, 2)]);
    leader.wait(30_000);
    check_after(&mut leader, 2_000, &[(0, 0, 3)]);
    leader.partition.release_member(leader.now, "a", &leader.config);
    check_after(&mut leader, 4_000, &[(0, 0, 4)]);
    leader.acknowledge("a", 0, 0, &[RELEASE]);
    assert_eq!(leader.partition.take_dead_letters()[0].cause, Cause::DeliveryLimit);
}

#[test]
fn waiting_record_delays_no_later_one_and_keeps_its_pause_when_the_back_off_is_turned_off() {
    let mut leader = with_backoff(100, 100);
    leader.fetch("a", 1);
    leader.acknowledge("a", 0, 0, &[RELEASE]);
    leader.config.backoff = RedeliveryBackoff::OFF;
    assert_eq!((accept_available(&mut leader).len(), leader.partition.span_count()), (9_900, 3));
    check_after(&mut leader, 1_000, &[(0, 0, 2)]);
}

#[test]
fn group_whose_records_all_fail_stops_at_the_limit_on_locks() {
    let mut leader = with_backoff(100, 100);
    for first in (0..2_000).step_by(500) {
        assert_eq!(leader.fetch("a", 500), [(first, first + 499, 1)]);
        leader.acknowledge("a", first, first + 499, &[RELEASE]);
    }
    let waiting = leader.partition.waiting(&leader.config);
    assert_eq!((waiting.backoff_records, waiting.is_full, waiting.is_blocked), (2_000, true, false));
    check_after(&mut leader, 1_000, &[(0, 499, 2)]);
}

#[test]
fn same_leader_continues_a_pause_a_new_one_restarts_it_and_a_reset_ends_it() {
    let mut leader = with_backoff(1, 3);
    leader.fetch("a", 500);
    leader.wait(5_000);
    leader.acknowledge("a", 0, 2, &[RELEASE, ACCEPT, ACCEPT]);
    for _ in 0..3 {
        leader.wait(200);
        assert!(leader.partition.is_idle());
        leader.drop_and_load();
    }
    check_after(&mut leader, 400, &[(0, 0, 2)]);
    leader.acknowledge("a", 0, 0, &[RELEASE]);
    leader.wait(1_500);
    leader.reload();
    check_after(&mut leader, 2_000, &[(0, 0, 3)]);
    leader.acknowledge("a", 0, 0, &[RELEASE]);
    leader.coordinator.reset(0);
    leader.drop_and_load();
    assert_eq!(leader.fetch("a", 500), [(0, 2, 1)]);
}

#[test]
fn records_of_one_batch_arrive_at_their_own_times_rounded_up() {
    let mut leader = scheduled(1, 5, |offset| [2_000, 0, 901, 1_000, i64::MAX][offset as usize]);
    assert_eq!(leader.fetch("a", 500), [(1, 1, 1)]);
    let waiting = leader.partition.waiting(&leader.config);
    assert_eq!((waiting.scheduled_records, waiting.next_due), (4, Some(leader.wall + 1_000)));
    check_after(&mut leader, 1_000, &[(2, 3, 1)]);
    check_after(&mut leader, 1_000, &[(0, 0, 1)]);
    (leader.config.is_scheduled, leader.timestamps) = Default::default();
    leader.wait(0);
    assert_eq!(leader.fetch("a", 500), [(4, 4, 1)]);
}

#[test]
fn step_of_the_wall_clock_moves_due_times_but_no_pause() {
    let mut leader = scheduled(1, 2, |offset| offset * 60_000);
    leader.config.backoff.first_ms = 1_000;
    leader.fetch("a", 500);
    leader.acknowledge("a", 0, 0, &[RELEASE]);
    for (step_ms, expected) in [(-1, &[][..]), (0, &[(1, 1, 1)])] {
        leader.wall = leader.timestamps[&1];
        leader.wait(0);
        leader.wall = leader.wall + step_ms;
        assert_eq!(leader.fetch("a", 500), expected);
    }
    leader.wall = Millis::MAX;
    check_after(&mut leader, 1_000, &[(0, 0, 2)]);
}

#[test]
fn records_that_become_due_together_need_room_like_new_ones() {
    let mut leader = scheduled(100, 100, |_| 1_000);
    assert_eq!((accept_available(&mut leader), leader.partition.span_count()), (vec![], 1));
    (leader.config.in_flight_max, leader.mode) = (150, AcquireMode::RecordLimit);
    check_after(&mut leader, 1_000, &[(0, 149, 1)]);
    leader.acknowledge("a", 149, 149, &[RELEASE]);
    leader.mode = AcquireMode::BatchOptimized;
    assert_eq!([leader.fetch("b", 500), leader.fetch("b", 500)], [vec![(149, 149, 2)], vec![]]);
}

#[test]
fn selection_ends_before_a_gap_of_more_than_100_offsets() {
    let mut leader = scheduled(400, 1, |offset| if [0, 101, 203].contains(&offset) { 1_000 } else { 9_000 });
    check_after(&mut leader, 1_000, &[(0, 0, 1), (101, 101, 1)]);
    assert_eq!(leader.read(500).map(|read| (read.batches.start.0, read.batches.end.0)), Some((203, 204)));
}

#[test]
fn deleted_and_aborted_records_do_not_wait() {
    let mut leader = scheduled(3, 2, |_| 1_000);
    leader.aborted.push(2..4);
    leader.fetch("a", 500);
    leader.log_start = 2;
    assert_eq!((leader.fetch("a", 500), leader.start()), (vec![], 4));
}

#[test]
fn too_many_separate_times_block_the_partition_and_all_records_arrive() {
    let mut leader = scheduled(3, 7_000, |offset| if offset < 20_000 { 100 + offset * 100 } else { 0 });
    assert_eq!((accept_available(&mut leader), leader.partition.span_count()), (vec![], SPANS_MAX));
    assert!(leader.partition.waiting(&leader.config).is_blocked);
    leader.wait(500_000);
    assert_eq!(accept_available(&mut leader), Vec::from_iter(0..5_000));
    leader.wait(1_500_000);
    assert_eq!(accept_available(&mut leader), Vec::from_iter(5_000..21_000));
    assert!(!leader.partition.waiting(&leader.config).is_blocked);
}

#[test]
fn stored_form_stays_below_the_coordinators_limit_when_every_acknowledgement_splits_a_span() {
    let mut leader = scheduled(8, 14_000, |offset| if offset == 0 { 9_000 } else { 1_000 });
    accept_available(&mut leader);
    for (wait_ms, expected_start) in [(1_000, 0), (8_000, 112_000)] {
        leader.wait(wait_ms);
        while let [(first, last, _)] = leader.fetch("a", 500)[..] {
            let types = Vec::from_iter((first..=last).map(|offset| [ACCEPT, REJECT][offset as usize % 2]));
            leader.acknowledge("a", first, last, &types);
            assert!(leader.coordinator.read().batches.len() < 40_000);
        }
        assert_eq!(leader.start(), expected_start);
    }
}

#[test]
fn one_waiting_record_blocks_nothing_however_the_later_ones_end() {
    let mut leader = scheduled(3_000, 10, |offset| if offset == 0 { 1_000 } else { 0 });
    while let [(first, last, _)] = leader.fetch("a", 500)[..] {
        let types =
            Vec::from_iter((first..=last).map(|offset| [ACCEPT, REJECT, GAP, RELEASE][offset as usize % 4]));
        leader.acknowledge("a", first, last, &types);
        for (first, last, _) in
            leader.fetch("a", types.iter().filter(|kind| **kind == RELEASE).count() as i64)
        {
            leader.stage("a", first, last, &[ACCEPT]).unwrap();
        }
        leader.write();
    }
    leader.wait(500);
    leader.write();
    let stored = leader.coordinator.read().batches.into_iter().map(|it| (it.offsets.end.0, it.status));
    assert_eq!(Vec::from_iter(stored), [(1, Available), (30_000, Archived)]);

    check_after(&mut leader, 500, &[(0, 0, 1)]);
    leader.acknowledge("a", 0, 0, &[ACCEPT]);
    leader.partition.release_member(leader.now, "a", &leader.config);
    assert_eq!((leader.write().unwrap().start_offset.0, leader.partition.is_idle()), (30_000, true));
}

#[test]
fn longer_back_off_does_not_restart_a_pause_that_has_ended() {
    let mut leader = with_backoff(1, 1);
    leader.fetch("a", 1);
    leader.acknowledge("a", 0, 0, &[RELEASE]);
    leader.wait(1_000);
    leader.config.backoff.first_ms = 600_000;
    leader.drop_and_load();
    assert_eq!(leader.fetch("a", 1), [(0, 0, 2)]);
}

#[test]
fn crowded_window_makes_first_deliveries_only_at_its_start() {
    let mut leader = scheduled(1, 40, |_| 1_000);
    leader.fetch("a", 500);
    leader.wait(1_000);
    // The wall clock steps back, so that the records of one span have many times.
    let after_ms = |offset| if offset % 2 == 0 { 100 + offset * 100 } else { 0 };
    leader.timestamps = (0..40).map(|offset| (offset, leader.wall + after_ms(offset))).collect();
    leader.config.spans_max = 8;
    assert_eq!((leader.fetch("a", 500), leader.partition.span_count()), (vec![], 13));
    check_after(&mut leader, 100, &[(0, 1, 1)]);
    leader.acknowledge("a", 0, 1, &[ACCEPT]);
    leader.wait(4_000);
    assert_eq!(accept_available(&mut leader), Vec::from_iter(2..40));
}
