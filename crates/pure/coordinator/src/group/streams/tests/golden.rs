//! Records and responses of Apache Kafka: those of 4.4.0 for the same requests, and those of other versions.

use bytes::Bytes;
use ottla_model::Now;
use ottla_protocol::Message;
use ottla_protocol::api::streams_group_describe::StreamsGroupDescribeResponse;
use ottla_protocol::records::group::{
    GroupRecordValue, StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMetadataValue,
};

use super::*;
use crate::group::fixture::written_by_kafka;
use crate::group::group_type::{GroupType, Key};
use crate::group::{Event, records};
use crate::machine::{ClientContext, Ticket};

const FRAMES: &str = include_str!("../../../../../../../testdata/golden/frames/frames.jsonl");
const A: &str = "AbCdEfGhIjKlMnOpQrStUg";
const B: &str = "BbCdEfGhIjKlMnOpQrStUg";
const GROUP_ID: Str = Str::from_static("g-streams");
const CLIENT_ID: &str = "specv-test";

/// Returns the bodies of the request and the response of the first recorded exchange.
fn exchange(api: i16, version: i16, index: usize) -> [Bytes; 2] {
    let (start, version) = (format!("{{\"api\":{api},"), format!("\"version\":{version},"));
    let line =
        FRAMES.lines().filter(|line| line.starts_with(&start) && line.contains(&version)).nth(index).unwrap();
    [("\"request\":\"", 11 + CLIENT_ID.len()), ("\"response\":\"", 5)].map(|(field, header_bytes)| {
        let hex = line.split(field).nth(1).unwrap().split('"').next().unwrap();
        (header_bytes..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..][..2], 16).unwrap()).collect()
    })
}

fn send(fixture: &mut Fixture, version: i16, request: Heartbeat) -> Reply {
    let context = ClientContext { version, client_id: CLIENT_ID.into(), client_host: "/127.0.0.1".into() };
    let request = Request::StreamsGroupHeartbeat(Box::new(Heartbeat { group_id: GROUP_ID, ..request }));
    fixture.step(Event::Request { ticket: Ticket(1), context, request });
    let Some((_, Response::StreamsGroupHeartbeat(outcome))) = fixture.replies.pop() else {
        panic!("no response")
    };
    outcome.response
}

/// Sends a recorded heartbeat, and compares the response with the recorded one.
fn repeat(fixture: &mut Fixture, version: i16, index: usize) -> Heartbeat {
    let [request, response] = exchange(88, version, index);
    let request = Heartbeat::decode_all(request, version).unwrap();
    let reply = match validate_streams_heartbeat(&request) {
        Ok(()) => send(fixture, version, request.clone()),
        Err(error) => StreamsHeartbeatOutcome::from(error).response,
    };
    assert_eq!(reply.encode_to_bytes(version).unwrap(), response, "{reply:?}");
    request
}

fn assert_described(fixture: &mut Fixture, version: i16, group_ids: &[&str]) {
    let Response::StreamsGroupDescribe(groups) =
        fixture.call(version, Request::StreamsGroupDescribe(names(group_ids)))
    else {
        panic!("expected a StreamsGroupDescribe response")
    };
    let response = StreamsGroupDescribeResponse { throttle_time_ms: 0, groups };
    assert_eq!(response.encode_to_bytes(version).unwrap(), exchange(89, version, 0)[1], "{response:?}");
}

fn with_source_topic() -> Fixture {
    let mut fixture = Fixture::new(config_with([]));
    fixture.now = Now::at(1_795_364_578_128);
    fixture.reload();
    fixture.grow_topic("codec-none", "Mzm72oytQy6h996dagRMiw".parse().unwrap(), 1);
    fixture
}

fn create_internal_topics(fixture: &mut Fixture) {
    fixture.grow_topic("app-rep", "w91ZTV33TeKqSPJlAsk_pw".parse().unwrap(), 2);
    fixture.grow_topic("app-store-changelog", "urqQteLcTpSBNJf2oXwvog".parse().unwrap(), 1);
}

