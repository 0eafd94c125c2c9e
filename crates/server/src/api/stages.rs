//! The stages of the request pipeline that surround a handler. `pipeline.rs` describes their order.

use bytes::Bytes;
use ottla_protocol::error_response::RequestTree;
use ottla_protocol::{Decoder, Message};

use super::authorizer::Permission;
use super::context::RequestContext;
use super::listener::ListenerContext;
use super::response::{EncodedResponse, Rejected, Reply};

/// Returns the first of the `required` permissions that the sender lacks.
pub fn authorize(
    listener: &ListenerContext,
    context: &RequestContext,
    required: &[Permission],
) -> Option<Permission> {
    required.iter().copied().find(|permission| !listener.authorizer.allows_all(context, *permission))
}

/// Returns the error response for a request whose sender lacks `missing`.
pub fn deny(
    context: &RequestContext,
    body: Decoder,
    missing: Permission,
) -> Result<EncodedResponse, Rejected> {
    let request = RequestTree::decode(context.api_key, context.api_version, body.rest())?;
    let response = request.error_response(context.correlation_id, missing.resource.denied());
    Ok(respond_with_bytes(context, response.ok_or(Rejected::Unauthorized(context.api_key))?))
}

/// Decodes a request body, and drops the decoder so that only the request's own slices keep the frame alive.
pub fn decode<R: Message>(context: &RequestContext, mut body: Decoder) -> Result<R, Rejected> {
    Ok(R::decode(&mut body, context.api_version)?)
}

/// Runs the stages that follow the handler: throttle, metrics and encode.
pub fn respond<M: Message>(context: &RequestContext, reply: Reply<M>) -> Result<EncodedResponse, Rejected> {
    complete(context);
    EncodedResponse::new(context, reply)
}

/// As [`respond`], for a response that is already encoded, such as the controller's to a forwarded request.
pub fn respond_with_bytes(context: &RequestContext, response: Bytes) -> EncodedResponse {
    complete(context);
    EncodedResponse::from_bytes(response)
}

/// Runs the throttle and metrics stages, which also apply to a request that gets no response.
pub fn complete(context: &RequestContext) {
    throttle(context);
    record_metrics(context);
}

/// The throttle stage. It is empty because client quotas are stored but not enforced.
fn throttle(_: &RequestContext) {}

/// The metrics stage. It is empty because the node exports no metrics.
fn record_metrics(_: &RequestContext) {}
