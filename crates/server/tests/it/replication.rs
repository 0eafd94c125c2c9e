//! A node that replicates with a broker played by the test: first as its leader, then as its follower.

use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::features::SUPPORTED;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset, Uuid};
use ottla_protocol::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData, BrokerState,
};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use ottla_protocol::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse,
    PartitionData, ReplicaState,
};
use ottla_protocol::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{ApiKey, Decoder, Message, Records, RequestHeader, Segment, encode_response};
use ottla_record::{Batch, BatchBuilder, Compression, StampedBatch};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::configs::{BROKER, set};
use crate::node::{Client, TestNode, frame_of};
use crate::quorum::create;

pub const PEER: i32 = 2;
pub const FETCH_VERSION: i16 = 17;
/// What asks ListOffsets for the record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// The other broker, as the controller knows it.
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
        assert!(!peer.heartbeat(false).await, "unfenced at once");
        peer
    }

    /// Whether it is fenced.
    async fn heartbeat(&mut self, want_fence: bool) -> bool {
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
    /// As the leader, has the controller change the in-sync set of partition 0; the node knows when this returns.
    async fn alter_isr(&mut self, node: &TestNode, topic_id: Uuid, isr: &[i32], partition_epoch: i32) {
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
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.to_vec() }],
        configs: configs
            .iter()
            .map(|(name, value)| CreatableTopicConfig { name: (*name).into(), value: Some((*value).into()) })
            .collect(),
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let created = node.client().await.send(&request, 7).await.topics.remove(0);
    assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    created.topic_id
}

/// A topic whose partitions the node leads, and [`PEER`] follows.
async fn create_partitions(node: &TestNode, count: i32) -> Uuid {
    let assignment =
        |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![1, PEER] };
    let assignments = (0..count).map(assignment).collect();
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    node.client().await.send(&request, 7).await.topics[0].topic_id
}

pub fn batch(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::NONE);
    builder.append(Millis(1), None, Some(value));
    builder.build()
}

/// A batch as a leader has it in its log.
pub fn stamped(value: &[u8], offset: i64, epoch: i32) -> Bytes {
    let batch = Batch::parse(&batch(value)).unwrap();
    StampedBatch::restamp(batch, Offset(offset), LeaderEpoch(epoch)).to_bytes()
}

pub fn produce(topic_id: Uuid, value: &[u8], acks: i16, timeout_ms: i32) -> ProduceRequest {
    let data = PartitionProduceData { index: 0, records: Some(Records::Bytes(batch(value))) };
    ProduceRequest {
        transactional_id: None,
        acks,
        timeout_ms,
        topic_data: vec![TopicProduceData { topic_id, partition_data: vec![data], ..Default::default() }],
    }
}

