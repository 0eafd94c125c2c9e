//! The stages of the request pipeline that surround a handler. `pipeline.rs` describes their order.

use ottla_auth::acl::Operation;
use ottla_model::ErrorCode;
use ottla_protocol::{DecodeError, DecodeErrorKind, Decoder, Message};

use super::access::{Access, Acl};
use super::context::RequestContext;
use super::implied;
use super::limits::{INLINE_ENTRIES_MAX, Limits, Placement};
use super::listener::ListenerContext;
use super::response::{EncodedResponse, Rejected, Reply, Unhandled};

/// Checks the part of `acl` that applies to the whole request.
///
/// Errors: CLUSTER_AUTHORIZATION_FAILED, or NOT_CONTROLLER on a controller that has not loaded the ACLs yet.
pub fn authorize(listener: &ListenerContext, context: &RequestContext, acl: Acl) -> Result<(), ErrorCode> {
    let access = Access::new(listener.node.broker(), context);
    match acl {
        Acl::Open => Ok(()),
        _ if !access.is_decidable() => {
            if acl == Acl::Cluster(Operation::ClusterAction) {
                access.warn_of_denied_node();
            }
            Err(ErrorCode::NotController)
        }
        Acl::Cluster(operation) if !access.allows_cluster(operation) => {
            Err(ErrorCode::ClusterAuthorizationFailed)
        }
        Acl::Cluster(_) | Acl::Filtered | Acl::Owner => Ok(()),
    }
}

/// Limits the entries of `body` to those that a network thread may handle.
pub fn limit_inline(mut body: Decoder, limits: &Limits) -> Decoder {
    body.limit_entries(limits.entries_max.min(INLINE_ENTRIES_MAX));
    body
}

/// Decodes a request body, and drops the decoder so that only the request's own slices keep the frame alive.
///
/// On a network thread, a request that exceeds [`limit_inline`] or reads a large fetch session is handed back.
pub fn decode<R: Message>(
    listener: &ListenerContext,
    context: &RequestContext,
    mut body: Decoder,
    placement: Placement,
) -> Result<R, Unhandled> {
    let start = body.position();
    let decoded = R::decode(&mut body, context.api_version);
    let is_large = |decoded: &Result<R, _>| match decoded {
        Ok(request) => implied::session_entries(listener, request) > 0,
        Err(error) => DecodeError::kind(error) == DecodeErrorKind::TooManyElements,
    };
    if placement == Placement::Inline && is_large(&decoded) {
        body.rewind(start);
        return Err(Unhandled::Large(body));
    }
    Ok(decoded.map_err(Rejected::from)?)
}

/// Runs the stage that follows the handler: encode.
pub fn respond<M: Message>(context: &RequestContext, reply: Reply<M>) -> Result<EncodedResponse, Rejected> {
    EncodedResponse::new(context, reply)
}
