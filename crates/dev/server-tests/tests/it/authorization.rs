//! No API is left open: a principal without rights gets an authorization error from each, and learns nothing.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_model::ErrorCode::{
    ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
    TransactionalIdAuthorizationFailed,
};
use ottla_model::{ErrorCode, Uuid};
use ottla_poll::pause;
use ottla_protocol::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ottla_protocol::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use ottla_protocol::api::alter_configs::{AlterConfigsRequest, AlterConfigsResource};
use ottla_protocol::api::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use ottla_protocol::api::consumer_group_describe::ConsumerGroupDescribeRequest;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::delete_groups::DeleteGroupsRequest;
use ottla_protocol::api::delete_records::{DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::delete_share_group_offsets::DeleteShareGroupOffsetsRequest;
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::describe_groups::DescribeGroupsRequest;
use ottla_protocol::api::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::api::describe_producers::{self, DescribeProducersRequest};
use ottla_protocol::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_protocol::api::describe_topic_partitions::{self, DescribeTopicPartitionsRequest};
use ottla_protocol::api::describe_transactions::DescribeTransactionsRequest;
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::api::join_group::JoinGroupRequest;
use ottla_protocol::api::leave_group::LeaveGroupRequest;
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::list_offsets::{ListOffsetsRequest, ListOffsetsTopic};
use ottla_protocol::api::list_transactions::ListTransactionsRequest;
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_protocol::api::offset_delete::OffsetDeleteRequest;
use ottla_protocol::api::offset_fetch::OffsetFetchRequest;
use ottla_protocol::api::offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderTopic};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::api::share_acknowledge::ShareAcknowledgeRequest;
use ottla_protocol::api::share_fetch::ShareFetchRequest;
use ottla_protocol::api::share_group_describe::ShareGroupDescribeRequest;
use ottla_protocol::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_protocol::api::streams_group_describe::StreamsGroupDescribeRequest;
use ottla_protocol::api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::api::streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest;
use ottla_protocol::api::sync_group::SyncGroupRequest;
use ottla_protocol::api::write_txn_markers::WriteTxnMarkersRequest;
use ottla_protocol::{ApiKey, Listener, Request, Tree, decode_any_response};
use ottla_record::control::TransactionResult;
use ottla_server::api::{Acl, required_acl};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::within;
use crate::node::{Client, TestNode, frame_of};
use crate::requests::transactions::{Producer, find_coordinator, stable_offset};
use crate::requests::{
    commit, coordinator_of, create, delete_topic, fetch_committed, init_producer, metadata_of, produce,
    produce_to, reassign, resource,
};

pub const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";
const SMALL_INTERNAL_TOPICS: &str = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
    transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
    transaction.state.log.num.partitions=1\n";

/// Starts a node with the topic `t`, the group `g` and the transactional id `txn-1`, and then enables its authorizer.
/// Returns the id of the topic too.
pub async fn secured_node(extra: &str) -> (TestNode, Uuid) {
    let node = TestNode::start(SMALL_INTERNAL_TOPICS).await;
    let mut client = node.client().await;
    let topic_id = client.send(&create("t", 1), 7).await.topics[0].topic_id;
    find_coordinator(&mut client, 0, "g").await;
    find_coordinator(&mut client, 1, "txn-1").await;
    within(async {
        while client.send(&commit("t"), 9).await.topics[0].partitions[0].error_code != 0 {
            pause().await;
        }
        while client.send(&init_producer(Some("txn-1")), 5).await.error_code != 0 {
            pause().await;
        }
    })
    .await;
    assert_eq!(stable_offset(&mut client).await, Ok(0));
    (node.restart_with(&format!("{AUTHORIZER}{extra}")).await, topic_id)
}

/// An encoded request, and the only error code that a principal without rights may find in its response.
struct Sample {
    key: ApiKey,
    version: i16,
    frame: Vec<u8>,
    error: ErrorCode,
}

fn sample<R: Request>(request: R, version: i16, error: ErrorCode) -> Sample {
    Sample { key: R::KEY, version, frame: frame_of(&request, version), error }
}

