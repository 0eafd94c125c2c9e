//! Transactional producers that never give up, and read-committed consumers that read the logs again and again.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_model::{ErrorCode, ProducerEpoch, ProducerId};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{Request, Str};
use ottla_record::{BatchBuilder, Compression};
use ottla_runtime::clock;

use super::counts::Event;
use super::history::{Record, Session};
use super::{COMPACTED, COORDINATOR, DATA, PARTITIONS, PLAIN, PRODUCERS, SYNCED};
use crate::cluster::client::TRANSACTION_KEY;
use crate::cluster::session::{Partition, Phase, error_code};

/// Longer than any outage, so that only its producer ends a transaction.
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;
const READ_COMMITTED: i8 = 1;

/// Creates the topics, and starts the clients.
pub async fn start(mut session: Session) -> Result<(), String> {
    // With this ratio, only `compaction` starts a cleaning.
    let compacted =
        [("cleanup.policy", "compact"), ("delete.retention.ms", "300"), ("min.cleanable.dirty.ratio", "1")];
    for (partition, configs) in
        [(PLAIN, &[][..]), (SYNCED, &[("acks.durability", "fsync")]), (COMPACTED, &compacted)]
    {
        let size = [("internal.segment.bytes", session.pick(&["1200", "2500", "10000"]))];
        session.client.create_with(partition.topic, 1, &[configs, &size].concat()).await;
    }
    session.client.find_coordinator(TRANSACTION_KEY, "any").await;
    for partition in PARTITIONS {
        find_leader(&mut session, partition).await;
    }
    for slot in 0..PRODUCERS {
        let id = Str::from(format!("producer-{slot}"));
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let response = retry(&mut session, COORDINATOR, &request, |it| it.error_code).await?;
        let (producer_id, epoch) = (response.producer_id, response.producer_epoch);
        session.spawn(|session| {
            Producer { session, id, producer_id, epoch, records: 0, keys: Vec::new() }.run()
        });
    }
    for partition in DATA {
        session.spawn(|session| consume(session, partition));
    }
    Ok(())
}

pub async fn find_leader(session: &mut Session, partition: Partition) {
    while session.leader(partition).node <= 0 {
        session.refresh(partition.topic).await;
    }
}

/// Sends a request until it succeeds, or fails with an error that is not retriable.
async fn retry<R: Request>(
    session: &mut Session,
    to: Partition,
    request: &R,
    code_of: fn(&R::Response) -> i16,
) -> Result<R::Response, String> {
    loop {
        match session.call(to, request, code_of).await {
            Err(error) if error.is_retriable() => {}
            // A deposed coordinator does not know the epoch that its successor has assigned.
            Err(ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced) => {
                session.refresh(to.topic).await
            }
            result => {
                return result.map_err(|error| format!("{:?} to {to} fails with {}", R::KEY, error.name()));
            }
        }
    }
}

/// Writes a batch, and returns its base offset.
pub async fn produce(
    session: &mut Session,
    to: Partition,
    transactional_id: Option<Str>,
    batch: Bytes,
) -> Result<i64, String> {
    let partition_data = vec![PartitionProduceData { index: to.index, records: Some(batch.into()) }];
    let topic =
        TopicProduceData { name: to.topic.into(), topic_id: session.topic_id(to.topic), partition_data };
    let request = ProduceRequest { transactional_id, acks: -1, timeout_ms: 1_000, topic_data: vec![topic] };
    let response =
        retry(session, to, &request, |it| it.responses[0].partition_responses[0].error_code).await?;
    Ok(response.responses[0].partition_responses[0].base_offset)
}

struct Producer {
    session: Session,
    id: Str,
    producer_id: i64,
    epoch: i16,
    records: usize,
    /// The compacted keys that have no tombstone. The others are never used again, which would hide their return.
    keys: Vec<Bytes>,
}

impl Producer {
    async fn run(mut self) {
        while self.session.phase() != Phase::Stopping {
            if let Err(error) = self.transact().await {
                return self.session.state().journal.fail(format!("{}: {error}", self.id));
            }
            self.session.client.pause(150).await;
        }
    }

