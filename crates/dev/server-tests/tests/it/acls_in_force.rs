//! What a principal with some rights may do, and that every request is subject to the current ACLs.

use ottla_auth::acl::Operation::{self, *};
use ottla_auth::acl::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use ottla_auth::acl::{CLUSTER_NAME, PatternType, PermissionType};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use ottla_protocol::api::create_acls::{AclCreation, CreateAclsRequest};
use ottla_protocol::api::create_topics::CreateTopicsRequest;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_protocol::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::decode_response;
use ottla_record::control::TransactionResult;
use ottla_server::node::Node;

use crate::authorization::{AUTHORIZER, secured_node};
use crate::cluster::within;
use crate::node::{Client, TestNode, frame_of};
use crate::requests::transactions::{Producer, error, stable_offset, write_marker};
use crate::requests::{
    commit, create, delete_topic, deletion_of, envelope_of, fetch_committed, init_producer, metadata_of,
    produce_to,
};

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Returns an ACL that allows `User:ANONYMOUS` an operation on one resource, from every host.
pub fn allow(operation: Operation, resource_type: ResourceType, name: &str) -> AclCreation {
    AclCreation {
        resource_type: resource_type.id(),
        resource_name: name.into(),
        resource_pattern_type: PatternType::Literal.id(),
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: operation.id(),
        permission_type: PermissionType::Allow.id(),
    }
}

fn deny(operation: Operation, resource_type: ResourceType, name: &str) -> AclCreation {
    AclCreation { permission_type: PermissionType::Deny.id(), ..allow(operation, resource_type, name) }
}

