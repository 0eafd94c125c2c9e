//! The producers, one for each topic. Each has one batch in flight.

use std::ops::Range;

use bytes::Bytes;
use ottla_model::{ErrorCode, ProducerEpoch, ProducerId};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{Records, Str};
use ottla_record::{BatchBuilder, Compression};
use ottla_runtime::clock;

use super::state::{Sequence, Session, TRANSACTION_COORDINATOR, partition};
use crate::cluster::session::Phase;
use crate::cluster::topics::{SIZED_TOPIC, TOPIC};
use crate::cluster::transactions::Outcome;

const TRANSACTIONAL_ID: Str = Str::from_static("producer");
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
const BETWEEN_MS_MAX: i64 = 100;
/// Added to a record's number, so that segments fill up.
const PADDING: [u8; 72] = [7; 72];

struct Batch {
    topic: &'static str,
    numbers: Range<usize>,
    bytes: Bytes,
}

impl Sequence {
    pub async fn new(session: &mut Session) -> Self {
        Self { id: session.client.producer_id().await, next: 0 }
    }

    /// Returns another producer that has been given the same id.
    pub fn rewound(self, next: i32) -> Self {
        Self { next, ..self }
    }

    fn batch(&self, session: &mut Session, topic: &'static str) -> Batch {
        let builder = BatchBuilder::new(Compression::NONE).producer(self.id.0, self.id.1, self.next);
        fill_with(session, topic, builder, Some(Outcome::Committed), 1)
    }

    /// Sends a batch until it is acknowledged.
    pub async fn send_one(&mut self, session: &mut Session, topic: &'static str) {
        let batch = self.batch(session, topic);
        while let Err(error) = send(session, &batch, None).await {
            if !error.is_retriable() {
                return session.fail(format!("{topic} rejects sequence {} with {}", self.next, error.name()));
            }
        }
        self.next += 1;
    }

    pub async fn try_one(&self, session: &mut Session, topic: &'static str) -> Result<(), ErrorCode> {
        let batch = self.batch(session, topic);
        send(session, &batch, None).await
    }
}

/// Sends idempotent batches, each until it is acknowledged. It continues with a new producer id if a wipe has left a
/// gap in its sequence.
pub async fn produce(mut session: Session, topic: &'static str) {
    let ((mut id, mut epoch), mut sequence) = (session.client.producer_id().await, 0);
    let mut known_wipes = 0;
    'batches: while session.phase() != Phase::Stopping {
        let builder = BatchBuilder::new(Compression::NONE).producer(id, epoch, sequence);
        let batch = fill(&mut session, topic, builder, Some(Outcome::Committed));
        while let Err(error) = send(&mut session, &batch, None).await {
            let wipes = session.state().history.wipes(topic);
            if !session.state().exists(topic) {
                return;
            } else if error == ErrorCode::OutOfOrderSequenceNumber && wipes > known_wipes {
                ((id, epoch), sequence, known_wipes) = (session.client.producer_id().await, 0, wipes);
                continue 'batches;
            } else if !error.is_retriable() {
                return session.fail(format!("{topic} rejects sequence {sequence} with {}", error.name()));
            }
        }
        sequence += batch.numbers.len() as i32;
        session.client.pause(BETWEEN_MS_MAX).await;
    }
}

/// Commits or aborts transactions that often span segments, and leaves none open.
pub async fn produce_transactions(mut session: Session) {
    while transact(&mut session).await.is_err() {
        session.client.pause(BETWEEN_MS_MAX).await;
    }
}

/// Aborts any open transaction, and runs new ones until a request fails or the producer must exit.
async fn transact(session: &mut Session) -> Result<(), ErrorCode> {
    let request = InitProducerIdRequest {
        transactional_id: Some(TRANSACTIONAL_ID),
        transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
        ..Default::default()
    };
    let response = session.call(TRANSACTION_COORDINATOR, &request, |response| response.error_code).await?;
    let (mut producer_id, mut producer_epoch) = (response.producer_id, response.producer_epoch);
    while session.phase() != Phase::Stopping {
        let mut numbers = Vec::new();
        for _ in 0..session.pick(&[1, 2, 5, 15]) {
            let builder = BatchBuilder::new(Compression::NONE)
                .producer(ProducerId(producer_id), ProducerEpoch(producer_epoch), numbers.len() as i32)
                .transactional();
            let batch = fill(session, TOPIC, builder, None);
            send(session, &batch, Some(TRANSACTIONAL_ID)).await?;
            numbers.extend(batch.numbers);
            session.client.pause(BETWEEN_MS_MAX).await;
        }
        let outcome = session.pick(&[Outcome::Committed, Outcome::Aborted]);
        let committed = outcome == Outcome::Committed;
        if committed {
            numbers.iter().for_each(|number| session.state().history.request_commit(*number));
        }
        let request =
            EndTxnRequest { transactional_id: TRANSACTIONAL_ID, producer_id, producer_epoch, committed };
        let response =
            session.call(TRANSACTION_COORDINATOR, &request, |response| response.error_code).await?;
        (producer_id, producer_epoch) = (response.producer_id, response.producer_epoch);
        let settled = numbers.iter().try_for_each(|number| session.state().history.settle(*number, outcome));
        settled.unwrap_or_else(|error| session.fail(format!("EndTxn: {error}")));
    }
    Ok(())
}

/// Adds a few new records to a batch. All batches of the topic with `retention.bytes` have the same size.
fn fill(
    session: &mut Session,
    topic: &'static str,
    builder: BatchBuilder,
    outcome: Option<Outcome>,
) -> Batch {
    let count = if topic == SIZED_TOPIC { 1 } else { session.pick(&[1, 1, 3]) };
    fill_with(session, topic, builder, outcome, count)
}

fn fill_with(
    session: &mut Session,
    topic: &'static str,
    mut builder: BatchBuilder,
    outcome: Option<Outcome>,
    count: usize,
) -> Batch {
    let (mut state, now, mut end) = (session.state(), clock::now(), 0);
    for _ in 0..count {
        let number = state.history.add(topic, now.0, outcome);
        builder.append(now, None, Some(&[&(number as u64).to_be_bytes()[..], &PADDING].concat()));
        end = number + 1;
    }
    let bytes = builder.build();
    if topic == SIZED_TOPIC {
        state.sized_batch_bytes = bytes.len() as i64;
    }
    Batch { topic, numbers: end - count..end, bytes }
}

async fn send(session: &mut Session, batch: &Batch, transactional_id: Option<Str>) -> Result<(), ErrorCode> {
    let topic = batch.topic;
    let partition_data =
        vec![PartitionProduceData { index: 0, records: Some(Records::from(batch.bytes.clone())) }];
    let topic_data =
        vec![TopicProduceData { name: topic.into(), topic_id: session.topic_id(topic), partition_data }];
    let request = ProduceRequest { transactional_id, acks: -1, timeout_ms: 1_000, topic_data };
    let response = session
        .call(partition(topic), &request, |it| it.responses[0].partition_responses[0].error_code)
        .await?;
    let offsets = response.responses[0].partition_responses[0].base_offset..;
    let placed = offsets
        .zip(batch.numbers.clone())
        .try_for_each(|(offset, it)| session.state().history.place(topic, offset, it));
    placed.unwrap_or_else(|error| session.fail(format!("produce to {topic}: {error}")));
    Ok(())
}
