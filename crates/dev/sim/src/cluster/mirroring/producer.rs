//! The producers of one term, which have one batch in flight each, and the client that deletes records.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_coordinator::partition_for;
use ottla_model::{ErrorCode, ProducerEpoch, ProducerId};
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{Records, Str};
use ottla_record::{BatchBuilder, Codec, Compression};
use ottla_runtime::clock;

use super::counts::Event;
use super::history::{Commit, Term};
use super::state::{Actor, DATA, TRIMMED};
use crate::cluster::session::Partition;
use crate::cluster::topics::{STATE_PARTITIONS, STATE_TOPIC};

const TRANSACTION_TIMEOUT_MS: i32 = 2_500;
const BETWEEN_MS_MAX: i64 = 80;
const BETWEEN_DELETIONS_MS_MAX: i64 = 1_500;
const KEYS: i64 = 16;

/// The next sequence number of each partition.
type Sequences = BTreeMap<Partition, i32>;

pub struct Producer {
    actor: Actor,
    term: usize,
}

impl Producer {
    pub fn new(actor: Actor, term: usize) -> Self {
        Self { actor, term }
    }

    fn is_closed(&self) -> bool {
        self.actor.history().terms[self.term].is_closed
    }

    fn is_fenced(&self) -> bool {
        self.actor.history().terms[self.term].is_fenced
    }

    /// Sends idempotent batches, each until it is acknowledged. Most producer ids are used for only a few batches, so
    /// that both clusters hand out the same ids, and a first batch would pass for a retry of a mirrored one.
    pub async fn produce(mut self) {
        while !self.is_closed() {
            let ((id, epoch), mut sequences) =
                (self.actor.session.client.producer_id().await, Sequences::new());
            for _ in 0..self.actor.session.pick(&[4, 4, 8, 30]) {
                let partition = self.actor.session.pick(&DATA);
                let builder = self.builder(id, epoch, &sequences, partition);
                let (numbers, bytes) = self.fill(builder, partition, &mut sequences, Commit::Acknowledged);
                while let Err(error) = self.send(partition, numbers.clone(), &bytes, None).await {
                    if self.is_fenced() {
                        return;
                    }
                    // A deposed leader may not know yet that the mirror has stopped.
                    if !error.is_retriable() && error != ErrorCode::PolicyViolation {
                        let violation = format!("{partition} rejects producer id {id} with {}", error.name());
                        return self.actor.fail(violation);
                    }
                    self.actor.session.back_off(partition, error).await;
                }
                if self.is_closed() {
                    return;
                }
                self.actor.pause(BETWEEN_MS_MAX).await;
            }
        }
    }

    /// Commits or aborts transactions, and leaves none open unless the term is fenced. All terms use the same ids.
    pub async fn produce_transactions(mut self, transactional_id: &'static str) {
        while let Err(error) = self.transact(transactional_id).await
            && !self.is_fenced()
        {
            self.actor.note(format!("{transactional_id} starts again after {}", error.name()));
            self.actor.pause(BETWEEN_MS_MAX).await;
        }
    }

    /// Aborts any open transaction, and runs new ones until a request fails or the term is closed.
    async fn transact(&mut self, name: &'static str) -> Result<(), ErrorCode> {
        let coordinator = Partition::new(STATE_TOPIC, partition_for(name, STATE_PARTITIONS));
        let request = InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let response = self.actor.session.call(coordinator, &request, |it| it.error_code).await?;
        let (mut producer_id, mut producer_epoch) = (response.producer_id, response.producer_epoch);
        while !self.is_closed() {
            let (mut written, mut sequences) = (Vec::new(), Sequences::new());
            for _ in 0..self.actor.session.pick(&[1, 2, 4, 8]) {
                let partition = self.actor.session.pick(&DATA[..DATA.len() - 1]);
                let builder = self.builder(
                    ProducerId(producer_id),
                    ProducerEpoch(producer_epoch),
                    &sequences,
                    partition,
                );
                let (numbers, bytes) =
                    self.fill(builder.transactional(), partition, &mut sequences, Commit::NotRequested);
                self.send(partition, numbers.clone(), &bytes, Some(name.into())).await?;
                written.extend(numbers);
                self.actor.pause(BETWEEN_MS_MAX).await;
            }
            let committed = self.actor.session.chance(700);
            if committed {
                self.mark(&written, Commit::Requested);
            }
            let request =
                EndTxnRequest { transactional_id: name.into(), producer_id, producer_epoch, committed };
            let response = self.actor.session.call(coordinator, &request, |it| it.error_code).await?;
            (producer_id, producer_epoch) = (response.producer_id, response.producer_epoch);
            if committed {
                self.mark(&written, Commit::Acknowledged);
                self.actor.history().terms[self.term].commits += 1;
                self.actor.count(Event::Commit);
            }
        }
        Ok(())
    }

