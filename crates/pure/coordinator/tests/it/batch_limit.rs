//! Coordinators size their batches by the topic's limit, and a deletion that takes several batches can fail in part.

use ottla_coordinator::group::{GroupCoordinator, Request, Response};
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_coordinator::{BatchLimit, StateMachine};
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_record::{BatchBuilder, Compression};

use crate::share::driver::{Driver, T};
use crate::share::state::{States, initialize, on};
use crate::transaction::fixture::record_of;

const LIMIT: usize = 1000;
const EIGHT_DAYS_MS: i64 = 8 * 24 * 3600 * 1000;

type Groups = Driver<GroupCoordinator>;

/// Commits all appends, and checks the size of each as a real batch.
fn commit_within_limit<M: StateMachine>(driver: &mut Driver<M>) {
    while let Some(append) = driver.in_flight.front() {
        let mut batch = BatchBuilder::new(Compression::NONE);
        for record in &append.records {
            batch.append(Millis(0), Some(&record.key), record.value.as_deref());
        }
        let bytes = batch.build().len();
        assert!(bytes <= LIMIT, "a batch of {} records has {bytes} bytes", append.records.len());
        driver.commit();
    }
}

/// Returns the groups `a` and `b`, with 100 offsets each.
fn groups() -> Groups {
    let mut groups = Groups::new(Default::default());
    for group_id in ["a", "b"] {
        let partition =
            |partition_index| OffsetCommitRequestPartition { partition_index, ..Default::default() };
        let topic = OffsetCommitRequestTopic {
            name: "t".into(),
            topic_id: T,
            partitions: (0..100).map(partition).collect(),
        };
        let request =
            OffsetCommitRequest { group_id: group_id.into(), topics: vec![topic], ..Default::default() };
        groups.call(Request::OffsetCommit(request));
    }
    assert_eq!(counts(&groups), (2, 200));
    groups.machine.set_batch_limit(BatchLimit(LIMIT));
    groups
}

/// Returns the numbers of groups and offsets, which a replay of the log must have too.
fn counts(groups: &Groups) -> (usize, usize) {
    let counts = groups.machine.counts();
    assert_eq!(counts, groups.replayed().counts());
    (counts.empty, counts.offsets)
}

fn deletion_result(groups: &mut Groups) -> i16 {
    let Some((_, Response::DeleteGroups(results))) = groups.replies.pop_first() else {
        panic!("no response")
    };
    results[0].error_code
}

#[test]
fn tombstones_of_expired_offsets_and_deleted_topics_fit_the_limit() {
    let (mut expired, mut without_topic) = (groups(), groups());
    expired.advance(EIGHT_DAYS_MS);
    without_topic.delete_topic("t");
    for (groups, expected) in [(&mut expired, (0, 0)), (&mut without_topic, (2, 0))] {
        commit_within_limit(groups);
        assert_eq!(counts(groups), expected);
    }
}

#[test]
fn group_stays_and_its_deletion_fails_if_any_batch_of_its_offsets_fails() {
    let groups = &mut groups();
    groups.submit(Request::DeleteGroups(vec!["a".into(), "b".into()]));
    let kept = groups.in_flight[0].records.len();
    groups.fail();
    commit_within_limit(groups);
    assert_eq!(
        (deletion_result(groups), counts(groups)),
        (ErrorCode::CoordinatorNotAvailable.code(), (1, kept))
    );
    groups.submit(Request::DeleteGroups(vec!["a".into()]));
    commit_within_limit(groups);
    assert_eq!((deletion_result(groups), counts(groups)), (0, (0, 0)));
}

#[test]
fn offsets_that_the_log_has_without_their_group_expire() {
    let groups = &mut groups();
    groups.call(Request::DeleteGroups(vec!["a".into()]));
    groups.log.drain(200..250);
    groups.reload();
    assert_eq!(counts(groups), (1, 150));
    groups.advance(EIGHT_DAYS_MS);
    groups.commit_all();
    assert_eq!(counts(groups), (0, 0));
}

#[test]
fn waiting_writes_of_a_consumer_group_are_combined_within_the_limit() {
    let groups = &mut groups();
    for member in 0..20 {
        groups.submit(Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: format!("member-{member}").into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        }));
    }
    commit_within_limit(groups);
    let has_joined =
        |it: &&Response| matches!(it, Response::ConsumerGroupHeartbeat(it) if it.response.error_code == 0);
    assert_eq!(groups.replies.values().filter(has_joined).count(), 20);
}

#[test]
fn share_states_and_their_tombstones_are_combined_within_the_limit() {
    let states = &mut States::new(Default::default());
    states.machine.set_batch_limit(BatchLimit(LIMIT));
    states.grow_topic("t", T, 100);
    for partition in 0..100 {
        states.submit(on(partition, initialize(1, 0)));
    }
    commit_within_limit(states);
    assert_eq!((states.replies.values().flatten().count(), states.replayed().progress().len()), (100, 100));
    states.delete_topic("t");
    commit_within_limit(states);
    assert_eq!((states.log.len(), states.replayed().progress().len()), (200, 0));
}

#[test]
fn tombstones_of_expired_transactional_ids_fit_the_limit() {
    let ids = &mut Driver::<TransactionCoordinator>::new(Default::default());
    ids.log.extend((0..100).map(|number| record_of(&format!("{number:0300}"), 1, Default::default())));
    ids.reload();
    ids.machine.set_batch_limit(BatchLimit(LIMIT));
    ids.advance(EIGHT_DAYS_MS);
    commit_within_limit(ids);
    assert_eq!(ids.log.iter().filter(|record| record.value.is_none()).count(), 100);
}
