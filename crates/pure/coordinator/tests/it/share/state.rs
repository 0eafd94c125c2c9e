//! The share coordinator: fencing, ordering, snapshots, pruning and limits.

use ottla_coordinator::share::{
    Operation, Request, Response, ShareConfig, ShareCoordinator, SharePartitionKey, StateBatch,
};
use ottla_coordinator::{Replayed, StateMachine};
use ottla_model::ErrorCode::{
    self, CoordinatorNotAvailable, FencedLeaderEpoch, FencedStateEpoch, InvalidRequest, NotCoordinator,
    PolicyViolation, UnknownTopicOrPartition,
};
use ottla_model::{Offset, Uuid};
use ottla_protocol::api::write_share_group_state::PartitionData;

use super::driver::{Driver, T};

pub type States = Driver<ShareCoordinator>;

const INTERVAL_MS: i64 = 300_000;

pub fn on(partition: i32, operation: Operation) -> Request {
    Request { key: SharePartitionKey { topic_id: T, partition, group_id: "g".into() }, operation }
}

pub fn initialize(state_epoch: i32, start_offset: i64) -> Operation {
    Operation::Initialize { state_epoch, start_offset }
}

/// A write in `(state epoch, leader epoch)`. A batch is `(first offset, last offset, state, delivery count)`.
pub fn write(
    epochs: (i32, i32),
    start_offset: i64,
    complete: i32,
    batches: &[(i64, i64, i8, i16)],
) -> Operation {
    let batch = |&(first_offset, last_offset, delivery_state, delivery_count): &(i64, i64, i8, i16)| {
        StateBatch { first_offset, last_offset, delivery_state, delivery_count }
    };
    Operation::Write(PartitionData {
        partition: 0,
        state_epoch: epochs.0,
        leader_epoch: epochs.1,
        start_offset,
        delivery_complete_count: complete,
        state_batches: batches.iter().map(batch).collect(),
    })
}

fn code(response: Response) -> ErrorCode {
    response.err().map_or(ErrorCode::None, |error| error.code)
}

/// Formats the visible part of a state.
pub fn text(response: Response) -> String {
    let Some(state) = response.unwrap() else { return "absent".into() };
    let batches = state.batches.iter();
    let batches = batches.map(|it| {
        format!(" {}-{}:{}x{}", it.first_offset, it.last_offset, it.delivery_state, it.delivery_count)
    });
    let (epochs, start) = ((state.state_epoch, state.leader_epoch), state.start_offset);
    format!(
        "{epochs:?} start={start} complete={}{}",
        state.delivery_complete_count,
        batches.collect::<String>()
    )
}

pub fn summary(states: &mut States, partition: i32) -> String {
    text(states.call(on(partition, Operation::ReadSummary)))
}

/// Returns a coordinator in which partition 0 is initialized in state epoch 2.
fn initialized(config: ShareConfig) -> States {
    let mut states = States::new(config);
    states.call(on(0, initialize(2, -1))).unwrap();
    states
}

#[test]
fn invalid_requests_get_the_errors_and_messages_of_kafka() {
    let mut states = initialized(ShareConfig::default());
    let read = |leader_epoch| Operation::Read { leader_epoch };
    for (request, message) in [
        (on(-1, Operation::Delete), "The partition id cannot be a negative number."),
        (on(0, read(-1)), "The leader epoch cannot be a negative number."),
        (on(0, write((-1, 0), 0, 0, &[])), "The state epoch cannot be a negative number."),
        (on(0, initialize(-1, 0)), "The state epoch cannot be a negative number."),
        (on(1, read(0)), "Read operation on uninitialized share partition not allowed."),
        (on(9, write((2, 0), 0, 0, &[])), "Write operation on uninitialized share partition not allowed."),
        (
            on(0, write((2, 0), 0, 0, &[(5, 4, 2, 1)])),
            "The last offset of a state batch cannot be below its first offset.",
        ),
    ] {
        let error = states.call(request).unwrap_err();
        assert_eq!((error.code, &*error.message_or_default()), (InvalidRequest, message));
    }
    for operation in [initialize(2, 0), Operation::Delete, Operation::ReadSummary] {
        assert_eq!(code(states.call(on(2, operation))), UnknownTopicOrPartition);
    }
    assert_eq!(states.call(on(1, Operation::Delete)), Ok(None));
    assert_eq!((summary(&mut states, 1), states.record_types(0)), ("absent".into(), "0".into()));
}

