//! `ottla cluster retire` for a broker that is down, and for the last broker of a rack.

use ottla_client::blocking::block_on;
use ottla_testing::TestCluster;
use serde_json::json;

use crate::balancer::cluster;
use crate::commands::{json, prints, remarks, run};
use crate::{stderr, stdout};

#[test]
fn partition_without_a_leader_stays_while_all_other_replicas_move() {
    let (mut cluster, at) = cluster(3);
    let replicas = |topic, index: usize| {
        json(&at, &format!("topics describe {topic}"))[0]["partitions"][index]["replicas"].take()
    };
    prints(&at, "topics create orders --assignment 1:3");
    prints(&at, "topics create scratch --assignment 1,3");
    prints(&at, "cluster health --wait");
    block_on(cluster.broker(3).stop());
    remarks(&at, "cluster retire 3", 2, "partition scratch-1 cannot move");
    remarks(&at, "cluster retire 3 --yes", 0, "partition scratch-1 cannot move");

    // Brokers inside a test do not run the loop.
    prints(&at, "balancer run");
    let output = run(&at, "cluster retire 3 --yes --wait --timeout 1m");
    assert_eq!((output.status.code(), stdout(&output)), (Some(1), ""), "{output:?}");
    let (_, error) = stderr(&output).split_once("error: ").unwrap();
    assert!(
        ["scratch-1", "start broker 3", "ottla topics delete"].iter().all(|it| error.contains(it)),
        "{error}"
    );
    assert!(!error.contains("disk space") && !error.contains("unclean"), "{error}");
    assert_eq!([replicas("orders", 0), replicas("scratch", 1)], [json!([1, 2]), json!([3])]);

    prints(&at, "topics delete scratch --yes");
    assert!(prints(&at, "cluster retire 3 --yes --wait --timeout 1m").contains("has no replicas"));
}

#[test]
fn previews_warn_before_a_rack_loses_its_last_broker() {
    let rack = |id: i32| ["a", "b", "c", "a"][id as usize - 1];
    let cluster = block_on(TestCluster::of(4, |id, it| it.property("broker.rack", rack(id))));
    let at = cluster.bootstrap_servers();
    prints(&at, "cluster health --wait --brokers 4");
    prints(&at, "topics create orders --assignment 1:2:3");
    prints(&at, "cluster health --wait");
    remarks(&at, "cluster retire 3", 2, "several replicas in one rack");
    remarks(&at, "balancer plan --retire 3", 0, "several replicas in one rack");
    assert!(json(&at, "balancer plan --retire 3")["warnings"][0].as_str().unwrap().contains("rack c"));
    assert!(!stderr(&run(&at, "cluster retire 1")).contains("rack"));
}