pub fn fetch(topic_id: Uuid, broker_epoch: i64, session: (i32, i32), offset: Option<i64>) -> FetchRequest {
    let partition = offset.map(|fetch_offset| FetchPartition {
        partition: 0,
        fetch_offset,
        current_leader_epoch: 0,
        last_fetched_epoch: if fetch_offset > 0 { 0 } else { -1 },
        log_start_offset: 0,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    let topic =
        partition.map(|partition| FetchTopic { topic_id, partitions: vec![partition], ..Default::default() });
    FetchRequest {
        replica_state: ReplicaState { replica_id: PEER, replica_epoch: broker_epoch },
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_id: session.0,
        session_epoch: session.1,
        topics: topic.into_iter().collect(),
        ..Default::default()
    }
}

pub fn error_of(response: &ottla_protocol::api::produce::ProduceResponse) -> (Option<ErrorCode>, i64) {
    let partition = &response.responses[0].partition_responses[0];
    (ErrorCode::from_code(partition.error_code), partition.base_offset)
}

pub async fn latest(client: &mut Client) -> i64 {
    offset_at(client, -1).await
}

/// As ListOffsets answers a time, or what stands for one. A node that has just started may not know yet what it leads.
async fn offset_at(client: &mut Client, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition { partition_index: 0, current_leader_epoch: -1, timestamp };
    let topic = ListOffsetsTopic { name: "t".into(), partitions: vec![partition] };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let leads = async {
        loop {
            let answer = client.send(&request, 7).await.topics[0].partitions[0].clone();
            if answer.error_code != ErrorCode::NotLeaderOrFollower.code() {
                return answer.offset;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), leads).await.expect("the partition has its leader")
}

/// What was produced with acks=all is acknowledged when the follower asks for what comes behind it, and not before;
/// without enough replicas it is refused; a follower that is back is let in again.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_acknowledges_what_its_follower_has() {
    let node = TestNode::start("offsets.topic.replication.factor=1\n").await;
    let mut peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[("min.insync.replicas", "2")]).await;
    let mut producer = node.client().await;
    let mut client = node.client().await;
    let mut follower = node.client().await;

    // Nobody fetches: the request's time runs out, and nothing shows.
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

    // It has the first record, which is committed then.
    let asked = fetch(topic_id, peer.epoch, (session, 1), Some(1));
    assert_eq!(follower.send(&asked, FETCH_VERSION).await.error_code, 0);
    assert_eq!(latest(&mut client).await, 1);
    assert_eq!(offset_at(&mut client, MAX_TIMESTAMP).await, 0);
    let produced = tokio::spawn(async move {
        let response = producer.send(&produce(topic_id, b"b", -1, 30_000), 13).await;
        error_of(&response)
    });
    // A session that names nothing is told what came; asking for what is behind it acknowledges it.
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
    let asked = fetch(topic_id, peer.epoch, (session, epoch + 1), Some(2));
    assert_eq!(follower.send(&asked, FETCH_VERSION).await.error_code, 0);
    assert_eq!(produced.await.unwrap(), (Some(ErrorCode::None), 1));

    // Fenced, it leaves the in-sync set, and what is too little refuses.
    assert!(peer.heartbeat(true).await);
    let mut producer = node.client().await;
    let refused = async {
        loop {
            let response = producer.send(&produce(topic_id, b"c", -1, 10), 13).await;
            match error_of(&response).0 {
                Some(ErrorCode::NotEnoughReplicas) => break,
                // Taken before the metadata came.
                error => assert_eq!(error, Some(ErrorCode::RequestTimedOut)),
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), refused).await.expect("refused in the end");

    // Back, it asks for the log's end and is let in.
    assert!(!peer.heartbeat(false).await);
    let accepted = async {
        loop {
            let asked = fetch(topic_id, peer.epoch, (0, 0), Some(2));
            let response = follower.send(&asked, FETCH_VERSION).await;
            let data = &response.responses[0].partitions[0];
            let records = data.records.clone().unwrap_or_default().to_bytes().unwrap_or_default();
            let behind = 2 + ottla_record::Batches::new(records).count() as i64;
            let asked = fetch(topic_id, peer.epoch, (response.session_id, 1), Some(behind));
            follower.send(&asked, FETCH_VERSION).await;
            let response = producer.send(&produce(topic_id, b"d", -1, 1), 13).await;
            if error_of(&response).0 != Some(ErrorCode::NotEnoughReplicas) {
                break;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), accepted).await.expect("in sync again");
    node.running.stop().await;
}

/// Where consumers read from followers, these hear at once how far records are committed, though there are no more.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_read_from_is_told_at_once_what_is_committed() {
    let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n";
    let node = TestNode::start(selector).await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    node.client().await.send(&produce(topic_id, b"a", 1, 1000), 13).await;
    let mut follower = node.client().await;
    let response = follower.send(&fetch(topic_id, peer.epoch, (0, 0), Some(0)), FETCH_VERSION).await;
    let mut asked = fetch(topic_id, peer.epoch, (response.session_id, 1), Some(1));
    asked.max_wait_ms = 600_000;
    let told = tokio::time::timeout(Duration::from_secs(30), follower.send(&asked, FETCH_VERSION)).await;
    assert_eq!(told.expect("an answer").responses[0].partitions[0].high_watermark, 1);
}

/// A high watermark goes with its partition's next records. Where none come it is told all the same: to a follower
/// whose fetch has waited to its end, and to one whose fetches never do, as other partitions keep it busy.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_hears_what_is_committed_of_a_partition_that_has_fallen_silent() {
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
        let told = async {
            for epoch in 1.. {
                let mut asked = fetch(topic_id, peer.epoch, (session, epoch), (epoch == 1).then_some(1));
                asked.max_wait_ms = if is_busy { 600_000 } else { 1 };
                if is_busy {
                    producer.send(&busy, 13).await;
                }
                let response = follower.send(&asked, FETCH_VERSION).await;
                let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                if partitions.any(|data| (data.partition_index, data.high_watermark) == (0, 1)) {
                    break;
                }
                assert!(is_busy, "told at the end of the wait");
            }
        };
        tokio::time::timeout(Duration::from_secs(30), told).await.expect("told in the end");
    }
}

