//! Adapts a request to the version that another node supports, back to Apache Kafka 3.3.
//!
//! Nodes build their requests for the newest version. The codec drops the fields that Kafka marks as ignorable; this
//! module handles the others.

use std::fmt::Display;
use std::time::Duration;

use ottla_protocol::api::alter_partition::AlterPartitionRequest;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_rpc::RpcError;
use ottla_runtime::log_limit::LogLimit;

/// Removes the states of log directories that a controller of this version has no record for.
pub fn heartbeat(request: &mut BrokerHeartbeatRequest, version: i16) {
    if version < 2 {
        request.cordoned_log_dirs = None;
    }
    if version < 1 {
        request.offline_log_dirs.clear();
    }
}

/// Lists the ISR without broker epochs before version 3.
pub fn alter_partition(request: &mut AlterPartitionRequest, version: i16) {
    if version < 3 {
        for partition in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.new_isr.extend(partition.new_isr_with_epochs.drain(..).map(|it| it.broker_id));
        }
    }
}

/// Moves the replica's id to its field before version 15.
pub fn fetch(request: &mut FetchRequest, version: i16) {
    if version < 15 {
        request.replica_id = std::mem::take(&mut request.replica_state).replica_id;
    }
}

/// Returns whether a request was not sent because the peer has no version that can express it.
pub fn is_unsendable(error: &RpcError) -> bool {
    matches!(error, RpcError::UnsupportedVersion(_) | RpcError::Encode(_))
}

/// Logs a request that [cannot be sent](is_unsendable), once a minute for each peer and cause. Its caller retries, and
/// would otherwise look like one that gets no response.
pub fn log_if_unsendable(peer: &dyn Display, request: &str, error: &RpcError) {
    static WARNINGS: LogLimit<String> = LogLimit::with_keys_max(Duration::from_secs(60), 100);
    if is_unsendable(error) && WARNINGS.is_due(format!("{peer} {request} {error}")) {
        tracing::warn!(%peer, request, %error, "cannot send a request in a version that the other node supports");
    }
}
