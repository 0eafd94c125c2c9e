//! InitProducerId (22): versions 0 to 5.
//!
//! Any broker assigns an id to an idempotent producer. A transactional producer gets its id and next epoch from its
//! coordinator, which first aborts an ongoing transaction and returns CONCURRENT_TRANSACTIONS for the client to retry.

use std::sync::Arc;

use ottla_coordinator::transaction::{Operation, Producer, Reply};
use ottla_model::ErrorCode;
use ottla_protocol::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use super::transactions;
use crate::api::context::RequestContext;
use crate::broker::Broker;

/// The first version with PRODUCER_FENCED.
const FENCED_VERSION: i16 = 4;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let InitProducerIdRequest { producer_id, producer_epoch, transaction_timeout_ms: timeout_ms, .. } =
        request;
    let response = if (producer_id == -1) != (producer_epoch == -1) {
        Err(ErrorCode::InvalidRequest)
    } else if let Some(id) = &request.transactional_id {
        let expected = (producer_id != -1).then(|| Producer::new(producer_id, producer_epoch));
        broker.transactions.request(id, Operation::InitProducerId { timeout_ms, expected }).await
    } else {
        broker.producer_ids.next().await.map(|id| Reply::Producer(Producer::new(id.0, 0)))
    };
    let (code, producer) = transactions::producer_of(response);
    InitProducerIdResponse {
        error_code: transactions::code_for(context, FENCED_VERSION, code),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        ..Default::default()
    }
}