/// A batch larger than what a partition may bring goes first and alone: its turn comes though others always have more.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_batch_gets_to_followers_of_busy_partitions() {
    let node = TestNode::start("").await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_partitions(&node, 3).await;
    let mut client = node.client().await;
    let mut session = (0, 0);
    let mut came = Vec::new();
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
        let brought = response.responses.iter().flat_map(|topic| &topic.partitions);
        let with_records =
            brought.filter(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()));
        came.push(with_records.map(|data| data.partition_index).collect::<Vec<_>>());
    }
    assert!(came.iter().any(|partitions| partitions.contains(&1)), "{came:?}");
    node.running.stop().await;
}

/// There is memory for no more than two large requests: a third one finds it free, though the first still wait for a
/// follower that asks for nothing more.
#[tokio::test(flavor = "multi_thread")]
async fn what_waits_for_a_follower_holds_no_memory_of_its_request() {
    let settings = "socket.request.max.bytes=1000000\nqueued.max.request.bytes=1000000\n";
    let node = TestNode::start(settings).await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    let mut request = produce(topic_id, &[7; 700_000], -1, 600_000);
    request.topic_data[0].name = "t".into();
    let mut producer = node.client().await;
    producer.stream().write_all(&frame_of(&request, 12).repeat(3)).await.unwrap();
    let mut follower = node.client().await;
    let all_have_come = async {
        loop {
            let mut asked = fetch(topic_id, peer.epoch, (0, -1), Some(0));
            asked.max_bytes = i32::MAX;
            asked.topics[0].partitions[0].partition_max_bytes = i32::MAX;
            let mut response = follower.send(&asked, FETCH_VERSION).await;
            let records = response.responses.remove(0).partitions.remove(0).records.unwrap_or_default();
            if ottla_record::Batches::new(records.to_bytes().unwrap_or_default()).count() == 3 {
                break;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), all_have_come).await.expect("the third one's records");
}

/// A throttled follower that is not in sync gets no more than the rate allows; one in sync gets everything.
#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_follower_waits_until_it_is_in_sync() {
    let node = TestNode::start("leader.replication.throttled.rate=1\n").await;
    let mut peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[("leader.replication.throttled.replicas", "0:1")]).await;
    let mut client = node.client().await;
    let mut follower = node.client().await;
    let response = client.send(&produce(topic_id, b"a", 1, 1000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 0));
    let asked = fetch(topic_id, peer.epoch, (0, -1), Some(0));
    let records = async |follower: &mut Client| {
        let response = follower.send(&asked, FETCH_VERSION).await;
        let data = &response.responses[0].partitions[0];
        assert_eq!(data.error_code, 0);
        data.records.as_ref().unwrap().len()
    };
    assert!(records(&mut follower).await > 0);
    assert!(records(&mut follower).await > 0, "in sync it is not held back");
    // Fenced, it is in sync no more, and what it was sent counts.
    assert!(peer.heartbeat(true).await);
    let held_back = async { while records(&mut follower).await > 0 {} };
    tokio::time::timeout(Duration::from_secs(30), held_back).await.expect("held back");
    node.running.stop().await;
}

