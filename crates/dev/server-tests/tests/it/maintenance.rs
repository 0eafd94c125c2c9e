//! Broker maintenance on real nodes: the `balancer.` configs, the moves of leaders, and `/health/in-sync`.

use ottla_model::{ErrorCode, NodeId};
use ottla_server::node::RunningNode;

use crate::cluster::{Cluster, Voters, hold_port, within};
use crate::configs::{BROKER, alter, set, value};
use crate::metrics::{HTTP, request};
use crate::node::TestNode;
use crate::replication::{Peer, create_topic};
use crate::requests::{PEER, alter_configs, create_assigned, reassign, resource};

const MAINTENANCE: &str = "balancer.maintenance.brokers";
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
const IN_SYNC: &str = "GET /health/in-sync";
const IN_SYNC_NOW: &str = "GET /health/ready?in-sync=true";

/// Waits until the partitions of `t` have these leaders.
async fn await_leaders(node: &RunningNode, is_expected: impl Fn(&[i32]) -> bool) {
    let mut metadata = node.node.metadata().clone();
    within(async {
        loop {
            let image = metadata.image();
            let partitions = image.topics.by_name("t").into_iter().flat_map(|it| it.partitions.values());
            if is_expected(&Vec::from_iter(partitions.map(|partition| partition.leader.0))) {
                return;
            }
            metadata.changed().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_in_maintenance_leads_nothing_across_a_restart_and_then_leads_again() {
    let extra = format!("{HTTP}auto.leader.rebalance.enable=false\nbroker.session.timeout.ms=20000\n");
    let mut cluster = Cluster::start(3, Voters::Static, &extra).await;
    // Its restart also replaces the controller.
    let id = cluster.active().await;
    let other = id % 3 + 1;
    let create = create_assigned("t", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]);
    assert_eq!(cluster.client(other).await.call(&create).await.unwrap().topics[0].error_code, 0);
    let edit = async |cluster: &Cluster, operation| {
        let resources = vec![resource(BROKER, "", &[(MAINTENANCE, operation, Some(&id.to_string()))])];
        let request = alter_configs(resources);
        assert_eq!(cluster.client(other).await.call(&request).await.unwrap().responses[0].error_code, 0);
    };
    let is_drained = |leaders: &[i32]| leaders.len() == 3 && !leaders.contains(&(id as i32));

    edit(&cluster, APPEND).await;
    await_leaders(cluster.node(other), is_drained).await;
    cluster.stop(id).await;
    cluster.launch(id).await;
    within(async { while request(cluster.node(id), IN_SYNC).await.0 != 200 {} }).await;
    let image = cluster.node(id).node.metadata().image();
    for partition in image.topics.by_name("t").unwrap().partitions.values() {
        let id = NodeId(id as i32);
        assert!(partition.isr.contains(&id) && partition.leader != id, "{partition:?}");
    }
    edit(&cluster, SUBTRACT).await;
    await_leaders(cluster.node(other), |leaders| leaders == [1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn balancer_configs_default_to_the_file_and_change_only_for_all_brokers() {
    let node = TestNode::start(&format!("balancer.interval.ms=5\n{MAINTENANCE}=7\n")).await;
    let mut client = node.client().await;
    assert_eq!(value(&mut client, BROKER, "1", "balancer.mode").await, ("off".into(), 5));
    assert_eq!(value(&mut client, BROKER, "1", "balancer.interval.ms").await, ("5".into(), 4));
    for (operation, entry, list) in [(APPEND, "8", "7,8"), (SUBTRACT, "7", "8"), (SUBTRACT, "8", "")] {
        let edit = resource(BROKER, "", &[(MAINTENANCE, operation, Some(entry))]);
        assert_eq!(alter(&mut client, vec![edit]).await, [(0, String::new())]);
        for name in ["", "1"] {
            assert_eq!(value(&mut client, BROKER, name, MAINTENANCE).await, (list.into(), 3));
        }
    }
    let controller = node.client_of("CONTROLLER").await;
    let many_patterns = [r"(?i)\p{Any}"; 100].join(",");
    for (mut client, error) in [(client, ErrorCode::InvalidRequest), (controller, ErrorCode::InvalidConfig)] {
        for (name, key, value, cause) in [
            ("", "balancer.retiring.brokers", "1,two", "'two' is not a broker id"),
            ("", "balancer.exclude.topics", "a,(b", "'(b' is not a regular expression: unclosed group"),
            ("", "balancer.exclude.topics", many_patterns.as_str(), "too large to compile"),
            ("", "balancer.tolerance.percent", "0", "balancer.tolerance.percent"),
            ("1", "balancer.mode", "continuous", "applies to the whole cluster"),
        ] {
            let (code, message) = set(&mut client, BROKER, name, key, value).await;
            assert!(code == error.code() && message.contains(cause), "{key}: {code} {message}");
        }
    }
}

/// Returns a restarted node that follows a fake broker, which does not add it to the ISR by itself.
async fn restarted_follower(port: u16) -> (TestNode, Peer, ottla_model::Uuid) {
    let node = TestNode::start(HTTP).await;
    Peer::register(&node, PEER, port).await;
    let topic_id = create_topic(&node, &[PEER, 1], &[]).await;
    let node = node.restart(|| ()).await;
    let peer = Peer::register(&node, PEER, port).await;
    let expected = (503, "not in sync: the broker has not joined the ISR of 1 partition\n".to_owned());
    within(async { while request(&node.running, IN_SYNC).await != expected {} }).await;
    (node, peer, topic_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_in_sync_once_it_has_joined_its_isrs_and_stays_so() {
    let port = hold_port();
    let (node, mut peer, topic_id) = restarted_follower(port.local_addr().unwrap().port()).await;
    assert_eq!(request(&node.running, "GET /health/ready").await.0, 200);
    peer.alter_isr(&node, topic_id, &[PEER, 1], 1).await;
    assert_eq!(request(&node.running, IN_SYNC).await, (200, "in sync\n".to_owned()));
    assert_eq!(request(&node.running, IN_SYNC_NOW).await.0, 200);
    peer.alter_isr(&node, topic_id, &[PEER], 2).await;
    let expected = (503, "not ready: the broker is outside the ISR of 1 partition\n".to_owned());
    assert_eq!(request(&node.running, IN_SYNC_NOW).await, expected);
    assert_eq!(request(&node.running, IN_SYNC).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_without_a_leader_does_not_keep_a_node_out_of_sync() {
    let port = hold_port();
    let (node, mut peer, _) = restarted_follower(port.local_addr().unwrap().port()).await;
    assert!(peer.heartbeat(true).await);
    await_leaders(&node.running, |leaders| leaders == [-1]).await;
    assert_eq!(request(&node.running, IN_SYNC).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_that_is_being_added_does_not_keep_a_node_out_of_sync() {
    let (port, node) = (hold_port(), TestNode::start(HTTP).await);
    Peer::register(&node, PEER, port.local_addr().unwrap().port()).await;
    create_topic(&node, &[PEER], &[]).await;
    let moved = node.client().await.send(&reassign([0], Some(&[1])), 0).await;
    assert_eq!(moved.responses[0].partitions[0].error_code, 0);
    let node = node.restart(|| ()).await;
    within(async { while request(&node.running, IN_SYNC).await.0 != 200 {} }).await;
    let image = node.running.node.metadata().image();
    assert_eq!(image.topics.by_name("t").unwrap().partitions[&0].adding_replicas, [NodeId(1)]);
}
