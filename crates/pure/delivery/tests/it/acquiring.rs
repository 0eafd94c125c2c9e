//! Which records a fetch acquires.

use ottla_delivery::{ACQUIRED_MAX, AcquireMode, StoredStatus};
use ottla_model::ErrorCode::{InvalidRecordState, InvalidRequest};

use crate::leader::{ACCEPT, GAP, Leader, RELEASE, batches_of};

#[test]
fn batch_optimized_mode_completes_the_batch_and_record_limit_mode_does_not() {
    let mut leader = Leader::new(5, 10);
    assert_eq!(leader.fetch("a", 15), [(0, 19, 1)]);
    leader.mode = AcquireMode::RecordLimit;
    assert_eq!(leader.fetch("b", 15), [(20, 34, 1)]);
    let mut code = |offset| leader.stage("b", offset, offset, &[ACCEPT]).map_err(|it| it.code);
    assert_eq!([code(39), code(40)], [Err(InvalidRecordState), Err(InvalidRequest)]);
    assert_eq!(leader.fetch("a", 2), [(35, 36, 1)]);
    assert_eq!(leader.fetch("b", 500), [(37, 49, 1)]);
    assert_eq!(leader.fetch("b", 500), []);
}

#[test]
fn released_records_are_acquired_before_new_ones_in_the_same_fetch() {
    let mut leader = Leader::new(3, 4);
    leader.fetch("a", 4);
    leader.acknowledge("a", 0, 3, &[RELEASE, ACCEPT, RELEASE, RELEASE]);
    assert_eq!(leader.fetch("b", 5), [(0, 0, 2), (2, 3, 2), (4, 7, 1)]);
}

#[test]
fn full_window_delivers_a_released_record_and_nothing_beyond_it() {
    let mut leader = Leader::new(5, 40);
    (leader.config.in_flight_max, leader.mode) = (100, AcquireMode::RecordLimit);
    assert_eq!(leader.fetch("a", 500), [(0, 99, 1)]);
    leader.mode = AcquireMode::BatchOptimized;
    assert_eq!(leader.fetch("b", 500), []);
    leader.acknowledge("a", 90, 90, &[RELEASE]);
    assert_eq!(leader.fetch("b", 500), [(90, 90, 2)]);
    // Accepted records keep their place in the window until the start offset passes them.
    leader.acknowledge("a", 1, 89, &[ACCEPT]);
    assert_eq!(leader.fetch("b", 500), []);
    leader.acknowledge("a", 0, 0, &[ACCEPT]);
    assert_eq!((leader.start(), leader.fetch("b", 500)), (90, vec![(100, 199, 1)]));
}

#[test]
fn repeated_failures_halve_the_delivery_and_the_last_attempt_has_one_record() {
    let mut leader = Leader::new(1, 16);
    leader.config.delivery_count_max = 6;
    let mut deliveries = Vec::new();
    while leader.start() == 0 {
        deliveries.extend(leader.fetch("a", 500));
        leader.wait(30_000);
    }
    assert_eq!(deliveries, [(0, 15, 1), (0, 15, 2), (0, 15, 3), (0, 7, 4), (0, 3, 5), (0, 0, 6)]);
    assert_eq!(leader.fetch("a", 500), [(1, 1, 6)]);
}

#[test]
fn throttled_records_are_not_delivered_with_others() {
    let mut leader = Leader::new(2, 4);
    leader.config.delivery_count_max = 3;
    leader.fetch("a", 4);
    leader.acknowledge("a", 2, 2, &[RELEASE]);
    leader.mode = AcquireMode::RecordLimit;
    assert_eq!(leader.fetch("a", 1), [(2, 2, 2)]);
    leader.mode = AcquireMode::BatchOptimized;
    leader.acknowledge("a", 0, 3, &[RELEASE]);
    let fetches = [(); 3].map(|()| leader.fetch("b", 500));
    assert_eq!(fetches, [vec![(0, 1, 2)], vec![(2, 2, 3)], vec![(3, 3, 2), (4, 7, 1)]]);
}

#[test]
fn released_records_that_compaction_removed_are_archived() {
    let mut leader = Leader::new(3, 10);
    leader.fetch("a", 20);
    leader.acknowledge("a", 0, 19, &[RELEASE]);
    leader.batches.remove(0);
    assert_eq!((leader.fetch("a", 10), leader.start()), (vec![(10, 19, 2)], 10));
}

#[test]
fn offsets_between_batches_are_acquired_and_archived_by_gap_acknowledgements() {
    let mut leader = Leader::new(3, 2);
    leader.batches.remove(1);
    assert_eq!(leader.fetch("a", 500), [(0, 5, 1)]);
    let write = leader.acknowledge("a", 0, 5, &[ACCEPT, ACCEPT, GAP, GAP, ACCEPT, ACCEPT]);
    assert_eq!((batches_of(&write)[1], leader.start()), ((2, 3, StoredStatus::Archived, 1), 6));
}

#[test]
fn log_start_archives_released_records_and_leaves_acquired_ones_to_their_member() {
    let mut leader = Leader::new(1_000, 10);
    leader.fetch("a", 20);
    leader.acknowledge("a", 0, 9, &[RELEASE]);
    leader.log_start = 5_005;
    // The deleted records take no room in the window, although they are far more than its limit.
    assert_eq!((leader.fetch("b", 5), leader.start()), (vec![(5_005, 5_009, 1)], 10));
    leader.acknowledge("a", 10, 14, &[ACCEPT]);
    leader.acknowledge("a", 15, 19, &[RELEASE]);
    assert_eq!((leader.fetch("b", 5), leader.start()), (vec![(5_010, 5_019, 1)], 5_005));
}

#[test]
fn aborted_batches_are_archived_without_a_delivery() {
    let mut leader = Leader::new(5, 10);
    leader.aborted = vec![0..10, 20..30, 40..50];
    assert_eq!((leader.fetch("a", 10), leader.start()), (vec![], 10));
    assert_eq!(leader.fetch("a", 500), [(10, 19, 1), (30, 39, 1)]);
    assert_eq!(leader.write(), None);
    leader.wait(500);
    let write = leader.write().unwrap();
    assert_eq!((write.start_offset.0, write.delivery_complete_count), (10, 20));
    leader.acknowledge("a", 10, 39, &[ACCEPT]);
    assert_eq!(leader.start(), 50);
}

#[test]
fn records_that_another_member_acquired_during_the_read_are_left_out() {
    let mut leader = Leader::new(3, 10);
    let read = leader.read(20).unwrap();
    leader.fetch("b", 10);
    assert_eq!(leader.acquire("a", 20, &read), [(10, 19, 1)]);
    assert_eq!(leader.acquire("c", 20, &read), []);
    assert_eq!(leader.fetch("c", 20), [(20, 29, 1)]);
}

#[test]
fn huge_batch_is_acquired_in_parts() {
    assert_eq!(Leader::new(1, 1 << 30).fetch("a", 1), [(0, ACQUIRED_MAX - 1, 1)]);
}

#[test]
fn start_offset_past_the_log_end_delivers_nothing() {
    let mut leader = Leader::new(1, 10);
    leader.coordinator.start = i64::MAX;
    leader.reload();
    assert_eq!(leader.fetch("a", 500), []);
}