    async fn transact(&mut self) -> Result<(), String> {
        let (committed, mut sequences) = (self.session.chance(650), BTreeMap::new());
        for _ in 0..self.session.pick(&[2, 4, 9]) {
            let partition = self.session.pick(&[PLAIN, SYNCED, COMPACTED, COMPACTED]);
            let records: Vec<_> =
                (0..self.session.pick(&[1, 2, 3])).map(|_| self.record(partition, committed)).collect();
            let sequence = sequences.entry(partition).or_default();
            let mut batch = BatchBuilder::new(Compression::NONE)
                .producer(ProducerId(self.producer_id), ProducerEpoch(self.epoch), *sequence)
                .transactional();
            for record in &records {
                batch.append(clock::now(), Some(&record.key), record.value.as_deref());
                *sequence += 1;
            }
            let base_offset =
                produce(&mut self.session, partition, Some(self.id.clone()), batch.build()).await?;
            for (offset, record) in (base_offset..).zip(records) {
                self.session.state().acknowledge(partition, offset, record);
            }
            self.session.client.pause(60).await;
        }
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let response = retry(&mut self.session, COORDINATOR, &request, |it| it.error_code).await?;
        (self.producer_id, self.epoch) = (response.producer_id, response.producer_epoch);
        self.session.state().counts.count(if committed { Event::Commit } else { Event::Abort }, 1);
        Ok(())
    }

    fn record(&mut self, partition: Partition, is_committed: bool) -> Record {
        self.records += 1;
        let unique = Bytes::from(format!("{}/{}", self.id, self.records));
        let value = Some(unique.repeat(self.session.pick(&[1, 1, 8])).into());
        let at = self.session.client.random.below(self.keys.len() as i64) as usize;
        let (key, value) = match self.session.client.random.below(10) {
            _ if partition != COMPACTED => (unique, value),
            0..=3 if !self.keys.is_empty() => (self.keys.swap_remove(at), None),
            4 if !self.keys.is_empty() => (self.keys[at].clone(), value),
            _ => {
                self.keys.push(unique.clone());
                (unique, value)
            }
        };
        Record { key, value, is_committed }
    }
}

/// Reads a partition, and returns to a random offset from time to time.
async fn consume(mut session: Session, partition: Partition) {
    let mut position = 0;
    while session.phase() != Phase::Stopping {
        let from = if session.chance(150) { session.client.random.below(position) } else { position };
        match read(&mut session, partition, from).await {
            Ok(next) => position = next,
            Err(violation) => return session.state().journal.fail(violation),
        }
        session.client.pause(200).await;
    }
}

/// Fetches once and checks the response. Returns the next offset to fetch.
pub async fn read(session: &mut Session, partition: Partition, from: i64) -> Result<i64, String> {
    let leader = session.leader(partition).node;
    let checked = match fetch(session, partition, from).await {
        Ok(data) => {
            let bytes = data.records.and_then(|records| records.to_bytes()).unwrap_or_default();
            session.state().check_fetch(partition, from, bytes, data.aborted_transactions.unwrap_or_default())
        }
        Err(error) if error.is_retriable() && error != ErrorCode::CorruptMessage => {
            session.back_off(partition, error).await;
            return Ok(from);
        }
        Err(error) => Err(error.name().to_owned()),
    };
    checked
        .map(|(_, next)| next)
        .map_err(|error| format!("fetch of {partition} from offset {from} on host {leader}: {error}"))
}

pub async fn fetch(
    session: &mut Session,
    partition: Partition,
    from: i64,
) -> Result<PartitionData, ErrorCode> {
    let partitions = vec![FetchPartition {
        partition: partition.index,
        current_leader_epoch: session.leader(partition).epoch,
        fetch_offset: from,
        partition_max_bytes: session.pick(&[1, 700, 20_000, 20_000]),
        ..Default::default()
    }];
    let topics = vec![FetchTopic {
        topic: partition.topic.into(),
        topic_id: session.topic_id(partition.topic),
        partitions,
    }];
    let request = FetchRequest {
        max_wait_ms: 50,
        min_bytes: 1,
        isolation_level: READ_COMMITTED,
        topics,
        ..Default::default()
    };
    let response = session.send(partition, &[request]).await.pop();
    let data = response
        .and_then(|mut it| it.responses.pop()?.partitions.pop())
        .ok_or(ErrorCode::NetworkException)?;
    if data.error_code == 0 { Ok(data) } else { Err(error_code(data.error_code)) }
}
