//! A producer's and a consumer's connection to one leader. They send the requests of Apache's Java clients 4.4 with
//! default configs, and check every response.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_model::{ProducerEpoch, ProducerId};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_record::{BatchBuilder, Batches, Codec, Compression};

use crate::application::VALUE_BYTES;
use crate::connection::{Connection, PRODUCE_VERSION, Topic, retry};
use crate::payload;

const FETCH_VERSION: i16 = 18;
/// The defaults of `fetch.max.wait.ms`, `fetch.max.bytes` and `max.partition.fetch.bytes`.
const FETCH_WAIT_MS: i32 = 500;
const FETCH_BYTES_MAX: i32 = 50 << 20;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
/// The offset after the record of [`crate::first_record::new_topic`].
const FIRST_OFFSET: i64 = 1;
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);

/// An idempotent producer with `acks=all`.
pub struct Producer {
    connection: Connection,
    topic: Topic,
    codec: Codec,
    id: ProducerId,
    epoch: ProducerEpoch,
    /// The next sequence number, by partition.
    sequences: Vec<i32>,
    value: Vec<u8>,
}

impl Producer {
    pub fn connect(leader: SocketAddr, topic: &Topic, codec: Codec) -> Result<Self> {
        let mut connection = Connection::open(leader)?;
        let init = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        let granted = retry("InitProducerId", || connection.call(&init, 5).map(|it| (it.error_code, it)))?;
        let mut value = vec![0; VALUE_BYTES];
        payload::fill(&mut value, &mut 1);
        Ok(Self {
            connection,
            topic: topic.clone(),
            codec,
            id: ProducerId(granted.producer_id),
            epoch: ProducerEpoch(granted.producer_epoch),
            sequences: vec![0; topic.partitions as usize],
            value,
        })
    }

    /// Sends one request with a keyed record for each partition, and waits for the acknowledgements.
    pub fn produce(&mut self, partitions: &[i32]) -> Result<()> {
        let partition_data = partitions.iter().map(|partition| self.next_batch(*partition)).collect();
        let topic_data =
            vec![TopicProduceData { topic_id: self.topic.id, partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
        let response = self.connection.call(&request, PRODUCE_VERSION)?;
        let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let codes: Vec<i16> = results.map(|result| result.error_code).collect();
        ensure!(codes == vec![0; partitions.len()], "produce to {partitions:?}: errors {codes:?}");
        Ok(())
    }

    fn next_batch(&mut self, index: i32) -> PartitionProduceData {
        let sequence = &mut self.sequences[index as usize];
        let mut batch =
            BatchBuilder::new(Compression::of(self.codec)).producer(self.id, self.epoch, *sequence);
        batch.append(payload::now(), Some(&i64::from(index).to_be_bytes()), Some(&self.value));
        *sequence += 1;
        PartitionProduceData { index, records: Some(batch.build().into()) }
    }
}

/// A consumer with an incremental fetch session.
pub struct Consumer {
    connection: Connection,
    /// The next request, which lists only the partitions whose offsets have changed.
    request: FetchRequest,
    partitions: BTreeMap<i32, FetchPartition>,
}

impl Consumer {
    /// Opens a session for the assigned partitions.
    pub fn connect(leader: SocketAddr, topic: &Topic, assigned: &[i32]) -> Result<Self> {
        let (mut connection, mut partitions) = (Connection::open(leader)?, BTreeMap::new());
        for metadata in connection.partitions_of(&topic.name)? {
            let partition = metadata.partition_index;
            let position = FetchPartition {
                partition,
                current_leader_epoch: metadata.leader_epoch,
                fetch_offset: FIRST_OFFSET,
                partition_max_bytes: PARTITION_BYTES_MAX,
                ..Default::default()
            };
            partitions.extend(assigned.contains(&partition).then_some((partition, position)));
        }
        let all = FetchTopic {
            topic_id: topic.id,
            partitions: partitions.values().cloned().collect(),
            ..Default::default()
        };
        let request = FetchRequest {
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            session_epoch: 0,
            topics: vec![all],
            ..Default::default()
        };
        let mut consumer = Self { connection, request, partitions };
        consumer.send_fetch()?;
        consumer.receive()?;
        consumer.request.max_wait_ms = FETCH_WAIT_MS;
        Ok(consumer)
    }

    /// Returns how many of these partitions are in the session.
    pub fn share_of(&self, partitions: &[i32]) -> usize {
        partitions.iter().filter(|partition| self.partitions.contains_key(partition)).count()
    }

    pub fn send_fetch(&mut self) -> Result<()> {
        self.connection.send(&self.request, FETCH_VERSION)
    }

    /// Receives the response to the pending fetch, and fetches again until this many records have arrived.
    pub fn await_records(&mut self, expected: usize) -> Result<()> {
        let (begun, mut records) = (Instant::now(), self.receive()?);
        while records < expected && begun.elapsed() < RECORD_TIMEOUT {
            self.send_fetch()?;
            records += self.receive()?;
        }
        ensure!(records == expected, "a consumer received {records} records instead of {expected}");
        Ok(())
    }

    /// Receives a response and prepares the next request. Returns the number of records.
    fn receive(&mut self) -> Result<usize> {
        let response = self.connection.receive::<FetchRequest>(FETCH_VERSION)?;
        ensure!(response.error_code == 0, "fetch: error {}", response.error_code);
        ensure!(response.session_id != 0, "the node created no fetch session");
        self.request.session_id = response.session_id;
        self.request.session_epoch += 1;
        self.request.topics.clear();
        let mut records = 0;
        for topic in response.responses {
            let mut partitions = Vec::new();
            for data in topic.partitions {
                ensure!(
                    data.error_code == 0,
                    "fetch of partition {}: error {}",
                    data.partition_index,
                    data.error_code
                );
                let position = self.partitions.get_mut(&data.partition_index);
                let position = position.context("the response has a partition that was not requested")?;
                let before = records;
                for batch in Batches::new(data.records.and_then(|it| it.to_bytes()).unwrap_or_default()) {
                    let (batch, next) = (batch?, position.fetch_offset);
                    batch.verify_crc()?;
                    ensure!(
                        batch.header.base_offset.0 == next,
                        "offset {} instead of {next}",
                        batch.header.base_offset
                    );
                    position.fetch_offset = batch.header.next_offset().0;
                    records += batch.header.record_count as usize;
                }
                partitions.extend((records > before).then(|| position.clone()));
            }
            if !partitions.is_empty() {
                self.request.topics.push(FetchTopic {
                    topic_id: topic.topic_id,
                    partitions,
                    ..Default::default()
                });
            }
        }
        Ok(records)
    }
}
