//! No client is served from ACLs that are missing or outdated, while super users can still form a quorum.

use std::sync::Arc;

use ottla_auth::acl::{Operation, Requester, ResourceType};
use ottla_model::ErrorCode;
use ottla_poll::pause;
use ottla_protocol::ApiKey;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::create_acls::AclCreation;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_server::environment::Environment;
use ottla_server::node::Node;
use tokio::io::AsyncWriteExt;

use crate::acls_in_force::{add, allow, remove};
use crate::audit_log::AuditLog;
use crate::authorization::AUTHORIZER;
use crate::cluster::{Cluster, Voters, hold_port, within};
use crate::node::{TestNode, frame_of};
use crate::pipeline::Recorder;
use crate::requests::describe_controllers;

/// The configs of a controller with a second listener, which would open every resource if it had no ACLs.
const CONTROLLER: &str = "process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0,LATE://127.0.0.1:0\n\
    controller.listener.names=CONTROLLER,LATE\nearly.start.listeners=CONTROLLER\n\
    allow.everyone.if.no.acl.found=true\n";

#[tokio::test]
async fn controller_without_a_quorum_serves_only_super_users_and_only_on_early_listeners() {
    let held = [hold_port(), hold_port()];
    let [first, second] = held.each_ref().map(|socket| socket.local_addr().unwrap());
    let voters =
        format!("controller.quorum.voters=1@{first},2@{second}\ncontroller.quorum.bootstrap.servers=\n");
    for (user, expected) in [("root", ErrorCode::NotController), ("ANONYMOUS", ErrorCode::None)] {
        let recorder = Arc::<Recorder>::default();
        let environment = Environment { hook: Some(recorder.clone()), ..Environment::default() };
        let extra = format!("{AUTHORIZER}{CONTROLLER}{voters}super.users=User:{user}");
        let node = TestNode::start_in(environment, &extra).await;
        let mut late = node.client_of("LATE").await;
        late.stream().write_all(&frame_of(&ApiVersionsRequest::default(), 0)).await.unwrap();
        let response = node.client_of("CONTROLLER").await.send(&describe_controllers(), 1).await;
        assert_eq!(response.error_code, expected.code());
        node.running.stop().await;
        assert_eq!(*recorder.0.lock(), [(ApiKey::DescribeCluster, false)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_listener_serves_once_the_acls_are_loaded() {
    let node = TestNode::start(&format!("{AUTHORIZER}{CONTROLLER}")).await;
    let response = within(node.client_of("LATE").await.send(&describe_controllers(), 1)).await;
    assert_eq!(response.error_code, 0);
    node.running.stop().await;
}

#[tokio::test]
async fn controller_that_its_peer_denies_logs_the_remedy() {
    let log = AuditLog::with_filter("ottla_server::quorum::peers=error");
    let (peer, own) = (TestNode::start(AUTHORIZER).await, hold_port());
    let (_, address) = peer.running.addresses.iter().find(|(name, _)| name == "CONTROLLER").unwrap();
    let extra = format!(
        "{CONTROLLER}node.id=2\ncontroller.quorum.voters=1@{address},2@{}\ncontroller.quorum.bootstrap.servers=\n\
         controller.quorum.election.timeout.ms=50\n",
        own.local_addr().unwrap()
    );
    let denied = TestNode::start(&extra).await;
    within(async {
        while !log.take().iter().any(|line| line.contains("add this node's principal to super.users")) {
            pause().await;
        }
    })
    .await;
    denied.running.stop().await;
    peer.running.stop().await;
}

#[tokio::test]
async fn denied_node_is_named_once_with_the_remedy_with_and_without_a_quorum() {
    let log = AuditLog::with_filter("ottla_server::api::access=warn");
    let check = |cause: &str| {
        let lines = log.take();
        let is_complete =
            |line: &str| ["User:ANONYMOUS", "super.users", cause].iter().all(|it| line.contains(it));
        assert!(matches!(&lines[..], [line] if is_complete(line)), "{lines:?}");
    };
    let held = [hold_port(), hold_port()];
    let [first, second] = held.each_ref().map(|socket| socket.local_addr().unwrap());
    let voters =
        format!("controller.quorum.voters=1@{first},2@{second}\ncontroller.quorum.bootstrap.servers=\n");
    let voter = TestNode::start(&format!("{AUTHORIZER}{CONTROLLER}{voters}")).await;
    for _ in 0..2 {
        voter.client_of("CONTROLLER").await.send(&BrokerHeartbeatRequest::default(), 0).await;
    }
    check("joined a quorum");
    voter.running.stop().await;

    let leader = TestNode::start(AUTHORIZER).await;
    leader.client().await.send(&FetchRequest { replica_id: 2, ..Default::default() }, 12).await;
    check("CLUSTER_ACTION");
    leader.running.stop().await;
}

fn alice_may_read(topic: &str) -> AclCreation {
    AclCreation { principal: "User:alice".into(), ..allow(Operation::Read, ResourceType::Topic, topic) }
}

fn readable_by_alice(node: &Node) -> Vec<&'static str> {
    let index = node.broker().context.authorizer.as_ref().unwrap().index();
    let alice = Requester::parse("User:alice", [127, 0, 0, 1].into()).unwrap();
    let is_readable =
        |topic: &&str| index.decide(&alice, Operation::Read, ResourceType::Topic, topic).is_allowed();
    ["kept", "new", "old"].into_iter().filter(is_readable).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_has_the_changes_that_it_missed_before_it_serves_clients() {
    let extra = format!(
        "{AUTHORIZER}super.users=User:ANONYMOUS\ncontroller.quorum.fetch.timeout.ms=10000\n\
         metadata.log.max.record.bytes.between.snapshots=100\nbroker.session.timeout.ms=30000\n"
    );
    let mut cluster = Cluster::start(3, Voters::Static, &extra).await;
    let active = cluster.active().await;
    let (controller, other) = (Arc::clone(&cluster.node(active).node), active % 3 + 1);
    add(&controller, ["kept", "old"].map(alice_may_read)).await;
    cluster.create_topic(active, "t").await;
    assert_eq!(readable_by_alice(&cluster.node(other).node), ["kept", "old"]);
    cluster.stop(other).await;
    remove(&controller, alice_may_read("old")).await;
    add(&controller, [alice_may_read("new")]).await;
    cluster.launch(other).await;
    assert_eq!(readable_by_alice(&cluster.node(other).node), ["kept", "new"]);
    for node in 1..=3 {
        cluster.stop(node).await;
    }
}
