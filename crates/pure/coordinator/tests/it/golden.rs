//! Replays the `__consumer_offsets` partition that Apache Kafka 4.4.0 wrote (testdata/golden/internal): all record
//! types, committed and aborted transactions.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_coordinator::group::{CoordinatorConfig, Event, GroupCoordinator, Request, Response};
use ottla_coordinator::{ClientContext, Replayed, StateMachine, Ticket, TransactionResult};
use ottla_model::{Millis, Now, Offset};
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::offset_fetch::OffsetFetchRequestGroup;
use ottla_record::Batches;
use ottla_record::control::{self, EndTxnMarker};

const LOG: &[u8] =
    include_bytes!("../../../../../testdata/golden/internal/__consumer_offsets-0/00000000000000000000.log");

fn replayed(batches: usize) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(CoordinatorConfig::default(), 1);
    for batch in Batches::new(Bytes::from_static(LOG)).take(batches) {
        let batch = batch.unwrap();
        for record in batch.records().unwrap() {
            let record = record.unwrap();
            let key = record.key.unwrap();
            if batch.header.is_control() {
                let result = match EndTxnMarker::parse(&key, &record.value.unwrap()).unwrap().result {
                    control::TransactionResult::Commit => TransactionResult::Commit,
                    control::TransactionResult::Abort => TransactionResult::Abort,
                };
                coordinator.replay_marker(batch.header.producer_id, result);
            } else {
                let producer = batch.header.is_transactional().then_some(batch.header.producer_id);
                let outcome = coordinator.replay(record.offset, producer, &key, record.value.as_ref());
                assert_eq!(outcome.unwrap(), Replayed::Applied, "offset {}", record.offset);
            }
        }
    }
    let actions = coordinator.on_loaded(Now::at(1_795_364_800_000), &Default::default());
    assert!(actions.appends.is_empty() && actions.replies.is_empty());
    coordinator
}

fn send(coordinator: &mut GroupCoordinator, request: Request) -> Response {
    let context = ClientContext { version: 6, ..Default::default() };
    let event = Event::Request { ticket: Ticket(1), context, request };
    let mut actions = coordinator.step(Now::at(1_795_364_800_000), event);
    actions.replies.remove(0).1
}

fn list(coordinator: &mut GroupCoordinator) -> Vec<String> {
    let Response::ListGroups(groups) = send(coordinator, Request::ListGroups(ListGroupsRequest::default()))
    else {
        panic!("expected a ListGroups response");
    };
    let mut groups: Vec<String> = groups
        .iter()
        .map(|group| format!("{} {} {}", group.group_id, group.group_type, group.group_state))
        .collect();
    groups.sort();
    groups
}

fn offsets(coordinator: &mut GroupCoordinator, group: &str) -> Vec<(String, i64)> {
    let group = OffsetFetchRequestGroup { group_id: group.into(), ..Default::default() };
    let Response::OffsetFetch(group) =
        send(coordinator, Request::OffsetFetch { group, require_stable: true })
    else {
        panic!("expected an OffsetFetch response");
    };
    let of_topic = |topic: ottla_protocol::api::offset_fetch::OffsetFetchResponseTopics| {
        topic
            .partitions
            .into_iter()
            .map(move |p| (format!("{}-{}", topic.name, p.partition_index), p.committed_offset))
    };
    group.topics.into_iter().flat_map(of_topic).collect()
}

#[test]
fn full_replay_restores_the_groups_that_kafka_had() {
    let mut coordinator = replayed(usize::MAX);
    assert_eq!(
        list(&mut coordinator),
        [
            "g-classic classic Empty",
            "g-classic-static classic Empty",
            "g-new consumer Empty",
            "g-share share Empty",
            "g-streams streams Empty",
            "g-tx classic Empty",
            "sw-cg0 consumer Empty",
            "sw-cg1 consumer Empty",
            "sw-join classic Empty",
            "sweep-g classic Empty",
        ]
    );
    let committed = |n| vec![("codec-gzip-0".to_owned(), n), ("codec-none-0".to_owned(), n)];
    assert_eq!(offsets(&mut coordinator, "g-classic"), committed(15));
    assert_eq!(offsets(&mut coordinator, "g-classic-static"), committed(15));
    // g-tx committed its offset in the second of two transactions. The last record of sweep-g's offset is a tombstone.
    assert_eq!(offsets(&mut coordinator, "g-tx").len(), 1);
    assert_eq!(offsets(&mut coordinator, "sweep-g"), []);
}

#[test]
fn consumer_group_with_members_is_stable_and_cannot_be_deleted() {
    // Up to the batch in which the second consumer joined.
    let mut coordinator = replayed(13);
    assert!(list(&mut coordinator).contains(&"g-new consumer Stable".to_owned()));
    let Response::DeleteGroups(results) = send(&mut coordinator, Request::DeleteGroups(vec!["g-new".into()]))
    else {
        panic!("expected a DeleteGroups response");
    };
    assert_eq!(results[0].error_code, 68);
}

#[test]
fn offsets_of_consumer_group_expire_after_its_members_have_timed_out() {
    let mut coordinator = replayed(13);
    let mut log_end = 1_000;
    let mut tick = |coordinator: &mut GroupCoordinator, elapsed_ms: i64| {
        let now = Millis(1_795_364_800_000 + elapsed_ms);
        let mut appends = VecDeque::from(coordinator.step(Now::at(now.0), Event::Tick).appends);
        while let Some(append) = appends.pop_front() {
            log_end += 1;
            appends.extend(
                coordinator
                    .step(
                        Now::at(now.0),
                        Event::Committed { append: append.id, base_offset: Offset(log_end) },
                    )
                    .appends,
            );
        }
        let list = Request::ListGroups(ListGroupsRequest {
            types_filter: vec!["consumer".into()],
            ..Default::default()
        });
        let event = Event::Request { ticket: Ticket(1), context: ClientContext::default(), request: list };
        let Response::ListGroups(groups) = coordinator.step(Now::at(now.0), event).replies.remove(0).1 else {
            panic!("expected a ListGroups response");
        };
        groups.into_iter().map(|group| group.group_state).collect::<Vec<_>>()
    };
    assert_eq!(tick(&mut coordinator, 44_999), ["Stable"]);
    assert_eq!(tick(&mut coordinator, 45_000), ["Empty"]);
    assert!(tick(&mut coordinator, 8 * 86_400_000).is_empty());
}
