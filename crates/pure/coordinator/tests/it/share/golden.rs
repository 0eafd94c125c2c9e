//! Repeats the requests for which Apache Kafka 4.4.0 wrote the records of the group `g-share`
//! (testdata/golden/internal), and compares the bytes.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_coordinator::group::{self, ShareOperation, ShareReply};
use ottla_coordinator::share::{Operation, Request, ShareConfig, SharePartitionKey};
use ottla_coordinator::{Record, StateMachine};
use ottla_model::{Millis, Uuid};
use ottla_protocol::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_record::Batches;

use super::groups::{Groups, groups, heartbeat};
use super::state::{States, initialize, text, write};

const OFFSETS: &[u8] = include_bytes!(
    "../../../../../../testdata/golden/internal/__consumer_offsets-0/00000000000000000000.log"
);
const STATE: &[u8] = include_bytes!(
    "../../../../../../testdata/golden/internal/__share_group_state-0/00000000000000000000.log"
);

fn topic_id() -> Uuid {
    "Mzm72oytQy6h996dagRMiw".parse().unwrap()
}

/// Returns the records of `log` whose keys contain the group id.
fn records<M: StateMachine>(log: &'static [u8]) -> Vec<Record> {
    let mut found = Vec::new();
    for batch in Batches::new(Bytes::from_static(log)).map(Result::unwrap) {
        for record in batch.records().unwrap().map(Result::unwrap) {
            if let Some(key) = record.key.filter(|key| key.windows(9).any(|it| it == b"\0\x07g-share")) {
                assert_eq!(batch.header.base_sequence, M::BASE_SEQUENCE);
                found.push(Record { key, value: record.value });
            }
        }
    }
    found
}

#[test]
fn share_coordinator_writes_and_loads_the_records_of_kafka() {
    let mut states = States::new(ShareConfig { prune_interval_ms: i64::MAX / 2, ..Default::default() });
    states.grow_topic("codec-none", topic_id(), 1);
    states.now = Millis(1_795_364_511_710);
    let key = SharePartitionKey { topic_id: topic_id(), partition: 0, group_id: "g-share".into() };
    let on = |operation| Request { key: key.clone(), operation };
    states.call(on(initialize(2, -1))).unwrap();
    states.call(on(Operation::Read { leader_epoch: 0 })).unwrap();
    // The consumer accepted, released and rejected single records.
    let batches: Vec<_> =
        (0..15).map(|offset| (offset, offset, [2, 0, 4, 2, 2][offset as usize % 5], 1)).collect();
    states.call(on(write((2, 0), 0, 12, &batches))).unwrap();
    let golden = records::<ottla_coordinator::share::ShareCoordinator>(STATE);
    assert_eq!(states.log, golden);

    states.machine = states.loaded(golden.iter().enumerate());
    assert_eq!(
        text(states.call(on(Operation::ReadSummary))),
        "(2, 0) start=0 complete=12 0-0:2x1 1-1:0x1 2-2:4x1 3-5:2x1 6-6:0x1 7-7:4x1 8-10:2x1 11-11:0x1 12-12:4x1 13-14:2x1"
    );
}

#[test]
fn share_group_writes_the_records_of_kafka_in_its_order() {
    let mut groups = groups(&[("group.share.assignment.interval.ms", "1000")]);
    groups.grow_topic("codec-none", topic_id(), 1);
    groups.context.client_id = "consumer-g-share-3".into();
    let send = |groups: &mut Groups, now, operation| {
        groups.now = Millis(now);
        groups.call(group::Request::Share { group_id: "g-share".into(), operation })
    };
    let beat = |epoch, topics| {
        let request = heartbeat("_m_SfQToSdKagvJ8rGniXw", epoch, topics);
        ShareOperation::Heartbeat(ShareGroupHeartbeatRequest { group_id: "g-share".into(), ..request })
    };
    let joined = send(&mut groups, 1_795_364_509_463, beat(0, Some(&["codec-none"])));
    let group::Response::Share(Ok(ShareReply::Heartbeat(_, Some(change)))) = joined else {
        panic!("expected an initialization: {joined:?}");
    };
    send(&mut groups, 1_795_364_511_800, ShareOperation::Complete { change, failed: BTreeSet::new() });
    send(&mut groups, 1_795_364_514_943, beat(2, None));
    send(&mut groups, 1_795_364_515_000, beat(-1, None));
    assert_eq!(groups.record_types(0), "10 11 13 12 14 15 15 11 13 12 14 -14 -13 -10 11 12");
    assert_eq!(groups.log, records::<group::GroupCoordinator>(OFFSETS));
}
