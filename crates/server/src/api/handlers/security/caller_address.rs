//! CallerAddress (20006, private): version 0. A node's hosted service presents the address of its caller.
//!
//! The connection's later requests are authorized, audited and forwarded with that address. Its principal does not
//! change. The request needs no ACL, because only a node can create its proof.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::api::caller_address::{CallerAddressRequest, CallerAddressResponse};

use crate::api::context::RequestContext;
use crate::api::envelope::address_of;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: CallerAddressRequest,
) -> CallerAddressResponse {
    let error = accept(broker, context, &request).await.err().unwrap_or(ErrorCode::None);
    CallerAddressResponse { error_code: error.code(), ..Default::default() }
}

async fn accept(
    broker: &Broker,
    context: &RequestContext,
    request: &CallerAddressRequest,
) -> Result<(), ErrorCode> {
    let address = address_of(&request.address).ok_or(ErrorCode::InvalidRequest)?;
    broker.caller_proofs.verify(request).await?;
    if !request.validate_only {
        context.meter.as_ref().ok_or(ErrorCode::InvalidRequest)?.set_caller(address);
    }
    Ok(())
}
