//! `ottla groups pause`, `resume` and `reset --live`.

use std::io::{BufRead, BufReader};

use ottla_client::blocking::block_on;
use ottla_client::{Admin, ClientConfig, Target};
use ottla_model::{Offset, TopicPartition};
use ottla_poll::{until, until_eq};
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::{Request, Str};
use ottla_testing::TestBroker;
use serde_json::{Value, json};

use crate::commands::{command, json, prints, produce, remarks, run, start, terminate};
use crate::stderr;

fn builder() -> ottla_testing::TestBrokerBuilder {
    let configs = [
        ("group.initial.rebalance.delay.ms", 0),
        ("group.consumer.heartbeat.interval.ms", 50),
        ("group.consumer.min.heartbeat.interval.ms", 50),
        ("group.consumer.assignment.interval.ms", 0),
        ("group.share.heartbeat.interval.ms", 50),
        ("group.share.min.heartbeat.interval.ms", 50),
        ("diagnosis.lag.threshold.ms", 1),
    ];
    configs.iter().fold(TestBroker::builder(), |it, (name, value)| it.property(name, value))
}

fn config(at: &str) -> Value {
    json(at, "configs describe group g")[0]["value"].clone()
}

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

#[test]
fn running_group_of_each_protocol_is_paused_reset_and_resumed() {
    for protocol in ["-X heartbeat.interval.ms=50", "-X group.protocol=consumer"] {
        let broker = block_on(builder().start());
        let at = &broker.bootstrap_servers();
        prints(at, "topics create t -p 2");
        produce(at, "produce t -p 0", "a\n");
        let (child, out) = start(at, &format!("consume t -g g -o beginning {protocol}"), "a\n");
        let mut lines = out.lines().map(Result::unwrap);
        remarks(at, "groups reset g t:0 --to-earliest --yes", 1, "--live");

        let paused = json(at, "groups pause g t:0 --start earliest");
        assert_eq!(paused, json!([{"topic": "t", "partition": 0, "paused": true, "paused_until": null}]));
        produce(at, "produce t -p 0", "poison\nb\n");
        produce(at, "produce t -p 1", "other\n");
        assert_eq!(lines.next().unwrap(), "other");
        let rows = json(at, "groups describe g")[0]["partitions"].take();
        assert_eq!(
            [column(&rows, "paused"), rows[0]["cause"].clone()],
            [json!([true, false]), json!("paused")]
        );
        assert!(prints(at, "cluster health --timeout 60s").contains("ottla groups resume g"));
        remarks(at, "groups reset g t --to-earliest --yes", 1, "--live");
        assert_eq!(json(at, "groups reset g t:0 --shift 1 --yes")[0]["new_offset"], 2);
        assert_eq!(column(&json(at, "groups resume g t"), "paused"), json!([false]));
        assert_eq!((lines.next().unwrap(), config(at)), ("b".into(), Value::Null));

        // A live reset removes only its own entries.
        prints(at, "groups pause g t:1 --start earliest");
        let reset = json(at, "groups reset g t --to-offset 2 --live --yes");
        assert_eq!([column(&reset, "old_offset"), config(at)], [json!([3, 1]), json!("t:1")]);
        assert_eq!(lines.next().unwrap(), "b");
        terminate(child);
    }
}

#[test]
fn member_that_does_not_release_is_named_and_only_a_live_reset_removes_its_pause() {
    let broker = block_on(builder().start());
    let at = &broker.bootstrap_servers();
    prints(at, "topics create t -p 1");
    produce(at, "produce t", "a\nb\n");
    // A static member keeps its partitions after it has stopped.
    prints(at, "consume t -g g -e -X group.protocol=consumer -X group.instance.id=one");
    remarks(at, "groups reset g --shift -1 --live --wait 1ms --yes", 1, "(t-0)");
    assert_eq!(json(at, "groups reset g --shift -1 --live --dry-run")[0]["new_offset"], 1);
    assert_eq!(config(at), Value::Null);

    let child = command(at, "groups reset g --shift -1 --live --yes").spawn().unwrap();
    until_eq(true, || config(at).as_str().is_some_and(|value| value.starts_with("t@")));
    assert_eq!((terminate(child).status.code(), config(at)), (Some(143), Value::Null));

    remarks(at, "groups pause g --wait 1ms", 1, "the pause stays");
    remarks(at, "groups reset g --shift -1 --yes", 1, "have not been released");
    assert_eq!([config(at), json(at, "groups describe g")[0]["lag"].take()], [json!("*"), json!(0)]);
}

