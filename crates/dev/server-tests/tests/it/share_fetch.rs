//! Tests ShareFetch and ShareAcknowledge with raw requests. The tests initialize the share state of the group `g` and
//! the topic `t` themselves, as the group coordinator would.

pub mod dead_letters;
mod delivery;
mod ordered;
mod replicated;
mod sessions;
mod waiting;

use std::ops::Range;

use ottla_model::{ErrorCode, Millis, Uuid};
use ottla_poll::{pause, until_async};
use ottla_protocol::Records;
use ottla_protocol::api::initialize_share_group_state::{self as initialize, InitializeStateData};
use ottla_protocol::api::read_share_group_state_summary::{self as summary, ReadStateSummaryData};
use ottla_protocol::api::share_acknowledge::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use ottla_protocol::api::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData, ShareFetchRequest, ShareFetchResponse,
};
use ottla_record::{BatchBuilder, Batches, Record};
use ottla_server::node::RunningNode;
use ottla_store::MemoryStore;
use tokio::io::AsyncWriteExt;

use crate::cluster::within;
use crate::node::{Client, TestNode, frame_of};
use crate::remote_replication::zones::Zones;
use crate::requests::transactions::error;
use crate::requests::{self, alter_configs, coordinator_of, create, resource};
use crate::{replication, tiering};

const VERSION: i16 = 2;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

const CONFIGS: &str = "share.coordinator.state.topic.num.partitions=1\nshare.coordinator.state.topic.min.isr=1\n\
    share.coordinator.state.topic.replication.factor=1\ngroup.share.min.record.lock.duration.ms=1000\n";

/// The first offset, the last offset and the delivery count of acquired records.
type Acquired = (i64, i64, i16);

async fn connect(node: &RunningNode) -> Client {
    let (_, address) = node.addresses.iter().find(|(name, _)| name == "PLAINTEXT").unwrap();
    Client::connect(*address).await.unwrap()
}

/// The topic `t`, and a connection to the broker that is its leader or its share coordinator.
struct Topic {
    id: Uuid,
    partitions: i32,
    client: Client,
}

impl Topic {
    /// Starts a node with a topic whose share-partitions start at offset 0.
    async fn start(partitions: i32, extra: &str) -> (TestNode, Self) {
        let node = TestNode::start(&format!("{CONFIGS}{extra}")).await;
        let mut topic = Self::create(&node.running, partitions).await;
        topic.initialize(1, 0).await;
        (node, topic)
    }

    async fn create(node: &RunningNode, partitions: i32) -> Self {
        let mut client = connect(node).await;
        Self { id: client.send(&create("t", partitions), 7).await.topics[0].topic_id, partitions, client }
    }

    async fn initialize(&mut self, state_epoch: i32, start_offset: i64) {
        // This creates the state topic.
        let find = coordinator_of(2, &format!("g:{}:0", self.id));
        let code = error(self.client.send(&find, 6).await.coordinators[0].error_code);
        assert!(matches!(code, ErrorCode::None | ErrorCode::CoordinatorNotAvailable), "{code}");
        for partition in 0..self.partitions {
            let partitions = vec![initialize::PartitionData { partition, state_epoch, start_offset }];
            let topics = vec![InitializeStateData { topic_id: self.id, partitions }];
            let request = initialize::InitializeShareGroupStateRequest { group_id: "g".into(), topics };
            within(async {
                while self.client.send(&request, 0).await.results[0].partitions[0].error_code != 0 {
                    pause().await;
                }
            })
            .await;
        }
    }

    /// Returns the stored start offset of partition 0, and the number of complete records from there on.
    async fn stored(&mut self) -> (i64, i32) {
        let topics = vec![ReadStateSummaryData { topic_id: self.id, partitions: vec![Default::default()] }];
        let request = summary::ReadShareGroupStateSummaryRequest { group_id: "g".into(), topics };
        let result = self.client.send(&request, 1).await.results.remove(0).partitions.remove(0);
        assert_eq!(result.error_code, 0);
        (result.start_offset, result.delivery_complete_count)
    }

