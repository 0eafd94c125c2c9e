//! The producers without transactions, and the batches of all producers.
//!
//! Each partition has an idempotent producer. It pipelines batches, retries each until it is acknowledged, and
//! sometimes loses a response and sends the batch again much later.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use ottla_model::{ErrorCode, Millis, ProducerEpoch, ProducerId};
use ottla_protocol::Records;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_record::{BatchBuilder, Codec, Compression, Headers};

use super::plan::Part;
use super::state::{Combined, Session, StoreState, now};
use crate::cluster::allowances::Allowance;
use crate::cluster::batches::NUMBER_HEADER;
use crate::cluster::findings::Event;
use crate::cluster::history::{Content, RecordNumber, TransactionNumber};
use crate::cluster::session::{Partition, error_code};
use crate::random::Random;

pub const PRODUCE_TIMEOUT_MS: i32 = 1_000;
/// The number of keys in a partition without compaction.
const KEYS: i64 = 100;
/// How long a producer may stall before it retries.
const STALL_MS_MAX: i64 = 4_000;

pub struct Batch {
    pub partition: Partition,
    pub records: Range<RecordNumber>,
    pub bytes: Bytes,
}

/// The sender of a batch with a producer id.
#[derive(Clone, Copy, Debug)]
pub struct Sender {
    pub id: (ProducerId, ProducerEpoch),
    pub sequence: i32,
    pub transaction: Option<TransactionNumber>,
}

impl Session {
    /// Returns a batch of new records, which the history knows.
    pub fn batch(&mut self, partition: Partition, sender: Option<Sender>) -> Batch {
        let (random, mut state) = (&mut self.client.random, self.shared.lock());
        let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
        let codec = if state.plan.has(Part::Compression) { random.pick(&codecs) } else { Codec::None };
        let mut builder = BatchBuilder::new(Compression::of(codec));
        if let Some(Sender { id, sequence, transaction }) = sender {
            builder = builder.producer(id.0, id.1, sequence);
            builder = if transaction.is_some() { builder.transactional() } else { builder };
        }
        let (first, timestamp) = (state.history.next_number(), now() + state.clock_shift_ms);
        for _ in 0..random.pick(&[1, 1, 2, 4]) {
            let (key, is_tombstone) = choose_key(&mut state, partition, random);
            let transaction = sender.and_then(|sender| sender.transaction);
            let number = state.history.add(Content { partition, key, is_tombstone, timestamp, transaction });
            let (key, number) = (key.to_be_bytes(), (number as u64).to_be_bytes());
            if is_tombstone {
                let headers = Headers::from_iter([(NUMBER_HEADER, Some(&number[..]))]);
                builder.append_with_headers(Millis(timestamp), Some(&key), None, headers.view());
            } else {
                builder.append(Millis(timestamp), Some(&key), Some(&number.repeat(random.pick(&[1, 4, 12]))));
            }
        }
        let bytes = builder.build();
        state.history.end_batch(bytes.len());
        Batch { partition, records: first..state.history.next_number(), bytes }
    }

    fn request(&self, batch: &Batch, acks: i16) -> ProduceRequest {
        let Partition { topic, index } = batch.partition;
        let partition_data =
            vec![PartitionProduceData { index, records: Some(Records::from(batch.bytes.clone())) }];
        let topic_data =
            vec![TopicProduceData { name: topic.into(), topic_id: self.topic_id(topic), partition_data }];
        ProduceRequest { transactional_id: None, acks, timeout_ms: PRODUCE_TIMEOUT_MS, topic_data }
    }

    pub fn acknowledge(&self, batch: &Batch, base_offset: i64) {
        let mut state = self.state();
        for (offset, record) in (base_offset..).zip(batch.records.clone()) {
            state.history.locate(record, batch.partition, offset);
        }
        *state.acknowledged.entry(batch.partition).or_default() += 1;
        state.history.count(Event::Acknowledgement);
    }

    /// Sends batches of one partition together, and removes those that are acknowledged. Returns the error of the next.
    pub async fn send_batches(&mut self, queue: &mut VecDeque<Batch>) -> Result<Batch, ErrorCode> {
        let requests = Vec::from_iter(queue.iter().map(|batch| self.request(batch, -1)));
        let mut responses = self.send(queue[0].partition, &requests).await.into_iter();
        loop {
            let response = responses.next().ok_or(ErrorCode::NetworkException)?;
            let result = &response.responses[0].partition_responses[0];
            if result.error_code != 0 {
                return Err(error_code(result.error_code));
            }
            let batch = queue.pop_front().expect("each response has its batch");
            self.acknowledge(&batch, result.base_offset);
            if queue.is_empty() {
                return Ok(batch);
            }
        }
    }

