//! `ottla cluster health`.

use std::io::{BufRead, BufReader};

use ottla_client::blocking::block_on;
use ottla_testing::{TestBroker, TestCluster};
use serde_json::Value;

use crate::commands::{command, json, prints, remarks, run, start, stoppable_broker, terminate, with_notes};
use crate::{stderr, stdout};

#[test]
fn health_succeeds_only_with_a_quorum_and_enough_brokers() {
    let mut cluster = block_on(TestCluster::start());
    let bootstrap = cluster.broker(1).bootstrap_servers();
    let healthy = prints(&bootstrap, "cluster health --wait 2m --brokers 3 --timeout 30s");
    assert!(
        healthy.starts_with("status       healthy\n") && healthy.contains("3 of 3 reachable"),
        "{healthy}"
    );
    let few = run(&bootstrap, "cluster health --brokers 4 --timeout 30s");
    assert!(
        few.status.code() == Some(1) && stdout(&few).contains("3 of 4 required brokers"),
        "{}",
        stdout(&few)
    );

    prints(&bootstrap, "topics create t --assignment 1,2");
    prints(&bootstrap, "produce t -p 0 --value v");
    block_on(cluster.broker(2).kill());
    block_on(cluster.broker(3).kill());
    remarks(&bootstrap, "topics list", 0, "the listed leader is unreachable: t-1\n");
    let lost = run(&bootstrap, "cluster health --output json");
    let report: Value = serde_json::from_slice(&lost.stdout).unwrap();
    assert_eq!(
        (lost.status.code(), &report["nodes"][1]["state"]),
        (Some(1), &"unreachable".into()),
        "{report}"
    );
}

#[test]
fn health_keeps_waiting_for_a_cluster_that_is_down_and_then_exits_with_3() {
    let mut broker = stoppable_broker();
    let bootstrap = broker.bootstrap_servers();
    block_on(broker.stop());
    let output =
        with_notes(&bootstrap, "cluster health --wait 1s -X default.api.timeout.ms=200").output().unwrap();
    assert_eq!(output.status.code(), Some(3), "{}", stderr(&output));
    assert!(stderr(&output).starts_with("waiting: cannot reach a Kafka broker at "), "{}", stderr(&output));
}

#[test]
fn note_keeps_the_status_and_disappears_after_its_command() {
    let broker = block_on(TestBroker::start());
    let (bootstrap, health) = (broker.bootstrap_servers(), "cluster health --timeout 60s");
    for config in ["cordoned.log.dirs=*", "follower.replication.throttled.rate=1000"] {
        prints(&bootstrap, &format!("configs set broker 1 {config}"));
        let report = json(&bootstrap, health);
        let note = report["notes"][0].as_str().unwrap();
        assert_eq!(report["status"], "healthy");
        assert!(prints(&bootstrap, health).ends_with(&format!("\nnote         {note}\n")));
        prints(&bootstrap, note.split_once("`ottla ").unwrap().1.trim_end_matches('`'));
        assert_eq!(json(&bootstrap, health)["notes"], Value::Array(Vec::new()));
    }
}

#[test]
fn watch_keeps_reporting_when_the_cluster_stops() {
    let mut broker = stoppable_broker();
    let bootstrap = broker.bootstrap_servers();
    let mut child = command(&bootstrap, "cluster health --watch 250ms --output json").spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().take(100);
    let mut reports = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert!(reports.any(|report| report["status"] == "healthy" && report["time"].is_string()));
    block_on(broker.stop());
    assert!(reports.any(|report| report["status"] == "unavailable"));
    terminate(child);
    let watch = "cluster health --watch -X default.api.timeout.ms=200";
    let (child, _out) = start(&bootstrap, watch, "status       unreachable\n");
    assert_eq!(terminate(child).status.code(), None, "only the signal ends the command");
}

#[test]
fn advertised_address_that_cannot_be_reached_is_not_taken_for_a_lost_quorum() {
    let home = crate::node::Home::new();
    let [closed] = ottla_ports::free_ports().unwrap();
    let node = home.start(&["--override", &format!("advertised.listeners=PLAINTEXT://{closed}")]);
    let output = crate::commands::run(node.address(), "cluster health --timeout 1500ms");
    let report = crate::stdout(&output);
    assert_eq!(output.status.code(), Some(1));
    assert!(report.contains(&format!("broker 1 advertises {closed}, which cannot be reached")), "{report}");
    assert!(!report.contains("no active controller"), "{report}");
}
