//! Tests requests with repeated, negative or unknown fields. The expected responses are those of Apache Kafka 4.4.0.

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::delete_topics::DeleteTopicsRequest;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::api::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use crate::cluster::within;
use crate::node::{Client, TestNode};
use crate::replication::{create_topic, error_of, latest};
use crate::requests::{commit_offset, delete_topic_by_name, fetch, produce};

const TOPIC: i8 = 2;
const GROUP: i8 = 32;

/// Starts a node with the topic `t`, whose only partition has two records.
async fn start(extra: &str) -> (TestNode, Client) {
    let node = TestNode::start(extra).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let mut client = node.client().await;
    for offset in 0..2 {
        assert_eq!(latest(&mut client).await, offset);
        let produced = client.send(&produce(topic_id, b"v", -1, 30_000), 13).await;
        assert_eq!(error_of(&produced), (Some(ErrorCode::None), offset));
    }
    (node, client)
}

/// Sends DescribeConfigs for one key per resource. Returns the error code and the config names of each result.
async fn describe(client: &mut Client, resources: &[(i8, &str, &str)]) -> Vec<(i16, Vec<String>)> {
    let resource = |&(resource_type, name, key): &(i8, &str, &str)| DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: Some(vec![key.into()]),
    };
    let request =
        DescribeConfigsRequest { resources: resources.iter().map(resource).collect(), ..Default::default() };
    let results = client.send(&request, 4).await.results.into_iter();
    results.map(|it| (it.error_code, it.configs.into_iter().map(|it| it.name.into()).collect())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn describe_configs_returns_each_entry_of_a_resource_unless_a_type_is_unknown() {
    let (node, mut client) = start("").await;
    let described = describe(&mut client, &[(TOPIC, "t", "retention.ms"), (TOPIC, "t", "segment.ms")]).await;
    assert_eq!(described, [(0, vec!["retention.ms".into()]), (0, vec!["segment.ms".into()])]);
    let described = describe(&mut client, &[(TOPIC, "t", "retention.ms"), (77, "t", "segment.ms")]).await;
    assert_eq!(described, [(42, vec![]), (42, vec![])]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_group_config_is_described_only_if_it_is_set() {
    let (node, mut client) = start("group.consumer.assignor.offload.enable=false\n").await;
    let (set, unset) = ("consumer.assignor.offload.enable", "share.assignor.offload.enable");
    let described = describe(&mut client, &[(GROUP, "g", set), (GROUP, "h", unset)]).await;
    assert_eq!(described, [(0, vec![set.into()]), (0, vec![])]);
    node.running.stop().await;
}

/// Commits offset 1 of `t-0` for the group `g`. Retries until the coordinator has loaded.
async fn commit(client: &mut Client) {
    client.send(&FindCoordinatorRequest { key: "g".into(), ..Default::default() }, 3).await;
    let request = commit_offset("t", 1);
    within(async { while client.send(&request, 9).await.topics[0].partitions[0].error_code != 0 {} }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offset_fetch_returns_each_partition_once_when_a_group_is_repeated() {
    let (node, mut client) =
        start("offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n").await;
    commit(&mut client).await;
    let group = |index| {
        let topic = OffsetFetchRequestTopics {
            name: "t".into(),
            partition_indexes: vec![index],
            ..Default::default()
        };
        OffsetFetchRequestGroup { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() }
    };
    let request = OffsetFetchRequest { groups: vec![group(1), group(0), group(0)], ..Default::default() };
    let groups = client.send(&request, 9).await.groups;
    let offsets: Vec<i64> =
        groups.iter().map(|group| group.topics[0].partitions[0].committed_offset).collect();
    assert_eq!(offsets, [-1, 1]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_groups_ignores_spaces_around_a_state_but_not_around_a_type() {
    let (node, mut client) =
        start("offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n").await;
    commit(&mut client).await;
    for (state, kind, expected) in [(" eMPTY ", "classic", 1), ("Empty", " classic ", 0)] {
        let request =
            ListGroupsRequest { states_filter: vec![state.into()], types_filter: vec![kind.into()] };
        assert_eq!(client.send(&request, 5).await.groups.len(), expected, "{request:?}");
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn marker_with_a_negative_producer_or_coordinator_is_not_appended() {
    let (node, mut client) = start("").await;
    for (producer_id, producer_epoch, coordinator_epoch, expected) in
        [(5, -7, 0, 47), (5, 0, -7, 52), (-1, 0, 0, -1), (5, -1, 0, -1), (5, 0, -1, 0)]
    {
        let topics = vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0] }; 2];
        let marker = WritableTxnMarker {
            producer_id,
            producer_epoch,
            coordinator_epoch,
            topics,
            ..Default::default()
        };
        let response = client.send(&WriteTxnMarkersRequest { markers: vec![marker] }, 1).await;
        assert_eq!(response.markers[0].topics[0].partitions[0].error_code, expected);
    }
    assert_eq!(latest(&mut client).await, 3, "only the valid marker is appended, and only once");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn init_producer_id_needs_both_or_neither_of_id_and_epoch() {
    let (node, mut client) = start("").await;
    for (producer_id, producer_epoch, expected) in [(5, -1, 42), (-1, 0, 42), (5, 0, 0), (-1, -1, 0)] {
        let request = InitProducerIdRequest { producer_id, producer_epoch, ..Default::default() };
        assert_eq!(client.send(&request, 5).await.error_code, expected, "{request:?}");
    }
    node.running.stop().await;
}

/// Sends ListOffsets for the log start of `t-0`, in one topic entry per epoch. Returns the error codes and offsets.
async fn log_start(client: &mut Client, epochs: &[i32]) -> Vec<(i16, i64)> {
    let topic = |&current_leader_epoch: &i32| ListOffsetsTopic {
        name: "t".into(),
        partitions: vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch, timestamp: -2 }],
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: epochs.iter().map(topic).collect(),
        ..Default::default()
    };
    let topics = client.send(&request, 11).await.topics;
    topics.iter().flat_map(|topic| &topic.partitions).map(|it| (it.error_code, it.offset)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn list_offsets_rejects_a_partition_that_two_topic_entries_name() {
    let (node, mut client) = start("").await;
    assert_eq!(log_start(&mut client, &[-1, -1]).await, [(42, -1)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn current_leader_epoch_below_minus_one_is_fenced() {
    let (node, mut client) = start("").await;
    for (current_leader_epoch, expected) in [(-1, 0), (-7, 74)] {
        assert_eq!(log_start(&mut client, &[current_leader_epoch]).await[0].0, expected);
        let partitions =
            vec![OffsetForLeaderPartition { partition: 0, current_leader_epoch, leader_epoch: 0 }];
        let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions }];
        let response = client.send(&OffsetForLeaderEpochRequest { replica_id: -1, topics }, 4).await;
        assert_eq!(response.topics[0].partitions[0].error_code, expected);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_records_applies_only_the_last_entry_of_a_partition() {
    let (node, mut client) = start("").await;
    let partitions = [2, 1].map(|offset| DeleteRecordsPartition { partition_index: 0, offset }).to_vec();
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let response = client.send(&DeleteRecordsRequest { topics, timeout_ms: 30_000 }, 2).await;
    assert_eq!(response.topics[0].partitions.len(), 1);
    assert_eq!(log_start(&mut client, &[-1]).await, [(0, 1)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_of_an_unknown_topic_has_an_empty_list_of_aborted_transactions() {
    let (node, mut client) = start("").await;
    let mut request = fetch(Uuid([7; 16]), -1, (0, -1), Some(0));
    request.replica_state = Default::default();
    let fetched = client.send(&request, 17).await.responses.remove(0).partitions.remove(0);
    assert_eq!((fetched.error_code, fetched.aborted_transactions), (100, Some(Vec::new())));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_request_with_a_negative_timeout_times_out_and_changes_nothing() {
    let (node, mut client) = start("").await;
    let topic_partitions = Some(vec![TopicPartitions { topic: "t".into(), partitions: vec![0] }]);
    let elected =
        client.send(&ElectLeadersRequest { topic_partitions, timeout_ms: -1, election_type: 0 }, 0).await;
    assert_eq!(elected.replica_election_results[0].partition_result[0].error_code, 7);
    for (timeout_ms, expected) in [(-1, 7), (0, 0)] {
        let request = DeleteTopicsRequest { timeout_ms, ..delete_topic_by_name("t") };
        assert_eq!(client.send(&request, 5).await.responses[0].error_code, expected);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_deletion_has_an_error_that_the_version_knows() {
    let (node, mut client) = start("delete.topic.enable=false\n").await;
    for (version, expected) in [(2, ErrorCode::InvalidRequest), (3, ErrorCode::TopicDeletionDisabled)] {
        assert_eq!(
            client.send(&delete_topic_by_name("t"), version).await.responses[0].error_code,
            expected.code()
        );
    }
    node.running.stop().await;
}
