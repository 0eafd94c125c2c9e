//! Tests a node that replicates with a fake broker, first as its leader and then as its follower.

mod coalescing;
mod fake_leader;
mod lost_leader;

use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::features::SUPPORTED;
use ottla_model::{ErrorCode, LeaderEpoch, Offset, Uuid};
use ottla_protocol::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData, BrokerState,
};
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use ottla_protocol::api::create_topics::CreatableReplicaAssignment;
use ottla_protocol::api::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use ottla_protocol::api::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::{ApiKey, Decoder, Message, Records, RequestHeader, Segment, encode_response};
use ottla_record::{Batch, StampedBatch};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub use self::fake_leader::{FakeLeader, Received};
use crate::configs::{BROKER, set};
use crate::node::{Client, TestNode, frame_of};
use crate::requests::{
    PEER, batch, create, create_assigned, delete_records, fetch, list_offsets, produce, reassign,
};

pub const FETCH_VERSION: i16 = 17;
/// The ListOffsets timestamp that selects the record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// A fake broker that is registered with the controller.
pub struct Peer {
    id: i32,
    controller: Client,
    pub epoch: i64,
}

impl Peer {
    pub async fn register(node: &TestNode, id: i32, port: u16) -> Self {
        let mut controller = node.client_of("CONTROLLER").await;
        let request = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: node.running.node.cluster_id().into(),
            incarnation_id: Uuid::from_u128((76 << 64) + id as u128),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "127.0.0.1".into(),
                port,
                security_protocol: 0,
            }],
            features: SUPPORTED
                .iter()
                .map(|feature| Feature {
                    name: feature.name.into(),
                    min_supported_version: feature.min,
                    max_supported_version: feature.max,
                })
                .collect(),
            log_dirs: vec![Uuid::from_u128((78 << 64) + id as u128)],
            ..Default::default()
        };
        let response = controller.send(&request, 4).await;
        assert_eq!(response.error_code, 0);
        let mut peer = Self { id, controller, epoch: response.broker_epoch };
        assert!(!peer.heartbeat(false).await, "the first heartbeat must unfence the broker");
        peer
    }

    /// Sends a heartbeat and returns whether the broker is fenced.
    pub async fn heartbeat(&mut self, want_fence: bool) -> bool {
        let request = BrokerHeartbeatRequest {
            broker_id: self.id,
            broker_epoch: self.epoch,
            current_metadata_offset: i64::MAX,
            want_fence,
            ..Default::default()
        };
        let response = self.controller.send(&request, 1).await;
        assert_eq!(response.error_code, 0);
        response.is_fenced
    }
}

impl Peer {
    /// Sends AlterPartition as the leader of partition 0, and waits until the node's metadata has the new ISR.
    pub async fn alter_isr(&mut self, node: &TestNode, topic_id: Uuid, isr: &[i32], partition_epoch: i32) {
        let member = |id: &i32| BrokerState { broker_id: *id, broker_epoch: -1 };
        let partition = AlterPartitionRequestPartitionData {
            partition_index: 0,
            leader_epoch: 0,
            new_isr_with_epochs: isr.iter().map(member).collect(),
            partition_epoch,
            ..Default::default()
        };
        let topic = AlterPartitionRequestTopicData { topic_id, partitions: vec![partition] };
        let request =
            AlterPartitionRequest { broker_id: self.id, broker_epoch: self.epoch, topics: vec![topic] };
        let response = self.controller.send(&request, 3).await;
        assert_eq!((response.error_code, response.topics[0].partitions[0].error_code), (0, 0));
        let committed = node.running.node.controller().describe_quorum().await.unwrap().high_watermark;
        node.running.node.metadata().wait_for(Offset(committed.0 - 1)).await;
    }
}

pub async fn create_topic(node: &TestNode, replicas: &[i32], configs: &[(&str, &str)]) -> Uuid {
    let request = create_assigned("t", &[replicas], configs);
    let created = node.client().await.send(&request, 7).await.topics.remove(0);
    assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    created.topic_id
}

/// Creates a topic whose partitions have the node as leader and [`PEER`] as follower.
async fn create_partitions(node: &TestNode, count: i32) -> Uuid {
    let request = create_assigned("t", &vec![&[1, PEER][..]; count as usize], &[]);
    node.client().await.send(&request, 7).await.topics[0].topic_id
}

