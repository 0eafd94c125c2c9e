//! The committed offsets of streams groups.

use ottla_model::{ProducerEpoch, ProducerId};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_fetch::OffsetFetchRequestGroup;

use super::members::revoking;
use super::*;
use crate::machine::TransactionalProducer;

/// Commits partition `index` of the topic `in`, without and within a transaction, and returns both errors.
fn commit(fixture: &mut Fixture, member_id: &str, epoch: i32, index: i32) -> [ErrorCode; 2] {
    let partitions = vec![OffsetCommitRequestPartition { partition_index: index, ..Default::default() }];
    let topic_id = fixture.image.topics.id("in").unwrap();
    let request = OffsetCommitRequest {
        group_id: GROUP,
        generation_id_or_member_epoch: epoch,
        member_id: member_id.into(),
        topics: vec![OffsetCommitRequestTopic { name: "in".into(), topic_id, partitions }],
        ..Default::default()
    };
    let producer = TransactionalProducer { id: ProducerId(1), epoch: ProducerEpoch(0), verification: None };
    let requests =
        [(9, Request::OffsetCommit(request.clone())), (5, Request::TxnOffsetCommit { request, producer })];
    requests.map(|(version, request)| match fixture.call(version, request) {
        Response::OffsetCommit(response) => {
            ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
        }
        other => panic!("unexpected response {other:?}"),
    })
}

fn has_offsets(fixture: &mut Fixture) -> bool {
    let group = OffsetFetchRequestGroup { group_id: GROUP, topics: None, ..Default::default() };
    match fixture.call(9, Request::OffsetFetch { group, require_stable: false }) {
        Response::OffsetFetch(group) => !group.topics.is_empty(),
        other => panic!("unexpected response {other:?}"),
    }
}

const ACCEPTED: [ErrorCode; 2] = [ErrorCode::None; 2];
const STALE: [ErrorCode; 2] = [ErrorCode::StaleMemberEpoch, ErrorCode::IllegalGeneration];

#[test]
fn commit_with_an_old_epoch_is_accepted_for_tasks_held_since_then() {
    let mut fixture = revoking();
    assert_eq!(commit(&mut fixture, "a", 2, 1), ACCEPTED);
    fixture.beat(report("a", 2, "A0_0"));
    assert_eq!(fixture.beat(heartbeat("b", 3)), "3 [A0_1]");
    fixture.reload();
    assert_eq!(commit(&mut fixture, "a", 2, 0), ACCEPTED);
    assert_eq!(commit(&mut fixture, "a", 2, 1), STALE);
    assert_eq!(commit(&mut fixture, "a", 4, 0), STALE);
    assert_eq!(commit(&mut fixture, "b", 2, 1), STALE);
    assert_eq!(commit(&mut fixture, "x", 3, 1), [ErrorCode::UnknownMemberId; 2]);

    // A task that has been away counts from its return.
    fixture.beat(heartbeat("b", -1));
    assert_eq!(fixture.beat(heartbeat("a", 3)), "4 [A0_0 A0_1]");
    assert_eq!(commit(&mut fixture, "a", 3, 1), STALE);
    // A task that is pending revocation is still held.
    fixture.beat(join("c"));
    assert_eq!(fixture.beat(heartbeat("a", 4)), "4 [A0_0]");
    assert_eq!(commit(&mut fixture, "a", 4, 1), ACCEPTED);
}

#[test]
fn standby_task_does_not_permit_a_commit_with_an_old_epoch() {
    let mut fixture = fixture(1, &[("group.streams.num.standby.replicas", "1")]);
    fixture.beat(join("a"));
    assert_eq!(fixture.beat(join("b")), "3 [S0_0]");
    assert_eq!(commit(&mut fixture, "b", 2, 0), STALE);
}

#[test]
fn replaced_source_topic_loses_its_offsets_and_its_surplus_tasks() {
    let mut fixture = fixture(2, &[]);
    assert_eq!(fixture.beat(join_with("a", vec![subtopology("0", &["in"])])), "2 [A0_0 A0_1]");
    assert_eq!(commit(&mut fixture, "a", 2, 0), ACCEPTED);
    assert!(has_offsets(&mut fixture));
    fixture.delete_topic("in");
    fixture.set_topic("in", 1);
    assert!(!has_offsets(&mut fixture));
    assert_eq!(fixture.beat(report("a", 2, "A0_0 A0_1")), "2 [A0_0]");
    assert_eq!(fixture.beat(report("a", 2, "A0_0")), "3");
    assert_eq!(commit(&mut fixture, "a", 3, 0), ACCEPTED);
    fixture.reload();
    assert!(has_offsets(&mut fixture));
}

#[test]
fn group_consumes_only_its_inputs_and_only_while_it_has_members() {
    let mut fixture = fixture(1, &[]);
    let consumed =
        |fixture: &Fixture| ["in", "log"].map(|topic| fixture.streams().unwrap().is_subscribed_to(topic));
    fixture.beat(join("a"));
    assert_eq!(consumed(&fixture), [true, false]);
    fixture.beat(heartbeat("a", -1));
    assert_eq!(consumed(&fixture), [false, false]);
    fixture.call(2, Request::DeleteGroups(vec![GROUP]));
    fixture.reload();
    assert_eq!(fixture.streams(), None);
}
