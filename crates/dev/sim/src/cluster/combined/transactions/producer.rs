//! Transactional producers. They commit, abort, stall past their timeout, vanish, and keep running as zombies after a
//! new instance has started. Copies of their requests arrive late.
//!
//! Like Apache Kafka's clients, a producer commits only after all of its batches are acknowledged, and it gets a new
//! epoch before it continues after a batch with an unknown result.
//!
//! Producers use both protocols, pipeline batches to several partitions, commit offsets and
//! exhaust their epochs. The late requests are copies of `Produce`, `AddPartitionsToTxn`, `TxnOffsetCommit`, `EndTxn`
//! and, in version 2, markers, and batches that arrive after their abort.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_model::{ErrorCode, ProducerEpoch, ProducerId};
use ottla_protocol::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ottla_protocol::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use ottla_protocol::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_protocol::{ApiKey, Records, Str};

use tokio::time::timeout;

use super::offsets::{fetch_offset, offset_key};
use super::{EPOCH_MAX, PRODUCERS, TRANSACTION_TIMEOUT_MS, transaction_coordinator, transactional_id};
use crate::cluster::allowances::Allowance;
use crate::cluster::batches::Outcome;
use crate::cluster::combined::plan::Part;
use crate::cluster::combined::producer::{Batch, PRODUCE_TIMEOUT_MS, Sender};
use crate::cluster::combined::state::Session;
use crate::cluster::findings::Event;
use crate::cluster::history::TransactionNumber;
use crate::cluster::session::{ATTEMPTS_MAX, Partition, Protocol, error_code, group_coordinator};
use crate::cluster::topics::{OFFSETS_TOPIC, STATE_TOPIC, TOPIC};

/// How long an instance runs at most before its successor starts.
const INSTANCE_MS_MAX: i64 = 12_000;
const BETWEEN_ABANDONED_MS_MAX: i64 = 15_000;

/// The errors after which a producer aborts or exits. Any other error that is not retriable is a violation.
const EXPECTED_ERRORS: [ErrorCode; 5] = [
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
];

/// Runs one instance of a transactional id after the other. An instance that is still running when its successor starts
/// continues until it is fenced.
pub async fn run_instances(mut session: Session, slot: usize) {
    let id = transactional_id(slot);
    while !session.state().is_draining {
        let Some(producer) = Producer::start(session.fork(), id.clone(), slot).await else { return };
        session.state().changing += 1;
        let instance = session.spawn(|_| producer.run());
        let lifetime = Duration::from_millis(session.client.random.below(INSTANCE_MS_MAX) as u64);
        let _ = timeout(lifetime, instance).await;
    }
}

/// Opens transactions under new transactional ids and never ends them, so that only their timeout can.
pub async fn abandon_transactions(mut session: Session) {
    session.state().changing += 1;
    for number in 0.. {
        let id = format!("abandoned-{number}").into();
        let Some(mut producer) = Producer::start(session.fork(), id, PRODUCERS).await else { return };
        producer.begin();
        let _ = producer.write().await;
        drop(producer);
        session.count(Event::Abandoned);
        if !session.pause_during_faults(BETWEEN_ABANDONED_MS_MAX).await {
            break;
        }
    }
    session.state().changing -= 1;
}

/// One instance of a transactional id.
struct Producer {
    session: Session,
    id: Str,
    slot: usize,
    instance: usize,
    producer_id: i64,
    epoch: i16,
    /// The next sequence number of each partition in this epoch.
    sequences: BTreeMap<Partition, i32>,
    /// The partitions that have acknowledged a batch of this instance's producer id.
    known_to: BTreeSet<Partition>,
    transaction: TransactionNumber,
    /// Whether an EndTxn request of this epoch was pending when the transaction began.
    is_exposed: bool,
    /// The partitions of the transaction.
    partitions: BTreeSet<Partition>,
}

