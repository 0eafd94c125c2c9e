//! Acknowledgements, locks and the end of a session.

use ottla_delivery::StoredStatus::{Acknowledged, Archived, Archiving, Available};
use ottla_delivery::{Acknowledgements, Cause, DeadLetters, Renewals};
use ottla_model::ErrorCode::{InvalidRecordState, InvalidRequest};

use crate::leader::{ACCEPT, GAP, Leader, REJECT, RELEASE, RENEW, batches_of, offsets};

#[test]
fn malformed_acknowledgements_are_invalid_requests() {
    let cases: [&[(i64, i64, &[i8])]; 10] = [
        &[(5, 4, &[ACCEPT])],
        &[(-2, 4, &[ACCEPT])],
        &[(0, 4, &[])],
        &[(0, 4, &[ACCEPT, ACCEPT])],
        &[(0, 0, &[5])],
        &[(0, 0, &[-1])],
        &[(0, 1, &[ACCEPT, RENEW])],
        &[(0, 4, &[ACCEPT]), (3, 5, &[ACCEPT])],
        &[(5, 6, &[ACCEPT]), (0, 1, &[ACCEPT])],
        &[(-1, i64::MAX, &[ACCEPT, ACCEPT])],
    ];
    for batches in cases {
        let parsed = Acknowledgements::parse(batches.iter().copied(), Renewals::Undeclared);
        assert_eq!(parsed, Err(InvalidRequest.into()), "{batches:?}");
    }
    let sharing_an_offset = [(0, 4, &[ACCEPT][..]), (4, 5, &[ACCEPT])];
    assert_eq!(
        Acknowledgements::parse(sharing_an_offset, Renewals::Undeclared),
        Err(InvalidRecordState.into())
    );
}

#[test]
fn each_type_is_stored_as_a_range() {
    let mut leader = Leader::new(1, 6);
    leader.fetch("a", 6);
    let write = leader.acknowledge("a", 0, 5, &[ACCEPT, ACCEPT, RELEASE, REJECT, GAP, RENEW]);
    assert_eq!(batches_of(&write), [(0, 1, Acknowledged, 1), (2, 2, Available, 1), (3, 4, Archived, 1)]);
    assert_eq!((write.state_epoch, write.leader_epoch.0), (7, 3));
    assert_eq!((write.start_offset.0, write.delivery_complete_count, leader.start()), (0, 4, 2));
}

#[test]
fn acknowledgement_fails_as_a_whole_unless_the_member_holds_every_record() {
    let mut leader = Leader::new(3, 10);
    let code =
        |leader: &mut Leader, first, last| leader.stage("a", first, last, &[ACCEPT]).map_err(|it| it.code);
    assert_eq!(code(&mut leader, 0, 0), Err(InvalidRecordState));
    leader.fetch("a", 10);
    leader.fetch("b", 10);
    leader.acknowledge("a", 0, 1, &[ACCEPT]);
    leader.acknowledge("a", 5, 5, &[ACCEPT]);
    assert_eq!(code(&mut leader, 6, 10), Err(InvalidRecordState));
    assert_eq!(code(&mut leader, 2, 5), Err(InvalidRecordState));
    assert_eq!(code(&mut leader, 20, 21), Err(InvalidRequest));
    assert_eq!(code(&mut leader, 6, 20), Err(InvalidRequest));
    assert_eq!(code(&mut leader, 0, 1), Ok(false));
    assert_eq!(leader.write(), None);
    assert_eq!(batches_of(&leader.acknowledge("a", 0, 4, &[ACCEPT])), [(2, 4, Acknowledged, 1)]);
}

#[test]
fn expired_lock_releases_the_records_and_a_renewed_one_does_not() {
    let mut leader = Leader::new(1, 4);
    leader.fetch("a", 4);
    assert_eq!(leader.partition.next_deadline(), Some(leader.now + 30_000));
    leader.wait(29_999);
    assert_eq!((leader.stage("a", 0, 1, &[RENEW]), leader.write()), (Ok(false), None));
    leader.wait(1);
    assert_eq!(leader.stage("a", 2, 3, &[ACCEPT]).unwrap_err().code, InvalidRecordState);
    assert_eq!(leader.fetch("b", 4), [(2, 3, 2)]);
    assert_eq!(batches_of(&leader.write().unwrap()), [(2, 3, Available, 1)]);
    leader.config.allows_renewal = false;
    assert_eq!(leader.stage("a", 0, 1, &[RENEW]).unwrap_err().code, InvalidRecordState);
    leader.acknowledge("a", 0, 1, &[ACCEPT]);
}

#[test]
fn record_is_archived_when_its_last_delivery_fails() {
    let mut leader = Leader::new(1, 3);
    leader.config.delivery_count_max = 2;
    leader.fetch("a", 3);
    leader.wait(30_000);
    assert_eq!(leader.fetch("a", 3), [(0, 2, 2)]);
    assert_eq!(batches_of(&leader.acknowledge("a", 0, 0, &[RELEASE]))[0], (0, 0, Archived, 2));
    leader.wait(30_000);
    assert_eq!((leader.write().unwrap().start_offset.0, leader.fetch("a", 3)), (3, vec![]));
}

#[test]
fn end_of_a_session_releases_only_that_members_records() {
    let mut leader = Leader::new(3, 10);
    leader.fetch("a", 20);
    leader.fetch("b", 10);
    leader.stage("a", 0, 9, &[ACCEPT]).unwrap();
    leader.partition.release_member(leader.now, "a", &leader.config);
    assert_eq!(batches_of(&leader.write().unwrap()), [(0, 9, Acknowledged, 1), (10, 19, Available, 1)]);
    assert_eq!(leader.fetch("c", 500), [(10, 19, 2)]);
    leader.acknowledge("b", 20, 29, &[ACCEPT]);
}

#[test]
fn given_up_records_are_stored_as_archiving_before_they_become_dead_letters() {
    let mut leader = Leader::new(1, 3);
    (leader.config.has_dead_letter_topic, leader.config.delivery_count_max) = (true, 2);
    leader.fetch("a", 3);
    leader.acknowledge("a", 0, 2, &[REJECT, RELEASE, GAP]);
    let rejected = leader.partition.take_dead_letters();
    assert_eq!(rejected, [DeadLetters { offsets: offsets(0..1), delivery_count: 1, cause: Cause::Rejected }]);
    assert_eq!((leader.partition.take_dead_letters(), leader.start()), (vec![], 0));
    leader.partition.dead_letters_written(leader.now, &rejected);

    assert_eq!(leader.fetch("a", 3), [(1, 1, 2)]);
    leader.wait(30_000);
    assert_eq!(leader.partition.take_dead_letters(), []);
    let write = leader.write().unwrap();
    assert_eq!((batches_of(&write), write.delivery_complete_count), (vec![(1, 1, Archiving, 2)], 1));

    leader.reload();
    assert_eq!((leader.fetch("a", 3), leader.partition.is_idle()), (vec![], false));
    let resumed = leader.partition.take_dead_letters();
    assert_eq!(
        resumed,
        [DeadLetters { offsets: offsets(1..2), delivery_count: 2, cause: Cause::DeliveryLimit }]
    );
    leader.partition.dead_letters_written(leader.now, &resumed);
    assert_eq!((leader.write().unwrap().start_offset.0, leader.partition.is_idle()), (3, true));
}