impl Sample {
    async fn send(&self, client: &mut Client) -> Tree {
        let stream = client.stream();
        stream.write_all(&self.frame).await.unwrap();
        let mut frame = vec![0; stream.read_i32().await.unwrap() as usize];
        stream.read_exact(&mut frame).await.unwrap();
        decode_any_response(self.key, Bytes::from(frame), self.version).unwrap().1.tree(self.version)
    }
}

fn errors_in(tree: &Tree) -> BTreeSet<i64> {
    match tree {
        Tree::Array(items) => items.iter().flat_map(errors_in).collect(),
        tree => tree
            .fields()
            .iter()
            .flat_map(|(name, value)| match value {
                Tree::Int(code) if name.ends_with("ErrorCode") && *code != 0 => BTreeSet::from([*code]),
                value => errors_in(value),
            })
            .collect(),
    }
}

/// Returns the requests that name a topic.
fn topic_samples(name: &str) -> Vec<Sample> {
    let denied = TopicAuthorizationFailed;
    let mut fetch = fetch_committed(0, 0, 30_000);
    fetch.topics[0].topic = name.into();
    let offsets = ListOffsetsTopic { name: name.into(), partitions: vec![Default::default()] };
    let records = DeleteRecordsTopic { name: name.into(), partitions: vec![Default::default()] };
    let epochs = OffsetForLeaderTopic { topic: name.into(), partitions: vec![Default::default()] };
    let partitions = CreatePartitionsTopic { name: name.into(), count: 2, assignments: None };
    let producers = describe_producers::TopicRequest { name: name.into(), partition_indexes: vec![0] };
    let described = describe_topic_partitions::TopicRequest { name: name.into() };
    let mut samples = vec![
        sample(produce_to(name), 12, denied),
        sample(FetchRequest { replica_id: 2, ..fetch.clone() }, 12, denied),
        sample(fetch, 12, denied),
        sample(ListOffsetsRequest { topics: vec![offsets], ..Default::default() }, 7, denied),
        sample(metadata_of(Some(name), Uuid::ZERO), 12, denied),
        sample(create(name, 1), 7, denied),
        sample(delete_topic(Some(name), Uuid::ZERO), 6, denied),
        sample(DeleteRecordsRequest { topics: vec![records], timeout_ms: 0 }, 2, denied),
        sample(OffsetForLeaderEpochRequest { replica_id: 2, topics: vec![epochs] }, 4, denied),
        sample(CreatePartitionsRequest { topics: vec![partitions], ..Default::default() }, 3, denied),
        sample(DescribeProducersRequest { topics: vec![producers] }, 0, denied),
        sample(DescribeTopicPartitionsRequest { topics: vec![described], ..Default::default() }, 0, denied),
    ];
    samples.extend(config_samples(2, name, denied));
    samples
}

fn config_samples(resource_type: i8, name: &str, denied: ErrorCode) -> [Sample; 3] {
    let described =
        DescribeConfigsResource { resource_type, resource_name: name.into(), configuration_keys: None };
    let replaced = AlterConfigsResource { resource_type, resource_name: name.into(), configs: Vec::new() };
    let changed = resource(resource_type, name, &[("x", 0, Some("1"))]);
    [
        sample(DescribeConfigsRequest { resources: vec![described], ..Default::default() }, 4, denied),
        sample(AlterConfigsRequest { resources: vec![replaced], validate_only: false }, 2, denied),
        sample(IncrementalAlterConfigsRequest { resources: vec![changed], validate_only: false }, 1, denied),
    ]
}

