//! The parts that the APIs of the transaction coordinator share.

use ottla_auth::acl::{self, ResourceType};
use ottla_coordinator::transaction::{Operation, Producer, Reply, Response};
use ottla_model::ErrorCode;
use ottla_protocol::Str;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::broker::Broker;

/// Passes an operation to the coordinator of a transactional id, if the sender has the right `needed` on the id.
pub async fn request_if_allowed(
    broker: &Broker,
    context: &RequestContext,
    needed: acl::Operation,
    transactional_id: &Str,
    operation: Operation,
) -> Response {
    Access::new(broker, context).check(needed, ResourceType::TransactionalId, transactional_id)?;
    broker.transactions.request(transactional_id, operation).await
}

/// Returns the code for a client. Before version `fenced_version` of its API, it does not know PRODUCER_FENCED.
pub fn code_for(context: &RequestContext, fenced_version: i16, code: i16) -> i16 {
    if code == ErrorCode::ProducerFenced.code() && context.api_version < fenced_version {
        return ErrorCode::InvalidProducerEpoch.code();
    }
    code
}

/// Returns the error code and the producer of a response to InitProducerId or EndTxn. An error has producer -1.
pub fn producer_of(response: Response) -> (i16, Producer) {
    match response {
        Ok(Reply::Producer(producer)) => (0, producer),
        Ok(other) => unreachable!("coordinator response does not match the request: {other:?}"),
        Err(error) => (error.code(), Producer::new(-1, -1)),
    }
}
