//! Writes the records of one request to one partition, in their order.
//!
//! A broker rejects a whole batch for one record. One batch is therefore in flight at a time, and a rejected one is
//! sent again without the records that the broker names, or in smaller parts if it names none. A record fails for its
//! content only if the broker names it, or rejects it alone.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use ottla_admin::utc::Timestamp;
use ottla_client::{CallOptions, Client, Error, Target};
use ottla_model::{ErrorCode, Millis, NodeId, Offset, TopicPartition};
use ottla_protocol::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use ottla_record::BatchBuilder;
use ottla_schemas::validation::OVER_BUDGET;
use tokio::time::Instant;

use super::records::Record;
use crate::access::Lease;
use crate::describe::describe_topic;

/// The size up to which records share a batch.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The last version of Produce that identifies a topic by its name.
const BY_NAME_VERSION: i16 = 12;
/// The most bytes of a broker's message that are repeated for a record.
const MESSAGE_BYTES_MAX: usize = 1000;
/// The most records of a request that may each use up a budget of validation. Its further records are not sent.
const OVER_BUDGET_RECORDS_MAX: usize = 2;

/// The offset of a record, or why it has not been written.
pub type Outcome = Result<Offset, Error>;

pub struct Appender<'a> {
    client: &'a Client,
    producer: &'a Lease<'a>,
    partition: TopicPartition,
    leader: AtomicI32,
    allowance: &'a Allowance,
}

/// The limits that the partitions of one request share.
pub struct Allowance {
    deadline: Instant,
    over_budget_records: AtomicUsize,
}

impl Allowance {
    /// Returns the allowance of a request with this deadline.
    pub fn until(deadline: Instant) -> Self {
        Self { deadline, over_budget_records: AtomicUsize::new(0) }
    }

    /// Counts the records that the broker has rejected for the work of their validation.
    pub fn charge<'e>(&self, rejected: impl Iterator<Item = &'e Error>) {
        let count = rejected.filter(|error| error.to_string().contains(OVER_BUDGET)).count();
        self.over_budget_records.fetch_add(count, Relaxed);
    }

    /// Returns the time that is left for the next batch, or the retriable error of the records that are not sent.
    pub fn time_left(&self) -> Result<Duration, Error> {
        let cause = match self.deadline.saturating_duration_since(Instant::now()) {
            Duration::ZERO => "the record was not sent in time",
            _ if self.over_budget_records.load(Relaxed) >= OVER_BUDGET_RECORDS_MAX => {
                "the record was not sent, because others of its request were too large to validate"
            }
            time => return Ok(time),
        };
        Err(Error::broker(ErrorCode::RequestTimedOut, Some(cause)))
    }
}

/// What has become of a batch.
pub enum Verdict {
    /// It has been written, from this offset on.
    Written(Offset),
    /// It has not been written because of its records. The broker has named these, by their index in the batch.
    Rejected(Error, HashMap<usize, Error>),
    /// The broker does not know the producer's sequence, for example because the topic has been created again.
    OutOfSequence(Error),
    /// No record can be written now.
    Failed(Error),
}

impl<'a> Appender<'a> {
    pub fn new(
        client: &'a Client,
        producer: &'a Lease<'a>,
        partition: TopicPartition,
        leader: i32,
        allowance: &'a Allowance,
    ) -> Self {
        Self { client, producer, partition, leader: leader.into(), allowance }
    }

    /// Writes the records, and returns the outcome of each.
    pub async fn run(&self, records: &[Record]) -> Vec<Outcome> {
        let mut outcomes: Vec<Option<Outcome>> = vec![None; records.len()];
        let mut pending = VecDeque::from_iter(0..records.len());
        // Halving after each rejection keeps the bytes that are sent in proportion to those of the request.
        let (mut records_max, mut was_out_of_sequence) = (records.len(), false);
        while !pending.is_empty() {
            let (batch, count) = self.build(pending.iter().take(records_max).map(|index| &records[*index]));
            let verdict = self.send(batch, count).await;
            let is_out_of_sequence = matches!(verdict, Verdict::OutOfSequence(_));
            match verdict {
                Verdict::Written(base) => {
                    for (delta, index) in (0..).zip(pending.drain(..count)) {
                        outcomes[index] = Some(Ok(if base == Offset::NONE { base } else { base + delta }));
                    }
                    records_max = records_max.max(count * 2);
                }
                Verdict::Rejected(error, mut named) => {
                    if count == 1 {
                        named.entry(0).or_insert(error);
                    }
                    self.allowance.charge(named.values());
                    records_max = (count / 2).max(named.len() * 2);
                    let sent: Vec<_> = pending.drain(..count).enumerate().collect();
                    for (in_batch, index) in sent.into_iter().rev() {
                        match named.remove(&in_batch) {
                            Some(error) => outcomes[index] = Some(Err(error)),
                            None => pending.push_front(index),
                        }
                    }
                }
                Verdict::OutOfSequence(_) if !was_out_of_sequence => {}
                Verdict::OutOfSequence(error) | Verdict::Failed(error) => {
                    pending.drain(..).for_each(|index| outcomes[index] = Some(Err(error.clone())));
                }
            }
            was_out_of_sequence = is_out_of_sequence;
        }
        outcomes
            .into_iter()
            .map(|it| it.expect("invariant: a record is pending or has its outcome"))
            .collect()
    }