#[test]
fn entries_are_checked_and_resumed_by_what_covers_them() {
    let broker = block_on(builder().start());
    let at = &broker.bootstrap_servers();
    prints(at, "topics create t u -p 2");
    prints(at, "groups reset g t:0 --to-earliest --yes");
    for (words, code, message) in [
        ("groups pause typo", 1, "does not exist"),
        ("groups resume typo", 1, "does not exist"),
        ("groups pause g typo", 1, "does not exist"),
        ("groups pause g t:2", 1, "t-2"),
        ("groups pause g --for 0s", 2, "expected a period"),
        ("groups reset g --to-earliest --wait 1s --yes", 2, "--live"),
        ("configs set group g paused.partitions=t:x", 1, "Invalid entry 't:x'"),
    ] {
        remarks(at, words, code, message);
    }
    prints(at, "configs set group g paused.partitions=old@5");
    assert!(json(at, "groups pause g t u:1 --for 30m")[2]["paused_until"].is_string());
    let (before, rows) = (config(at), json(at, "groups describe g")[0]["partitions"].take());
    assert!(!before.as_str().unwrap().contains("old"), "{before}");
    assert_eq!(
        [column(&rows, "topic"), column(&rows, "paused")],
        [json!(["t", "t", "u"]), json!([true, true, true])]
    );
    assert_eq!(column(&rows, "note"), json!([null, null, null]), "each partition has an offset");
    remarks(at, "groups resume g typo", 0, "is still paused");
    remarks(at, "groups resume g u t:0", 1, "all of t is");
    assert_eq!(config(at), before);
    prints(at, "groups resume g u");
    remarks(at, "groups pause g t", 0, "consumers that assign their partitions themselves");
    // The config outlives its group.
    prints(at, "groups delete g --yes");
    prints(at, "groups resume g");
    assert_eq!(config(at), Value::Null);
}

#[test]
fn running_share_group_is_paused_but_not_reset() {
    let broker = block_on(builder().start());
    let at = &broker.bootstrap_servers();
    prints(at, "topics create t -p 2");
    prints(at, "groups reset g t --share --to-earliest --yes");
    produce(at, "produce t -p 0", "a\n");
    let (child, out) = start(at, "consume t -g g --share", "a\n");
    let mut lines = out.lines().map(Result::unwrap);
    remarks(at, "groups reset g --to-earliest --live --yes", 1, "stop its members first");
    prints(at, "groups pause g t:0");
    produce(at, "produce t -p 0", "later\n");
    produce(at, "produce t -p 1", "first\n");
    assert_eq!(lines.next().unwrap(), "first");
    prints(at, "groups resume g");
    assert_eq!(lines.next().unwrap(), "later");
    terminate(child);
}

#[test]
fn pause_needs_each_of_its_acls() {
    let broker = block_on(builder().user("alice", "wonder").authorizer().start());
    let at = &broker.bootstrap_servers();
    let [admin, alice] = ["admin", "alice"].map(|user| format!("-c {}", broker.client_file(user).display()));
    prints(at, &format!("topics create t {admin}"));
    prints(at, &format!("groups reset g t --to-earliest --yes {admin}"));
    prints(at, &format!("acls add alice --operation describe --topic t {admin}"));
    for operation in ["describe", "describe-configs", "alter-configs"] {
        remarks(at, &format!("groups pause g t {alice}"), 1, "GROUP_AUTHORIZATION_FAILED");
        assert_eq!(json(at, &format!("configs describe group g {admin}")), json!([]));
        prints(at, &format!("acls add alice --operation {operation} --group g {admin}"));
        let paused = json(at, &format!("groups describe g {alice}"))[0]["partitions"][0]["paused"].take();
        assert_eq!(paused, if operation == "describe" { Value::Null } else { json!(false) });
    }
    prints(at, &format!("groups pause g t {alice}"));
    remarks(at, &format!("groups reset g --to-latest --yes {alice}"), 1, "GROUP_AUTHORIZATION_FAILED");

    // A position needs READ, and a resume would lose it.
    prints(at, &format!("topics create u {admin}"));
    prints(at, &format!("acls add alice --operation describe --topic u {admin}"));
    remarks(at, &format!("groups pause g u {alice}"), 1, "ottla groups reset g u:0 --to-offset 0");
    assert_eq!(json(at, &format!("configs describe group g {admin}"))[0]["value"], "t,u");
}