impl Producer {
    /// Initializes a transactional id, which fences its earlier instances. Returns `None` after a violation.
    async fn start(session: Session, id: Str, slot: usize) -> Option<Self> {
        let mut producer = Self {
            session,
            id: id.clone(),
            slot,
            instance: 0,
            producer_id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
            known_to: BTreeSet::new(),
            transaction: 0,
            is_exposed: false,
            partitions: BTreeSet::new(),
        };
        let result = producer.init().await;
        let shared = producer.session.shared.clone();
        let mut state = shared.lock();
        if let Err(error) = result {
            state.history.fail(format!("a new instance of {id} fails with {}", error.name()));
            return None;
        }
        producer.instance = state.history.fence(slot);
        if !state.transactional_ids.contains(&id) {
            state.transactional_ids.push(id);
        }
        Some(producer)
    }

    async fn run(mut self) {
        while !self.session.state().is_draining {
            let keeps_epoch = self.transact().await && self.session.protocol == self.newest_protocol();
            if !keeps_epoch && let Err(error) = self.init().await {
                self.report("InitProducerId", error);
                self.session.count(Event::FencedProducer);
                break;
            }
            self.session.client.pause(400).await;
        }
        self.session.state().changing -= 1;
    }

    /// Runs one transaction, and returns whether the producer can continue without InitProducerId.
    async fn transact(&mut self) -> bool {
        self.begin();
        let mut is_written = self.write().await.is_ok();
        let commits = is_written && self.session.chance(700);
        if is_written && !commits && self.session.chance(500) {
            // The producer gives up on a batch that is delayed in the network, and aborts.
            let partition = self.session.pick_data();
            if self.add_partitions(&[partition]).await.is_ok() {
                let batch = self.batch(partition);
                self.session.send_late(partition, self.produce_request(&[&batch]));
            }
            is_written = false;
        }
        let stalls = self.session.chance(15);
        self.session.client.pause(if stalls { 2 * i64::from(TRANSACTION_TIMEOUT_MS) } else { 100 }).await;
        if self.end(commits).await.is_err() {
            return false;
        }
        if self.session.protocol == Protocol::Version2 {
            return true;
        }
        // Late requests of the original protocol have the current epoch until the next InitProducerId.
        let has_late_write = !is_written || self.session.has_stray(ApiKey::TxnOffsetCommit);
        if has_late_write {
            self.session.client.pause(200).await;
        }
        !has_late_write && !self.is_exposed
    }

    fn newest_protocol(&self) -> Protocol {
        match self.session.state().version {
            _ if self.slot == 0 => Protocol::Oldest,
            2 => Protocol::Version2,
            _ => Protocol::Original,
        }
    }

