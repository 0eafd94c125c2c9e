//! `ottla cluster maintenance` and `can-stop` with several brokers in maintenance, and with waits that cannot end.

use std::io::{BufRead, BufReader};
use std::process::Child;

use ottla_client::blocking::block_on;
use ottla_poll::until;
use ottla_protocol::ApiKey;
use ottla_testing::{ErrorCode, Fault};
use serde_json::{Value, json};

use crate::balancer::cluster;
use crate::commands::{json, prints, remarks, run, with_notes};
use crate::processes::Cluster;
use crate::{stderr, stdout};

/// Starts a command, and reads its stderr up to a line with `text`.
fn waiting(at: &str, words: &str, text: &str) -> Child {
    let mut child = with_notes(at, words).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains(text)), "{words} has ended without {text:?}");
    child
}

/// Runs a command with `--wait` that must fail before its timeout, and returns all its output.
#[track_caller]
fn fails_at_once(at: &str, words: &str) -> String {
    let (begun, output) = (std::time::Instant::now(), run(at, &format!("{words} --wait --timeout 40s")));
    assert!(output.status.code() == Some(1) && begun.elapsed().as_secs() < 40, "{words}: {output:?}");
    format!("{}{}", stdout(&output), stderr(&output))
}

#[test]
fn earlier_broker_in_maintenance_counts_as_down_for_partitions_and_the_quorum() {
    let (_cluster, at) = cluster(3);
    prints(&at, "topics create orders --assignment 1:2:3,2:3:1 --config min.insync.replicas=2");
    prints(&at, "cluster health --wait");
    // The order of the commands decides, not that of the ids.
    prints(&at, "cluster maintenance start 2 --wait");
    let later = waiting(&at, "cluster maintenance start 1 --wait --timeout 2m", "broker 2 is in maintenance");
    for node in [1, 3] {
        let printed = remarks(&at, &format!("cluster can-stop {node} --output json"), 1, "");
        let obstacles = serde_json::from_str::<Value>(&printed).unwrap()["obstacles"].take();
        assert!(obstacles[0]["reason"].as_str().unwrap().contains("quorum"), "{obstacles}");
        assert_eq!(obstacles[1]["topics"], json!(["orders"]));
    }
    let printed = remarks(&at, "cluster maintenance start 3 --wait --timeout 1s", 1, "not finished");
    assert_eq!(printed, "");
    remarks(&at, "cluster can-stop 2 --wait", 0, "broker 1 is in maintenance too");
    prints(&at, "cluster maintenance start 2 --wait");

    prints(&at, "cluster maintenance end 2");
    let output = later.wait_with_output().unwrap();
    assert_eq!(stdout(&output), "broker 1 is in maintenance and can be stopped\n");
    remarks(&at, "cluster can-stop 3", 1, "");
}

#[test]
fn two_brokers_can_be_stopped_if_the_partitions_and_the_quorum_allow_it() {
    let (_cluster, at) = cluster(5);
    prints(&at, "topics create orders --assignment 1:3:4,2:3:5 --config min.insync.replicas=2");
    prints(&at, "cluster health --wait");
    prints(&at, "cluster maintenance start 1 --wait");
    prints(&at, "cluster can-stop 2 --wait --timeout 1m");
    assert!(remarks(&at, "cluster can-stop 4", 1, "").contains("min.insync.replicas: orders"));
    prints(&at, "cluster maintenance start 2 --wait --timeout 1m");
}

#[test]
fn wait_fails_at_once_and_changes_nothing_with_one_or_two_voters() {
    for size in [1, 2] {
        let (_cluster, at) = cluster(size);
        let printed = fails_at_once(&at, "cluster maintenance start 1");
        assert!(printed.contains("no majority without voter 1") && printed.contains("nothing was changed"));
        assert_eq!(json(&at, "balancer status")["maintenance"], json!([]));
        assert!(fails_at_once(&at, "cluster can-stop 1").starts_with("node 1 cannot be stopped\n"));
        assert_eq!(prints(&at, "cluster maintenance start 1"), "broker 1 is in maintenance\n");
    }
}

#[test]
fn wait_fails_at_once_if_configs_are_denied() {
    let (mut cluster, at) = cluster(3);
    prints(&at, "topics create orders --assignment 1:2:3");
    for (code, text) in [
        (ErrorCode::ClusterAuthorizationFailed, "the brokers in maintenance cannot be read"),
        (ErrorCode::TopicAuthorizationFailed, "min.insync.replicas cannot be read: orders"),
    ] {
        for id in 1..=3 {
            cluster.broker(id).heal();
            cluster.broker(id).inject(Fault::on(ApiKey::DescribeConfigs).error(code));
        }
        let printed = fails_at_once(&at, "cluster can-stop 1");
        assert!(printed.contains(text), "{printed}");
    }
}

#[test]
fn wait_for_a_stopped_broker_fails_once_that_is_unregistered() {
    let (mut cluster, at) = cluster(5);
    prints(&at, "topics create orders --assignment 1:2:5 --config min.insync.replicas=2");
    prints(&at, "cluster health --wait");
    prints(&at, "cluster maintenance start 5 --wait");
    block_on(cluster.broker(5).stop());
    let ending = waiting(&at, "cluster maintenance end 5 --wait --timeout 40s", "broker 5 is fenced");
    let checking = waiting(&at, "cluster can-stop 1 --wait --timeout 40s", "min.insync.replicas: orders");
    prints(&at, "cluster unregister 5 --yes --force");
    for (child, text) in [(ending, "broker 5 is not registered"), (checking, "`ottla cluster retire 5`")] {
        let output = child.wait_with_output().unwrap();
        let printed = format!("{}{}", stdout(&output), stderr(&output));
        assert!(output.status.code() == Some(1) && printed.contains(text), "{output:?}");
    }
}

#[test]
fn wait_for_the_end_of_a_maintenance_fails_if_it_starts_again() {
    let (mut cluster, at) = cluster(3);
    prints(&at, "topics create orders --assignment 3:1:2");
    prints(&at, "cluster maintenance start 3 --wait");
    block_on(cluster.broker(3).stop());
    let ending = waiting(&at, "cluster maintenance end 3 --wait --timeout 40s", "broker 3 is fenced");
    prints(&at, "cluster maintenance start 3");
    block_on(cluster.broker(3).restart());
    let output = ending.wait_with_output().unwrap();
    assert!(
        output.status.code() == Some(1) && stderr(&output).contains("in maintenance again"),
        "{output:?}"
    );
}

#[test]
fn wait_for_the_end_of_a_maintenance_fails_if_a_log_directory_has_failed() {
    let mut cluster = Cluster::with_separate_controllers(1, &["data", "more"]);
    let at = cluster.bootstrap();
    prints(&at, "topics create orders --assignment 4:5,4:5");
    until(|| cluster.passes("cluster health"));
    prints(&at, "cluster maintenance start 5 --wait");
    cluster.kill(&[5]);
    cluster.shell("rm -r more5 && touch more5");
    cluster.launch(&[5]);
    cluster.await_log(5, "listening on");
    let printed = fails_at_once(&at, "cluster maintenance end 5");
    assert!(printed.contains("more5 of broker 5 has failed"), "{printed}");
}
