//! Share groups and the share coordinator on running nodes: initialization, offsets, deletion, pruning, ACLs and
//! failover. The tests read and write the state themselves, in the place of a partition leader.

use ottla_auth::acl::Operation::{Delete, Describe, Read};
use ottla_auth::acl::ResourceType::{Group, Topic};
use ottla_model::ErrorCode::{
    self, ClusterAuthorizationFailed, CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedStateEpoch,
    GroupIdNotFound, InvalidRequest, NonEmptyGroup, NotCoordinator, TopicAuthorizationFailed,
    UnknownTopicOrPartition, UnsupportedVersion,
};
use ottla_model::Uuid;
use ottla_poll::pause;
use ottla_protocol::Request;
use ottla_protocol::api::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::api::delete_groups::DeleteGroupsRequest;
use ottla_protocol::api::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use ottla_protocol::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::api::read_share_group_state::{self as read, ReadShareGroupStateRequest};
use ottla_protocol::api::share_group_describe::{DescribedGroup, ShareGroupDescribeRequest};
use ottla_protocol::api::share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_protocol::api::write_share_group_state::{self as write, StateBatch, WriteShareGroupStateRequest};

use crate::acls_in_force::{add, allow, remove};
use crate::authorization::AUTHORIZER;
use crate::cluster::{Cluster, Voters, within};
use crate::metrics::{HTTP, check_documented, scrape, value};
use crate::node::{Client, TestNode};
use crate::requests::transactions::{error, find_coordinator};
use crate::requests::{coordinator_of, create, delete_topic, list_offsets, produce};

const CONFIG: &str = "offsets.topic.num.partitions=1\ngroup.share.assignment.interval.ms=0\n";
const ONE_NODE: &str = "offsets.topic.replication.factor=1\nshare.coordinator.state.topic.num.partitions=1\n\
    share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n";

/// Starts a node with the topic `t` of two partitions, and returns the topic's id too.
async fn start(extra: &str) -> (TestNode, Client, Uuid) {
    let node = TestNode::start(&format!("{CONFIG}{ONE_NODE}{extra}")).await;
    let mut client = node.client().await;
    let topic_id = client.send(&create("t", 2), 7).await.topics[0].topic_id;
    find_coordinator(&mut client, 0, "g").await;
    (node, client, topic_id)
}

/// Sends a request until `code` finds that the coordinator is ready.
async fn when_ready<R: Request>(
    client: &mut Client,
    request: &R,
    version: i16,
    code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    within(async {
        loop {
            let response = client.send(request, version).await;
            if !matches!(
                error(code(&response)),
                CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator
            ) {
                return response;
            }
            pause().await;
        }
    })
    .await
}

async fn heartbeat(client: &mut Client, member_id: &str, member_epoch: i32) -> ShareGroupHeartbeatResponse {
    let (group_id, member_id, subscribed_topic_names) =
        ("g".into(), member_id.into(), Some(vec!["t".into()]));
    let request = ShareGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch,
        rack_id: None,
        subscribed_topic_names,
    };
    when_ready(client, &request, 1, |response| response.error_code).await
}

/// Joins as `a`, and returns the first assigned partitions.
async fn join(client: &mut Client) -> Vec<i32> {
    within(async {
        let mut epoch = 0;
        loop {
            let response = heartbeat(client, "a", epoch).await;
            assert_eq!(response.error_code, 0, "{response:?}");
            epoch = response.member_epoch;
            if let Some(topic) = response.assignment.unwrap().topic_partitions.pop() {
                return topic.partitions;
            }
            pause().await;
        }
    })
    .await
}

async fn describe(client: &mut Client) -> DescribedGroup {
    let request =
        ShareGroupDescribeRequest { group_ids: vec!["g".into()], include_authorized_operations: true };
    when_ready(client, &request, 1, |response| response.groups[0].error_code).await.groups.remove(0)
}

