//! ConsumerGroupHeartbeat and ConsumerGroupDescribe on a node: assignment, restart, configs, features and ACLs.

use ottla_auth::acl::Operation::{Describe, Read};
use ottla_auth::acl::ResourceType::{Group, Topic};
use ottla_model::{ErrorCode, Uuid};
use ottla_poll::pause;
use ottla_protocol::api::consumer_group_describe::{ConsumerGroupDescribeRequest, DescribedGroup};
use ottla_protocol::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatRequestTopicPartitions,
    ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::api::offset_commit::OffsetCommitRequest;

use crate::acls_in_force::{add, allow, remove};
use crate::authorization::secured_node;
use crate::cluster::within;
use crate::configs::alter;
use crate::metrics::{HTTP, check_group_of_one_member};
use crate::node::{Client, TestNode};
use crate::requests::transactions::{error, find_coordinator};
use crate::requests::{commit, create, resource};

const CONFIG: &str = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
    group.consumer.assignment.interval.ms=0\n";

/// Starts a node with the topic `t` of two partitions, and returns the topic's id too.
async fn start(extra: &str) -> (TestNode, Client, Uuid) {
    let node = TestNode::start(&format!("{CONFIG}{extra}")).await;
    let mut client = node.client().await;
    let topic_id = client.send(&create("t", 2), 7).await.topics[0].topic_id;
    find_coordinator(&mut client, 0, "g").await;
    (node, client, topic_id)
}

fn heartbeat(member_id: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member_id.into(),
        member_epoch,
        ..Default::default()
    }
}

fn join(member_id: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..heartbeat(member_id, 0)
    }
}

fn is_loading(code: i16) -> bool {
    matches!(error(code), ErrorCode::CoordinatorLoadInProgress | ErrorCode::NotCoordinator)
}

/// Sends a heartbeat once the coordinator has loaded.
async fn send(
    client: &mut Client,
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
) -> ConsumerGroupHeartbeatResponse {
    within(async {
        loop {
            let response = client.send(request, version).await;
            if !is_loading(response.error_code) {
                return response;
            }
            pause().await;
        }
    })
    .await
}

async fn describe(client: &mut Client, group_id: &str) -> DescribedGroup {
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![group_id.into()],
        include_authorized_operations: true,
    };
    client.send(&request, 1).await.groups.remove(0)
}

