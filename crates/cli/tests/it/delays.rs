//! The commands on delayed and scheduled topics, and on share groups with a back-off.

use std::io::{BufRead, BufReader};
use std::time::Duration;

use ottla_admin::utc::Timestamp;
use ottla_client::blocking::block_on;
use ottla_poll::until;
use ottla_testing::TestBroker;
use serde_json::{Value, json};

use crate::commands::{broker, command, json, prints, remarks, run, terminate, with_notes};
use crate::stdout;

pub const DELAYED: &str = "--config delivery.delay.ms=30m --config message.timestamp.type=LogAppendTime";
pub const SCHEDULED: &str = "--config delivery.mode=scheduled";

fn minutes_until(time: Timestamp) -> i64 {
    (time.0 - Timestamp::now().0 + 59_999) / 60_000
}

#[test]
fn deliver_at_needs_only_the_right_to_write_and_sends_nothing_unless_the_topic_is_scheduled() {
    let broker = block_on(TestBroker::builder().user("alice", "wonder").authorizer().start());
    let at = &broker.bootstrap_servers();
    let [admin, alice] = ["admin", "alice"].map(|user| format!("-c {}", broker.client_file(user).display()));
    for topic in ["t-plain".to_owned(), format!("t-delayed {DELAYED}"), format!("t {SCHEDULED}")] {
        prints(at, &format!("topics create {topic} {admin}"));
    }
    prints(at, &format!("acls add alice --operation write --topic * {admin}"));
    for topic in ["t-plain", "t-delayed", "t-new --create"] {
        remarks(
            at,
            &format!("produce {topic} --value v --deliver-at +10m {alice}"),
            1,
            "delivery.mode=scheduled",
        );
    }
    remarks(at, &format!("produce t --value v --deliver-at 10m {alice}"), 2, "+10m");
    remarks(
        at,
        &format!("produce t --value v --deliver-at +2h {alice}"),
        1,
        "message.timestamp.after.max.ms",
    );
    prints(at, &format!("produce t --value v --deliver-at +10m {alice}"));
    let only = json(at, &format!("consume t* --until-end --include-delayed {admin}"));
    assert_eq!(minutes_until(Timestamp(only["timestamp"].as_i64().unwrap())), 10);
    remarks(at, &format!("produce t --value v --deliver-at -2d {alice}"), 0, "2 d in the past");
}

#[test]
fn consume_waits_for_the_end_of_a_delayed_topic_and_says_until_when() {
    let broker = broker();
    let at = &broker.bootstrap_servers();
    prints(at, &format!("topics create t {DELAYED}"));
    prints(at, "produce t --value v");
    let mut child = with_notes(at, "consume t --until-end").spawn().unwrap();
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let note = notes.find(|line| line.contains("--include-delayed")).unwrap();
    let until = note.split_once("until ").unwrap().1.split(' ').next().unwrap();
    assert_eq!((minutes_until(until.parse().unwrap()), child.try_wait().unwrap()), (30, None));
    block_on(broker.advance(Duration::from_secs(1_800)));
    assert_eq!(stdout(&child.wait_with_output().unwrap()), "v\n");
}

#[test]
fn conflicting_configs_are_rejected_and_the_end_of_a_delay_is_a_risk() {
    let broker = broker();
    let at = &broker.bootstrap_servers();
    remarks(at, "topics create t --config delivery.delay.ms=1m", 1, "message.timestamp.type=LogAppendTime");
    prints(at, &format!("topics create t {DELAYED}"));
    remarks(at, "configs set topic t retention.ms=30m --yes", 1, "needs a retention.ms");
    for change in ["default log.retention.ms=1m", "1 log.cleanup.policy=compact"] {
        remarks(at, &format!("configs set broker {change} --yes"), 1, "Topic t would inherit");
    }
    for value in ["ms=13h", "multiplier=0.5", "multiplier=NaN", "max.ms=-1"] {
        remarks(at, &format!("configs set group g share.redelivery.backoff.{value}"), 1, "Invalid value");
    }
    remarks(at, "configs set topic t retention.bytes=1GiB --yes", 0, "records that are not due");
    remarks(at, "configs delete topic t delivery.delay.ms --yes", 0, "will be delivered at once");
    prints(at, "configs set broker 1 log.cleanup.policy=compact --yes");
    remarks(at, "configs set topic t delivery.delay.ms=1m --yes", 1, "cleanup.policy=compact");
}

