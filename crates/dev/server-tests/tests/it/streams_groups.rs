//! The APIs of streams groups on a node: internal topics, assignment, restart, features and ACLs.

use ottla_auth::acl::Operation::{Create, Describe, Read};
use ottla_auth::acl::ResourceType::{Group, Topic};
use ottla_model::ErrorCode;
use ottla_poll::pause;
use ottla_protocol::api::offset_commit::OffsetCommitRequest;
use ottla_protocol::api::streams_group_describe::{DescribedGroup, StreamsGroupDescribeRequest};
use ottla_protocol::api::streams_group_heartbeat::{
    KeyValue, StreamsGroupHeartbeatRequest as Heartbeat, StreamsGroupHeartbeatResponse as Reply, Subtopology,
    TopicInfo, Topology,
};
use ottla_protocol::api::streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest;

use crate::acls_in_force::{add, allow, remove};
use crate::authorization::secured_node;
use crate::cluster::within;
use crate::metrics::{HTTP, check_group_of_one_member};
use crate::node::{Client, TestNode};
use crate::requests::transactions::{error, find_coordinator};
use crate::requests::{commit, create};

const CONFIG: &str = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
    group.streams.initial.rebalance.delay.ms=0\ngroup.streams.assignment.interval.ms=0\n\
    auto.create.topics.enable=false\n";

/// Starts a node with the topic `t` of two partitions.
async fn start() -> (TestNode, Client) {
    let node = TestNode::start(&format!("{CONFIG}{HTTP}")).await;
    let mut client = node.client().await;
    assert_eq!(client.send(&create("t", 2), 7).await.topics[0].error_code, 0);
    find_coordinator(&mut client, 0, "g").await;
    (node, client)
}

fn changelog(name: &str, replication_factor: i16) -> TopicInfo {
    let topic_configs = vec![KeyValue { key: "cleanup.policy".into(), value: "compact".into() }];
    TopicInfo { name: name.into(), partitions: 0, replication_factor, topic_configs }
}

fn heartbeat(member_epoch: i32) -> Heartbeat {
    Heartbeat { group_id: "g".into(), member_id: "a".into(), member_epoch, ..Default::default() }
}

/// Returns a join whose topology reads `t`. A member may repeat it without losing its tasks.
fn join(state_changelog_topics: Vec<TopicInfo>) -> Heartbeat {
    let (subtopology_id, source_topics) = ("0".into(), vec!["t".into()]);
    let subtopology =
        Subtopology { subtopology_id, source_topics, state_changelog_topics, ..Default::default() };
    Heartbeat {
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p".into()),
        ..heartbeat(0)
    }
}

/// Repeats a heartbeat until its response is as expected.
async fn until(client: &mut Client, request: &Heartbeat, is_expected: impl Fn(&Reply) -> bool) -> Reply {
    within(async {
        loop {
            let reply = client.send(request, 1).await;
            if is_expected(&reply) {
                return reply;
            }
            pause().await;
        }
    })
    .await
}

fn has_tasks(reply: &Reply) -> bool {
    reply.active_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty())
}

fn details(reply: &Reply) -> String {
    reply.status.iter().flatten().map(|status| status.status_detail.as_str()).collect()
}

async fn describe(client: &mut Client, group_id: &str) -> DescribedGroup {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![group_id.into()],
        include_authorized_operations: true,
        include_topology_description: true,
    };
    client.send(&request, 1).await.groups.remove(0)
}