/// Returns a batch with its offset and leader epoch set, as stored in a leader's log.
pub fn stamped(value: &[u8], offset: i64, epoch: i32) -> Bytes {
    let batch = Batch::parse(&batch(value)).unwrap();
    StampedBatch::restamp(batch, Offset(offset), LeaderEpoch(epoch)).to_bytes()
}

pub fn error_of(response: &ottla_protocol::api::produce::ProduceResponse) -> (Option<ErrorCode>, i64) {
    let partition = &response.responses[0].partition_responses[0];
    (ErrorCode::from_code(partition.error_code), partition.base_offset)
}

pub async fn latest(client: &mut Client) -> i64 {
    offset_at(client, -1).await
}

/// Sends ListOffsets for a time or a special timestamp. Retries until a node that has just started becomes leader.
async fn offset_at(client: &mut Client, timestamp: i64) -> i64 {
    let request = list_offsets("t", timestamp);
    let leads = async {
        loop {
            let listed = client.send(&request, 7).await.topics[0].partitions[0].clone();
            if listed.error_code != ErrorCode::NotLeaderOrFollower.code() {
                return listed.offset;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), leads).await.expect("the node becomes leader")
}

/// With acks=all, a record is acknowledged only when the follower fetches past it. Produce requests are rejected while
/// the ISR is too small, and a follower that returns is added to the ISR again.
#[tokio::test(flavor = "multi_thread")]
async fn leader_acknowledges_records_only_after_follower_has_them() {
    let node = TestNode::start("offsets.topic.replication.factor=1\n").await;
    let mut peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[("min.insync.replicas", "2")]).await;
    let mut producer = node.client().await;
    let mut client = node.client().await;
    let mut follower = node.client().await;

    // The follower does not fetch, so the request times out and the record is not visible.
    let response = producer.send(&produce(topic_id, b"a", -1, 50), 13).await;
    assert_eq!(error_of(&response).0, Some(ErrorCode::RequestTimedOut));
    assert_eq!(latest(&mut client).await, 0);
    assert_eq!(offset_at(&mut client, MAX_TIMESTAMP).await, -1);

    let response = follower.send(&fetch(topic_id, peer.epoch, (0, 0), Some(0)), FETCH_VERSION).await;
    assert_eq!(response.error_code, 0);
    let session = response.session_id;
    let data = &response.responses[0].partitions[0];
    assert_eq!((data.error_code, data.high_watermark), (0, 0));
    assert!(!data.records.as_ref().unwrap().is_empty());

    // The follower fetches past the first record, which commits it.
    let request = fetch(topic_id, peer.epoch, (session, 1), Some(1));
    assert_eq!(follower.send(&request, FETCH_VERSION).await.error_code, 0);
    assert_eq!(latest(&mut client).await, 1);
    assert_eq!(offset_at(&mut client, MAX_TIMESTAMP).await, 0);
    let produced = tokio::spawn(async move {
        let response = producer.send(&produce(topic_id, b"b", -1, 30_000), 13).await;
        error_of(&response)
    });
    // An empty incremental fetch returns the new record. Fetching past it acknowledges it.
    let mut epoch = 2;
    let has_records = |response: &FetchResponse| {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.filter_map(|data| data.records.as_ref()).any(|records| !records.is_empty())
    };
    while !has_records(
        &follower.send(&fetch(topic_id, peer.epoch, (session, epoch), None), FETCH_VERSION).await,
    ) {
        epoch += 1;
    }
    assert_eq!(latest(&mut client).await, 1, "not committed yet");
    let request = fetch(topic_id, peer.epoch, (session, epoch + 1), Some(2));
    assert_eq!(follower.send(&request, FETCH_VERSION).await.error_code, 0);
    assert_eq!(produced.await.unwrap(), (Some(ErrorCode::None), 1));

    // The fenced follower leaves the ISR, which is then too small for produce requests.
    assert!(peer.heartbeat(true).await);
    let mut producer = node.client().await;
    let rejected = async {
        loop {
            let response = producer.send(&produce(topic_id, b"c", -1, 10), 13).await;
            match error_of(&response).0 {
                Some(ErrorCode::NotEnoughReplicas) => break,
                // Appended before the ISR change reached the leader.
                error => assert_eq!(error, Some(ErrorCode::RequestTimedOut)),
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), rejected).await.expect("produce is rejected");

    // The unfenced follower fetches up to the log end offset and rejoins the ISR.
    assert!(!peer.heartbeat(false).await);
    let accepted = async {
        loop {
            let request = fetch(topic_id, peer.epoch, (0, 0), Some(2));
            let response = follower.send(&request, FETCH_VERSION).await;
            let data = &response.responses[0].partitions[0];
            let records = data.records.clone().unwrap_or_default().to_bytes().unwrap_or_default();
            let log_end = 2 + ottla_record::Batches::new(records).count() as i64;
            let request = fetch(topic_id, peer.epoch, (response.session_id, 1), Some(log_end));
            follower.send(&request, FETCH_VERSION).await;
            let response = producer.send(&produce(topic_id, b"d", -1, 1), 13).await;
            if error_of(&response).0 != Some(ErrorCode::NotEnoughReplicas) {
                break;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), accepted).await.expect("the ISR expands");
    node.running.stop().await;
}

/// With follower fetching enabled, followers receive a new high watermark immediately, even without new records.
#[tokio::test(flavor = "multi_thread")]
async fn high_watermark_is_sent_immediately_when_consumers_fetch_from_followers() {
    let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n";
    let node = TestNode::start(selector).await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    node.client().await.send(&produce(topic_id, b"a", 1, 1000), 13).await;
    let mut follower = node.client().await;
    let response = follower.send(&fetch(topic_id, peer.epoch, (0, 0), Some(0)), FETCH_VERSION).await;
    let mut request = fetch(topic_id, peer.epoch, (response.session_id, 1), Some(1));
    request.max_wait_ms = 600_000;
    let result = tokio::time::timeout(Duration::from_secs(30), follower.send(&request, FETCH_VERSION)).await;
    assert_eq!(result.expect("the fetch returns").responses[0].partitions[0].high_watermark, 1);
}

/// The high watermark normally travels with a partition's next records. Without records it is still sent, both when a
/// fetch times out and when other partitions are so busy that no fetch ever does.
#[tokio::test(flavor = "multi_thread")]
async fn follower_receives_high_watermark_of_an_idle_partition() {
    for is_busy in [false, true] {
        let node = TestNode::start("").await;
        let peer = Peer::register(&node, PEER, 9).await;
        let topic_id = create_partitions(&node, 2).await;
        let (mut producer, mut follower) = (node.client().await, node.client().await);
        let mut busy = produce(topic_id, b"b", 1, 1000);
        busy.topic_data[0].partition_data[0].index = 1;
        producer.send(&produce(topic_id, b"a", 1, 1000), 13).await;
        let mut both = fetch(topic_id, peer.epoch, (0, 0), Some(0));
        let other = FetchPartition { partition: 1, ..both.topics[0].partitions[0].clone() };
        both.topics[0].partitions.push(other);
        let session = follower.send(&both, FETCH_VERSION).await.session_id;
        let received = async {
            for epoch in 1.. {
                let mut request = fetch(topic_id, peer.epoch, (session, epoch), (epoch == 1).then_some(1));
                request.max_wait_ms = if is_busy { 600_000 } else { 1 };
                if is_busy {
                    producer.send(&busy, 13).await;
                }
                let response = follower.send(&request, FETCH_VERSION).await;
                let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                if partitions.any(|data| (data.partition_index, data.high_watermark) == (0, 1)) {
                    break;
                }
                assert!(is_busy, "a fetch that times out must return the high watermark");
            }
        };
        tokio::time::timeout(Duration::from_secs(30), received).await.expect("the high watermark arrives");
    }
}

/// A batch above the partition's fetch limit is sent first and alone. It gets a turn even if others always have data.
#[tokio::test(flavor = "multi_thread")]
async fn oversized_batch_reaches_follower_while_other_partitions_are_busy() {
    let node = TestNode::start("").await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_partitions(&node, 3).await;
    let mut client = node.client().await;
    let mut session = (0, 0);
    let mut returned = Vec::new();
    for round in 0..3 {
        for (partition, bytes) in [(0, 100), (1, 5000), (2, 100)] {
            if partition != 1 || round == 0 {
                let mut request = produce(topic_id, &vec![7; bytes], 1, 1000);
                request.topic_data[0].partition_data[0].index = partition;
                client.send(&request, 13).await;
            }
        }
        let mut request = fetch(topic_id, peer.epoch, session, Some(round));
        let named = &mut request.topics[0].partitions;
        named[0].partition_max_bytes = 1000;
        let with = |partition| FetchPartition { partition, ..named[0].clone() };
        *named = [0, 1, 2].into_iter().filter(|at| *at != 1 || round == 0).map(with).collect();
        let response = client.send(&request, FETCH_VERSION).await;
        session = (response.session_id, session.1 + 1);
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let with_records =
            partitions.filter(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()));
        returned.push(with_records.map(|data| data.partition_index).collect::<Vec<_>>());
    }
    assert!(returned.iter().any(|partitions| partitions.contains(&1)), "{returned:?}");
    node.running.stop().await;
}

/// The memory pool fits at most two large requests. A third is still read while the first two wait for a follower that
/// does not advance.
#[tokio::test(flavor = "multi_thread")]
async fn produce_request_releases_its_memory_while_waiting_for_follower() {
    let config = "socket.request.max.bytes=1000000\nqueued.max.request.bytes=1000000\n";
    let node = TestNode::start(config).await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    let mut request = produce(topic_id, &[7; 700_000], -1, 600_000);
    request.topic_data[0].name = "t".into();
    let mut producer = node.client().await;
    producer.stream().write_all(&frame_of(&request, 12).repeat(3)).await.unwrap();
    let mut follower = node.client().await;
    let all_appended = async {
        loop {
            let mut request = fetch(topic_id, peer.epoch, (0, -1), Some(0));
            request.max_bytes = i32::MAX;
            request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
            let mut response = follower.send(&request, FETCH_VERSION).await;
            let records = response.responses.remove(0).partitions.remove(0).records.unwrap_or_default();
            if ottla_record::Batches::new(records.to_bytes().unwrap_or_default()).count() == 3 {
                break;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), all_appended).await.expect("all batches arrive");
}

/// A throttled follower outside the ISR is limited to the rate. A follower in the ISR is not limited.
#[tokio::test(flavor = "multi_thread")]
async fn leader_throttles_follower_only_outside_the_isr() {
    let node = TestNode::start("leader.replication.throttled.rate=1\n").await;
    let mut peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[("leader.replication.throttled.replicas", "0:1")]).await;
    let mut client = node.client().await;
    let mut follower = node.client().await;
    let response = client.send(&produce(topic_id, b"a", 1, 1000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 0));
    let request = fetch(topic_id, peer.epoch, (0, -1), Some(0));
    let records = async |follower: &mut Client| {
        let response = follower.send(&request, FETCH_VERSION).await;
        let data = &response.responses[0].partitions[0];
        assert_eq!(data.error_code, 0);
        data.records.as_ref().unwrap().len()
    };
    assert!(records(&mut follower).await > 0);
    assert!(records(&mut follower).await > 0, "a follower in the ISR must not be throttled");
    // The fenced follower leaves the ISR, and the bytes already sent to it count against the rate.
    assert!(peer.heartbeat(true).await);
    let throttling = async { while records(&mut follower).await > 0 {} };
    tokio::time::timeout(Duration::from_secs(30), throttling).await.expect("throttling starts");
    node.running.stop().await;
}

pub fn fetch_response(topic_id: Uuid, partition: Option<PartitionData>) -> FetchResponse {
    let topic = partition.map(|partition| FetchableTopicResponse {
        topic_id,
        partitions: vec![partition],
        ..Default::default()
    });
    FetchResponse { session_id: 5, responses: topic.into_iter().collect(), ..Default::default() }
}

fn records(bytes: Bytes, high_watermark: i64) -> PartitionData {
    PartitionData {
        high_watermark,
        log_start_offset: 0,
        records: Some(Records::Bytes(bytes)),
        ..Default::default()
    }
}

/// The follower appends fetched batches, rejects corrupt ones, truncates a diverging log and recovers from an offset
/// out of range. When its leader is fenced, it becomes leader with the records that it has.
#[tokio::test(flavor = "multi_thread")]
async fn follower_replicates_its_leader_and_takes_over_when_leader_is_fenced() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\nreplica.fetch.backoff.ms=20\n").await;
    let mut peer = Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    // With this config, the follower reports an offset only after fsync.
    let topic_id = create_topic(&node, &[PEER, 1], &[("acks.durability", "fsync")]).await;
    let mut leader = FakeLeader::accept(&listener).await;

    let (header, request, session) = leader.fetched(topic_id).await;
    assert_eq!((request.fetch_offset, request.last_fetched_epoch, request.current_leader_epoch), (0, -1, 0));
    assert_eq!(session, (0, 0));
    let two = [&stamped(b"a", 0, 0)[..], &stamped(b"b", 1, 0)].concat();
    // The last batch of a fetch response is usually incomplete.
    let cut = [&two[..], &stamped(b"c", 2, 0)[..30]].concat();
    leader.reply(&header, &fetch_response(topic_id, Some(records(cut.into(), 1)))).await;

    let (header, request, session) = leader.fetched(topic_id).await;
    assert_eq!((request.fetch_offset, request.last_fetched_epoch), (2, 0));
    assert_eq!(session, (5, 1));
    let mut corrupt = stamped(b"c", 2, 0).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    leader.reply(&header, &fetch_response(topic_id, Some(records(corrupt.into(), 2)))).await;

    // After the backoff, the follower fetches the same offset again.
    let (header, request, _) = leader.fetched(topic_id).await;
    assert_eq!(request.fetch_offset, 2);
    let diverging = PartitionData {
        high_watermark: 1,
        diverging_epoch: EpochEndOffset { epoch: 0, end_offset: 1 },
        records: Some(Records::default()),
        ..Default::default()
    };
    leader.reply(&header, &fetch_response(topic_id, Some(diverging))).await;

    let (header, request, _) = leader.fetched(topic_id).await;
    assert_eq!((request.fetch_offset, request.last_fetched_epoch), (1, 0), "the log must be truncated");
    let out_of_range = PartitionData {
        error_code: ErrorCode::OffsetOutOfRange.code(),
        high_watermark: -1,
        log_start_offset: -1,
        records: Some(Records::default()),
        ..Default::default()
    };
    leader.reply(&header, &fetch_response(topic_id, Some(out_of_range))).await;
    for (timestamp, offset) in [(-1, 12), (-2, 10)] {
        let (header, request) = leader.next().await;
        assert!(matches!(request, Received::ListOffsets(found) if found == timestamp));
        let partition = ListOffsetsPartitionResponse { offset, ..Default::default() };
        let topic = ListOffsetsTopicResponse { name: "t".into(), partitions: vec![partition] };
        leader.reply(&header, &ListOffsetsResponse { topics: vec![topic], ..Default::default() }).await;
    }

    let (header, request) = leader.fetched_with_log_start(topic_id).await;
    assert_eq!((request.fetch_offset, request.log_start_offset), (10, 10), "the leader's log starts at 10");
    let batches = [&stamped(b"k", 10, 0)[..], &stamped(b"l", 11, 0)].concat();
    leader.reply(&header, &fetch_response(topic_id, Some(records(batches.into(), 11)))).await;
    let (_, request, _) = leader.fetched(topic_id).await;
    assert_eq!(request.fetch_offset, 12);

    // The leader is fenced. The node takes over as the only ISR member, so all of its records are committed.
    assert!(peer.heartbeat(true).await);
    let mut client = node.client().await;
    let leads = async { while latest(&mut client).await < 12 {} };
    tokio::time::timeout(Duration::from_secs(30), leads).await.expect("the node becomes leader");
    let response = client.send(&produce(topic_id, b"m", -1, 1000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 12));
    node.running.stop().await;
}