#[test]
fn read_fences_earlier_leaders_and_initialization_fences_earlier_states() {
    let mut states = initialized(ShareConfig::default());
    assert_eq!(text(states.call(on(0, Operation::Read { leader_epoch: 3 }))), "(2, 3) start=-1 complete=-1");
    states.call(on(0, Operation::Read { leader_epoch: 3 })).unwrap();
    assert_eq!(states.record_types(0), "0 1");
    states.reload();
    assert_eq!(code(states.call(on(0, Operation::Read { leader_epoch: 2 }))), FencedLeaderEpoch);
    assert_eq!(code(states.call(on(0, write((2, 2), 0, 0, &[])))), FencedLeaderEpoch);
    states.call(on(0, write((2, 3), 4, 1, &[(6, 6, 2, 1)]))).unwrap();

    assert_eq!(code(states.call(on(0, initialize(1, 0)))), FencedStateEpoch);
    states.call(on(0, initialize(5, 1))).unwrap();
    assert_eq!(summary(&mut states, 0), "(5, 0) start=1 complete=0");
    assert_eq!(code(states.call(on(0, write((2, 3), 9, 0, &[])))), FencedStateEpoch);
    assert_eq!(code(states.call(on(0, Operation::Read { leader_epoch: 2 }))), FencedLeaderEpoch);
}

#[test]
fn overtaken_write_lowers_neither_the_start_offset_nor_a_delivery_state() {
    let mut states = initialized(ShareConfig::default());
    states.call(on(0, write((2, 0), 10, 3, &[(8, 11, 0, 2), (15, 17, 2, 1)]))).unwrap();
    states.call(on(0, write((2, 0), 5, 9, &[(5, 12, 0, 1), (16, 16, 0, 1)]))).unwrap();
    states.call(on(0, write((2, 0), 10, 2, &[(20, 20, 3, 5)]))).unwrap();
    let expected = "(2, 0) start=10 complete=3 10-11:0x2 12-12:0x1 15-17:2x1 20-20:3x5";
    assert_eq!(summary(&mut states, 0), expected);
    states.call(on(0, write((2, 0), 16, 2, &[]))).unwrap();
    assert_eq!(summary(&mut states, 0), "(2, 0) start=16 complete=2 16-17:2x1 20-20:3x5");
}

#[test]
fn write_gets_its_response_when_committed_and_a_later_read_waits_for_it() {
    let mut states = initialized(ShareConfig::default());
    let tickets = [
        write((2, 0), 1, 0, &[]),
        write((2, 0), 2, 0, &[]),
        Operation::ReadSummary,
        write((2, 0), 3, 0, &[]),
    ]
    .map(|operation| states.submit(on(0, operation)));
    assert!(states.replies.is_empty() && states.in_flight.len() == 1);
    states.commit();
    assert_eq!(states.replies.keys().collect::<Vec<_>>(), [&tickets[0]]);
    assert_eq!(states.in_flight[0].records.len(), 2);
    states.commit();
    assert_eq!(text(states.replies.remove(&tickets[2]).unwrap()), "(2, 0) start=2 complete=0");
}

#[test]
fn requests_fail_with_retriable_errors_when_their_append_fails_times_out_or_is_abandoned() {
    let mut states = initialized(ShareConfig::default());
    let failed = states.submit(on(0, write((2, 0), 7, 0, &[])));
    states.fail();
    assert_eq!(summary(&mut states, 0), "(2, 0) start=-1 complete=-1");

    let [appended, queued] =
        [1, 2].map(|start_offset| states.submit(on(0, write((2, 0), start_offset, 0, &[]))));
    states.advance(5_000);
    for ticket in [failed, appended, queued] {
        assert_eq!(code(states.replies.remove(&ticket).unwrap()), CoordinatorNotAvailable);
    }
    states.commit_all();
    assert_eq!(summary(&mut states, 0), "(2, 0) start=1 complete=0");

    let abandoned = [3, 4].map(|start_offset| states.submit(on(0, write((2, 0), start_offset, 0, &[]))));
    states.reload();
    assert_eq!(abandoned.map(|ticket| code(states.replies.remove(&ticket).unwrap())), [NotCoordinator; 2]);
}

