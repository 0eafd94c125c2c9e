//! Vote (52), BeginQuorumEpoch (53), EndQuorumEpoch (54), FetchSnapshot (59), AddRaftVoter (80), RemoveRaftVoter (81),
//! UpdateRaftVoter (82), and Fetch (1) of the metadata log: what the quorum's nodes and its tools ask.
//!
//! All take the same way: mapped in `quorum/wire`, answered by the quorum's thread. KIP-595, KIP-630, KIP-853, KIP-996.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_model::ErrorCode;

use crate::api::context::RequestContext;
use crate::quorum::wire::serve::QuorumRequest;
use crate::roles::Node;

pub async fn handle<R: QuorumRequest>(node: &Node, context: &RequestContext, request: R) -> R::Response {
    let read = request.read();
    let is_stranger = request.cluster_id().is_some_and(|id| id != node.cluster_id());
    if is_stranger {
        warn_of_stranger(context, request.cluster_id());
    }
    // It may wait for long, and would hold on to the buffer that it came in.
    drop(request);
    match read {
        _ if is_stranger => R::error_response(ErrorCode::InconsistentClusterId),
        None => R::error_response(ErrorCode::InvalidRequest),
        Some(request) => match node.controller().call_quorum(request).await {
            Ok(reply) => R::response(reply, &context.listener, context.api_version),
            Err(_) => R::error_response(ErrorCode::BrokerNotAvailable),
        },
    }
}

/// Now and then: strangers try again many times a second.
fn warn_of_stranger(context: &RequestContext, cluster: Option<&str>) {
    static LAST: AtomicI64 = AtomicI64::new(0);
    const INTERVAL_MS: i64 = 60_000;
    let (now, last) = (ottla_runtime::clock::now().0, LAST.load(Ordering::Relaxed));
    if now - last >= INTERVAL_MS
        && LAST.compare_exchange(last, now, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    {
        tracing::warn!(peer = %context.peer, cluster, "a node of another cluster was refused");
    }
}
