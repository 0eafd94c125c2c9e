//! InitProducerId (22): versions 0 to 5. Assigns ids to idempotent producers.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use crate::api::context::RequestContext;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let failed = |code: ErrorCode| InitProducerIdResponse {
        error_code: code.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    if (request.producer_id == -1) != (request.producer_epoch == -1) {
        return failed(ErrorCode::InvalidRequest);
    }
    match &request.transactional_id {
        Some(id) if id.is_empty() => return failed(ErrorCode::InvalidRequest),
        // There is no transaction coordinator yet, so return an error that clients do not retry.
        Some(_) => return failed(ErrorCode::UnsupportedVersion),
        None => {}
    }
    match broker
        .producer_ids
        .next(&broker.context.controller, broker.context.node_id, broker.context.epoch())
        .await
    {
        Ok(id) => InitProducerIdResponse { producer_id: id.0, producer_epoch: 0, ..Default::default() },
        Err(code) => failed(code),
    }
}