/// Waits until the group is stable with a member.
fn await_member(at: &str) {
    until(|| run(at, "groups describe g --output json").status.success());
    until_eq(json!("Stable"), || json(at, "groups describe g")[0]["state"].take());
}

#[test]
fn pause_keeps_the_position_in_partitions_without_a_committed_offset() {
    for protocol in ["-X heartbeat.interval.ms=50", "-X group.protocol=consumer"] {
        let broker = block_on(builder().start());
        let at = &broker.bootstrap_servers();
        prints(at, "topics create t unread -p 2");
        produce(at, "produce t -p 1", "old\n");
        produce(at, "produce unread -p 0", "other\n");
        let words = format!("consume t -g g -o end -X enable.auto.commit=false {protocol}");
        let mut child = command(at, &words).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        await_member(at);

        remarks(at, "groups pause g", 1, "no committed offset in t-1, so a pause would lose its position");
        assert_eq!(config(at), Value::Null);
        prints(at, "groups pause g t:0 unread");
        prints(at, "groups pause g t:1 --start latest");
        for partition in 0..2 {
            produce(at, &format!("produce t -p {partition}"), "new\n");
            prints(at, &format!("groups resume g t:{partition}"));
            assert_eq!(lines.next().unwrap(), "new");
        }
        terminate(child);
    }
}

#[test]
fn live_reset_that_gives_up_keeps_the_position_of_what_it_has_taken() {
    let broker = block_on(builder().start());
    let at = &broker.bootstrap_servers();
    prints(at, "topics create held free -p 1");
    produce(at, "produce free", "old\n");
    prints(at, "consume held -g g -e -X group.protocol=consumer -X group.instance.id=one");
    remarks(at, "groups reset g held free --to-latest --live --wait 1ms --yes", 1, "offset in free-0, and");
    let offsets = block_on(admin(at).committed_offsets("g")).unwrap();
    assert_eq!(offsets[&TopicPartition::new("free", 0)].offset, Offset(0));
}

#[test]
fn partition_that_is_added_during_a_pause_is_read_from_its_start() {
    let broker = block_on(builder().start());
    let at = &broker.bootstrap_servers();
    prints(at, "topics create t -p 1");
    produce(at, "produce t", "old\n");
    prints(at, "groups reset g t --to-latest --yes");
    prints(at, "groups pause g t");
    prints(at, "topics grow t -p 2 --yes");
    produce(at, "produce t -p 1", "new\n");
    remarks(at, "groups resume g", 0, "no committed offset in t-1");
    let offsets = block_on(admin(at).committed_offsets("g")).unwrap();
    assert_eq!(Vec::from_iter(offsets.values().map(|it| it.offset)), [Offset(1), Offset(0)]);
}

fn admin(at: &str) -> Admin {
    Admin::new(&ClientConfig::new(at)).unwrap()
}

/// Sends a request to the only broker.
fn call<R: Request>(at: &str, request: R) -> R::Response {
    let admin = admin(at);
    block_on(admin.client().call(Target::Any, request)).unwrap()
}

/// The only member of the classic group `g`, which takes each step when the test says so.
struct Member<'a> {
    at: &'a str,
    assignor: &'static str,
    id: Str,
    generation: i32,
}

impl<'a> Member<'a> {
    fn new(at: &'a str, assignor: &'static str) -> Self {
        // This waits for the coordinator.
        block_on(admin(at).committed_offsets("g")).unwrap();
        Self { at, assignor, id: Str::default(), generation: -1 }
    }

