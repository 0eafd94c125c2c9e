//! `ottla balancer`, and the commands of `ottla cluster` that retire and restart brokers.

use std::io::{BufRead, BufReader};

use ottla_client::blocking::block_on;
use ottla_testing::TestCluster;
use ottla_timers::Timer;
use serde_json::{Value, json};

use crate::commands::{command, json, prints, produce, remarks, terminate};
use crate::stderr;

pub fn cluster(size: usize) -> (TestCluster, String) {
    let _timer = Timer::QuorumLongPoll.set_ms(100);
    let cluster = block_on(TestCluster::of(size, |_, it| {
        it.property("replica.fetch.max.bytes", 16_384).property("replication.quota.window.num", 1)
    }));
    let bootstrap = cluster.bootstrap_servers();
    prints(&bootstrap, &format!("cluster health --wait --brokers {size}"));
    (cluster, bootstrap)
}

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

#[test]
fn plan_shows_the_brokers_first_and_an_interrupted_run_is_finished_by_the_next() {
    let (_cluster, at) = cluster(2);
    prints(&at, "topics create t --assignment 1,1");
    for partition in 0..2 {
        produce(
            &at,
            &format!("produce t -p {partition} -X batch.size=1"),
            &format!("{}\n", "x".repeat(9999)).repeat(100),
        );
    }
    assert_eq!(json(&at, "balancer status")["state"], "off");
    let plan = json(&at, "balancer plan");
    assert_eq!(
        [column(&plan["brokers"], "replicas"), column(&plan["brokers"], "replicas_after")],
        [json!([2, 0]), json!([1, 1])]
    );
    let [it] = &plan["moves"].as_array().unwrap()[..] else { panic!("{plan}") };
    assert_eq!([&it["topic"], &it["replicas"], &it["target"]], [&json!("t"), &json!([1]), &json!([2])]);
    assert!(it["partition"].is_number() && it["bytes"].as_u64() > Some(999_000) && it["reason"].is_string());
    let text = prints(&at, "balancer plan");
    assert!(
        text.starts_with("BROKER ")
            && text.contains("\n1 move, ")
            && text.contains(it["reason"].as_str().unwrap()),
        "{text}"
    );
    assert_eq!(column(&json(&at, "balancer plan --retire 1")["brokers"], "replicas_after"), json!([0, 2]));
    remarks(&at, "balancer plan --retire 7", 1, "broker 7 is not registered");
    remarks(&at, "balancer run --set trottle=1", 2, "is not a config of the balancer");
    remarks(&at, "balancer run --set balancer.max.moves.per.broker=0", 2, "invalid value");

    let mut run = command(&at, "balancer run --set throttle.bytes.per.second=1KB").spawn().unwrap();
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().contains(" from 1 to 2 "));
    let status = json(&at, "balancer status");
    assert!(status["state"] == "moving" && column(&status["moves"], "target") == json!([[2]]), "{status}");
    let output = terminate(run);
    assert_eq!(output.status.code(), Some(143));
    assert!(stderr(&output).contains("run the same command again"), "{}", stderr(&output));

    assert_eq!(remarks(&at, "balancer run", 0, "balanced"), "");
    assert_eq!(column(&json(&at, "cluster brokers"), "replicas"), json!([1, 1]));
    assert_eq!(json(&at, "balancer status")["state"], "off");
    assert!(prints(&at, "balancer plan").ends_with("\nno moves\n"));
}

#[test]
fn retire_needs_room_and_consent_and_an_unregistered_broker_is_no_longer_retiring() {
    let (mut cluster, at) = cluster(3);
    let retiring = || json(&at, "balancer status")["retiring"].take();
    prints(&at, "topics create orders --assignment 1:3,3:2");
    prints(&at, "cluster health --wait");
    remarks(&at, "cluster retire 2 3 --yes", 1, "orders");
    remarks(&at, "cluster retire 3", 2, "pass --yes");
    assert_eq!(retiring(), json!([]));
    assert_eq!(prints(&at, "cluster retire 3 --yes"), "retiring broker 3\n");
    assert_eq!(prints(&at, "cluster retire 3 --cancel"), "cancelled the retirement of broker 3\n");
    assert_eq!(prints(&at, "cluster retire 3 --cancel"), "broker 3 is not retiring\n");

    // Brokers inside a test do not run the loop.
    remarks(&at, "cluster retire 3 --yes --wait --timeout 300ms", 1, "the retirement continues");
    assert_eq!(retiring(), json!([3]));
    prints(&at, "balancer run");
    let printed = remarks(&at, "cluster retire 3 --yes --wait", 0, "quorum remove-voter 3");
    assert!(printed.contains("can be stopped and unregistered"), "{printed}");
    block_on(cluster.broker(3).stop());
    prints(&at, "cluster unregister 3 --yes --force");
    assert_eq!(retiring(), json!([]));
}

#[test]
fn can_stop_fails_during_the_restart_of_another_broker_in_maintenance() {
    let (mut cluster, at) = cluster(3);
    prints(&at, "topics create orders --assignment 1:2:3,2:3:1,3:1:2 --config min.insync.replicas=2");
    prints(&at, "topics create scratch --assignment 1");
    prints(&at, "cluster health --wait");
    assert_eq!(remarks(&at, "cluster can-stop 1 --wait", 0, "scratch"), "node 1 can be stopped\n");
    remarks(&at, "cluster can-stop 9", 1, "node 9 is neither");
    assert_eq!(
        prints(&at, "cluster maintenance start 2 --wait"),
        "broker 2 is in maintenance and can be stopped\n"
    );
    block_on(cluster.broker(2).stop());
    prints(&at, "cluster can-stop 2 --wait");

    let printed = remarks(&at, "cluster can-stop 3", 1, "");
    assert!(printed.contains("min.insync.replicas: orders") && printed.contains("voter 2"), "{printed}");
    let verdict: Value =
        serde_json::from_str(&remarks(&at, "cluster can-stop 3 --output json", 1, "")).unwrap();
    assert_eq!(
        (&verdict["can_stop"], column(&verdict["obstacles"], "topics")),
        (&json!(false), json!([[], ["orders"]]))
    );
    remarks(&at, "cluster maintenance end 2 --wait --timeout 1s", 1, "not finished after");
    block_on(cluster.broker(2).restart());
    assert_eq!(prints(&at, "cluster maintenance end 2 --wait"), "broker 2 is in sync and leads again\n");
    prints(&at, "cluster can-stop 3 --wait");
}
