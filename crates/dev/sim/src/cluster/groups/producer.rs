//! The producers of the topic that share groups consume. They need no results, because the audit reads the final log.
//! A record's value is the time of its creation.

use ottla_model::{ErrorCode, ProducerEpoch, ProducerId};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{Records, Str};
use ottla_record::{BatchBuilder, Compression};
use ottla_runtime::clock;

use super::state::{Session, now};
use crate::cluster::session::Partition;
use crate::cluster::topics::{STATE_TOPIC, TOPIC};

pub const TRANSACTION_COORDINATOR: Partition = Partition::new(STATE_TOPIC, 0);
const TRANSACTIONAL_ID: Str = Str::from_static("producer");
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
const BETWEEN_MS_MAX: i64 = 300;

pub async fn produce(mut session: Session) {
    session.state().changing += 1;
    while !session.state().is_draining {
        let _ = send(&mut session, BatchBuilder::new(Compression::NONE), None).await;
        session.client.pause(BETWEEN_MS_MAX).await;
    }
    session.state().changing -= 1;
}

/// Commits or aborts transactions of one batch, and leaves none open.
pub async fn produce_transactions(mut session: Session) {
    session.state().changing += 1;
    while transact(&mut session).await.is_err() {}
    session.state().changing -= 1;
}

/// Aborts any open transaction, and runs new ones until a request fails or the producers must exit.
async fn transact(session: &mut Session) -> Result<(), ErrorCode> {
    let request = InitProducerIdRequest {
        transactional_id: Some(TRANSACTIONAL_ID),
        transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
        ..Default::default()
    };
    let response = session.call(TRANSACTION_COORDINATOR, &request, |response| response.error_code).await?;
    let (mut producer_id, mut producer_epoch) = (response.producer_id, response.producer_epoch);
    while !session.state().is_draining {
        let batch = BatchBuilder::new(Compression::NONE)
            .producer(ProducerId(producer_id), ProducerEpoch(producer_epoch), 0)
            .transactional();
        send(session, batch, Some(TRANSACTIONAL_ID)).await?;
        session.client.pause(BETWEEN_MS_MAX).await;
        let committed = session.chance(500);
        let request =
            EndTxnRequest { transactional_id: TRANSACTIONAL_ID, producer_id, producer_epoch, committed };
        let response =
            session.call(TRANSACTION_COORDINATOR, &request, |response| response.error_code).await?;
        (producer_id, producer_epoch) = (response.producer_id, response.producer_epoch);
        session.client.pause(BETWEEN_MS_MAX).await;
    }
    Ok(())
}

/// Adds a few records to a batch, and sends it to a random partition.
async fn send(
    session: &mut Session,
    mut batch: BatchBuilder,
    transactional_id: Option<Str>,
) -> Result<(), ErrorCode> {
    for _ in 0..session.pick(&[1, 2, 4, 6]) {
        batch.append(clock::now(), None, Some(&now().to_be_bytes()));
    }
    let partitions: Vec<_> = session.state().partitions(TOPIC).collect();
    let to = session.pick(&partitions);
    let partition_data =
        vec![PartitionProduceData { index: to.index, records: Some(Records::from(batch.build())) }];
    let topic_data =
        vec![TopicProduceData { name: TOPIC.into(), topic_id: session.topic_id(TOPIC), partition_data }];
    let request = ProduceRequest { transactional_id, acks: -1, timeout_ms: 1_000, topic_data };
    session
        .call(to, &request, |response| response.responses[0].partition_responses[0].error_code)
        .await
        .map(drop)
}