/// The leader epoch is bumped during a long poll, with the same leader. The follower immediately fetches in the new
/// epoch, and the leader rejects the first fetch as fenced. If the follower applied that error to the second fetch, it
/// would wait forever for a newer epoch.
#[tokio::test(flavor = "multi_thread")]
async fn follower_ignores_fenced_response_to_a_fetch_from_an_older_epoch() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\n").await;
    Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    Peer::register(&node, 3, 9).await;
    let topic_id = create_topic(&node, &[PEER, 1, 3], &[]).await;
    let mut leader = FakeLeader::accept(&listener).await;
    let (header, ..) = leader.fetched(topic_id).await;
    leader.reply(&header, &fetch_response(topic_id, Some(records(stamped(b"a", 0, 0), 1)))).await;
    let (first, request, session) = leader.fetched(topic_id).await;
    assert_eq!((request.current_leader_epoch, request.fetch_offset, session), (0, 1, (5, 1)));

    // Removing a replica bumps the leader epoch without changing the leader.
    let response = node.client().await.send(&reassign([0], Some(&[PEER, 1])), 1).await;
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    let (second, request, session) = leader.fetched(topic_id).await;
    assert_eq!((request.current_leader_epoch, request.fetch_offset, session), (1, 1, (5, 2)));

    let fenced = PartitionData {
        error_code: ErrorCode::FencedLeaderEpoch.code(),
        high_watermark: -1,
        ..records(Bytes::new(), -1)
    };
    leader.reply(&first, &fetch_response(topic_id, Some(fenced))).await;
    leader.reply(&second, &fetch_response(topic_id, Some(records(stamped(b"b", 1, 1), 2)))).await;
    let third = tokio::time::timeout(Duration::from_secs(30), leader.fetched(topic_id));
    let (_, request, _) = third.await.expect("the follower keeps fetching");
    assert_eq!((request.current_leader_epoch, request.fetch_offset), (1, 2));
    node.running.stop().await;
}

