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

#[cfg(test)]
mod tests {
    use ottla_model::Uuid;
    use ottla_protocol::Message;
    use ottla_protocol::api::alter_partition::{
        AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData, BrokerState,
    };
    use ottla_protocol::api::fetch::ReplicaState;

    use super::*;

    fn received<R: Message>(request: &R, adapt: fn(&mut R, i16), version: i16) -> R {
        let mut request = request.clone();
        adapt(&mut request, version);
        R::decode_all(request.encode_to_bytes(version).unwrap(), version).unwrap()
    }

    #[test]
    fn heartbeat_keeps_the_directories_that_its_version_has() {
        let (offline_log_dirs, cordoned_log_dirs) = (vec![Uuid::ONE], Some(Vec::new()));
        let request = BrokerHeartbeatRequest { offline_log_dirs, cordoned_log_dirs, ..Default::default() };
        let kept = [0, 1, 2]
            .map(|version| received(&request, heartbeat, version))
            .map(|it| (it.offline_log_dirs.len(), it.cordoned_log_dirs.is_some()));
        assert_eq!(kept, [(0, false), (1, false), (1, true)]);
    }

    #[test]
    fn isr_and_replica_id_arrive_in_every_version() {
        let new_isr_with_epochs = [2, 1].map(|broker_id| BrokerState { broker_id, broker_epoch: 9 }).into();
        let partitions =
            vec![AlterPartitionRequestPartitionData { new_isr_with_epochs, ..Default::default() }];
        let topics = vec![AlterPartitionRequestTopicData { topic_id: Uuid::ONE, partitions }];
        let request = AlterPartitionRequest { topics, ..Default::default() };
        assert_eq!(received(&request, alter_partition, 2).topics[0].partitions[0].new_isr, [2, 1]);
        assert_eq!(received(&request, alter_partition, 3), request);

        let replica_state = ReplicaState { replica_id: 2, replica_epoch: 9 };
        let request = FetchRequest { replica_state, ..Default::default() };
        assert_eq!(received(&request, fetch, 14).replica_id, 2);
        assert_eq!(received(&request, fetch, 15), request);
    }
}
