//! The parts that the group APIs share: routing a request to its coordinator, along with the client's identity.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::ClientContext;
use ottla_coordinator::group::{GroupError, Request, Response};
use ottla_metadata::features::SHARE_VERSION;
use ottla_model::ErrorCode;
use ottla_protocol::Str;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::broker::Broker;

/// The maximum number of groups that one request processes concurrently.
const CONCURRENT_MAX: usize = 64;

pub fn client_context(context: &RequestContext) -> ClientContext {
    ClientContext {
        version: context.api_version,
        client_id: context.client_id.clone().unwrap_or_default(),
        client_host: Str::from(context.client_host()),
    }
}

/// Returns whether `group.coordinator.rebalance.protocols` lists `protocol` and the cluster has enabled its `feature`.
pub fn is_enabled(broker: &Broker, protocol: &str, feature: &str) -> bool {
    broker.context.config.groups.protocols.iter().any(|enabled| enabled == protocol)
        && broker.image().features.level(feature) > 0
}

/// Sends a request to the coordinator of one group. Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS.
pub async fn request(
    broker: &Arc<Broker>,
    context: &RequestContext,
    group_id: &str,
    request: Request,
) -> Result<Response, ErrorCode> {
    broker.groups.request(group_id, client_context(context), request).await
}

/// As [`request`], if the sender may perform `operation` on the group. Errors: also GROUP_AUTHORIZATION_FAILED.
pub async fn request_if_allowed(
    broker: &Arc<Broker>,
    context: &RequestContext,
    operation: Operation,
    group_id: &str,
    request: Request,
) -> Result<Response, ErrorCode> {
    Access::new(broker, context).check(operation, ResourceType::Group, group_id)?;
    self::request(broker, context, group_id, request).await
}

/// Checks that the cluster has enabled share groups, and that the sender may perform `operation` on the group.
///
/// Errors: UNSUPPORTED_VERSION, GROUP_AUTHORIZATION_FAILED.
pub fn check_share_group(
    broker: &Broker,
    context: &RequestContext,
    operation: Operation,
    group_id: &str,
) -> Result<(), ErrorCode> {
    if broker.image().features.level(SHARE_VERSION) == 0 {
        return Err(ErrorCode::UnsupportedVersion);
    }
    Access::new(broker, context).check(operation, ResourceType::Group, group_id)
}

/// Returns the error code and message of a response in which every error has a message.
pub fn error_fields(error: Option<&GroupError>) -> (i16, Option<Str>) {
    error.map_or((0, None), |error| (error.code.code(), Some(error.message_or_default())))
}

/// Runs coordinator requests concurrently, because each may wait for replication. Returns their outputs in order.
pub async fn all<F: Future>(mut futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut outputs = Vec::new();
    loop {
        let mut some: Vec<_> =
            futures.by_ref().take(CONCURRENT_MAX).map(|future| (Box::pin(future), None)).collect();
        if some.is_empty() {
            return outputs;
        }
        poll_fn(|cx| {
            for (future, output) in some.iter_mut().filter(|(_, output)| output.is_none()) {
                if let Poll::Ready(ready) = future.as_mut().poll(cx) {
                    *output = Some(ready);
                }
            }
            if some.iter().all(|(_, output)| output.is_some()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        outputs.extend(some.into_iter().filter_map(|(_, output)| output));
    }
}

/// Unwraps the response variant that matches the request, or evaluates `$failure` with the error code.
macro_rules! expect_response {
    ($outcome:expr, $kind:ident, $error:ident => $failure:expr) => {
        match $outcome {
            Ok(ottla_coordinator::group::Response::$kind(response)) => response,
            Ok(other) => unreachable!("coordinator response does not match the request: {other:?}"),
            Err($error) => $failure,
        }
    };
}
pub(crate) use expect_response;
