//! Vote (52), BeginQuorumEpoch (53), EndQuorumEpoch (54), FetchSnapshot (59), AddRaftVoter (80), RemoveRaftVoter (81),
//! UpdateRaftVoter (82), and Fetch (1) of the metadata log: the requests of quorum nodes and quorum tools.
//!
//! `quorum/wire` converts each request, and the quorum thread handles it. See KIP-595, KIP-630, KIP-853 and KIP-996.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_model::ErrorCode;

use crate::api::context::RequestContext;
use crate::quorum::wire::serve::QuorumRequest;
use crate::roles::Node;

pub async fn handle<R: QuorumRequest>(node: &Node, context: &RequestContext, request: R) -> R::Response {
    let read = request.read();
    let is_other_cluster = request.cluster_id().is_some_and(|id| id != node.cluster_id());
    if is_other_cluster {
        warn_of_other_cluster(context, request.cluster_id());
    }
    // The request may wait for a long time. Drop it so that it does not retain the receive buffer.
    drop(request);
    match read {
        _ if is_other_cluster => R::error_response(ErrorCode::InconsistentClusterId),
        None => R::error_response(ErrorCode::InvalidRequest),
        Some(request) => match node.controller().call_quorum(request).await {
            Ok(reply) => R::response(reply, &context.listener, context.api_version),
            Err(_) => R::error_response(ErrorCode::BrokerNotAvailable),
        },
    }
}

/// Logs a request from another cluster. The warning is rate-limited, because such nodes retry many times per second.
fn warn_of_other_cluster(context: &RequestContext, cluster: Option<&str>) {
    static LAST: AtomicI64 = AtomicI64::new(0);
    const INTERVAL_MS: i64 = 60_000;
    let (now, last) = (ottla_runtime::clock::steady().0, LAST.load(Ordering::Relaxed));
    if now - last >= INTERVAL_MS
        && LAST.compare_exchange(last, now, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    {
        tracing::warn!(peer = %context.peer, cluster, "rejected a quorum request with a different cluster id");
    }
}