#[test]
fn lag_includes_waiting_records_and_its_time_counts_from_when_they_are_due() {
    let broker = block_on(TestBroker::builder().user("alice", "wonder").authorizer().start());
    let at = &broker.bootstrap_servers();
    let [admin, alice] = ["admin", "alice"].map(|user| format!("-c {}", broker.client_file(user).display()));
    let setup = [
        &format!("topics create t {DELAYED}"),
        "produce t --value a --value b",
        "groups reset g t --to-earliest --yes",
        "acls add alice --consumer --topic t --group g",
    ];
    setup.iter().for_each(|words| drop(prints(at, &format!("{words} {admin}"))));
    let lag = |user: &str| {
        let group = json(at, &format!("groups describe g {user}"))[0].take();
        assert!(group["partitions"][0].get("waiting").is_none(), "{group}");
        (group["lag"].as_i64().unwrap(), group["lag_seconds"].as_i64().unwrap(), group["cause"].is_null())
    };
    block_on(broker.advance(Duration::from_secs(1_500)));
    // Without DESCRIBE on the cluster, the command fetches the next record itself.
    assert_eq!([lag(&admin), lag(&alice)], [(2, 0, true); 2]);
    block_on(broker.advance(Duration::from_secs(600)));
    assert!(matches!(lag(&admin), (2, 300..600, false)), "{:?}", lag(&admin));
}

#[test]
fn share_group_shows_its_waiting_records_and_pauses() {
    let builder = TestBroker::builder().property("group.share.min.heartbeat.interval.ms", 50);
    let broker = block_on(builder.property("group.share.heartbeat.interval.ms", 50).start());
    let at = &broker.bootstrap_servers();
    for topic in ["a".to_owned(), format!("b {DELAYED}"), format!("c {SCHEDULED}")] {
        prints(at, &format!("topics create {topic}"));
    }
    prints(at, "produce a --value 1");
    prints(at, "produce b --value 1 --value 2");
    prints(at, "groups reset g a b c --share --to-earliest --yes");
    prints(at, "configs set group g share.redelivery.backoff.ms=5m share.redelivery.backoff.multiplier=1.5");
    prints(at, "consume a --share --group g -n 1 --ack release");
    let row = |row: &Value| {
        let due = row["next_due"].as_str().map(|time| minutes_until(time.parse().unwrap()));
        json!([row["lag"], row["waiting"], due, row["blocked"]])
    };
    let rows: Value =
        json(at, "groups describe g")[0]["partitions"].as_array().unwrap().iter().map(row).collect();
    assert_eq!(rows, json!([[1, 1, 5, false], [2, 2, 30, false], [0, null, null, null]]));
    let table = prints(at, "groups describe g");
    assert!(
        table.contains("NEXT DUE") && table.ends_with(": 5 min, 7 min 30 s, 11 min 15 s, 15 min\n"),
        "{table}"
    );
}

#[test]
fn commands_warn_of_what_a_delay_or_a_pause_needs() {
    let broker = block_on(TestBroker::builder().property("log.retention.bytes", 1 << 30).start());
    let at = &broker.bootstrap_servers();
    remarks(at, &format!("topics create a {DELAYED}"), 0, "auto.offset.reset=earliest or a committed offset");
    remarks(at, &format!("topics create b {SCHEDULED}"), 0, "log.retention.bytes");
    prints(at, "topics create c");
    remarks(at, "configs set topic c delivery.mode=scheduled --yes", 0, "auto.offset.reset=earliest");
    remarks(
        at,
        "configs set group g share.redelivery.backoff.ms=1h",
        0,
        "share.redelivery.backoff.max.ms limits",
    );
}

#[test]
fn partition_with_a_member_and_no_offset_is_marked() {
    let broker = broker();
    let at = &broker.bootstrap_servers();
    prints(at, &format!("topics create t {DELAYED}"));
    prints(at, "produce t --value v");
    let member = command(at, "consume t --group g -X enable.auto.commit=false").spawn().unwrap();
    until(|| stdout(&run(at, "groups describe g")).contains("in t-0, there is no committed offset"));
    let note = json(at, "groups describe g")[0]["partitions"][0]["note"].take();
    assert!(note.as_str().unwrap().contains("auto.offset.reset=earliest"), "{note}");
    terminate(member);
}

#[test]
fn share_group_at_latest_starts_at_the_first_record_that_is_not_due() {
    let broker = broker();
    let at = &broker.bootstrap_servers();
    prints(at, &format!("topics create t -p 1 {SCHEDULED}"));
    prints(at, "produce t --value past");
    prints(at, "produce t --value waiting --deliver-at +30m");
    prints(at, "produce t --value next");
    assert_eq!(prints(at, "consume t --share --group g -n 1"), "next\n");
    assert_eq!(json(at, "groups describe g")[0]["partitions"][0]["committed_offset"], 1);
}