async fn read_state(client: &mut Client, topic_id: Uuid) -> read::PartitionResult {
    let partitions = vec![read::PartitionData { partition: 0, leader_epoch: 1 }];
    let request = ReadShareGroupStateRequest {
        group_id: "g".into(),
        topics: vec![read::ReadStateData { topic_id, partitions }],
    };
    let mut response =
        when_ready(client, &request, 0, |response| response.results[0].partitions[0].error_code).await;
    response.results[0].partitions.remove(0)
}

/// Stores that partition 0 starts at offset 1, and that offset 2 is acknowledged.
async fn write_state(client: &mut Client, topic_id: Uuid, state_epoch: i32) -> ErrorCode {
    let partitions = vec![write::PartitionData {
        partition: 0,
        state_epoch,
        leader_epoch: 1,
        start_offset: 1,
        delivery_complete_count: 1,
        state_batches: vec![StateBatch {
            first_offset: 2,
            last_offset: 2,
            delivery_state: 2,
            delivery_count: 1,
        }],
    }];
    let request = WriteShareGroupStateRequest {
        group_id: "g".into(),
        topics: vec![write::WriteStateData { topic_id, partitions }],
    };
    let code = |response: &write::WriteShareGroupStateResponse| response.results[0].partitions[0].error_code;
    error(code(&when_ready(client, &request, 1, code).await))
}

async fn produce_five(client: &mut Client, topic_id: Uuid) {
    for _ in 0..5 {
        let response = client.send(&produce(topic_id, b"value", -1, 30_000), 13).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{response:?}");
    }
}

/// Returns the error, start offset and lag of each partition: of partitions 0 and 9 of `topics`, or of all with state.
async fn offsets(client: &mut Client, topics: Option<&[&str]>) -> Vec<(ErrorCode, i64, i64)> {
    let topic = |name: &&str| DescribeShareGroupOffsetsRequestTopic {
        topic_name: (*name).into(),
        partitions: vec![0, 9],
    };
    let topics = topics.map(|topics| topics.iter().map(topic).collect());
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), topics }],
    };
    let group =
        when_ready(client, &request, 1, |response| response.groups[0].error_code).await.groups.remove(0);
    assert_eq!(group.error_code, 0);
    let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|it| (error(it.error_code), it.start_offset, it.lag)).collect()
}

/// Sets partitions 0 and 9 of `t` to offset 4, and returns their errors.
async fn alter(client: &mut Client) -> Result<Vec<ErrorCode>, ErrorCode> {
    let partitions = [0, 9]
        .map(|partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 4 });
    let topics =
        vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions: partitions.into() }];
    let request = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
    let response = when_ready(client, &request, 0, |response| response.error_code).await;
    let errors = response.responses.iter().flat_map(|topic| &topic.partitions).map(|it| error(it.error_code));
    if response.error_code == 0 { Ok(errors.collect()) } else { Err(error(response.error_code)) }
}

/// Deletes the offsets of `t`, and returns the first error.
async fn delete_offsets(client: &mut Client) -> ErrorCode {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "t".into() }];
    let request = DeleteShareGroupOffsetsRequest { group_id: "g".into(), topics };
    let response = when_ready(client, &request, 0, |response| response.error_code).await;
    error(response.responses.first().map_or(response.error_code, |topic| topic.error_code))
}

async fn delete_group(client: &mut Client) -> ErrorCode {
    let request = DeleteGroupsRequest { groups_names: vec!["g".into()] };
    error(
        when_ready(client, &request, 2, |response| response.results[0].error_code).await.results[0]
            .error_code,
    )
}

async fn find_share_coordinator(client: &mut Client, key: &str) -> Result<i32, ErrorCode> {
    let request = coordinator_of(2, key);
    let found = when_ready(client, &request, 6, |response| response.coordinators[0].error_code)
        .await
        .coordinators
        .remove(0);
    if found.error_code == 0 { Ok(found.node_id) } else { Err(error(found.error_code)) }
}