/// Returns the member epoch and the assigned partitions of a successful response.
fn assigned(response: &ConsumerGroupHeartbeatResponse) -> (i32, Vec<(Uuid, i32)>) {
    assert_eq!(response.error_code, 0, "{response:?}");
    let topics = &response.assignment.as_ref().expect("the response has an assignment").topic_partitions;
    let partitions =
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
    (response.member_epoch, partitions.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_moves_to_a_new_member_after_its_revocation_across_a_restart() {
    let (node, mut client, t) = start("").await;
    assert_eq!(assigned(&send(&mut client, &join("a"), 1).await), (2, vec![(t, 0), (t, 1)]));
    // In version 0 the broker generates the member id.
    let joined = send(&mut client, &join(""), 0).await;
    assert_eq!(assigned(&joined), (3, Vec::new()));
    let b = joined.member_id.unwrap();
    assert_eq!(assigned(&send(&mut client, &heartbeat("a", 2), 1).await), (2, vec![(t, 0)]));

    let node = node.restart(|| ()).await;
    let mut client = node.client().await;
    assert_eq!(send(&mut client, &heartbeat(&b, 3), 0).await.assignment, None);
    assert_eq!(describe(&mut client, "g").await.group_state, "Reconciling");
    let owned = vec![ConsumerGroupHeartbeatRequestTopicPartitions { topic_id: t, partitions: vec![0] }];
    let revoked = ConsumerGroupHeartbeatRequest { topic_partitions: Some(owned), ..heartbeat("a", 2) };
    assert_eq!(send(&mut client, &revoked, 1).await.member_epoch, 3);
    assert_eq!(assigned(&send(&mut client, &heartbeat(&b, 3), 0).await), (3, vec![(t, 1)]));

    let group = describe(&mut client, "g").await;
    assert_eq!((&*group.group_state, &*group.assignor_name, group.group_epoch), ("Stable", "uniform", 3));
    let a = group.members.iter().find(|member| member.member_id == "a").unwrap();
    assert_eq!((&*a.client_host, &*a.assignment.topic_partitions[0].topic_name), ("/127.0.0.1", "t"));
    assert!(group.authorized_operations > 0);

    // Partition 0 has been with `a` since epoch 2, and has never been with the other member.
    for (member_id, expected) in [("a", ErrorCode::None), (&*b, ErrorCode::StaleMemberEpoch)] {
        let request = OffsetCommitRequest {
            member_id: member_id.into(),
            generation_id_or_member_epoch: 2,
            ..commit("t")
        };
        assert_eq!(error(client.send(&request, 9).await.topics[0].partitions[0].error_code), expected);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_get_the_errors_and_messages_of_kafka() {
    let (node, mut client, _) = start("group.consumer.assignors=range\n").await;
    let assignor = ConsumerGroupHeartbeatRequest { server_assignor: Some("uniform".into()), ..join("a") };
    let regex = ConsumerGroupHeartbeatRequest { subscribed_topic_regex: Some("[".into()), ..join("a") };
    for (request, code, message) in [
        (join(""), ErrorCode::InvalidRequest, "MemberId can't be empty."),
        (
            assignor,
            ErrorCode::UnsupportedAssignor,
            "ServerAssignor uniform is not supported. Supported assignors: range.",
        ),
        (
            regex,
            ErrorCode::InvalidRegularExpression,
            "SubscribedTopicRegex `[` is not a valid regular expression: missing closing ].",
        ),
        (heartbeat("a", 1), ErrorCode::GroupIdNotFound, "Consumer group g not found."),
    ] {
        let response = send(&mut client, &request, 1).await;
        assert_eq!((error(response.error_code), response.error_message.as_deref()), (code, Some(message)));
    }
    assert_eq!(describe(&mut client, "g").await.error_message.unwrap(), "Group g not found.");
    assert_eq!(error(describe(&mut client, "").await.error_code), ErrorCode::InvalidGroupId);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeat_interval_follows_the_config_of_the_group() {
    let (node, mut client, _) = start("group.consumer.heartbeat.interval.ms=6000\n").await;
    assert_eq!(send(&mut client, &join("a"), 1).await.heartbeat_interval_ms, 6_000);
    let change = resource(32, "g", &[("consumer.heartbeat.interval.ms", 0, Some("9000"))]);
    assert_eq!(alter(&mut client, vec![change]).await[0].0, 0);
    within(async { while send(&mut client, &heartbeat("a", 2), 1).await.heartbeat_interval_ms != 9_000 {} })
        .await;

    let node = node.restart_with("group.consumer.max.heartbeat.interval.ms=8000\n").await;
    assert_eq!(send(&mut node.client().await, &heartbeat("a", 2), 1).await.heartbeat_interval_ms, 8_000);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protocol_is_unsupported_without_its_feature_or_its_broker_config() {
    let without_feature = TestNode::of_release("3.9", "").await;
    let without_config = TestNode::start("group.coordinator.rebalance.protocols=classic\n").await;
    for node in [without_feature, without_config] {
        let mut client = node.client().await;
        assert_eq!(error(client.send(&join("a"), 1).await.error_code), ErrorCode::UnsupportedVersion);
        assert_eq!(error(describe(&mut client, "g").await.error_code), ErrorCode::UnsupportedVersion);
        node.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_gets_only_the_topics_that_it_may_describe() {
    let (node, t) = secured_node(CONFIG).await;
    let (inner, mut client) = (&node.running.node, node.client().await);
    inner.controller().create_topics(create("u", 1)).await.unwrap();
    add(inner, [allow(Read, Group, "g")]).await;
    assert_eq!(error(send(&mut client, &join("a"), 1).await.error_code), ErrorCode::TopicAuthorizationFailed);

    add(inner, [allow(Describe, Topic, "t")]).await;
    let by_regex = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(".*".into()),
        ..join("a")
    };
    assert_eq!(assigned(&send(&mut client, &by_regex, 1).await), (1, Vec::new()));
    assert_eq!(assigned(&send(&mut client, &heartbeat("a", 1), 1).await), (2, vec![(t, 0)]));
    assert_eq!(describe(&mut client, "g").await.members.len(), 1);

    remove(inner, allow(Describe, Topic, "t")).await;
    let group = describe(&mut client, "g").await;
    assert_eq!((error(group.error_code), group.members.len()), (ErrorCode::TopicAuthorizationFailed, 0));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_is_rejected_when_the_groups_have_an_eighth_of_the_memory() {
    let (node, mut client, _) = start("memory.limit.bytes=67108864\n").await;
    // Each group is charged about 2.9 MiB.
    let names: Vec<_> = (0..17_000).map(|n| format!("{n:050}").into()).collect();
    let large = |group_id: &str| ConsumerGroupHeartbeatRequest {
        group_id: group_id.into(),
        subscribed_topic_names: Some(names.clone()),
        ..join("a")
    };
    for group_id in ["g1", "g2"] {
        assert_eq!(send(&mut client, &large(group_id), 1).await.error_code, 0);
    }
    let rejected = send(&mut client, &large("g3"), 1).await;
    assert_eq!(error(rejected.error_code), ErrorCode::GroupMaxSizeReached);
    assert!(rejected.error_message.unwrap().contains("memory limit of 8388608 bytes"));
    assert_eq!(assigned(&send(&mut client, &join("a"), 1).await).1.len(), 2);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_report_the_members_offsets_and_lag() {
    let (node, mut client, _) = start(HTTP).await;
    let (epoch, _) = assigned(&send(&mut client, &join("a"), 1).await);
    check_group_of_one_member(&node, "consumer", epoch).await;
}