#[test]
fn snapshot_follows_the_configured_number_of_updates() {
    for (updates_per_snapshot, expected) in [(2, "0 1 1 0 1 1 0"), (0, "0 0 0 0 0 0 0")] {
        let mut states = initialized(ShareConfig { updates_per_snapshot, ..Default::default() });
        for offset in 1..=6 {
            states.call(on(0, write((2, 0), 0, offset as i32, &[(offset, offset, 2, 1)]))).unwrap();
        }
        assert_eq!(states.record_types(0), expected);
        states.log_start = 6;
        states.reload();
        assert_eq!(summary(&mut states, 0), "(2, 0) start=0 complete=6 1-6:2x1");
    }
}

#[test]
fn cold_partitions_get_snapshots_until_the_pruned_log_has_nothing_else() {
    let mut states = initialized(ShareConfig::default());
    states.call(on(1, initialize(2, 0))).unwrap();
    states.call(on(1, write((2, 0), 4, 1, &[(6, 6, 4, 1)]))).unwrap();
    let mut round = || {
        states.advance(INTERVAL_MS);
        states.commit_all();
        (states.log_start, states.log.len())
    };
    assert_eq!([round(), round(), round(), round()], [(0, 5), (0, 5), (3, 5), (3, 5)]);
    states.reload();
    assert_eq!(summary(&mut states, 0), "(2, 0) start=-1 complete=-1");
    assert_eq!(summary(&mut states, 1), "(2, 0) start=4 complete=1 6-6:4x1");
}

#[test]
fn deleted_topic_loses_its_state_and_a_new_topic_of_its_name_keeps_its_own() {
    let mut states = initialized(ShareConfig::default());
    states.submit(on(1, initialize(2, 0)));
    states.delete_topic("t");
    states.commit_all();
    assert_eq!(states.record_types(0), "0 0 -0 -0");

    let topic_id = Uuid::from_u128(2_000);
    states.grow_topic("t", topic_id, 1);
    let key = SharePartitionKey { topic_id, partition: 0, group_id: "g".into() };
    states.call(Request { key: key.clone(), operation: initialize(3, 7) }).unwrap();
    states.publish(&[("t".into(), T)]);
    assert_eq!(
        text(states.call(Request { key, operation: Operation::ReadSummary })),
        "(3, 0) start=7 complete=0"
    );
}

#[test]
fn state_of_a_topic_that_was_deleted_without_a_coordinator_is_removed_later() {
    let mut states = initialized(ShareConfig::default());
    states.metadata.delete_topic("t");
    states.reload();
    for _ in 0..3 {
        states.advance(INTERVAL_MS);
        states.commit_all();
    }
    assert_eq!((states.record_types(0), states.log_start), ("0 -0".into(), 2));
}

#[test]
fn memory_state_batches_and_queue_are_limited() {
    let mut states = initialized(ShareConfig { memory_bytes_max: 500, ..Default::default() });
    assert_eq!(code(states.call(on(1, initialize(2, 0)))), PolicyViolation);
    states.call(on(0, Operation::Delete)).unwrap();
    states.call(on(1, initialize(2, 0))).unwrap();

    let batches: Vec<_> = (0..=40_000).map(|index| (2 * index, 2 * index, 2, 1)).collect();
    assert_eq!(code(states.call(on(1, write((2, 0), 0, 0, &batches)))), InvalidRequest);
    states.submit(on(1, write((2, 0), 0, 0, &batches[1..])));
    assert!(states.in_flight[0].records[0].value.as_ref().unwrap().len() < 850_000);

    let tickets: Vec<_> = (0..=10_000).map(|_| states.submit(on(0, Operation::ReadSummary))).collect();
    assert_eq!(
        states.replies.pop_first().map(|(ticket, response)| (ticket, code(response))),
        Some((tickets[10_000], CoordinatorNotAvailable))
    );
}

#[test]
fn replay_skips_records_of_later_versions_and_rejects_damaged_ones() {
    let mut states = initialized(ShareConfig::default());
    let key = states.log[0].key.clone();
    let mut replay =
        |key, value: &'static [u8]| states.machine.replay(Offset(1), None, &key, Some(&value.into()));
    assert_eq!(replay([0, 9][..].to_vec().into(), &[0, 0]).unwrap(), Replayed::UnknownType(9));
    assert_eq!(replay(key.clone(), &[0, 1]).unwrap(), Replayed::UnknownVersion(1));
    assert!(replay(key.slice(..1), &[0, 0]).is_err() && replay(key, &[0, 0, 1]).is_err());
}