fn group_samples() -> Vec<Sample> {
    let (denied, g) = (GroupAuthorizationFailed, || "g".into());
    let mut samples = vec![
        sample(commit("t"), 9, denied),
        sample(OffsetFetchRequest { group_id: g(), topics: None, ..Default::default() }, 7, denied),
        sample(FindCoordinatorRequest { key: g(), ..Default::default() }, 3, denied),
        sample(JoinGroupRequest { group_id: g(), ..Default::default() }, 9, denied),
        sample(HeartbeatRequest { group_id: g(), ..Default::default() }, 4, denied),
        sample(LeaveGroupRequest { group_id: g(), ..Default::default() }, 5, denied),
        sample(SyncGroupRequest { group_id: g(), ..Default::default() }, 4, denied),
        sample(ShareFetchRequest { group_id: Some(g()), ..Default::default() }, 2, denied),
        sample(ShareAcknowledgeRequest { group_id: Some(g()), ..Default::default() }, 2, denied),
        sample(DescribeGroupsRequest { groups: vec![g()], ..Default::default() }, 5, denied),
        sample(ConsumerGroupHeartbeatRequest { group_id: g(), ..Default::default() }, 1, denied),
        sample(ConsumerGroupDescribeRequest { group_ids: vec![g()], ..Default::default() }, 1, denied),
        sample(DeleteGroupsRequest { groups_names: vec![g()] }, 2, denied),
        sample(StreamsGroupHeartbeatRequest { group_id: g(), ..Default::default() }, 1, denied),
        sample(StreamsGroupDescribeRequest { group_ids: vec![g()], ..Default::default() }, 1, denied),
        sample(
            StreamsGroupTopologyDescriptionUpdateRequest { group_id: g(), ..Default::default() },
            0,
            denied,
        ),
        sample(OffsetDeleteRequest { group_id: g(), topics: Vec::new() }, 0, denied),
    ];
    let offsets = DescribeShareGroupOffsetsRequestGroup { group_id: g(), topics: None };
    samples.extend([
        sample(ShareGroupHeartbeatRequest { group_id: g(), ..Default::default() }, 1, denied),
        sample(ShareGroupDescribeRequest { group_ids: vec![g()], ..Default::default() }, 1, denied),
        sample(DescribeShareGroupOffsetsRequest { groups: vec![offsets] }, 1, denied),
        sample(AlterShareGroupOffsetsRequest { group_id: g(), topics: Vec::new() }, 0, denied),
        sample(DeleteShareGroupOffsetsRequest { group_id: g(), topics: Vec::new() }, 0, denied),
    ]);
    samples.extend(config_samples(32, "g", denied));
    samples
}

fn transaction_samples(topic_id: Uuid) -> Vec<Sample> {
    let (denied, id, producer) = (TransactionalIdAuthorizationFailed, || "txn-1".into(), Producer::new(1, 0));
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id(),
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
        ..Default::default()
    };
    vec![
        sample(producer.produce_to(&[0], 0, "value"), 12, denied),
        sample(
            FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![id()], ..Default::default() },
            4,
            denied,
        ),
        sample(init_producer(Some("txn-1")), 5, denied),
        sample(add, 3, denied),
        sample(AddOffsetsToTxnRequest { transactional_id: id(), ..Default::default() }, 3, denied),
        sample(EndTxnRequest { transactional_id: id(), ..Default::default() }, 5, denied),
        sample(producer.commit_offset(topic_id, 1), 4, denied),
        sample(DescribeTransactionsRequest { transactional_ids: vec![id()] }, 0, denied),
    ]
}

fn cluster_samples() -> Vec<Sample> {
    let denied = ClusterAuthorizationFailed;
    let markers = vec![Producer::new(1, 0).marker("t", TransactionResult::Abort)];
    let loggers = vec![resource(8, "1", &[("root", 0, Some("INFO"))])];
    let share = coordinator_of(2, "k");
    let mut samples = vec![
        sample(init_producer(None), 5, denied),
        sample(AddPartitionsToTxnRequest::default(), 4, denied),
        sample(WriteTxnMarkersRequest { markers }, 1, denied),
        sample(share, 6, denied),
        sample(IncrementalAlterConfigsRequest { resources: loggers, validate_only: true }, 1, denied),
    ];
    samples.extend(
        [(4, "1"), (4, ""), (16, "metrics")].into_iter().flat_map(|it| config_samples(it.0, it.1, denied)),
    );
    samples
}