/// A response larger than any that this node would send closes the connection. The follower keeps running, reconnects
/// and fetches the missing records.
#[tokio::test(flavor = "multi_thread")]
async fn follower_reconnects_after_an_oversized_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\nreplica.fetch.backoff.ms=20\n").await;
    Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let topic_id = create_topic(&node, &[PEER, 1], &[]).await;
    let mut leader = FakeLeader::accept(&listener).await;
    let (header, ..) = leader.fetched(topic_id).await;
    leader.reply(&header, &fetch_response(topic_id, Some(records(stamped(b"a", 0, 0), 1)))).await;
    leader.fetched(topic_id).await;
    leader.0.write_all(&i32::MAX.to_be_bytes()).await.unwrap();
    let refetch = async {
        let mut leader = FakeLeader::accept(&listener).await;
        let (_, request, session) = leader.fetched(topic_id).await;
        assert_eq!((request.fetch_offset, session), (1, (5, 0)), "must close the old session");
    };
    tokio::time::timeout(Duration::from_secs(30), refetch).await.expect("the follower reconnects");
    node.running.stop().await;
}

/// Two partitions are out of range, and the leader disconnects during ListOffsets. Both are fetched again.
#[tokio::test(flavor = "multi_thread")]
async fn out_of_range_partitions_are_fetched_again_when_list_offsets_fails() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\nreplica.fetch.backoff.ms=20\n").await;
    Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let assignment =
        |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![PEER, 1] };
    let mut request = create("t", -1);
    request.topics[0].assignments = vec![assignment(0), assignment(1)];
    let topic_id = node.client().await.send(&request, 7).await.topics[0].topic_id;

    let mut leader = FakeLeader::accept(&listener).await;
    let header = leader.fetched_both().await;
    let out_of_range = |partition_index| PartitionData {
        partition_index,
        error_code: ErrorCode::OffsetOutOfRange.code(),
        high_watermark: -1,
        ..records(Bytes::new(), -1)
    };
    let mut response = fetch_response(topic_id, Some(out_of_range(0)));
    response.responses[0].partitions.push(out_of_range(1));
    leader.reply(&header, &response).await;
    assert!(matches!(leader.next().await.1, Received::ListOffsets(_)));
    drop(leader);
    let refetch = async { FakeLeader::accept(&listener).await.fetched_both().await };
    tokio::time::timeout(Duration::from_secs(30), refetch).await.expect("both are fetched again");
    node.running.stop().await;
}