    /// Waits until the stored state says that the delivery of `count` records of partition 0 is complete.
    async fn await_complete(&mut self, count: i64) {
        let is_complete = |(start, complete): (i64, i32)| start + i64::from(complete) == count;
        within(async {
            while !is_complete(self.stored().await) {
                pause().await;
            }
        })
        .await;
    }

    /// Produces one batch. The key of each record is its number, and the value has `bytes` bytes.
    async fn produce_to(&mut self, partition: i32, numbers: Range<i64>, bytes: usize, timestamp: Millis) {
        let mut batch = BatchBuilder::default();
        numbers.for_each(|it| {
            batch.append(timestamp, Some(it.to_string().as_bytes()), Some(&vec![b'v'; bytes]))
        });
        let mut request = requests::produce(self.id, b"", -1, 30_000);
        let data = &mut request.topic_data[0].partition_data[0];
        (data.index, data.records) = (partition, Some(Records::Bytes(batch.build())));
        let mut produce = async || replication::error_of(&self.client.send(&request, 13).await).0;
        within(async {
            while produce().await != Some(ErrorCode::None) {
                pause().await;
            }
        })
        .await;
    }

    async fn produce(&mut self, numbers: Range<i64>) {
        self.produce_to(0, numbers, 1, Millis(1)).await;
    }

    async fn configure_group(&mut self, configs: &[(&str, &str)]) {
        let changes: Vec<_> = configs.iter().map(|(name, value)| (*name, 0, Some(*value))).collect();
        let resources = vec![resource(32, "g", &changes)];
        let response = self.client.send(&alter_configs(resources), 1).await;
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    /// Returns a member that fetches from all partitions, and waits for records.
    async fn member(&self, node: &RunningNode, id: &str) -> Member {
        let partitions = (0..self.partitions)
            .map(|partition_index| FetchPartition { partition_index, ..Default::default() });
        let request = ShareFetchRequest {
            group_id: Some("g".into()),
            member_id: Some(id.into()),
            max_wait_ms: 600_000,
            min_bytes: 1,
            max_records: 500,
            topics: vec![FetchTopic { topic_id: self.id, partitions: partitions.collect() }],
            ..Default::default()
        };
        Member { client: connect(node).await, request }
    }
}

/// A share consumer's connection and session.
struct Member {
    client: Client,
    /// The next request.
    request: ShareFetchRequest,
}

impl Member {
    /// Adds an acknowledgement to the next fetch.
    fn will_acknowledge(
        &mut self,
        partition: usize,
        (first_offset, last_offset): (i64, i64),
        types: &[i8],
    ) -> &mut Self {
        let batch = AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.to_vec() };
        self.request.topics[0].partitions[partition].acknowledgement_batches.push(batch);
        self
    }

    async fn send(&mut self) {
        self.client.stream().write_all(&frame_of(&self.request, VERSION)).await.unwrap();
        self.request.share_session_epoch += 1;
        self.request.topics[0].partitions.iter_mut().for_each(|it| it.acknowledgement_batches.clear());
    }

    async fn receive(&mut self) -> ShareFetchResponse {
        within(self.client.receive::<ShareFetchRequest>(VERSION)).await
    }

    async fn call(&mut self) -> ShareFetchResponse {
        self.send().await;
        self.receive().await
    }

    /// Waits for records.
    async fn fetch(&mut self) -> Vec<Acquired> {
        acquired(&self.call().await)
    }

    /// Sends a fetch that does not wait.
    async fn poll(&mut self) -> ShareFetchResponse {
        let max_wait_ms = std::mem::take(&mut self.request.max_wait_ms);
        let response = self.call().await;
        self.request.max_wait_ms = max_wait_ms;
        response
    }