/// The test's side of a fetcher's connection.
struct FakeLeader(TcpStream);

enum Asked {
    Fetch(FetchRequest),
    ListOffsets(i64),
}

impl FakeLeader {
    async fn accept(listener: &TcpListener) -> Self {
        Self(listener.accept().await.unwrap().0)
    }

    async fn reply<M: Message>(&mut self, header: &(ApiKey, RequestHeader), response: &M) {
        let (key, header) = header;
        let version = header.request_api_version;
        for segment in encode_response(*key, version, header.correlation_id, response).unwrap() {
            let Segment::Bytes(bytes) = segment else { panic!("an answer without files") };
            self.0.write_all(&bytes).await.unwrap();
        }
    }

    /// The next request but ApiVersions.
    async fn next(&mut self) -> ((ApiKey, RequestHeader), Asked) {
        loop {
            let size = self.0.read_i32().await.unwrap();
            let mut frame = vec![0; size as usize];
            self.0.read_exact(&mut frame).await.unwrap();
            let mut body = Decoder::new(Bytes::from(frame));
            let header = RequestHeader::decode_frame(&mut body).unwrap();
            let version = header.1.request_api_version;
            match header.0 {
                ApiKey::ApiVersions => {
                    ApiVersionsRequest::decode(&mut body, version).unwrap();
                    let row = |key: ApiKey, max_version| ApiVersion {
                        api_key: key as i16,
                        min_version: 0,
                        max_version,
                    };
                    let response = ApiVersionsResponse {
                        api_keys: vec![
                            row(ApiKey::ApiVersions, 4),
                            row(ApiKey::Fetch, FETCH_VERSION),
                            row(ApiKey::ListOffsets, 9),
                        ],
                        ..Default::default()
                    };
                    self.reply(&header, &response).await;
                }
                ApiKey::Fetch => {
                    let request = FetchRequest::decode(&mut body, version).unwrap();
                    return (header, Asked::Fetch(request));
                }
                ApiKey::ListOffsets => {
                    let request = ListOffsetsRequest::decode(&mut body, version).unwrap();
                    let partition = &request.topics[0].partitions[0];
                    return (header, Asked::ListOffsets(partition.timestamp));
                }
                key => panic!("asked for {key:?}"),
            }
        }
    }

    /// Expects a fetch that names the partition; passes over those that name nothing.
    async fn fetched(&mut self, topic_id: Uuid) -> ((ApiKey, RequestHeader), FetchPartition, (i32, i32)) {
        loop {
            let (header, asked) = self.next().await;
            let Asked::Fetch(request) = asked else { panic!("a fetch") };
            assert_eq!(request.replica_state.replica_id, 1);
            assert!(request.replica_state.replica_epoch >= 0);
            let session = (request.session_id, request.session_epoch);
            match request.topics.into_iter().flat_map(|topic| topic.partitions).next() {
                Some(partition) => return (header, partition, session),
                None => self.reply(&header, &answer(topic_id, None)).await,
            }
        }
    }

    /// Expects a fetch that names two partitions. There is no session, so each names all that are not held back.
    async fn fetched_both(&mut self) -> (ApiKey, RequestHeader) {
        loop {
            let (header, asked) = self.next().await;
            let Asked::Fetch(request) = asked else { panic!("a fetch") };
            if request.topics.iter().flat_map(|topic| &topic.partitions).count() == 2 {
                return header;
            }
            self.reply(&header, &FetchResponse::default()).await;
        }
    }
}