/// Adding fetchers can move a partition to another fetcher, which resumes where the old one stopped. The response in
/// flight to the old fetcher is appended and not fetched again.
#[tokio::test(flavor = "multi_thread")]
async fn partition_moves_to_another_fetcher_when_fetcher_count_changes() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\nnum.replica.fetchers=2\n").await;
    Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let topic_id = create_topic(&node, &[PEER, 1], &[]).await;
    let mut former = FakeLeader::accept(&listener).await;
    let (header, ..) = former.fetched(topic_id).await;
    // The partition maps to the first of two fetchers, and to the third of three.
    assert_eq!(set(&mut node.client().await, BROKER, "", "num.replica.fetchers", "3").await.0, 0);
    former.reply(&header, &fetch_response(topic_id, Some(records(stamped(b"a", 0, 0), 1)))).await;
    let request = async { FakeLeader::accept(&listener).await.fetched(topic_id).await };
    let request = tokio::time::timeout(Duration::from_secs(30), request);
    let (_, request, session) = request.await.expect("another fetcher sends a fetch");
    assert_eq!((request.fetch_offset, session), (1, (0, 0)));
    node.running.stop().await;
}

/// DeleteRecords completes when every live replica has deleted the records. A follower receives the new log start
/// offset in one fetch and confirms it in the next.
#[tokio::test(flavor = "multi_thread")]
async fn delete_records_completes_after_follower_advances_its_log_start() {
    let node = TestNode::start("").await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    let (mut client, mut follower) = (node.client().await, node.client().await);
    for offset in 0..2 {
        let response = client.send(&produce(topic_id, b"v", 1, 1000), 13).await;
        assert_eq!(error_of(&response), (Some(ErrorCode::None), offset));
    }
    let request = fetch(topic_id, peer.epoch, (0, 0), Some(2));
    let session = follower.send(&request, FETCH_VERSION).await.session_id;
    let deleting = tokio::spawn(async move {
        let mut response = client.send(&delete_records("t", 1), 2).await;
        response.topics.remove(0).partitions.remove(0)
    });
    let (mut epoch, mut received) = (1, None);
    while received != Some(1) {
        let request = fetch(topic_id, peer.epoch, (session, epoch), None);
        let response = follower.send(&request, FETCH_VERSION).await;
        received = response.responses.first().map(|topic| topic.partitions[0].log_start_offset).or(received);
        epoch += 1;
    }
    assert!(!deleting.is_finished(), "DeleteRecords must wait for the follower");
    let mut request = fetch(topic_id, peer.epoch, (session, epoch), Some(2));
    request.topics[0].partitions[0].log_start_offset = 1;
    follower.send(&request, FETCH_VERSION).await;
    let deleted = tokio::time::timeout(Duration::from_secs(20), deleting).await.expect("deleted").unwrap();
    assert_eq!((deleted.error_code, deleted.low_watermark), (0, 1));
    node.running.stop().await;
}