    /// Returns the session's next request as a ShareAcknowledge for partition 0.
    fn acknowledgement(
        &mut self,
        (first_offset, last_offset): (i64, i64),
        types: &[i8],
    ) -> ShareAcknowledgeRequest {
        let batch = share_acknowledge::AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        };
        let partitions =
            vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] }];
        self.request.share_session_epoch += 1;
        ShareAcknowledgeRequest {
            group_id: self.request.group_id.clone(),
            member_id: self.request.member_id.clone(),
            share_session_epoch: self.request.share_session_epoch - 1,
            is_renew_ack: types.contains(&RENEW),
            topics: vec![AcknowledgeTopic { topic_id: self.request.topics[0].topic_id, partitions }],
        }
    }

    /// Returns the top-level error, or else that of the partition.
    async fn acknowledge(&mut self, offsets: (i64, i64), types: &[i8]) -> ErrorCode {
        let request = self.acknowledgement(offsets, types);
        let response = within(self.client.send(&request, VERSION)).await;
        error(response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code))
    }
}

fn partitions(response: &ShareFetchResponse) -> impl Iterator<Item = &PartitionData> {
    response.responses.iter().flat_map(|topic| &topic.partitions)
}

/// Returns the acquired records of a response without errors.
fn acquired(response: &ShareFetchResponse) -> Vec<Acquired> {
    let has_error = |it: &PartitionData| (it.error_code, it.acknowledge_error_code) != (0, 0);
    assert!(response.error_code == 0 && !partitions(response).any(has_error), "{response:?}");
    let ranges = partitions(response).flat_map(|partition| &partition.acquired_records);
    ranges.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
}

fn records_of(records: &Records) -> Vec<Record> {
    let batches = Batches::new(records.to_bytes().unwrap());
    batches.flat_map(|batch| batch.unwrap().records().unwrap()).map(Result::unwrap).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_only_in_the_tier_are_delivered_in_order() {
    let store = MemoryStore::new();
    let node =
        TestNode::start_in(tiering::environment(&store), &format!("{CONFIGS}{}", tiering::CONFIGS)).await;
    let mut topic = Topic::create(&node.running, 1).await;
    topic.initialize(1, 0).await;
    tiering::configure(&mut topic.client, &tiering::TIERED).await;
    for first in (0..90).step_by(3) {
        topic.produce_to(0, first..first + 3, 300, Millis(1)).await;
    }
    tiering::await_local_start(&mut topic.client, 70).await;
    let (mut member, mut next) = (topic.member(&node.running, "a").await, 0);
    while next < 90 {
        for (first, last, count) in member.fetch().await {
            assert_eq!((first, count), (next, 1));
            member.will_acknowledge(0, (first, last), &[ACCEPT]);
            next = last + 1;
        }
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_were_replicated_by_reference_are_delivered_in_order() {
    let zones = Zones::start(CONFIGS, &[]).await;
    let (leader, id) = (zones.cluster.node(1), zones.replica(1, 0).topic_id);
    let mut topic = Topic { id, partitions: 1, client: connect(leader).await };
    let find = coordinator_of(2, &format!("g:{id}:0"));
    let mut coordinator = -1;
    until_async(async || {
        coordinator = topic.client.send(&find, 6).await.coordinators[0].node_id;
        coordinator > 0
    })
    .await;
    let first = zones.end(1, 0).0;
    Topic { client: zones.client(coordinator as usize).await, ..topic }.initialize(1, first).await;
    let (mut member, before) = (topic.member(leader, "a").await, zones.by_reference(1));
    for first in (first..first + 9).step_by(3) {
        topic.produce(first..first + 3).await;
        assert_eq!(member.fetch().await, [(first, first + 2, 1)]);
        member.will_acknowledge(0, (first, first + 2), &[ACCEPT]);
    }
    assert!(zones.by_reference(1) > before);
}