fn answer(topic_id: Uuid, partition: Option<PartitionData>) -> FetchResponse {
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

/// Appends what its leader sends, refuses what is corrupt, cuts what diverges, finds its leader's range again; and
/// leads with what it has when its leader is gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_has_what_its_leader_sent_and_leads_with_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\nreplica.fetch.backoff.ms=20\n").await;
    let mut peer = Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    // What it has it says when it is on the disk.
    let topic_id = create_topic(&node, &[PEER, 1], &[("acks.durability", "fsync")]).await;
    let mut leader = FakeLeader::accept(&listener).await;

    let (header, asked, session) = leader.fetched(topic_id).await;
    assert_eq!((asked.fetch_offset, asked.last_fetched_epoch, asked.current_leader_epoch), (0, -1, 0));
    assert_eq!(session, (0, 0));
    let two = [&stamped(b"a", 0, 0)[..], &stamped(b"b", 1, 0)].concat();
    // The last batch of an answer is usually cut.
    let cut = [&two[..], &stamped(b"c", 2, 0)[..30]].concat();
    leader.reply(&header, &answer(topic_id, Some(records(cut.into(), 1)))).await;

    let (header, asked, session) = leader.fetched(topic_id).await;
    assert_eq!((asked.fetch_offset, asked.last_fetched_epoch), (2, 0));
    assert_eq!(session, (5, 1));
    let mut corrupt = stamped(b"c", 2, 0).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    leader.reply(&header, &answer(topic_id, Some(records(corrupt.into(), 2)))).await;

    // After the back-off it asks for the same.
    let (header, asked, _) = leader.fetched(topic_id).await;
    assert_eq!(asked.fetch_offset, 2);
    let diverging = PartitionData {
        high_watermark: 1,
        diverging_epoch: EpochEndOffset { epoch: 0, end_offset: 1 },
        records: Some(Records::default()),
        ..Default::default()
    };
    leader.reply(&header, &answer(topic_id, Some(diverging))).await;

    let (header, asked, _) = leader.fetched(topic_id).await;
    assert_eq!((asked.fetch_offset, asked.last_fetched_epoch), (1, 0), "cut to what the leader has");
    let gone = PartitionData {
        error_code: ErrorCode::OffsetOutOfRange.code(),
        high_watermark: -1,
        log_start_offset: -1,
        records: Some(Records::default()),
        ..Default::default()
    };
    leader.reply(&header, &answer(topic_id, Some(gone))).await;
    for (timestamp, offset) in [(-1, 12), (-2, 10)] {
        let (header, asked) = leader.next().await;
        assert!(matches!(asked, Asked::ListOffsets(found) if found == timestamp));
        let partition = ListOffsetsPartitionResponse { offset, ..Default::default() };
        let topic = ListOffsetsTopicResponse { name: "t".into(), partitions: vec![partition] };
        leader.reply(&header, &ListOffsetsResponse { topics: vec![topic], ..Default::default() }).await;
    }

    let (header, asked, _) = leader.fetched(topic_id).await;
    assert_eq!((asked.fetch_offset, asked.log_start_offset), (10, 10), "the leader's log begins there");
    let batches = [&stamped(b"k", 10, 0)[..], &stamped(b"l", 11, 0)].concat();
    leader.reply(&header, &answer(topic_id, Some(records(batches.into(), 11)))).await;
    let (_, asked, _) = leader.fetched(topic_id).await;
    assert_eq!(asked.fetch_offset, 12);

    // Its leader is gone: it leads, and everything it has is committed, as it is alone in sync.
    assert!(peer.heartbeat(true).await);
    let mut client = node.client().await;
    let leads = async { while latest(&mut client).await < 12 {} };
    tokio::time::timeout(Duration::from_secs(30), leads).await.expect("leads");
    let response = client.send(&produce(topic_id, b"m", -1, 1000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 12));
    node.running.stop().await;
}

