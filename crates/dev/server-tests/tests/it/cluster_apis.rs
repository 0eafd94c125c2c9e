//! Tests the APIs that the active controller handles, through both broker and controller listeners.

use std::fs;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, ProducerEpoch, ProducerId, Uuid};
use ottla_poll::pause;
use ottla_protocol::Str;
use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntityData as QuotaEntityData,
    AlterClientQuotasRequestEntryData as QuotaEntryData, OpData,
};
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::describe_client_quotas::{ComponentData, DescribeClientQuotasRequest};
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
};
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::list_offsets::ListOffsetsRequest;
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_protocol::records::metadata::{BeginTransactionRecord, MetadataRecord, TopicRecord};
use ottla_record::{Batch, BatchBuilder, Batches, Compression, StampedBatch};
use ottla_runtime::clock::{self, Clock};

use crate::node::{Client, TestNode};
use crate::replication::{self, Peer};
use crate::requests::{coordinator_of, create, delete_topic, list_offsets};

#[tokio::test(flavor = "multi_thread")]
async fn partition_directories_follow_topic_creation_growth_and_deletion() {
    let node = TestNode::start("log.segment.delete.delay.ms=1\n").await;
    let mut client = node.client().await;
    let created = client.send(&create("orders", 2), 7).await.topics.remove(0);
    assert_eq!((created.error_code, created.num_partitions, created.replication_factor), (0, 2, 1));
    assert_eq!(created.configs.map(|configs| configs.len() > 30), Some(true));
    let topic = CreatePartitionsTopic { name: Str::from("orders"), count: 3, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
    assert_eq!(client.send(&request, 3).await.results[0].error_code, 0);
    let live = |node: &TestNode| node.data().into_iter().filter(|name| name.starts_with("orders-")).count();
    assert_eq!(live(&node), 3, "the directories exist when the response arrives");

    // Delete by the topic id from the response, as kafka-clients does.
    let request = delete_topic(None, created.topic_id);
    let deleted = client.send(&request, 6).await.responses.remove(0);
    assert_eq!((deleted.error_code, deleted.name.as_deref()), (0, Some("orders")));
    let unknown = client.send(&request, 6).await.responses.remove(0);
    assert_eq!((unknown.error_code, unknown.name), (100, None));
    let removed = async {
        while live(&node) > 0 {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), removed).await.expect("the directories are removed");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_listeners_describe_the_quorum_and_only_their_own_endpoint_type() {
    let node = TestNode::start("").await;
    let topic = DescribeQuorumRequestTopicData {
        topic_name: Str::from("__cluster_metadata"),
        partitions: vec![DescribeQuorumRequestPartitionData { partition_index: 0 }],
    };
    let quorum = DescribeQuorumRequest { topics: vec![topic] };
    for (listener, endpoint_type, other) in [("PLAINTEXT", 1, 2), ("CONTROLLER", 2, 1)] {
        let mut client = node.client_of(listener).await;
        let response = client.send(&quorum, 2).await;
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.leader_id, partition.leader_epoch), (0, 1, 1));
        assert_eq!(partition.current_voters.len(), 1);
        let port = node.running.addresses.iter().find(|(name, _)| name == "CONTROLLER").unwrap().1.port();
        assert_eq!(response.nodes[0].listeners[0].port, port);

        let describe = |endpoint_type| DescribeClusterRequest { endpoint_type, ..Default::default() };
        let described = client.send(&describe(endpoint_type), 2).await;
        assert_eq!((described.error_code, described.controller_id, described.brokers.len()), (0, 1, 1));
        assert_eq!(client.send(&describe(other), 2).await.error_code, 114);
        assert_eq!(client.send(&describe(9), 2).await.error_code, 115);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producer_ids_are_unique_and_allocated_in_blocks() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    let mut ids = Vec::new();
    for _ in 0..3 {
        let response = client.send(&InitProducerIdRequest::default(), 5).await;
        assert_eq!((response.error_code, response.producer_epoch), (0, 0));
        ids.push(response.producer_id);
    }
    assert_eq!(ids, [0, 1, 2]);
    // Ids are allocated in blocks. A block is used once its record is committed, shortly before the image shows it.
    let next = || node.running.node.image().producer_ids.next_producer_id;
    for _ in 0..1000 {
        if next() > 0 {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(next(), 1000);
    node.running.stop().await;
}

/// Altered quotas can be described by exact name, by default entity and by entity type.
#[tokio::test(flavor = "multi_thread")]
async fn altered_client_quotas_are_described_by_filter() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    let user =
        |name: Option<&str>| QuotaEntityData { entity_type: "user".into(), entity_name: name.map(Str::from) };
    let client_id =
        QuotaEntityData { entity_type: "client-id".into(), entity_name: Some(Str::from("reports")) };
    let entities = [vec![user(Some("alice"))], vec![user(None)], vec![user(Some("alice")), client_id]];
    let entries = entities.iter().zip([1.0, 2.0, 3.0]).map(|(entity, value)| QuotaEntryData {
        entity: entity.clone(),
        ops: vec![OpData { key: "producer_byte_rate".into(), value: value * 1000.0, remove: false }],
    });
    let request = AlterClientQuotasRequest { entries: entries.collect(), validate_only: false };
    let altered = client.send(&request, 1).await;
    assert!(altered.entries.iter().all(|entry| entry.error_code == 0), "{altered:?}");

    let component = |kind: &str, match_type, name: Option<&str>| ComponentData {
        entity_type: Str::from(kind),
        match_type,
        r#match: name.map(Str::from),
    };
    let (exact, default, any) = (0, 1, 2);
    for (components, strict, expected) in [
        (vec![], false, Ok(vec![2.0, 1.0, 3.0])),
        (vec![component("user", exact, Some("alice"))], false, Ok(vec![1.0, 3.0])),
        (vec![component("user", exact, Some("alice"))], true, Ok(vec![1.0])),
        (vec![component("user", default, None)], false, Ok(vec![2.0])),
        (vec![component("client-id", any, None)], false, Ok(vec![3.0])),
        (vec![component("ip", any, None)], false, Ok(vec![])),
        (vec![component("user", exact, None)], false, Err(ErrorCode::InvalidRequest)),
        (vec![component("group", any, None)], false, Err(ErrorCode::UnsupportedVersion)),
        (vec![component("user", any, None); 2], false, Err(ErrorCode::InvalidRequest)),
    ] {
        let request = DescribeClientQuotasRequest { components, strict };
        let described = client.send(&request, 1).await;
        let found = match described.error_code {
            0 => Ok(described.entries.unwrap().iter().map(|entry| entry.values[0].value / 1000.0).collect()),
            code => Err(ErrorCode::from_code(code).unwrap()),
        };
        let mut expected = expected;
        let mut found: Result<Vec<f64>, _> = found;
        for list in [&mut found, &mut expected].into_iter().flatten() {
            list.sort_by(f64::total_cmp);
        }
        assert_eq!(found, expected, "{request:?}");
    }
    node.running.stop().await;
}

/// A controller stopped in the middle of a metadata transaction. The next one aborts it, and none of its records apply.
#[tokio::test(flavor = "multi_thread")]
async fn controller_aborts_an_open_metadata_transaction_on_restart() {
    let node = TestNode::start("").await;
    let path = node.data_dir().join("__cluster_metadata-0/00000000000000000000.log");
    let half = TopicRecord { name: Str::from("half"), topic_id: Uuid::from_u128(7 << 64) };
    let opened = [BeginTransactionRecord { name: None }.into(), MetadataRecord::from(half)];
    let leave_open = || {
        let log = Bytes::from(std::fs::read(&path).unwrap());
        let last = Batches::new(log).map(Result::unwrap).last().unwrap().header;
        let mut builder = BatchBuilder::new(Compression::NONE);
        for record in &opened {
            builder.append(last.max_timestamp, None, Some(&record.encode(0).unwrap()));
        }
        let batch = Batch::parse(&builder.build()).unwrap();
        let batch = StampedBatch::restamp(batch, last.next_offset(), last.leader_epoch);
        let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(&batch.to_bytes()).unwrap();
    };
    let node = node.restart(leave_open).await;
    let created = node.client().await.send(&create("whole", 1), 7).await.topics.remove(0);
    assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    let node = node.restart(|| ()).await;
    let image = node.running.node.image();
    assert!(image.topics.by_name("half").is_none() && image.topics.by_name("whole").is_some());
    drop(image);
    let log = Bytes::from(std::fs::read(&path).unwrap());
    let values =
        Batches::new(log).map(Result::unwrap).filter(|batch| !batch.header.is_control()).flat_map(values);
    let aborts = values.filter(|value| {
        matches!(MetadataRecord::decode(value.clone()), Ok((_, MetadataRecord::AbortTransaction(_))))
    });
    assert_eq!(aborts.count(), 1);
    node.running.stop().await;
}

/// A wall clock that the test can shift by an offset.
#[derive(Default)]
pub struct AdjustableClock(pub AtomicI64);

impl Clock for AdjustableClock {
    fn now(&self) -> Millis {
        Millis(self.steady().0) + self.0.load(Ordering::Relaxed)
    }

    fn steady(&self) -> Monotonic {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        Monotonic(since_epoch.as_millis() as i64)
    }
}

/// Broker sessions expire by the monotonic clock, not by the wall clock.
#[tokio::test(flavor = "multi_thread")]
async fn wall_clock_jump_does_not_fence_brokers() {
    let clock = Arc::new(AdjustableClock::default());
    clock::set_for_thread(Some(clock.clone()));
    let node = TestNode::start("").await;
    let _peer = Peer::register(&node, 2, 9).await;

    let mut client = node.client().await;
    for (name, ahead_ms) in [("before", 0), ("after", 3_600_000), ("back", -3_600_000)] {
        clock.0.store(ahead_ms, Ordering::Relaxed);
        assert_eq!(client.send(&create(name, 1), 7).await.topics[0].error_code, 0);
    }
    // The image contains every record that was written before the last topic.
    let is_fenced = node.running.node.image().cluster.broker(NodeId(2)).unwrap().fenced;
    assert!(!is_fenced, "the broker was fenced before its session expired");
    node.running.stop().await;
    clock::set_for_thread(None);
}

fn values(batch: Batch) -> Vec<Bytes> {
    batch.records().unwrap().map(|record| record.unwrap().value.unwrap()).collect()
}

/// The default replication factor of `__transaction_state` is 3. As with Apache Kafka, clients retry until it is met.
#[tokio::test(flavor = "multi_thread")]
async fn single_node_has_no_transaction_coordinator_with_the_default_replication_factor() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    let request = coordinator_of(1, "t");
    let found = client.send(&request, 4).await.coordinators.remove(0);
    assert_eq!((found.error_code, found.node_id), (ErrorCode::CoordinatorNotAvailable.code(), -1));
    let request = InitProducerIdRequest {
        transactional_id: Some("t".into()),
        transaction_timeout_ms: 1,
        ..Default::default()
    };
    assert_eq!(client.send(&request, 4).await.error_code, ErrorCode::NotCoordinator.code());
}

/// A transaction began while another broker was the leader. Its coordinator ends it by writing markers to this node.
#[tokio::test(flavor = "multi_thread")]
async fn write_txn_markers_ends_a_transaction_of_another_coordinator() {
    let node = TestNode::start("").await;
    replication::create_topic(&node, &[1], &[]).await;
    let data = node.data_dir();
    let node = node
        .restart(|| {
            let mut begun = BatchBuilder::new(Compression::NONE)
                .producer(ProducerId(5), ProducerEpoch(3), 0)
                .transactional()
                .leader_epoch(LeaderEpoch(0));
            begun.append(Millis(1), None, Some(b"value"));
            fs::write(data.join("t-0/00000000000000000000.log"), begun.build()).unwrap();
            fs::remove_file(data.join(".kafka_cleanshutdown")).unwrap();
        })
        .await;
    let mut client = node.client().await;
    assert_eq!(replication::latest(&mut client).await, 1);
    assert_eq!(last_stable_offset(&mut client).await, 0);

    assert_eq!(end_transaction(&mut client, 2).await, ErrorCode::InvalidProducerEpoch);
    assert_eq!(last_stable_offset(&mut client).await, 0);
    assert_eq!(end_transaction(&mut client, 3).await, ErrorCode::None);
    assert_eq!(last_stable_offset(&mut client).await, 2);
}

async fn last_stable_offset(client: &mut Client) -> i64 {
    let request = ListOffsetsRequest { isolation_level: 1, ..list_offsets("t", -1) };
    client.send(&request, 7).await.topics[0].partitions[0].offset
}

async fn end_transaction(client: &mut Client, producer_epoch: i16) -> ErrorCode {
    let marker = WritableTxnMarker {
        producer_id: 5,
        producer_epoch,
        transaction_result: true,
        topics: vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0] }],
        coordinator_epoch: 0,
        transaction_version: 0,
    };
    let response = client.send(&WriteTxnMarkersRequest { markers: vec![marker] }, 1).await;
    ErrorCode::from_code(response.markers[0].topics[0].partitions[0].error_code).unwrap()
}

#[tokio::test]
async fn wall_clock_jump_expels_no_member_of_a_group() {
    let clock = Arc::new(AdjustableClock::default());
    clock::set_for_thread(Some(clock.clone()));
    let configs = "group.initial.rebalance.delay.ms=0\noffsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\n";
    let node = TestNode::start(configs).await;
    let mut client = node.client().await;
    crate::requests::transactions::find_coordinator(&mut client, 0, "g").await;
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 100_000,
        rebalance_timeout_ms: 100_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined = loop {
        match client.send(&join, 3).await {
            joined if joined.error_code == 0 => break joined,
            _ => ottla_poll::pause().await,
        }
    };
    let (generation_id, member_id) = (joined.generation_id, joined.member_id);
    let heartbeat = HeartbeatRequest { group_id: "g".into(), generation_id, member_id, ..Default::default() };
    for ahead_ms in [3_600_000, -3_600_000, 0] {
        clock.0.store(ahead_ms, Ordering::Relaxed);
        // The second one follows a step that has seen the new time.
        for _ in 0..2 {
            assert_eq!(client.send(&heartbeat, 3).await.error_code, 0, "{ahead_ms}");
        }
    }
    node.running.stop().await;
    clock::set_for_thread(None);
}
