//! `ottla groups pause`, `resume` and `reset --live`.

use std::io::BufRead;

use ottla_client::blocking::block_on;
use ottla_poll::until_eq;
use ottla_testing::TestBroker;
use serde_json::{Value, json};

use crate::commands::{command, json, prints, produce, remarks, start, terminate};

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

        let paused = json(at, "groups pause g t:0");
        assert_eq!(paused, json!([{"topic": "t", "partition": 0, "paused": true, "paused_until": null}]));
        produce(at, "produce t -p 0", "poison\nb\n");
        produce(at, "produce t -p 1", "other\n");
        assert_eq!(lines.next().unwrap(), "other");
        let rows = json(at, "groups describe g")[0]["partitions"].take();
        assert_eq!(
            [column(&rows, "paused"), rows[0]["cause"].clone()],
            [json!([true, false]), json!("paused")]
        );
        assert!(prints(at, "cluster health").contains("ottla groups resume g"));
        remarks(at, "groups reset g t --to-earliest --yes", 1, "--live");
        assert_eq!(json(at, "groups reset g t:0 --shift 1 --yes")[0]["new_offset"], 2);
        assert_eq!(column(&json(at, "groups resume g t"), "paused"), json!([false]));
        assert_eq!((lines.next().unwrap(), config(at)), ("b".into(), Value::Null));

        // A live reset removes only its own entries.
        prints(at, "groups pause g t:1");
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
    assert!(rows[1]["note"].as_str().unwrap().contains("auto.offset.reset=latest"), "{rows}");
    remarks(at, "groups resume g typo", 0, "is still paused");
    remarks(at, "groups resume g u t:0", 1, "all of t is");
    assert_eq!(config(at), before);
    prints(at, "groups resume g u");
    remarks(at, "groups pause g t", 0, "ottla groups reset g t:1 --to-time START_OF_THE_PAUSE");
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
}