/// A long poll is under way when the leader's epoch rises, with the same leader: the follower asks again at once, in
/// the new epoch, and the leader refuses the first question as one of an old epoch. The follower is not to take that
/// for the answer to the second: it would wait for an epoch that does not come.
#[tokio::test(flavor = "multi_thread")]
async fn an_answer_to_an_earlier_question_is_not_taken_for_the_one_to_a_later() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\n").await;
    Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    Peer::register(&node, 3, 9).await;
    let topic_id = create_topic(&node, &[PEER, 1, 3], &[]).await;
    let mut leader = FakeLeader::accept(&listener).await;
    let (header, ..) = leader.fetched(topic_id).await;
    leader.reply(&header, &answer(topic_id, Some(records(stamped(b"a", 0, 0), 1)))).await;
    let (first, asked, session) = leader.fetched(topic_id).await;
    assert_eq!((asked.current_leader_epoch, asked.fetch_offset, session), (0, 1, (5, 1)));

    // A replica less is a new epoch of the same leader.
    let partition = ReassignablePartition { partition_index: 0, replicas: Some(vec![PEER, 1]) };
    let topic = ReassignableTopic { name: "t".into(), partitions: vec![partition] };
    let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
    let response = node.client().await.send(&request, 1).await;
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    let (second, asked, session) = leader.fetched(topic_id).await;
    assert_eq!((asked.current_leader_epoch, asked.fetch_offset, session), (1, 1, (5, 2)));

    let fenced = PartitionData {
        error_code: ErrorCode::FencedLeaderEpoch.code(),
        high_watermark: -1,
        ..records(Bytes::new(), -1)
    };
    leader.reply(&first, &answer(topic_id, Some(fenced))).await;
    leader.reply(&second, &answer(topic_id, Some(records(stamped(b"b", 1, 1), 2)))).await;
    let third = tokio::time::timeout(Duration::from_secs(30), leader.fetched(topic_id));
    let (_, asked, _) = third.await.expect("it goes on asking");
    assert_eq!((asked.current_leader_epoch, asked.fetch_offset), (1, 2));
    node.running.stop().await;
}

/// A leader's answer longer than any that this node would make ends the connection, not the follower: it connects again
/// and asks for what it lacks.
#[tokio::test(flavor = "multi_thread")]
async fn an_answer_too_long_is_refused_and_asked_for_again() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\nreplica.fetch.backoff.ms=20\n").await;
    Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let topic_id = create_topic(&node, &[PEER, 1], &[]).await;
    let mut leader = FakeLeader::accept(&listener).await;
    let (header, ..) = leader.fetched(topic_id).await;
    leader.reply(&header, &answer(topic_id, Some(records(stamped(b"a", 0, 0), 1)))).await;
    leader.fetched(topic_id).await;
    leader.0.write_all(&i32::MAX.to_be_bytes()).await.unwrap();
    let again = async {
        let mut leader = FakeLeader::accept(&listener).await;
        let (_, asked, session) = leader.fetched(topic_id).await;
        assert_eq!((asked.fetch_offset, session), (1, (5, 0)), "the former session can be closed");
    };
    tokio::time::timeout(Duration::from_secs(30), again).await.expect("it connects again");
    node.running.stop().await;
}

/// Two partitions are not in their leader's range, and it is gone when it is asked for that: both are fetched again.
#[tokio::test(flavor = "multi_thread")]
async fn partitions_out_of_range_are_fetched_again_when_the_leader_does_not_say_what_is() {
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
    let gone = |partition_index| PartitionData {
        partition_index,
        error_code: ErrorCode::OffsetOutOfRange.code(),
        high_watermark: -1,
        ..records(Bytes::new(), -1)
    };
    let mut response = answer(topic_id, Some(gone(0)));
    response.responses[0].partitions.push(gone(1));
    leader.reply(&header, &response).await;
    assert!(matches!(leader.next().await.1, Asked::ListOffsets(_)));
    drop(leader);
    let again = async { FakeLeader::accept(&listener).await.fetched_both().await };
    tokio::time::timeout(Duration::from_secs(30), again).await.expect("it asks for both");
    node.running.stop().await;
}