async fn update_description(client: &mut Client) -> (ErrorCode, Option<String>) {
    let request = StreamsGroupTopologyDescriptionUpdateRequest { group_id: "g".into(), ..Default::default() };
    let response = client.send(&request, 0).await;
    (error(response.error_code), response.error_message.map(String::from))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_gets_its_tasks_once_the_broker_has_created_the_changelog_and_keeps_them_across_a_restart() {
    let (node, mut client) = start().await;
    let reply = until(&mut client, &join(vec![changelog("log", 0)]), has_tasks).await;
    assert_eq!(
        (details(&reply), &reply.active_tasks.unwrap()[0].partitions[..]),
        (String::new(), &[0, 1][..])
    );
    let image = node.running.node.metadata().image();
    assert_eq!(image.topics.by_name("log").unwrap().partitions.len(), 2);
    assert_eq!(image.configs.topic("log").get("cleanup.policy").map(|value| &**value), Some("compact"));

    let (node, epoch) = (node.restart(|| ()).await, reply.member_epoch);
    let mut client = node.client().await;
    assert_eq!(
        until(&mut client, &heartbeat(epoch), |reply| reply.error_code == 0).await.member_epoch,
        epoch
    );
    assert_eq!(client.send(&heartbeat(epoch), 0).await.task_offset_interval_ms, 60_000);
    let group = describe(&mut client, "g").await;
    assert_eq!(
        (&*group.group_state, group.group_epoch, group.topology_description_status),
        ("Stable", epoch, 1)
    );
    assert_eq!(group.topology.unwrap().subtopologies.unwrap()[0].state_changelog_topics[0].partitions, 2);
    assert!(group.authorized_operations > 0 && group.members[0].client_host == "/127.0.0.1");

    for (version, epoch, expected) in [
        (9, epoch, ErrorCode::None),
        (9, epoch - 1, ErrorCode::StaleMemberEpoch),
        (8, epoch, ErrorCode::UnsupportedVersion),
    ] {
        let request = OffsetCommitRequest {
            member_id: "a".into(),
            generation_id_or_member_epoch: epoch,
            ..commit("t")
        };
        assert_eq!(error(client.send(&request, version).await.topics[0].partitions[0].error_code), expected);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_names_the_errors_of_failed_creations() {
    let (node, mut client) = start().await;
    let request = join(["a", "b", "c", "d"].map(|name| changelog(name, 3)).to_vec());
    let detail = details(&until(&mut client, &request, |reply| details(reply).contains(';')).await);
    let start = "Internal topics are missing: a, b, c and 1 additional topics; Creation failed: a (";
    assert!(detail.starts_with(start) && detail.contains("replication factor of 3"), "{detail}");
    assert!(detail.ends_with(") and 1 more."), "{detail}");
    assert_eq!(describe(&mut client, "g").await.group_state, "NotReady");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_are_rejected_before_the_coordinator_lookup() {
    let node = TestNode::start(CONFIG).await;
    let mut client = node.client().await;
    let invalid = ErrorCode::StreamsInvalidTopology;
    for (request, code, message) in [
        (heartbeat(-2), ErrorCode::InvalidRequest, "InstanceId can't be null."),
        (
            join(vec![changelog("a b", 0), changelog(".", 0)]),
            invalid,
            "Topic names a b,. are not valid topic names.",
        ),
        (
            join(vec![changelog("__consumer_offsets", 0)]),
            invalid,
            "Use of Kafka internal topics __consumer_offsets in a Kafka Streams topology is prohibited.",
        ),
    ] {
        let reply = client.send(&request, 1).await;
        assert_eq!((error(reply.error_code), reply.error_message.as_deref()), (code, Some(message)));
    }
    assert_eq!(error(describe(&mut client, "").await.error_code), ErrorCode::InvalidGroupId);
    let message = "The broker has no streams group topology description plugin configured.";
    assert_eq!(update_description(&mut client).await, (ErrorCode::UnsupportedVersion, Some(message.into())));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_apis_need_the_feature_and_the_protocol_in_the_broker_config() {
    let old_release = TestNode::of_release("4.1", "").await;
    for node in
        [old_release, TestNode::start("group.coordinator.rebalance.protocols=classic,consumer\n").await]
    {
        let (mut client, unsupported) = (node.client().await, ErrorCode::UnsupportedVersion);
        assert_eq!(update_description(&mut client).await, (unsupported, None));
        let codes =
            [client.send(&join(Vec::new()), 0).await.error_code, describe(&mut client, "g").await.error_code];
        assert_eq!(codes.map(error), [unsupported; 2]);
        node.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_topics_are_created_only_if_the_member_may_create_all_of_them() {
    let (node, _) = secured_node(CONFIG).await;
    let (inner, mut client) = (&node.running.node, node.client().await);
    let request = join(vec![changelog("x", 0), changelog("y", 0)]);
    add(inner, [allow(Read, Group, "g"), allow(Describe, Topic, "t"), allow(Describe, Topic, "x")]).await;
    assert_eq!(error(client.send(&request, 1).await.error_code), ErrorCode::TopicAuthorizationFailed);

    add(inner, [allow(Describe, Topic, "y"), allow(Create, Topic, "x")]).await;
    let reply = until(&mut client, &request, |reply| reply.error_code == 0).await;
    assert_eq!(details(&reply), "Internal topics are missing: x, y; Unauthorized to CREATE on topics y.");
    add(inner, [allow(Create, Topic, "y")]).await;
    assert!(inner.metadata().image().topics.by_name("x").is_none());
    until(&mut client, &request, has_tasks).await;
    assert_eq!(describe(&mut client, "g").await.members.len(), 1);

    remove(inner, allow(Describe, Topic, "y")).await;
    let group = describe(&mut client, "g").await;
    assert_eq!(
        (error(group.error_code), group.topology, group.members.len()),
        (ErrorCode::TopicAuthorizationFailed, None, 0)
    );
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_report_the_members_offsets_and_lag() {
    let (node, mut client) = start().await;
    let epoch = until(&mut client, &join(Vec::new()), has_tasks).await.member_epoch;
    check_group_of_one_member(&node, "streams", epoch).await;
}