/// A follower adopts its leader's log start offset and reports it in the next fetch. A throttled follower that has
/// exceeded its rate stops fetching until it is back in the ISR.
#[tokio::test(flavor = "multi_thread")]
async fn follower_adopts_log_start_offset_and_is_throttled_outside_the_isr() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("follower.replication.throttled.rate=1\n").await;
    let mut peer = Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let throttled = [("follower.replication.throttled.replicas", "0:1")];
    let topic_id = create_topic(&node, &[PEER, 1], &throttled).await;
    let mut leader = FakeLeader::accept(&listener).await;
    let (header, ..) = leader.fetched(topic_id).await;
    let two = [&stamped(b"a", 0, 0)[..], &stamped(b"b", 1, 0)].concat();
    let deleted = PartitionData { log_start_offset: 1, ..records(two.into(), 2) };
    leader.reply(&header, &fetch_response(topic_id, Some(deleted))).await;
    // A follower in the ISR keeps fetching, even above its rate.
    let (header, request) = leader.fetched_with_log_start(topic_id).await;
    assert_eq!((request.fetch_offset, request.log_start_offset), (2, 1));

    peer.alter_isr(&node, topic_id, &[PEER], 0).await;
    let held = PartitionData { log_start_offset: 1, ..records(stamped(b"c", 2, 0), 2) };
    leader.reply(&header, &fetch_response(topic_id, Some(held))).await;
    // A fetch can arrive within this time only if the follower ignores the throttle.
    let early = tokio::time::timeout(Duration::from_millis(300), leader.fetched(topic_id)).await;
    assert!(early.is_err(), "the follower exceeded its rate limit");
    peer.alter_isr(&node, topic_id, &[PEER, 1], 1).await;
    let (_, request, _) = leader.fetched(topic_id).await;
    assert_eq!(request.fetch_offset, 3);
    node.running.stop().await;
}