const NO_OFFSET: (ErrorCode, i64, i64) = (ErrorCode::None, -1, -1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_keeps_its_state_across_a_restart_and_loses_it_when_deleted() {
    let (node, mut client, t) = start("").await;
    produce_five(&mut client, t).await;
    assert_eq!(join(&mut client).await, [0, 1]);
    let state = read_state(&mut client, t).await;
    assert_eq!((state.error_code, state.state_epoch, state.start_offset), (0, 2, -1));
    assert_eq!(write_state(&mut client, t, 2).await, ErrorCode::None);

    let node = node.restart(|| ()).await;
    let mut client = node.client().await;
    let group = describe(&mut client).await;
    assert_eq!((&*group.group_state, &*group.assignor_name, group.group_epoch), ("Stable", "simple", 3));
    assert_eq!(group.members[0].assignment.topic_partitions[0].topic_name, "t");
    assert!(group.authorized_operations > 0);
    assert_eq!(read_state(&mut client, t).await.state_batches.len(), 1);
    assert_eq!(offsets(&mut client, None).await, [(ErrorCode::None, 1, 3), NO_OFFSET]);
    let expected = [(ErrorCode::None, 1, 3), NO_OFFSET, NO_OFFSET, NO_OFFSET];
    assert_eq!(offsets(&mut client, Some(&["missing", "t"])).await, expected);
    assert_eq!(alter(&mut client).await, Err(NonEmptyGroup));
    assert_eq!([delete_offsets(&mut client).await, delete_group(&mut client).await], [NonEmptyGroup; 2]);

    assert_eq!(heartbeat(&mut client, "a", -1).await.member_epoch, -1);
    assert_eq!(alter(&mut client).await, Ok(vec![ErrorCode::None, UnknownTopicOrPartition]));
    assert_eq!(write_state(&mut client, t, 2).await, FencedStateEpoch);
    assert_eq!(offsets(&mut client, None).await, [(ErrorCode::None, 4, 1), NO_OFFSET]);
    assert_eq!(delete_offsets(&mut client).await, ErrorCode::None);
    assert_eq!(delete_offsets(&mut client).await, UnknownTopicOrPartition);
    assert_eq!(offsets(&mut client, Some(&["t"])).await, [NO_OFFSET; 2]);

    alter(&mut client).await.unwrap();
    assert_eq!(delete_group(&mut client).await, ErrorCode::None);
    assert_eq!(error(read_state(&mut client, t).await.error_code), InvalidRequest);
    assert_eq!(error(describe(&mut client).await.error_code), GroupIdNotFound);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_topics_are_merged_and_each_entry_of_a_group_is_described() {
    let (node, mut client, topic_id) = start("").await;
    alter(&mut client).await.unwrap();
    let topics = [1, 0, 1].map(|partition| read::ReadStateData {
        topic_id,
        partitions: vec![read::PartitionData { partition, leader_epoch: 0 }],
    });
    let request = ReadShareGroupStateRequest { group_id: "g".into(), topics: topics.into() };
    let [topic] = &client.send(&request, 0).await.results[..] else { panic!("the topic is repeated") };
    let errors: Vec<_> = topic.partitions.iter().map(|it| (it.partition, error(it.error_code))).collect();
    assert_eq!(errors, [(0, ErrorCode::None), (1, InvalidRequest)]);

    let groups = [Some("t"), Some("missing"), None, None].map(|name| {
        let topic = |name: &str| DescribeShareGroupOffsetsRequestTopic {
            topic_name: name.into(),
            partitions: vec![0],
        };
        DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), topics: name.map(|it| vec![topic(it)]) }
    });
    let described = client.send(&DescribeShareGroupOffsetsRequest { groups: groups.into() }, 1).await.groups;
    assert_eq!(
        described.iter().map(|it| &*it.topics[0].topic_name).collect::<Vec<_>>(),
        ["t", "missing", "t"]
    );
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_pruned_below_the_last_snapshot_and_emptied_when_the_topic_is_deleted() {
    let configs = "share.coordinator.state.topic.prune.interval.ms=10\n\
        share.coordinator.cold.partition.snapshot.interval.ms=10\nshare.coordinator.state.topic.compression.codec=3\n";
    let (node, mut client, t) = start(configs).await;
    alter(&mut client).await.unwrap();
    read_state(&mut client, t).await;
    let await_log_start = async |client: &mut Client, offset: i64| {
        let request = list_offsets("__share_group_state", -2);
        within(async {
            while client.send(&request, 7).await.topics[0].partitions[0].offset != offset {
                pause().await;
            }
        })
        .await;
    };
    // The first snapshot and the update of the leader epoch.
    await_log_start(&mut client, 2).await;

    let node = node.restart(|| ()).await;
    let mut client = node.client().await;
    assert_eq!(read_state(&mut client, t).await.start_offset, 4);
    assert_eq!(client.send(&delete_topic(None, t), 6).await.responses[0].error_code, 0);
    await_log_start(&mut client, 4).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_need_the_feature_a_valid_member_id_and_a_valid_coordinator_key() {
    let node = TestNode::of_release("4.0", &format!("{CONFIG}{ONE_NODE}")).await;
    let mut client = node.client().await;
    let codes = [heartbeat(&mut client, "a", 0).await.error_code, describe(&mut client).await.error_code];
    assert_eq!(codes.map(error), [UnsupportedVersion; 2]);
    assert_eq!(
        (alter(&mut client).await, delete_offsets(&mut client).await),
        (Err(UnsupportedVersion), UnsupportedVersion)
    );
    node.running.stop().await;

    let (node, mut client, t) = start("").await;
    for member_id in ["", " ", &"m".repeat(37)] {
        assert_eq!(error(heartbeat(&mut client, member_id, 0).await.error_code), InvalidRequest);
    }
    assert_eq!(offsets(&mut client, Some(&["t"])).await, [NO_OFFSET; 2]);
    assert!(node.running.node.image().topics.by_name("__share_group_state").is_none());
    assert_eq!(find_share_coordinator(&mut client, "g:t:0").await, Err(InvalidRequest));
    assert_eq!(find_share_coordinator(&mut client, &format!("g:{t}:0")).await, Ok(1));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_on_the_group_reveal_and_change_no_topic_and_no_state() {
    let (node, _, t) = start("").await;
    let node = node.restart_with(AUTHORIZER).await;
    let mut client = node.client().await;
    add(&node.running.node, [allow(Read, Group, "g"), allow(Delete, Group, "g")]).await;
    assert_eq!(error(heartbeat(&mut client, "a", 0).await.error_code), TopicAuthorizationFailed);
    add(&node.running.node, [allow(Describe, Topic, "t")]).await;
    assert_eq!(join(&mut client).await, [0, 1]);
    assert_eq!(offsets(&mut client, None).await, [NO_OFFSET; 2]);
    assert_eq!(error(read_state(&mut client, t).await.error_code), ClusterAuthorizationFailed);
    assert_eq!(write_state(&mut client, t, 2).await, ClusterAuthorizationFailed);

    remove(&node.running.node, allow(Describe, Topic, "t")).await;
    assert_eq!(error(describe(&mut client).await.error_code), TopicAuthorizationFailed);
    assert!(offsets(&mut client, None).await.is_empty());
    assert_eq!(offsets(&mut client, Some(&["t", "missing"])).await, [(TopicAuthorizationFailed, -1, -1); 4]);

    add(&node.running.node, [allow(Describe, Topic, "t")]).await;
    heartbeat(&mut client, "a", -1).await;
    assert_eq!(alter(&mut client).await, Ok(vec![TopicAuthorizationFailed; 2]));
    assert_eq!(delete_offsets(&mut client).await, TopicAuthorizationFailed);
    assert_eq!(offsets(&mut client, None).await, [NO_OFFSET; 2]);
    node.running.stop().await;
}

async fn client_of(cluster: &Cluster, node: i32) -> Client {
    let addresses = &cluster.node(node as usize).addresses;
    Client::connect(addresses.iter().find(|(name, _)| name == "PLAINTEXT").unwrap().1).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_on_other_brokers_is_initialized_described_and_deleted_across_a_failover() {
    let configs = format!(
        "{CONFIG}share.coordinator.state.topic.num.partitions=3\ndefault.replication.factor=3\n\
         offsets.topic.replication.factor=3\nbroker.session.timeout.ms=30000\n"
    );
    let mut cluster = Cluster::start(3, Voters::Static, &configs).await;
    let mut client = client_of(&cluster, 1).await;
    // Consecutive partitions hash to consecutive partitions of the internal topic, and so to all three brokers.
    let t = client.send(&create("t", 3), 7).await.topics[0].topic_id;
    let coordinator = find_coordinator(&mut client, 0, "g").await;
    let mut group = client_of(&cluster, coordinator).await;
    assert_eq!(join(&mut group).await, [0, 1, 2]);
    let leader = cluster.node(coordinator as usize).node.image().topics.partition(t, 0).unwrap().leader.0;
    let mut producer = client_of(&cluster, leader).await;
    within(async {
        while producer.send(&produce(t, b"value", -1, 30_000), 13).await.responses[0].partition_responses[0]
            .error_code
            != 0
        {
            pause().await;
        }
    })
    .await;
    let key = format!("g:{t}:0");
    let first = find_share_coordinator(&mut group, &key).await.unwrap();
    assert_eq!(write_state(&mut client_of(&cluster, first).await, t, 2).await, ErrorCode::None);
    produce_five(&mut producer, t).await;
    for node in 1..=3 {
        let mut client = client_of(&cluster, node).await;
        assert_eq!(
            offsets(&mut client, Some(&["t"])).await,
            [(ErrorCode::None, 1, 4), NO_OFFSET],
            "on node {node}"
        );
    }

    cluster.stop(first as usize).await;
    let mut client = client_of(&cluster, first % 3 + 1).await;
    let (second, coordinator) = within(async {
        loop {
            let second = find_share_coordinator(&mut client, &key).await.unwrap();
            let coordinator = find_coordinator(&mut client, 0, "g").await;
            if second != first && coordinator != first {
                return (second, coordinator);
            }
            pause().await;
        }
    })
    .await;
    let mut state = client_of(&cluster, second).await;
    assert_eq!(read_state(&mut state, t).await.start_offset, 1);
    let mut group = client_of(&cluster, coordinator).await;
    assert_eq!(heartbeat(&mut group, "a", -1).await.error_code, 0);
    assert_eq!(delete_group(&mut group).await, ErrorCode::None);
    assert_eq!(error(read_state(&mut state, t).await.error_code), InvalidRequest);
    for node in (1..=3).filter(|node| *node != first) {
        cluster.stop(node as usize).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_report_the_members_start_offset_and_lag() {
    let (node, mut client, topic_id) = start(HTTP).await;
    join(&mut client).await;
    produce_five(&mut client, topic_id).await;
    let state_epoch = read_state(&mut client, topic_id).await.state_epoch;
    assert_eq!(write_state(&mut client, topic_id, state_epoch).await, ErrorCode::None);
    let page = scrape(&node.running).await;
    for (series, expected) in [
        (r#"ottla_share_group_start_offset{group="g",topic="t",partition="0"}"#, 1.0),
        (r#"ottla_share_group_lag{group="g",topic="t",partition="0"}"#, 3.0),
        (r#"ottla_share_group_members{group="g"}"#, 1.0),
    ] {
        assert_eq!(value(&page, series), expected, "{series}");
    }
    assert!(!page.contains(r#"group="g",topic="t",partition="1""#), "it has no start offset yet:\n{page}");
    let limit = r#"ottla_limit_used{limit="share_state_bytes",scope="node",when_full="reject"}"#;
    assert!(value(&page, limit) > 0.0);
    check_documented(&page);
}
