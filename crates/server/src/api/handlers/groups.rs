//! What the group APIs have in common: finding the coordinator and telling it who asks.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use ottla_coordinator::ClientContext;
use ottla_coordinator::group::{Request, Response};
use ottla_model::ErrorCode;
use ottla_protocol::Str;

use crate::api::context::RequestContext;
use crate::broker::Broker;

/// How many groups one request has worked on at once.
const AT_ONCE_MAX: usize = 64;

pub fn client_context(context: &RequestContext) -> ClientContext {
    ClientContext {
        version: context.api_version,
        client_id: context.client_id.clone().unwrap_or_default(),
        client_host: Str::from(context.client_host()),
    }
}

/// Asks the coordinator of one group. Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS.
pub async fn request(
    broker: &Arc<Broker>,
    context: &RequestContext,
    group_id: &str,
    request: Request,
) -> Result<Response, ErrorCode> {
    broker.groups.request(group_id, client_context(context), request).await
}

/// Waits for several of these at the same time, as each may wait for replicas. All outputs, in order.
pub async fn all<F: Future>(mut futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut outputs = Vec::new();
    loop {
        let mut some: Vec<_> =
            futures.by_ref().take(AT_ONCE_MAX).map(|future| (Box::pin(future), None)).collect();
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

/// Takes the answer of the kind that was asked for.
macro_rules! expect_response {
    ($outcome:expr, $kind:ident, $error:ident => $failure:expr) => {
        match $outcome {
            Ok(ottla_coordinator::group::Response::$kind(response)) => response,
            Ok(other) => unreachable!("a coordinator answers what it was asked, not with {other:?}"),
            Err($error) => $failure,
        }
    };
}
pub(super) use expect_response;