    /// Joins, and assigns itself `t:0`.
    fn rebalance(&mut self, user_data: &[u8]) {
        let metadata = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff"[..].into();
        let mut join = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: self.assignor.into(), metadata }],
            ..Default::default()
        };
        until(|| {
            join.member_id = self.id.clone();
            let joined = call(self.at, join.clone());
            (self.id, self.generation) = (joined.member_id, joined.generation_id);
            joined.error_code == 0
        });
        let partitions = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0";
        let assignment =
            [&partitions[..], &(user_data.len() as i32).to_be_bytes(), user_data].concat().into();
        let sync = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(self.assignor.into()),
            assignments: vec![SyncGroupRequestAssignment { member_id: self.id.clone(), assignment }],
            ..Default::default()
        };
        assert_eq!(call(self.at, sync).error_code, 0);
    }
}

#[test]
fn group_whose_assignor_has_state_of_its_own_is_not_paused() {
    for (assignor, user_data, code, remark) in [
        (
            "faust",
            &b"tables"[..],
            1,
            "the assignor faust fail if their assignment lacks a partition. Stop them",
        ),
        ("copartition", b"", 1, "the assignor copartition"),
        ("custom", b"", 0, "unknown assignor custom"),
    ] {
        let broker = block_on(builder().start());
        let at = &broker.bootstrap_servers();
        prints(at, "topics create t -p 2");
        Member::new(at, assignor).rebalance(user_data);
        // The member does not own this partition, so it need not rebalance.
        remarks(at, "groups pause g t:1", code, remark);
        remarks(at, "groups reset g t:1 --to-earliest --live --yes", code, remark);
        assert_eq!(config(at).is_null(), code == 1);
    }
}

#[test]
fn live_shift_forward_changes_nothing_if_the_group_has_moved() {
    for (shift, code, offset) in [(1, 1, 9), (-1, 0, 8)] {
        let broker = block_on(builder().start());
        let (at, t0) = (&broker.bootstrap_servers(), TopicPartition::new("t", 0));
        prints(at, "topics create t -p 1");
        produce(at, "produce t", &"x\n".repeat(20));
        prints(at, "groups reset g t --to-offset 4 --yes");
        let mut member = Member::new(at, "range");
        member.rebalance(b"");
        let reset = command(at, &format!("groups reset g t:0 --shift {shift} --live --yes")).spawn().unwrap();
        until(|| config(at).is_string());
        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 9, ..Default::default() }];
        let topic_id = block_on(admin(at).metadata()).unwrap().topic("t").unwrap().id;
        let commit = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: member.generation,
            member_id: member.id.clone(),
            topics: vec![OffsetCommitRequestTopic { name: "t".into(), topic_id, partitions }],
            ..Default::default()
        };
        assert_eq!(call(at, commit).topics[0].partitions[0].error_code, 0);
        member.rebalance(b"");
        let output = reset.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{}", stderr(&output));
        assert_eq!(stderr(&output).contains("from offset 4 to 9 in t-0"), code == 1, "{}", stderr(&output));
        assert_eq!(block_on(admin(at).committed_offsets("g")).unwrap()[&t0].offset, Offset(offset));
        assert_eq!(config(at), Value::Null);
    }
}

#[test]
fn live_reset_whose_entries_exceed_the_config_takes_several_rounds() {
    let broker = block_on(builder().start());
    let (at, topic) = (&broker.bootstrap_servers(), "t".repeat(249));
    prints(at, &format!("topics create {topic} -p 131"));
    prints(at, "topics create t -p 1");
    prints(at, &format!("groups reset g {topic}:0-129 --to-earliest --yes"));
    Member::new(at, "range").rebalance(b"");
    assert_eq!(json(at, "groups reset g --to-earliest --live --yes").as_array().unwrap().len(), 130);
    assert_eq!(config(at), Value::Null);
    remarks(at, &format!("groups pause g {topic}:0-129"), 2, "too long");
}

#[test]
fn consume_names_the_offsets_that_its_group_has_missed() {
    let broker = block_on(builder().start());
    let at = &broker.bootstrap_servers();
    prints(at, "topics create t -p 1");
    produce(at, "produce t", &"x\n".repeat(60));
    prints(at, "groups reset g t --to-offset 5 --yes");
    prints(at, "records delete t:0 --before 50 --yes");
    remarks(at, "consume t -g g -e", 0, "the offsets 5 to 49 of t-0 were deleted");
}