/// Creates ACLs on the active controller, without a request that would need a right itself.
pub async fn add(node: &Node, acls: impl IntoIterator<Item = AclCreation>) {
    let request = CreateAclsRequest { creations: acls.into_iter().collect() };
    let response = node.controller().create_acls(request).await.unwrap();
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

pub async fn remove(node: &Node, acl: AclCreation) {
    let response = node.controller().delete_acls(deletion_of(acl)).await.unwrap();
    assert_eq!(response.filter_results[0].matching_acls.len(), 1);
}

/// Starts a node with an authorizer and the topics `t` and `u`.
async fn node_with_topics(extra: &str) -> (TestNode, Client) {
    let node = TestNode::start(&format!("{AUTHORIZER}{extra}")).await;
    for name in ["t", "u"] {
        node.running.node.controller().create_topics(create(name, 1)).await.unwrap();
    }
    let client = node.client().await;
    (node, client)
}

async fn produce_errors(client: &mut Client, request: &ProduceRequest) -> Vec<ErrorCode> {
    let topics = client.send(request, 12).await.responses;
    topics.iter().map(|topic| error(topic.partition_responses[0].error_code)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_produce_request_of_a_connection_is_subject_to_the_current_acls() {
    let (node, mut client) = node_with_topics("").await;
    let mut request = produce_to("t");
    request.topic_data.extend(produce_to("u").topic_data);
    add(&node.running.node, [allow(Write, Topic, "t")]).await;
    assert_eq!(produce_errors(&mut client, &request).await, [ErrorCode::None, DENIED]);
    add(&node.running.node, [allow(All, Topic, "*"), deny(Write, Topic, "t"), deny(Read, Topic, "t")]).await;
    assert_eq!(produce_errors(&mut client, &request).await, [DENIED, ErrorCode::None]);
    remove(&node.running.node, deny(Read, Topic, "t")).await;
    assert_eq!(produce_errors(&mut client, &request).await, [DENIED, ErrorCode::None]);

    let node = node.restart(|| ()).await;
    assert_eq!(produce_errors(&mut node.client().await, &request).await, [DENIED, ErrorCode::None]);
    for topic in ["t", "u"] {
        let end = node.running.node.broker().partitions.by_name(topic, 0).unwrap().view().log_end_offset();
        assert_eq!(end.0, if topic == "t" { 1 } else { 3 });
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactional_rights_follow_the_flags_of_the_batch() {
    let (node, mut client) = node_with_topics("").await;
    add(&node.running.node, [allow(Write, Topic, "t")]).await;
    let plain = ProduceRequest { transactional_id: Some("txn-1".into()), ..produce_to("t") };
    assert_eq!(produce_errors(&mut client, &plain).await, [ErrorCode::None]);
    let transactional = Producer::new(1, 0).produce_to(&[0], 0, "value");
    for request in [ProduceRequest { transactional_id: None, ..transactional.clone() }, transactional] {
        let errors = produce_errors(&mut client, &request).await;
        assert_eq!(errors, [ErrorCode::TransactionalIdAuthorizationFailed]);
    }
    node.running.stop().await;
}

/// Returns the topic, the error and whether there are records, for each partition.
fn fetched(response: &FetchResponse) -> Vec<(&str, ErrorCode, bool)> {
    let partitions = response.responses.iter().map(|topic| {
        let data = &topic.partitions[0];
        (&*topic.topic, error(data.error_code), data.records.as_ref().is_some_and(|it| !it.is_empty()))
    });
    partitions.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_of_an_incremental_fetch_session_are_authorized_again() {
    let (node, mut client) = node_with_topics("").await;
    add(&node.running.node, [allow(All, Topic, "*")]).await;
    let mut full = FetchRequest { session_epoch: 0, ..fetch_committed(0, 0, 0) };
    full.topics.push(full.topics[0].clone());
    full.topics[1].topic = "u".into();
    let session_id = client.send(&full, 12).await.session_id;
    for topic in ["t", "u"] {
        assert_eq!(produce_errors(&mut client, &produce_to(topic)).await, [ErrorCode::None]);
    }
    add(&node.running.node, [deny(Read, Topic, "t")]).await;
    let incremental = FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..full.clone() };
    let response = client.send(&incremental, 12).await;
    assert_eq!(fetched(&response), [("u", ErrorCode::None, true), ("t", DENIED, false)]);
    assert_ne!(client.send(&full, 12).await.session_id, session_id + 1, "session ids must be unpredictable");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_with_a_replica_id_needs_cluster_action_and_not_read() {
    let (node, mut client) = node_with_topics("").await;
    let follower = FetchRequest { replica_id: 1, session_epoch: 0, ..fetch_committed(0, 0, 0) };
    add(&node.running.node, [allow(All, Topic, "*")]).await;
    assert_eq!(fetched(&client.send(&follower, 12).await), [("t", DENIED, false)]);
    add(&node.running.node, [deny(All, Topic, "t"), allow(ClusterAction, Cluster, CLUSTER_NAME)]).await;
    let response = client.send(&follower, 12).await;
    assert_eq!(fetched(&response), [("t", ErrorCode::None, false)]);

    remove(&node.running.node, allow(ClusterAction, Cluster, CLUSTER_NAME)).await;
    let incremental = FetchRequest { session_id: response.session_id, session_epoch: 1, ..follower };
    let response = client.send(&incremental, 12).await;
    assert_eq!(
        (error(response.error_code), response.responses.len()),
        (ErrorCode::FetchSessionIdNotFound, 0)
    );
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_shows_describable_topics_and_creates_only_with_create() {
    let (node, mut client) = node_with_topics("").await;
    add(
        &node.running.node,
        [allow(Read, Topic, "t"), allow(Write, Topic, "new"), allow(Write, Topic, "old")],
    )
    .await;
    let all =
        MetadataRequest { topics: None, include_topic_authorized_operations: true, ..Default::default() };
    let topics = client.send(&all, 12).await.topics;
    let listed: Vec<_> =
        topics.iter().map(|it| (it.name.as_deref(), it.topic_authorized_operations)).collect();
    assert_eq!(listed, [(Some("t"), 1 << Read.id() | 1 << Describe.id())]);

    let (old, new) = (metadata_of(Some("old"), Uuid::ZERO), metadata_of(Some("new"), Uuid::ZERO));
    assert_eq!(error(client.send(&old, 12).await.topics[0].error_code), DENIED);
    let only_describe = MetadataRequest { allow_auto_topic_creation: false, ..old };
    assert_eq!(
        error(client.send(&only_describe, 12).await.topics[0].error_code),
        ErrorCode::UnknownTopicOrPartition
    );
    add(&node.running.node, [allow(Create, Topic, "new")]).await;
    within(async { while client.send(&new, 12).await.topics[0].error_code != 0 {} }).await;
    assert!(node.running.node.image().topics.by_name("old").is_none());
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configs_are_returned_only_with_describe_configs() {
    let (node, mut client) = node_with_topics("").await;
    add(&node.running.node, [allow(Create, Cluster, CLUSTER_NAME), allow(DescribeConfigs, Topic, "a")]).await;
    let topics = [create("a", 2).topics, create("b", 2).topics].concat();
    let created = client.send(&CreateTopicsRequest { topics, ..Default::default() }, 7).await.topics;
    let shown = created.iter().map(|it| {
        let has_configs = it.configs.as_ref().is_some_and(|configs| !configs.is_empty());
        (it.error_code, error(it.topic_config_error_code), it.num_partitions, has_configs)
    });
    assert_eq!(shown.collect::<Vec<_>>(), [(0, ErrorCode::None, 2, true), (0, DENIED, -1, false)]);

    // The two topics have the same configs, and would share a description.
    let resource = |name: &str| DescribeConfigsResource {
        resource_type: 2,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let request =
        DescribeConfigsRequest { resources: vec![resource("a"), resource("b")], ..Default::default() };
    let results = client.send(&request, 4).await.results;
    let shown: Vec<_> = results.iter().map(|it| (error(it.error_code), it.configs.is_empty())).collect();
    assert_eq!(shown, [(ErrorCode::None, false), (DENIED, true)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delete_topics_reveals_existence_and_names_only_with_describe() {
    let (node, mut client) = node_with_topics("").await;
    let id = node.running.node.image().topics.id("t").unwrap();
    let mut delete = async |name, id| {
        let result = client.send(&delete_topic(name, id), 6).await.responses.remove(0);
        (error(result.error_code), result.name.map(|name| name.to_string()))
    };
    add(&node.running.node, [allow(Describe, Topic, "*")]).await;
    assert_eq!(delete(None, id).await, (DENIED, Some("t".into())));
    assert_eq!(delete(Some("t"), Uuid::ZERO).await.0, DENIED);
    assert_eq!(delete(Some("missing"), Uuid::ZERO).await.0, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(delete(None, Uuid::from_u128(7 << 90)).await, (ErrorCode::UnknownTopicId, None));
    add(&node.running.node, [allow(Delete, Topic, "t")]).await;
    assert_eq!(delete(None, id).await.0, ErrorCode::None);
    assert_eq!(delete(Some("u"), Uuid::ZERO).await.0, DENIED);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_on_a_group_or_a_transactional_id_do_not_extend_to_topics() {
    let (node, _) = secured_node("").await;
    let mut client = node.client().await;
    add(&node.running.node, [allow(Read, Group, "g"), allow(Write, TransactionalId, "txn-1")]).await;
    assert_eq!(stable_offset(&mut client).await, Err(DENIED));
    assert_eq!(error(client.send(&commit("t"), 9).await.topics[0].partitions[0].error_code), DENIED);
    let all = OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
    assert_eq!(client.send(&all, 7).await.topics, []);
    assert_eq!(client.send(&ListGroupsRequest::default(), 4).await.groups.len(), 1);

    add(&node.running.node, [allow(Write, Topic, "t")]).await;
    assert_eq!(client.send(&all, 7).await.topics.len(), 1);
    let topics = ["missing", "t"]
        .map(|name| OffsetFetchRequestTopic { name: name.into(), partition_indexes: vec![0] });
    let topics = client.send(&OffsetFetchRequest { topics: Some(topics.to_vec()), ..all }, 7).await.topics;
    let errors: Vec<_> = topics.iter().map(|it| (&*it.name, error(it.partitions[0].error_code))).collect();
    assert_eq!(errors, [("t", ErrorCode::None), ("missing", DENIED)]);

    let topics =
        ["missing", "t"].map(|name| AddPartitionsToTxnTopic { name: name.into(), partitions: vec![0] });
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "txn-1".into(),
        v3_and_below_topics: topics.to_vec(),
        ..Default::default()
    };
    let topics = client.send(&request, 3).await.results_by_topic_v3_and_below;
    let errors: Vec<_> =
        topics.iter().map(|it| error(it.results_by_partition[0].partition_error_code)).collect();
    assert_eq!(errors, [DENIED, ErrorCode::OperationNotAttempted]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_of_two_rights_suffices_for_a_producer_id_and_for_markers() {
    let (node, mut client) = node_with_topics("").await;
    for acl in [allow(Write, Topic, "any"), allow(IdempotentWrite, Cluster, CLUSTER_NAME)] {
        assert_eq!(
            error(client.send(&init_producer(None), 5).await.error_code),
            ErrorCode::ClusterAuthorizationFailed
        );
        add(&node.running.node, [acl.clone()]).await;
        assert_eq!(error(client.send(&init_producer(None), 5).await.error_code), ErrorCode::None);
        remove(&node.running.node, acl).await;
    }
    let marker = Producer::new(1, 0).marker("t", TransactionResult::Abort);
    for acl in [Alter, ClusterAction].map(|operation| allow(operation, Cluster, CLUSTER_NAME)) {
        assert_eq!(write_marker(&mut client, marker.clone()).await, ErrorCode::ClusterAuthorizationFailed);
        add(&node.running.node, [acl.clone()]).await;
        assert_eq!(write_marker(&mut client, marker.clone()).await, ErrorCode::None);
        remove(&node.running.node, acl).await;
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_request_is_authorized_by_the_address_of_the_client() {
    let (node, _) = node_with_topics("super.users=User:ANONYMOUS").await;
    let from = |host: &str| AclCreation {
        principal: "User:alice".into(),
        host: host.into(),
        ..allow(Create, Topic, "*")
    };
    add(&node.running.node, [from("10.1.0.0/16"), from("127.0.0.1")]).await;
    let mut broker = node.client_of("CONTROLLER").await;
    for (address, expected) in [([10, 2, 0, 1], DENIED), ([10, 1, 2, 3], ErrorCode::None)] {
        let response = broker.send(&envelope_of(frame_of(&create("new", 1), 7), "alice", address), 0).await;
        let (_, created) =
            decode_response::<CreateTopicsRequest>(response.response_data.unwrap(), 7).unwrap();
        assert_eq!(error(created.topics[0].error_code), expected);
    }
    node.running.stop().await;
}