/// With more fetchers a partition may go to another, which goes on where the former has stopped: what was on its way to
/// that is written, and not asked for again.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_changes_its_fetcher_when_their_number_does() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("offsets.topic.replication.factor=1\nnum.replica.fetchers=2\n").await;
    Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let topic_id = create_topic(&node, &[PEER, 1], &[]).await;
    let mut former = FakeLeader::accept(&listener).await;
    let (header, ..) = former.fetched(topic_id).await;
    // It is the first's of two, and the third's of three.
    assert_eq!(set(&mut node.client().await, BROKER, "", "num.replica.fetchers", "3").await.0, 0);
    former.reply(&header, &answer(topic_id, Some(records(stamped(b"a", 0, 0), 1)))).await;
    let asked = async { FakeLeader::accept(&listener).await.fetched(topic_id).await };
    let asked = tokio::time::timeout(Duration::from_secs(30), asked);
    let (_, asked, session) = asked.await.expect("another fetcher asks");
    assert_eq!((asked.fetch_offset, session), (1, (0, 0)));
    node.running.stop().await;
}

/// Records are deleted when every live replica has deleted them: a follower hears of the new start with its next
/// fetch, and says in the one after that it has it.
#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_on_all_replicas() {
    let node = TestNode::start("").await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    let (mut client, mut follower) = (node.client().await, node.client().await);
    for offset in 0..2 {
        let response = client.send(&produce(topic_id, b"v", 1, 1000), 13).await;
        assert_eq!(error_of(&response), (Some(ErrorCode::None), offset));
    }
    let asked = fetch(topic_id, peer.epoch, (0, 0), Some(2));
    let session = follower.send(&asked, FETCH_VERSION).await.session_id;
    let deleting = tokio::spawn(async move {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
        let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
        let mut response = client.send(&DeleteRecordsRequest { topics, timeout_ms: 30_000 }, 2).await;
        response.topics.remove(0).partitions.remove(0)
    });
    let (mut epoch, mut told) = (1, None);
    while told != Some(1) {
        let asked = fetch(topic_id, peer.epoch, (session, epoch), None);
        let response = follower.send(&asked, FETCH_VERSION).await;
        told = response.responses.first().map(|topic| topic.partitions[0].log_start_offset).or(told);
        epoch += 1;
    }
    assert!(!deleting.is_finished(), "the follower has it still");
    let mut asked = fetch(topic_id, peer.epoch, (session, epoch), Some(2));
    asked.topics[0].partitions[0].log_start_offset = 1;
    follower.send(&asked, FETCH_VERSION).await;
    let deleted = tokio::time::timeout(Duration::from_secs(20), deleting).await.expect("deleted").unwrap();
    assert_eq!((deleted.error_code, deleted.low_watermark), (0, 1));
    node.running.stop().await;
}

/// A follower deletes what its leader has deleted, and tells it. Throttled, it takes nothing more once the rate is used
/// up, until it is in sync.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_deletes_as_its_leader_does_and_keeps_to_its_rate() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("follower.replication.throttled.rate=1\n").await;
    let mut peer = Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let throttled = [("follower.replication.throttled.replicas", "0:1")];
    let topic_id = create_topic(&node, &[PEER, 1], &throttled).await;
    let mut leader = FakeLeader::accept(&listener).await;
    let (header, ..) = leader.fetched(topic_id).await;
    let two = [&stamped(b"a", 0, 0)[..], &stamped(b"b", 1, 0)].concat();
    let deleted = PartitionData { log_start_offset: 1, ..records(two.into(), 2) };
    leader.reply(&header, &answer(topic_id, Some(deleted))).await;
    // In sync it goes on, whatever it took.
    let (header, asked, _) = leader.fetched(topic_id).await;
    assert_eq!((asked.fetch_offset, asked.log_start_offset), (2, 1));

    peer.alter_isr(&node, topic_id, &[PEER], 0).await;
    let held = PartitionData { log_start_offset: 1, ..records(stamped(b"c", 2, 0), 2) };
    leader.reply(&header, &answer(topic_id, Some(held))).await;
    // Only a fetch that is wrong comes in this time.
    let early = tokio::time::timeout(Duration::from_millis(300), leader.fetched(topic_id)).await;
    assert!(early.is_err(), "the rate is used up");
    peer.alter_isr(&node, topic_id, &[PEER, 1], 1).await;
    let (_, asked, _) = leader.fetched(topic_id).await;
    assert_eq!(asked.fetch_offset, 3);
    node.running.stop().await;
}