    /// Returns a batch with the first of `records`, and their number.
    fn build<'r>(&self, records: impl Iterator<Item = &'r Record>) -> (Bytes, usize) {
        let ((id, epoch, sequence), now) = (self.producer.begin(&self.partition), Millis(Timestamp::now().0));
        let mut builder = BatchBuilder::default().producer(id, epoch, sequence);
        for Record { key, value, .. } in records {
            let bytes: usize = [key, value].into_iter().flatten().map(Vec::len).sum();
            if !builder.is_empty() && builder.size_bytes() + bytes > BATCH_BYTES_MAX {
                break;
            }
            builder.append(now, key.as_deref(), value.as_deref());
        }
        let count = builder.record_count() as usize;
        (builder.build(), count)
    }

    /// Sends a batch until a broker decides on it.
    async fn send(&self, batch: Bytes, count: usize) -> Verdict {
        let (timeout, was_repeated) = match self.allowance.time_left() {
            Ok(timeout) => (timeout, AtomicBool::new(false)),
            Err(error) => return Verdict::Failed(error),
        };
        let attempt = |attempts| {
            was_repeated.store(attempts > 0, Relaxed);
            self.attempt(batch.clone(), count, attempts)
        };
        let verdict = self.client.retry(timeout, "producing", attempt).await.unwrap_or_else(Verdict::Failed);
        match verdict {
            Verdict::Written(_) => self.producer.settle(&self.partition, count),
            Verdict::Rejected(..) if !was_repeated.load(Relaxed) => self.producer.settle(&self.partition, 0),
            _ => {}
        }
        verdict
    }

    async fn attempt(&self, batch: Bytes, count: usize, attempts: u32) -> Result<Verdict, Error> {
        let TopicPartition { topic, partition: index } = &self.partition;
        if attempts > 0 {
            let described = describe_topic(self.client, topic, false).await?;
            Error::check(described.error_code, Some(&**topic))?;
            let found = described.partitions.iter().find(|it| it.partition_index == *index);
            self.leader.store(found.map_or(-1, |it| it.leader_id), Relaxed);
            // The leader may have another address.
            self.client.refresh_metadata();
        }
        let leader =
            Some(self.leader.load(Relaxed)).filter(|id| *id >= 0).ok_or(ErrorCode::LeaderNotAvailable)?;
        let partition_data = vec![PartitionProduceData { index: *index, records: Some(batch.into()) }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: (self.client.api_timeout() * 4 / 5).as_millis().min(i32::MAX as u128) as i32,
            topic_data: vec![TopicProduceData {
                name: (&**topic).into(),
                partition_data,
                ..Default::default()
            }],
        };
        let options = CallOptions {
            lane: self.producer.lane(),
            timeout: Some(self.client.api_timeout()),
            version_max: Some(BY_NAME_VERSION),
        };
        let response = self.client.call_with(Target::Node(NodeId(leader)), request, options).await?;
        let own = response.responses.first().and_then(|topic| topic.partition_responses.first());
        verdict(own.ok_or(ErrorCode::UnknownServerError)?, count)
    }
}

/// Interprets the response to a batch of `count` records. Fails with an error that does not depend on the records.
pub fn verdict(response: &PartitionProduceResponse, count: usize) -> Result<Verdict, Error> {
    use ErrorCode::*;
    let error = |code, message: Option<&str>| {
        Error::broker(code, message.map(|text| &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)]))
    };
    let (code, message) = (ErrorCode::from_wire(response.error_code), response.error_message.as_deref());
    match code {
        None => Ok(Verdict::Written(Offset(response.base_offset))),
        DuplicateSequenceNumber => Ok(Verdict::Written(Offset::NONE)),
        OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch => {
            Ok(Verdict::OutOfSequence(error(code, message)))
        }
        // Before version 2.4, Apache Kafka reports an invalid record as corrupt.
        InvalidRecord | InvalidTimestamp | CorruptMessage | MessageTooLarge | RecordListTooLarge => {
            let named = response.record_errors.iter().filter_map(|it| {
                let index = usize::try_from(it.batch_index).ok().filter(|index| *index < count)?;
                let message = it.batch_index_error_message.as_deref();
                // The records before it may have used up the budget of the batch.
                let is_undecided = index > 0 && message.is_some_and(|it| it.contains(OVER_BUDGET));
                (!is_undecided).then(|| (index, error(code, message)))
            });
            Ok(Verdict::Rejected(error(code, message), named.collect()))
        }
        _ => Err(error(code, message)),
    }
}
