//! EndTxn (26): versions 0 to 5. Responds once the decision is committed; the markers follow.
//!
//! Version 5 belongs to version 2 of the transaction protocol (KIP-890). It raises the epoch, and returns the producer
//! id and epoch for the next transaction.

use std::sync::Arc;

use ottla_auth::acl::Operation::Write;
use ottla_coordinator::TransactionResult;
use ottla_coordinator::transaction::{Operation, Producer, Protocol};
use ottla_protocol::api::end_txn::{EndTxnRequest, EndTxnResponse};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::transactions;
use crate::broker::Broker;

/// The first version with PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;
/// The first version of [`Protocol::V2`].
const V2_VERSION: i16 = 5;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let operation = Operation::EndTxn {
        producer: Producer::new(request.producer_id, request.producer_epoch),
        result: if request.committed { TransactionResult::Commit } else { TransactionResult::Abort },
        protocol: if context.api_version >= V2_VERSION { Protocol::V2 } else { Protocol::Original },
    };
    let response =
        transactions::request_if_allowed(broker, context, Write, &request.transactional_id, operation).await;
    let (code, next) = transactions::producer_of(response);
    EndTxnResponse {
        error_code: transactions::code_for(context, FENCED_VERSION, code),
        producer_id: next.id.0,
        producer_epoch: next.epoch.0,
        ..Default::default()
    }
}
