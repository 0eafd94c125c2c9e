//! Writes in flight, their failure, and loading.

use ottla_delivery::StoredStatus::{Acknowledged, Archived, Available};
use ottla_model::{ErrorCode, LeaderEpoch};

use crate::leader::{ACCEPT, Leader, RELEASE, batches_of};

#[test]
fn released_record_cannot_be_acquired_or_acknowledged_until_it_is_stored() {
    let mut leader = Leader::new(1, 2);
    leader.fetch("a", 2);
    leader.stage("a", 0, 1, &[RELEASE]).unwrap();
    assert_eq!(leader.fetch("b", 2), []);
    leader.partition.take_write(leader.now).unwrap();
    assert_eq!(leader.stage("a", 0, 1, &[ACCEPT]).unwrap_err().code, ErrorCode::InvalidRecordState);
    leader.wait(60_000);
    assert_eq!(leader.fetch("b", 2), []);
    leader.partition.write_succeeded();
    assert_eq!(leader.fetch("b", 2), [(0, 1, 2)]);
}

#[test]
fn acknowledgements_during_a_write_share_the_next_one() {
    let mut leader = Leader::new(3, 10);
    for (member, first) in [("a", 0), ("b", 10), ("c", 20)] {
        leader.fetch(member, 10);
        leader.stage(member, first, first + 9, &[ACCEPT]).unwrap();
        assert_eq!(leader.partition.take_write(leader.now).is_some(), member == "a");
    }
    leader.partition.write_succeeded();
    assert_eq!(leader.start(), 10);
    assert_eq!(batches_of(&leader.write().unwrap()), [(10, 29, Acknowledged, 1)]);
    assert_eq!((leader.start(), leader.partition.next_deadline()), (30, None));
}

#[test]
fn failed_write_returns_the_records_to_their_member_with_the_original_lock() {
    let mut leader = Leader::new(1, 2);
    leader.fetch("a", 2);
    let deadline = leader.partition.next_deadline();
    leader.stage("a", 0, 1, &[ACCEPT]).unwrap();
    leader.partition.take_write(leader.now).unwrap();
    leader.partition.write_failed(leader.now, &leader.config);
    assert_eq!((leader.start(), leader.fetch("b", 2), leader.write()), (0, vec![], None));
    leader.wait(500);
    assert_eq!(leader.write().unwrap().delivery_complete_count, 0);
    assert_eq!(leader.partition.next_deadline(), deadline);
    leader.acknowledge("a", 0, 1, &[ACCEPT]);
    assert_eq!(leader.start(), 2);
}

#[test]
fn write_that_fails_after_the_lock_has_expired_releases_or_archives_the_record() {
    let mut leader = Leader::new(1, 1);
    leader.config.delivery_count_max = 2;
    for delivery_count in 1..=2 {
        assert_eq!(leader.fetch("a", 1), [(0, 0, delivery_count)]);
        leader.stage("a", 0, 0, &[ACCEPT]).unwrap();
        leader.partition.take_write(leader.now).unwrap();
        leader.wait(30_000);
        leader.partition.write_failed(leader.now, &leader.config);
    }
    assert_eq!((leader.start(), leader.fetch("a", 1)), (1, vec![]));
}

#[test]
fn late_acceptance_waits_until_the_start_offset_that_passed_its_record_is_stored() {
    let mut leader = Leader::new(1, 1);
    leader.config.delivery_count_max = 2;
    for _ in 0..2 {
        leader.write();
        leader.fetch("a", 1);
        leader.wait(30_000);
    }
    assert_eq!((leader.start(), leader.stage("a", 0, 0, &[ACCEPT])), (1, Ok(true)));
    leader.partition.take_write(leader.now).unwrap();
    assert_eq!(leader.stage("a", 0, 0, &[ACCEPT]), Ok(true));
    leader.partition.write_failed(leader.now, &leader.config);
    leader.write().unwrap();
    assert_eq!(leader.stage("a", 0, 0, &[ACCEPT]), Ok(false));
    leader.reload();
    assert_eq!(leader.fetch("b", 1), []);
}

#[test]
fn new_leader_delivers_the_holes_in_the_stored_state() {
    let mut leader = Leader::new(4, 10);
    leader.fetch("a", 30);
    leader.acknowledge("a", 10, 19, &[ACCEPT]);
    leader.acknowledge("a", 25, 27, &[RELEASE]);
    leader.reload();
    assert_eq!(leader.fetch("b", 500), [(0, 9, 1), (20, 24, 1), (25, 27, 2), (28, 39, 1)]);
}

#[test]
fn stored_start_offset_inside_a_batch_delivers_only_the_rest() {
    let mut leader = Leader::new(1, 10);
    leader.coordinator.start = 7;
    leader.reload();
    assert_eq!(leader.fetch("a", 500), [(7, 9, 1)]);
}

#[test]
fn loaded_window_that_begins_with_complete_records_moves_on_at_once() {
    let mut leader = Leader::new(30, 10);
    leader.config.in_flight_max = 100;
    let stored = |offset| (offset, (1, if offset < 150 { Acknowledged } else { Archived }));
    leader.coordinator.records = (0..200).map(stored).chain([(200, (2, Available))]).collect();
    leader.reload();
    assert_eq!((leader.start(), leader.fetch("a", 500)), (200, vec![(200, 200, 3), (201, 299, 1)]));
}

#[test]
fn state_continues_in_the_next_leader_epoch_only() {
    let mut leader = Leader::new(1, 1);
    leader.fetch("a", 1);
    let continues = [3, 4, 3, 6].map(|epoch| leader.partition.continues_in(LeaderEpoch(epoch)));
    assert_eq!(continues, [true, true, false, false]);
    assert_eq!(leader.acknowledge("a", 0, 0, &[ACCEPT]).leader_epoch, LeaderEpoch(4));
}