/// Returns the requests that name no topic, or only its id. Their responses must not contain a name either.
fn nameless_samples(topic_id: Uuid) -> Vec<Sample> {
    let mut fetch = fetch_committed(0, 0, 30_000);
    fetch.topics[0].topic_id = topic_id;
    vec![
        sample(produce(topic_id, b"value", 1, 30_000), 13, TopicAuthorizationFailed),
        sample(fetch, 17, TopicAuthorizationFailed),
        sample(metadata_of(None, topic_id), 12, TopicAuthorizationFailed),
        sample(delete_topic(None, topic_id), 6, TopicAuthorizationFailed),
        sample(MetadataRequest { topics: None, ..Default::default() }, 12, ErrorCode::None),
        sample(DescribeTopicPartitionsRequest::default(), 0, ErrorCode::None),
        sample(ListGroupsRequest::default(), 4, ErrorCode::None),
        sample(ListTransactionsRequest::default(), 1, ErrorCode::None),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filtered_apis_deny_a_principal_without_rights() {
    let (node, topic_id) = secured_node("").await;
    let mut client = node.client().await;
    let has_loaded = |response: Tree| errors_in(&response).is_empty();
    for listing in nameless_samples(topic_id).iter().filter(|it| it.error == ErrorCode::None) {
        within(async {
            while !has_loaded(listing.send(&mut client).await) {
                pause().await;
            }
        })
        .await;
    }
    let before = node.running.node.image().clone();
    let named = [topic_samples("t"), group_samples(), transaction_samples(topic_id), cluster_samples()];
    let named = named.into_iter().flatten().map(|sample| (sample, true));
    let samples: Vec<_> = named.chain(nameless_samples(topic_id).into_iter().map(|it| (it, false))).collect();
    for (listener, name) in [(Listener::Broker, "PLAINTEXT"), (Listener::Controller, "CONTROLLER")] {
        let mut client = node.client_of(name).await;
        for key in ApiKey::ALL.iter().filter(|key| required_acl(**key, listener) == Some(Acl::Filtered)) {
            assert!(samples.iter().any(|(sample, _)| sample.key == *key), "add a sample request for {key:?}");
            for (sample, has_names) in samples.iter().filter(|(sample, _)| sample.key == *key) {
                let response = within(sample.send(&mut client)).await;
                let expected =
                    BTreeSet::from_iter(Some(sample.error.code().into()).filter(|code| *code != 0));
                assert_eq!(errors_in(&response), expected, "{key:?} on {name}: {response}");
                let text = response.to_string();
                // A random id can contain any short text.
                let text =
                    text.replace(node.running.node.cluster_id(), "").replace(&topic_id.to_string(), "");
                let reveals = ["\"t\"", "\"g\"", "txn-1", "__"].iter().any(|secret| text.contains(secret));
                assert!(*has_names || !reveals, "{key:?} on {name}: {response}");
            }
        }
    }
    let after = node.running.node.image().clone();
    assert!(before.topics == after.topics && before.configs == after.configs);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_response_is_the_same_whether_the_topic_exists_or_not() {
    let (node, _) = secured_node("").await;
    let mut client = node.client().await;
    for (existing, missing) in topic_samples("t").into_iter().zip(topic_samples("missing")) {
        let of_missing = missing.send(&mut client).await.to_string().replace("\"missing\"", "\"t\"");
        assert_eq!(existing.send(&mut client).await.to_string(), of_missing, "{:?}", existing.key);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_apis_report_the_denial_where_clients_read_it() {
    let denied = ClusterAuthorizationFailed.code();
    let node = TestNode::start(AUTHORIZER).await;
    let mut client = node.client().await;
    let response = client.send(&reassign([3], None), 0).await;
    assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (denied, denied));
    assert_eq!(client.send(&DescribeLogDirsRequest { topics: None }, 4).await.error_code, denied);
    assert!(client.send(&DescribeLogDirsRequest { topics: None }, 2).await.results.is_empty());

    let describe =
        DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    let response = client.send(&describe, 1).await;
    assert_eq!((response.brokers.len(), response.cluster_authorized_operations), (1, 0));
    let describe = DescribeClusterRequest { endpoint_type: 2, ..describe };
    let response = node.client_of("CONTROLLER").await.send(&describe, 1).await;
    assert_eq!((response.error_code, response.brokers.len()), (denied, 0));

    let unacknowledged = ProduceRequest { acks: 0, ..produce_to("t") };
    client.stream().write_all(&frame_of(&unacknowledged, 9)).await.unwrap();
    assert!(client.stream().read_u8().await.is_err(), "with acks=0 the connection is closed");
    node.running.stop().await;
}
