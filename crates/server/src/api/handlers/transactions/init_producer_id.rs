//! InitProducerId (22): versions 0 to 5.
//!
//! Any broker assigns an id to an idempotent producer. A transactional producer gets its id and next epoch from its
//! coordinator, which first aborts an ongoing transaction and returns CONCURRENT_TRANSACTIONS for the client to retry.

use std::sync::Arc;

use ottla_auth::acl::Operation::{IdempotentWrite, Write};
use ottla_auth::acl::ResourceType;
use ottla_coordinator::transaction::{Operation, Producer, Reply};
use ottla_model::ErrorCode;
use ottla_protocol::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::transactions;
use crate::api::mistakes::{self, Object};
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
    let response =
        if let Err(error) = authorize(Access::new(broker, context), request.transactional_id.as_deref()) {
            Err(error)
        } else if (producer_id == -1) != (producer_epoch == -1) {
            Err(ErrorCode::InvalidRequest)
        } else if let Some(id) = &request.transactional_id {
            let expected = (producer_id != -1).then(|| Producer::new(producer_id, producer_epoch));
            broker.transactions.request(id, Operation::InitProducerId { timeout_ms, expected }).await
        } else {
            broker.producer_ids.next().await.map(|id| Reply::Producer(Producer::new(id.0, 0)))
        };
    let (code, producer) = transactions::producer_of(response);
    let error = ErrorCode::from_wire(code);
    if let (ErrorCode::InvalidTransactionTimeout, Some(id)) = (error, &request.transactional_id) {
        let limit_ms = broker.context.config.transactions.timeout_ms_max;
        let details = format_args!("the timeout is {timeout_ms} ms, and must be from 1 to {limit_ms} ms");
        mistakes::report(broker, context, error, Object::TransactionalId(id), details);
    }
    InitProducerIdResponse {
        error_code: transactions::code_for(context, FENCED_VERSION, code),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        ..Default::default()
    }
}

/// Checks WRITE on the transactional id. Without one, IDEMPOTENT_WRITE or the right to write any topic suffices.
fn authorize(access: Access<'_>, transactional_id: Option<&str>) -> Result<(), ErrorCode> {
    match transactional_id {
        Some(id) => access.check(Write, ResourceType::TransactionalId, id),
        None if access.allows_any(Write, ResourceType::Topic) || access.allows_cluster(IdempotentWrite) => {
            Ok(())
        }
        None => Err(ErrorCode::ClusterAuthorizationFailed),
    }
}