    /// Gets the first or the next epoch, and adopts the protocol that the cluster now supports.
    async fn init(&mut self) -> Result<(), ErrorCode> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            ..Default::default()
        };
        loop {
            match self.session.call(self.coordinator(), &request, |response| response.error_code).await {
                Ok(response) => {
                    self.session.protocol = self.newest_protocol();
                    return self.adopt(response.producer_id, response.producer_epoch);
                }
                Err(error) if error.is_retriable() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Continues with the producer id and epoch from a response, which must be the successors of the current ones.
    fn adopt(&mut self, producer_id: i64, epoch: i16) -> Result<(), ErrorCode> {
        let is_exhausted = self.epoch == EPOCH_MAX;
        let is_successor = match producer_id == self.producer_id {
            true => epoch == self.epoch + 1,
            false => self.producer_id == -1 || is_exhausted && epoch == 0,
        };
        if !is_successor || producer_id < 0 || !(0..=EPOCH_MAX).contains(&epoch) {
            let violation = format!("the next producer id and epoch are {producer_id} and {epoch}");
            if !self.session.may_forget_ids(&violation) {
                self.fail(violation);
            }
            return Err(ErrorCode::ProducerFenced);
        }
        if is_exhausted {
            self.session.state().history.count(Event::Exhausted);
            self.known_to.clear();
        }
        (self.producer_id, self.epoch) = (producer_id, epoch);
        self.sequences.clear();
        self.session.forget_strays();
        Ok(())
    }

    fn begin(&mut self) {
        self.is_exposed = self.session.has_stray(ApiKey::EndTxn);
        self.transaction = self.session.state().history.begin(self.slot, self.instance, self.is_exposed);
        self.partitions.clear();
        self.note(&format!("begins in protocol {:?}", self.session.protocol));
    }

    /// Writes batches to a few partitions, in one or two rounds, and sometimes commits an offset. An exposed
    /// transaction avoids offsets, whose checks rely on atomicity.
    async fn write(&mut self) -> Result<(), ErrorCode> {
        for _ in 0..self.session.pick(&[1, 1, 2]) {
            let partitions = BTreeSet::from([self.session.pick_data(), self.session.pick_data()]);
            let partitions = Vec::from_iter(partitions);
            self.add_partitions(&partitions).await?;
            let mut queues = BTreeMap::new();
            for partition in partitions {
                let count = self.session.pick(&[1, 1, 1, 3]);
                queues.insert(partition, (0..count).map(|_| self.batch(partition)).collect());
            }
            self.produce(queues).await?;
        }
        if !self.is_exposed && self.session.chance(400) {
            self.commit_offset().await?;
        }
        Ok(())
    }

    /// Adds partitions to the transaction. In version 2 their leaders do that.
    async fn add_partitions(&mut self, partitions: &[Partition]) -> Result<(), ErrorCode> {
        let new: Vec<_> = partitions.iter().filter(|partition| self.partitions.insert(**partition)).collect();
        if new.is_empty() || self.session.protocol == Protocol::Version2 {
            return Ok(());
        }
        let topics = new.chunk_by(|a, b| a.topic == b.topic).map(|of_topic| AddPartitionsToTxnTopic {
            name: of_topic[0].topic.into(),
            partitions: of_topic.iter().map(|partition| partition.index).collect(),
        });
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: topics.collect(),
            ..Default::default()
        };
        let result = self.session.call(self.coordinator(), &request, |response| {
            let results =
                response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
            let mut codes = results.map(|result| result.partition_error_code);
            codes.find(|code| *code != ErrorCode::OperationNotAttempted.code()).unwrap_or(-1)
        });
        result.await.map_err(|error| self.report("AddPartitionsToTxn", error))?;
        if self.session.chance(30) {
            self.session.send_late(self.coordinator(), request);
        }
        Ok(())
    }

    fn batch(&mut self, partition: Partition) -> Batch {
        let (id, sequence) = (
            (ProducerId(self.producer_id), ProducerEpoch(self.epoch)),
            self.sequences.entry(partition).or_default(),
        );
        let sender = Sender { id, sequence: *sequence, transaction: Some(self.transaction) };
        let batch = self.session.batch(partition, Some(sender));
        *sequence += batch.records.len() as i32;
        batch
    }

    /// Returns a request with batches for different partitions, which are sorted by topic.
    fn produce_request(&self, batches: &[&Batch]) -> ProduceRequest {
        let data = |batch: &&Batch| PartitionProduceData {
            index: batch.partition.index,
            records: Some(Records::from(batch.bytes.clone())),
        };
        let topics = batches.chunk_by(|a, b| a.partition.topic == b.partition.topic).map(|batches| {
            let topic = batches[0].partition.topic;
            let partition_data = batches.iter().map(data).collect();
            TopicProduceData { name: topic.into(), topic_id: self.session.topic_id(topic), partition_data }
        });
        ProduceRequest {
            transactional_id: Some(self.id.clone()),
            acks: -1,
            timeout_ms: PRODUCE_TIMEOUT_MS,
            topic_data: topics.collect(),
        }
    }

    /// Sends the batches of one leader after the other. All requests to a leader are in flight together.
    async fn produce(&mut self, mut queues: BTreeMap<Partition, VecDeque<Batch>>) -> Result<(), ErrorCode> {
        let mut attempts = 1;
        while let Some(first) = queues.keys().next().copied() {
            let node = self.session.leader(first).node;
            let led: Vec<_> =
                queues.extract_if(.., |partition, _| self.session.leader(*partition).node == node).collect();
            let requests: Vec<ProduceRequest> = (0..)
                .map(|at| led.iter().filter_map(|(_, queue)| queue.get(at)).collect::<Vec<_>>())
                .take_while(|batches| !batches.is_empty())
                .map(|batches| self.produce_request(&batches))
                .collect();
            let responses = self.session.send(first, &requests).await;
            for (partition, mut queue) in led {
                match self.acknowledge(&mut queue, &responses) {
                    Ok(()) => {}
                    Err(error) if error.is_retriable() && attempts < ATTEMPTS_MAX => {
                        attempts += 1;
                        queues.insert(partition, queue);
                        self.session.back_off(partition, error).await;
                    }
                    Err(error @ ErrorCode::OutOfOrderSequenceNumber) => {
                        let violation =
                            format!("{}: {partition} rejects a batch with {}", self.describe(), error.name());
                        if self.may_be_reordered(partition) {
                            self.session.state().history.allow(Allowance::OvertakenBatch);
                        } else if !self.session.state().history.excuses(&[STATE_TOPIC], &violation) {
                            self.session.check_rejection(&queue[0], violation);
                        }
                        return Err(error);
                    }
                    Err(error) => return Err(self.report(&format!("Produce to {partition}"), error)),
                }
            }
            if queues.is_empty() && self.session.chance(60) {
                self.session.send_late(first, requests[0].clone());
            }
        }
        Ok(())
    }

    /// Removes the acknowledged batches from the front of a queue, and returns the error of the next one.
    fn acknowledge(
        &mut self,
        queue: &mut VecDeque<Batch>,
        responses: &[ProduceResponse],
    ) -> Result<(), ErrorCode> {
        let mut responses = responses.iter();
        while let Some(batch @ Batch { partition, .. }) = queue.front() {
            let topic_id = self.session.topic_id(partition.topic);
            let topics = responses.next().ok_or(ErrorCode::NetworkException)?.responses.iter();
            let result = topics
                .filter(|topic| topic.name == partition.topic || topic.topic_id == topic_id)
                .flat_map(|topic| &topic.partition_responses)
                .find(|result| result.index == partition.index)
                .ok_or(ErrorCode::UnknownServerError)?;
            if result.error_code != 0 {
                return Err(error_code(result.error_code));
            }
            self.session.acknowledge(batch, result.base_offset);
            self.known_to.insert(*partition);
            queue.pop_front();
        }
        Ok(())
    }

    /// Returns whether Apache Kafka too could reject the oldest unacknowledged batch as out of order. In the original
    /// protocol a log accepts any first sequence from an unknown producer, and the verification of a late duplicate
    /// reserves the next append for that duplicate's sequence.
    fn may_be_reordered(&self, partition: Partition) -> bool {
        self.session.protocol != Protocol::Version2
            && (!self.known_to.contains(&partition) || self.session.has_stray(ApiKey::Produce))
    }

    async fn commit_offset(&mut self) -> Result<(), ErrorCode> {
        let (group, partition_index) = offset_key(self.slot);
        if self.session.protocol != Protocol::Version2 {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id.clone(),
                producer_id: self.producer_id,
                producer_epoch: self.epoch,
                group_id: group.into(),
            };
            let result =
                self.session.call(self.coordinator(), &request, |response| response.error_code).await;
            result.map_err(|error| self.report("AddOffsetsToTxn", error))?;
        }
        let committed_offset = self.transaction as i64;
        let partitions =
            vec![TxnOffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }];
        let topic_id = self.session.topic_id(TOPIC);
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: group.into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic { name: TOPIC.into(), topic_id, partitions }],
            ..Default::default()
        };
        let to = group_coordinator(group);
        self.partitions.insert(to);
        let result = self.session.call(to, &request, |response| {
            response
                .topics
                .first()
                .and_then(|topic| topic.partitions.first())
                .map_or(-1, |result| result.error_code)
        });
        result.await.map_err(|error| self.report("TxnOffsetCommit", error))?;
        self.session.state().history.acknowledge_offset(self.transaction);
        if self.session.chance(100) {
            self.session.send_late(to, request);
        }
        if self.session.has(Part::MoveLeader) && self.session.misbehaves(100) {
            // Random faults rarely make a group coordinator load an offset that is still pending.
            self.session.rotate_leader(to).await;
            for _ in 0..2 {
                let _ = fetch_offset(&mut self.session, self.slot).await;
            }
        }
        Ok(())
    }

    async fn end(&mut self, committed: bool) -> Result<(), ErrorCode> {
        let (transaction, shared) = (self.transaction, self.session.shared.clone());
        self.note(if committed { "commits" } else { "aborts" });
        shared.lock().triggers += 1;
        match committed {
            true => shared.lock().history.request_commit(transaction),
            false => shared.lock().history.prove(
                transaction,
                Outcome::Aborted,
                format_args!("its producer aborted it"),
            ),
        }
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let result = self.session.call(self.coordinator(), &request, |response| response.error_code).await;
        let response = result.inspect_err(|&error| {
            self.report("EndTxn", error);
            // Clients report these two as an abort. Any other error leaves the outcome unknown.
            if matches!(error, ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable) {
                let evidence = format_args!("EndTxn failed with {}", error.name());
                shared.lock().history.prove(transaction, Outcome::Aborted, evidence);
            }
        })?;
        let is_version_2 = self.session.protocol == Protocol::Version2;
        if committed {
            let mut state = shared.lock();
            *state.commits.entry(self.slot).or_default() += 1;
            state.history.prove(transaction, Outcome::Committed, format_args!("its commit was acknowledged"));
        }
        shared.lock().history.count(match (committed, is_version_2) {
            (true, false) => Event::OriginalCommit,
            (true, true) => Event::Version2Commit,
            (false, _) => Event::Abort,
        });
        if self.session.chance(if is_version_2 { 150 } else { 50 }) {
            self.session.send_late(self.coordinator(), request);
        }
        if is_version_2 {
            if self.session.chance(150) {
                self.repeat_marker(committed);
            }
            self.adopt(response.producer_id, response.producer_epoch)?;
        }
        Ok(())
    }

    /// Sends a late copy of one of the markers that the coordinator writes for the transaction. Only version 2 can tell
    /// it from the marker of the next transaction.
    fn repeat_marker(&mut self, committed: bool) {
        let partition = self.session.pick(&Vec::from_iter(self.partitions.iter().copied()));
        let topic =
            WritableTxnMarkerTopic { name: partition.topic.into(), partition_indexes: vec![partition.index] };
        let marker = WritableTxnMarker {
            producer_id: self.producer_id,
            producer_epoch: self.epoch + 1,
            transaction_result: committed,
            topics: vec![topic],
            coordinator_epoch: self.session.leader(self.coordinator()).epoch,
            transaction_version: 2,
        };
        self.session.send_late(partition, WriteTxnMarkersRequest { markers: vec![marker] });
    }

    fn coordinator(&self) -> Partition {
        transaction_coordinator(&self.id)
    }

    /// Logs the error that ended a request, checks that it is an expected one, and returns it.
    fn report(&self, request: &str, error: ErrorCode) -> ErrorCode {
        let text = format!("{request} fails with {}", error.name());
        match error.is_retriable() || EXPECTED_ERRORS.contains(&error) {
            true => self.note(&text),
            false => self.fail(text),
        }
        error
    }

    fn note(&self, text: &str) {
        self.session.state().history.note(format!("{}: {text}", self.describe()));
    }

    fn fail(&self, text: String) {
        let violation = format!("{}: {text}", self.describe());
        self.session.state().history.fail_unless_lost(&[STATE_TOPIC, OFFSETS_TOPIC], violation);
    }

    fn describe(&self) -> String {
        let Self { id, producer_id, epoch, transaction, .. } = self;
        format!("{id} (producer id {producer_id}, epoch {epoch}), transaction {transaction}")
    }
}
