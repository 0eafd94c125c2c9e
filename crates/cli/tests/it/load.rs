//! `ottla clients`, `top`, `cluster history` and `cluster events`.

use std::io::Write;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_client::blocking::block_on;
use ottla_poll::until_value;
use ottla_testing::{TestBroker, TestCluster};
use serde_json::{Value, json};

use crate::commands::{broker, command, json, prints, produce, remarks, run};
use crate::stderr;

const RATES: &str = "bytes_in_per_second bytes_out_per_second";

fn fields(row: &Value) -> String {
    Vec::from_iter(row.as_object().expect("a row").keys().map(String::as_str)).join(" ")
}

fn row<'a>(rows: &'a Value, field: &str, value: &str) -> &'a Value {
    let found = rows.as_array().unwrap().iter().find(|row| row[field] == value);
    found.unwrap_or_else(|| panic!("no {field} {value:?} in {rows}"))
}

/// Repeats a command until its JSON is as expected.
fn until(bootstrap: &str, words: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    until_value(|| json(bootstrap, words), is_expected)
}

/// Runs `check` while a produce command receives records.
fn while_producing(bootstrap: &str, words: &str, check: impl FnOnce() + Send) {
    let mut child = command(bootstrap, words).stdin(Stdio::piped()).spawn().unwrap();
    let (mut input, is_over) = (child.stdin.take().unwrap(), AtomicBool::new(false));
    let line = "x".repeat(999) + "\n";
    let checked = std::thread::scope(|scope| {
        scope.spawn(|| {
            while input.write_all(line.as_bytes()).is_ok() {
                if is_over.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        let checked = scope.spawn(check).join();
        is_over.store(true, Ordering::Relaxed);
        child.kill().unwrap();
        checked
    });
    child.wait().unwrap();
    checked.unwrap();
}

#[test]
fn busiest_client_partition_and_broker_come_first_without_replication() {
    let cluster =
        block_on(TestCluster::of(3, |_, broker| broker.property("diagnosis.sample.interval.ms", 200)));
    let at = cluster.bootstrap_servers();
    prints(&at, "cluster health --wait 2m --brokers 3 --timeout 30s");
    prints(&at, "topics create cold -p 1");
    prints(&at, "topics create hot --assignment 1:2:3,2:3:1");
    prints(&at, "quotas set --client-id heavy producer_byte_rate=200000");
    while_producing(&at, "produce hot -p 1 -X client.id=heavy -X batch.size=16384", || {
        let is_positive = |value: &Value| value.as_f64() > Some(0.0);
        let clients = until(&at, "clients --sample 500ms", |it| {
            it[0]["client_id"] == "heavy"
                && is_positive(&it[0]["throttled_ms"])
                && is_positive(&it[0]["bytes_in_per_second"])
        });
        let names =
            "client_id principal host software software_version connections topics bytes_in bytes_out";
        let names = format!("{names} throttled_ms {RATES} requests_per_second");
        assert_eq!(fields(&clients[0]), names);
        let identity = ["principal", "host", "software", "topics"].map(|field| clients[0][field].clone());
        assert_eq!(json!(identity), json!(["User:ANONYMOUS", "127.0.0.1", "ottla", ["hot"]]));
        assert!(!clients.to_string().contains("fetcher"), "{clients}");

        let connections =
            until(&at, "clients --connections --sample 500ms", |it| it[0]["topics"] == json!(["hot"]));
        assert_eq!(
            (fields(&connections[0]), &connections[0]["broker"]),
            (format!("broker port {names}"), &json!(2))
        );

        let top = until(&at, "top -n 2 --sample 500ms", |it| {
            is_positive(&it["partitions"][0]["bytes_in_per_second"])
        });
        let load = format!("size_bytes records_in_per_second {RATES}");
        assert_eq!(fields(&top["brokers"][0]), format!("broker {load} requests_per_second"));
        assert_eq!(fields(&top["topics"][0]), format!("topic {load}"));
        assert_eq!(fields(&top["partitions"][0]), format!("topic partition leader {load}"));
        let hottest = ["topic", "partition", "leader", "bytes_out_per_second"]
            .map(|it| top["partitions"][0][it].clone());
        assert_eq!((json!(hottest), top["partitions"].get(2)), (json!(["hot", 1, 2, 0]), None));
        assert!(
            top["topics"][0]["topic"] == "hot" && is_positive(&top["topics"][0]["records_in_per_second"])
        );
        assert_eq!(
            (&top["brokers"][0]["broker"], &top["brokers"][1]["bytes_in_per_second"]),
            (&json!(2), &json!(0))
        );

        let busy = |it: &Value| {
            it.as_array().unwrap().iter().find(|it| is_positive(&it["bytes_in_per_second"])).cloned()
        };
        let sample = busy(&until(&at, "cluster history --since -1h", |it| busy(it).is_some())).unwrap();
        assert_eq!(
            (fields(&sample), &sample["broker"]),
            (format!("time broker {RATES} requests_per_second"), &json!(2))
        );
    });
    assert_eq!(json(&at, "cluster history --since 2999-01-01"), json!([]));
    assert_eq!(prints(&at, "top --sample 1ms").lines().filter(|line| line.contains("SIZE BYTES")).count(), 3);
    let sizes = json(&at, "topics list --sizes");
    assert!(
        row(&sizes, "topic", "cold")["size_bytes"] == 0
            && row(&sizes, "topic", "hot")["size_bytes"].as_i64() > Some(0)
    );
}

#[test]
fn closed_client_keeps_its_totals_and_its_id_stays_text() {
    let broker = broker();
    let (at, id) = (broker.bootstrap_servers(), "evil\u{1b}[2J\nline");
    prints(&at, "topics create t -p 1");
    produce(&at, &format!("produce t -X client.id={id}"), &"x".repeat(5000));
    let clients = until(&at, "clients --sample 1ms", |it| row(it, "client_id", id)["connections"] == 0);
    assert!(row(&clients, "client_id", id)["bytes_in"].as_i64() > Some(5000), "{clients}");
    let table = prints(&at, "clients --sample 1ms");
    assert!(table.contains(r"evil\u{1b}[2J\nline") && !table.contains('\u{1b}'), "{table}");
    assert!(!prints(&at, "clients --connections --sample 1ms").contains("evil"));
    for words in ["clients --sample 0s", "top --sample soon", "top -n x", "cluster events --since soon"] {
        assert_eq!(run(&at, words).status.code(), Some(2), "{words}");
    }
}

#[test]
fn events_tell_of_topics_configs_reassignments_and_a_stopped_broker() {
    let mut cluster = block_on(TestCluster::start());
    let at = cluster.broker(1).bootstrap_servers();
    prints(&at, "cluster health --wait 2m --brokers 3 --timeout 30s");
    prints(&at, "topics create t --assignment 3:1,3:2");
    prints(&at, "topics set t retention.ms=123456789");
    let plan =
        crate::commands::file(r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[3,2]}]}"#);
    prints(&at, &format!("reassign execute {}", plan.path().display()));
    until(&at, "cluster events", |it| it.to_string().contains("reassignment_ended"));
    block_on(cluster.broker(3).stop());
    let events = until(&at, "cluster events --since -1h", |it| it.to_string().contains("broker_fenced"));

    let of_topic =
        events.as_array().unwrap().iter().filter(|it| it["topic"] == "t").map(|it| it["kind"].clone());
    let kinds =
        ["topic_created", "config_changed", "reassignment_started", "reassignment_ended", "leader_changed"];
    assert_eq!(Value::from_iter(of_topic), json!(kinds), "{events}");
    assert_eq!(
        row(&events, "kind", "leader_changed")["message"],
        "broker 2 became the leader of 2 partitions of t"
    );
    assert!(
        events.to_string().contains("retention.ms") && !events.to_string().contains("123456789"),
        "{events}"
    );
    let fenced = row(&events, "kind", "broker_fenced");
    assert_eq!((&*fields(fenced), &fenced["broker"]), ("time kind broker topic message", &json!(3)));
    assert_eq!(fenced["time"].as_str().unwrap().len(), "2026-11-22T18:16:52Z".len());
    remarks(&at, "cluster events --since 2999-01-01", 0, "there are no events");
    let controller = cluster.broker(1).controller_address();
    assert!(
        prints(&at, &format!("cluster events --bootstrap-controller {controller}")).contains("topic_created")
    );
}

#[test]
fn commands_need_describe_on_the_cluster_and_show_the_login() {
    let broker = block_on(TestBroker::builder().user("alice", "wonder").authorizer().start());
    let (at, as_user) =
        (broker.bootstrap_servers(), |user| format!("-c {}", broker.client_file(user).display()));
    for words in ["clients", "top", "cluster history", "cluster events"] {
        let output = run(&at, &format!("{words} {}", as_user("alice")));
        assert_eq!(output.status.code(), Some(1), "{words}");
        assert!(stderr(&output).contains("CLUSTER_AUTHORIZATION_FAILED"), "{words}: {}", stderr(&output));
    }
    let clients = json(&at, &format!("clients --sample 1ms {}", as_user("admin")));
    assert_eq!(row(&clients, "principal", "User:alice")["software"], "ottla");
}