#[test]
fn life_of_a_group_yields_the_records_and_responses_of_apache_kafka() {
    let mut fixture = with_source_topic();
    let first_join = repeat(&mut fixture, 1, 0);
    create_internal_topics(&mut fixture);
    fixture.advance(4_018);
    send(&mut fixture, 1, heartbeat(A, 1));
    repeat(&mut fixture, 0, 0);
    fixture.advance(2_012);
    let (member_id, process_id) = (B.into(), Some("p2".into()));
    send(
        &mut fixture,
        1,
        Heartbeat { member_id, process_id, user_endpoint: None, client_tags: None, ..first_join },
    );
    send(&mut fixture, 1, report(A, 3, "A0_0 A1_0"));
    send(&mut fixture, 1, heartbeat(B, 4));
    assert_described(&mut fixture, 1, &[&GROUP_ID]);
    send(&mut fixture, 1, heartbeat(B, -1));
    repeat(&mut fixture, 1, 1);
    repeat(&mut fixture, 1, 2);
    assert_described(&mut fixture, 0, &[&GROUP_ID, "none"]);

    // Kafka writes the targets of one assignment in the order of a hash map.
    fixture.log.swap(10, 11);
    assert_eq!(fixture.log, written_by_kafka(52..=76));
}

#[test]
fn group_of_apache_kafka_continues_without_a_new_epoch() {
    let mut fixture = with_source_topic();
    create_internal_topics(&mut fixture);
    fixture.log = written_by_kafka(52..=66);
    fixture.reload();
    let reply = send(&mut fixture, 1, heartbeat(B, 4));
    assert_eq!((reply.member_epoch, assignment_of(&reply)), (4, Some(tasks("A1_1"))));
    assert_eq!(fixture.log, written_by_kafka(52..=67));
}

/// Appends a record to the log of a group with the member `a`, and loads it.
fn loaded_with(key: Key<'_>, value: GroupRecordValue) -> Fixture {
    let mut fixture = fixture(2, &[]);
    assert_eq!(fixture.beat(join("a")), "2 [A0_0 A0_1]");
    fixture.log.push(records::modern(&GroupType::Streams.key(&GROUP, key), Some(&value)));
    fixture.reload();
    fixture
}

fn loaded_with_assignment(state: i8, assigned: &str) -> Fixture {
    let [active_tasks, standby_tasks, warmup_tasks] = to_lists(&tasks(assigned));
    let value = StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: 2,
        state,
        active_tasks,
        standby_tasks,
        warmup_tasks,
        ..Default::default()
    };
    loaded_with(Key::Current(&"a".into()), GroupRecordValue::StreamsGroupCurrentMemberAssignment(value))
}

#[test]
fn task_without_assignment_epoch_counts_as_assigned_in_the_member_epoch() {
    let fixture = loaded_with_assignment(1, "A0_0");
    let epoch = fixture.streams().unwrap().assignment_epoch(&"a".into(), &"in".into(), Default::default(), 0);
    assert_eq!(epoch, Some(2));
}

#[test]
fn member_in_an_unknown_state_is_fenced_until_it_owns_no_tasks() {
    let mut fixture = loaded_with_assignment(9, "A0_0");
    assert!(fixture.beat(report("a", 2, "A0_0")).starts_with("FENCED_MEMBER_EPOCH"));
    assert_eq!(fixture.beat(join("a")), "2 [A0_0 A0_1]");
}

#[test]
fn loaded_warmup_task_is_promoted_without_revocation() {
    assert_eq!(loaded_with_assignment(3, "A0_0 W0_1").beat(heartbeat("a", 2)), "2 [A0_0 A0_1]");
}

#[test]
fn description_epochs_of_a_plugin_survive_a_new_group_epoch() {
    let value = StreamsGroupMetadataValue {
        epoch: 2,
        stored_description_topology_epoch: 1,
        failed_description_topology_epoch: 0,
        ..Default::default()
    };
    let mut fixture = loaded_with(Key::Group, GroupRecordValue::StreamsGroupMetadata(value));
    assert_eq!(fixture.beat(heartbeat("a", 2)), "3");
    let metadata = &fixture.streams().unwrap().metadata;
    assert_eq!(
        (metadata.stored_description_topology_epoch, metadata.failed_description_topology_epoch),
        (1, 0)
    );
}
