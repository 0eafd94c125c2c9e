//! The cluster's recent events.

use ottla_auth::acl::Operation;
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::api::diagnose::ClusterEvent;

use crate::api::access::Access;
use crate::controller::Event;
use crate::roles::Node;

/// Errors: KAFKA_STORAGE_ERROR if the metadata log cannot be read, BROKER_NOT_AVAILABLE if the node is stopping.
pub async fn since(node: &Node, access: Access<'_>, since: Millis) -> Result<Vec<ClusterEvent>, ErrorCode> {
    let mut events = node.events().lock().await;
    let log = node.controller().retained_log().await.map_err(|_| ErrorCode::BrokerNotAvailable)?;
    if let Err(error) = events.catch_up(&log, &node.metadata().image()) {
        tracing::warn!(%error, "cannot read the cluster's events from the metadata log");
        return Err(ErrorCode::KafkaStorageError);
    }
    let is_shown = |event: &&Event| {
        event.time_ms >= since.0
            && event.topic.as_ref().is_none_or(|topic| access.allows_topic(Operation::Describe, topic))
            && event.group.as_ref().is_none_or(|group| access.allows_group(Operation::Describe, group))
    };
    let shown = events.events().filter(is_shown).map(|event| ClusterEvent {
        time_ms: event.time_ms,
        kind: Str::from_static(event.kind),
        broker_id: event.broker.unwrap_or(-1),
        topic: event.topic.clone(),
        message: Str::from(&event.message),
    });
    Ok(shown.collect())
}