    /// Checks that a broker has a reason to reject the sequence of a batch.
    pub fn check_rejection(&self, batch: &Batch, violation: String) {
        let mut state = self.state();

        if state.history.causes.producer_expiry_ms.is_some() {
            state.history.allow(Allowance::Expiry);
        } else {
            state.history.fail_unless_lost(&[batch.partition.topic], violation);
        }
    }
}

/// Returns a key, and whether the record deletes it.
fn choose_key(state: &mut Combined, partition: Partition, random: &mut Random) -> (u32, bool) {
    if !state.has_feature(partition, Part::Compaction) {
        return (random.below(KEYS) as u32, false);
    }
    let (new, keys) = (state.history.next_number() as u32, state.live_keys.entry(partition).or_default());
    let at = random.below(keys.len() as i64) as usize;
    match random.below(10) {
        0..=2 if !keys.is_empty() => (keys.swap_remove(at), true),
        3..=5 if !keys.is_empty() => (keys[at], false),
        _ => {
            keys.push(new);
            (new, false)
        }
    }
}

/// Runs one idempotent producer after the other, until the producers must exit.
pub async fn produce(mut session: Session, partition: Partition) {
    let (in_flight, between_ms_max) = (session.pick(&[1, 1, 3, 5]), session.pick(&[150, 300]));
    session.state().changing += 1;
    while is_wanted(&session, partition) {
        let mut sender = Sender { id: session.client.producer_id().await, sequence: 0, transaction: None };
        while is_wanted(&session, partition) && !session.misbehaves(10) {
            // A log accepts any sequence from a new producer, so the first batch must not be overtaken.
            let count = if sender.sequence == 0 { 1 } else { 1 + session.client.random.below(in_flight) };
            let batches = (0..count).map(|_| {
                let batch = session.batch(partition, Some(sender));
                sender.sequence += batch.records.len() as i32;
                batch
            });
            let mut queue = batches.collect();
            let Some(last) = deliver(&mut session, &mut queue).await else { break };
            if session.misbehaves(40) {
                session.pause_during_faults(STALL_MS_MAX).await;
                session.count(Event::LateRetry);
                if deliver(&mut session, &mut VecDeque::from([last])).await.is_none() {
                    break;
                }
            }
            session.client.pause(count * between_ms_max).await;
        }
    }
    session.state().changing -= 1;
}

fn is_wanted(session: &Session, partition: Partition) -> bool {
    session.exists(partition) && !session.state().is_draining
}

/// Sends batches until all are acknowledged, and returns the last. Returns `None` if the producer must give up.
pub async fn deliver(session: &mut Session, queue: &mut VecDeque<Batch>) -> Option<Batch> {
    let partition = queue[0].partition;
    while session.exists(partition) {
        let error = match session.send_batches(queue).await {
            Ok(last) => return Some(last),
            Err(error) => error,
        };
        let violation =
            || format!("{partition} rejects record {} with {}", queue[0].records.start, error.name());
        if error == ErrorCode::OutOfOrderSequenceNumber {
            session.check_rejection(&queue[0], violation());
            break;
        } else if !error.is_retriable() {
            session.fail(violation());
        }
        session.back_off(partition, error).await;
    }
    None
}

/// Sends each batch once, and waits only for the leader. Its records count once a consumer has seen them.
pub async fn produce_unreplicated(mut session: Session) {
    session.state().changing += 1;
    while !session.state().is_draining {
        let partition = session.pick_data();
        let batch = session.batch(partition, None);
        let request = session.request(&batch, 1);
        session.send(partition, &[request]).await;
        session.client.pause(300).await;
    }
    session.state().changing -= 1;
}

/// Keeps a leader ahead of its followers for as long as the store is slow.
pub async fn produce_steadily(mut session: Session, partition: Partition) {
    while session.state().store == StoreState::Slow {
        let batch = session.batch(partition, None);
        let request = ProduceRequest { timeout_ms: 30, ..session.request(&batch, -1) };
        session.send(partition, &[request]).await;
        session.client.pause(40).await;
    }
}
