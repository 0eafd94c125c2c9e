//! Delivers the request with which a member leaves its group, in any group protocol.
//!
//! No membership repeats that request. If it is lost, the next rebalance waits for the member's session timeout.

use std::time::Duration;

use ottla_model::{ErrorCode, NodeId};

use crate::client::{Client, CoordinatorKey};
use crate::error::Result;

/// How often a coordinator that does not respond is looked up again. Its host may have vanished.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(400);

/// Calls `send` with the group's current coordinator until it succeeds, fails for good, or `timeout` expires.
pub(super) async fn deliver<T, F: Future<Output = Result<T>>>(
    client: &Client,
    key: &CoordinatorKey,
    timeout: Duration,
    send: impl Fn(NodeId) -> F,
) -> Result<T> {
    let attempt = |_| async {
        let node = client.coordinator(key).await?;
        let result = tokio::select! {
            biased;
            result = send(node) => result,
            () = moved_from(client, key, node) => Err(ErrorCode::NotCoordinator.into()),
        };
        result.inspect_err(|_| client.forget_coordinator(key, node))
    };
    client.retry(timeout, "leaving the group", attempt).await
}

/// Waits until a broker names another coordinator than `node`.
async fn moved_from(client: &Client, key: &CoordinatorKey, node: NodeId) {
    loop {
        tokio::time::sleep(LOOKUP_INTERVAL).await;
        let found = tokio::time::timeout(LOOKUP_INTERVAL, client.find_coordinator(key)).await;
        if matches!(found, Ok(Ok(other)) if other != node) {
            return;
        }
    }
}