    /// Moves the log start offset of one partition, often past a group's offset, and sometimes past the mirror's end.
    pub async fn delete_records(mut self) {
        while !self.is_closed() {
            let end = self.actor.history().acknowledged_end(self.term, TRIMMED);
            let offset = end - self.actor.session.pick(&[0, 5, 20]);
            let is_due = |term: &Term| term.is_deleting && offset > term.trimmed_offset;
            if is_due(&self.actor.history().terms[self.term]) {
                self.actor.history().terms[self.term].trimmed_offset = offset;
                self.actor.note(format!("the records of {TRIMMED} below offset {offset} are to be deleted"));
                self.actor.session.send(TRIMMED, &[deletion(offset)]).await;
            }
            self.actor.pause(BETWEEN_DELETIONS_MS_MAX).await;
        }
    }

    /// Suspends the deletions, and repeats the last one until it is acknowledged, so that none takes effect later.
    pub async fn suspend_deletions(mut self) {
        self.actor.begin_step(format!("the last deletion of term {} is not acknowledged", self.term));
        self.actor.history().terms[self.term].is_deleting = false;
        let request = deletion(self.actor.history().terms[self.term].trimmed_offset);
        while self
            .actor
            .session
            .call(TRIMMED, &request, |it| it.topics[0].partitions[0].error_code)
            .await
            .is_err()
        {
            self.actor.pause(BETWEEN_MS_MAX).await;
        }
    }

    /// Sends one record without a producer id.
    pub async fn produce_one(&mut self, partition: Partition, key: u8) -> Result<(), ErrorCode> {
        let mut builder = BatchBuilder::new(Compression::NONE);
        self.append(&mut builder, partition, key, Commit::Acknowledged);
        // A retry may store it twice, so its offset is not recorded.
        self.send(partition, 0..0, &builder.build(), None).await
    }

    /// Adds a new record to a batch, and returns its number.
    fn append(&self, builder: &mut BatchBuilder, partition: Partition, key: u8, commit: Commit) -> usize {
        let number = self.actor.history().add(self.term, partition, key, commit);
        builder.append(clock::now(), Some(&[key]), Some(&(number as u64).to_be_bytes()));
        number
    }

    fn mark(&self, numbers: &[usize], commit: Commit) {
        let mut history = self.actor.history();
        numbers.iter().for_each(|number| history.records[*number].commit = commit);
    }

    fn builder(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        sequences: &Sequences,
        partition: Partition,
    ) -> BatchBuilder {
        let codec = self.actor.session.pick(&[Codec::None, Codec::None, Codec::Snappy]);
        BatchBuilder::new(Compression::of(codec)).producer(
            id,
            epoch,
            sequences.get(&partition).copied().unwrap_or(0),
        )
    }

    /// Adds new records to a batch, and returns their numbers and the batch. A first batch has one record.
    fn fill(
        &mut self,
        mut builder: BatchBuilder,
        partition: Partition,
        sequences: &mut Sequences,
        commit: Commit,
    ) -> (Range<usize>, Bytes) {
        let sequence = sequences.entry(partition).or_default();
        let count = if *sequence == 0 { 1 } else { self.actor.session.pick(&[1, 2, 3]) };
        *sequence += count as i32;
        let mut end = 0;
        for _ in 0..count {
            let key = self.actor.session.client.random.below(KEYS) as u8;
            end = self.append(&mut builder, partition, key, commit) + 1;
        }
        (end - count..end, builder.build())
    }

    async fn send(
        &mut self,
        partition: Partition,
        numbers: Range<usize>,
        bytes: &Bytes,
        transactional_id: Option<Str>,
    ) -> Result<(), ErrorCode> {
        let session = &mut self.actor.session;
        let records = Some(Records::from(bytes.clone()));
        let topic_data = vec![TopicProduceData {
            name: partition.topic.into(),
            topic_id: session.topic_id(partition.topic),
            partition_data: vec![PartitionProduceData { index: partition.index, records }],
        }];
        let request = ProduceRequest { transactional_id, acks: -1, timeout_ms: 1_000, topic_data };
        let response =
            session.call(partition, &request, |it| it.responses[0].partition_responses[0].error_code).await?;
        let offsets = response.responses[0].partition_responses[0].base_offset..;
        let checked =
            offsets.zip(numbers).try_for_each(|(offset, it)| self.actor.history().acknowledge(it, offset));
        checked.unwrap_or_else(|violation| self.actor.fail(violation));
        Ok(())
    }
}

fn deletion(offset: i64) -> DeleteRecordsRequest {
    let partitions = vec![DeleteRecordsPartition { partition_index: TRIMMED.index, offset }];
    let topics = vec![DeleteRecordsTopic { name: TRIMMED.topic.into(), partitions }];
    DeleteRecordsRequest { topics, timeout_ms: 500 }
}
