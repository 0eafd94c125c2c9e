//! Logs why a follower keeps retrying a partition. A few retries accompany every leader change, and are not reported.

use std::time::Duration;

use ottla_model::{ErrorCode, LeaderEpoch, NodeId};
use ottla_runtime::log_limit::LogLimit;
use tracing::{debug, warn};

use crate::broker::replication::fetcher_inbox::PartitionKey;
use crate::broker::replication::fetcher_session::Followed;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The most partitions of one fetcher that get a warning in an interval.
const WARNINGS_MAX: usize = 20;

/// Why a fetch has brought no progress.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum Retry {
    #[error("the leader returned {0}")]
    Rejected(ErrorCode),
    #[error("the leader returned {0} for its offsets")]
    NoOffsets(ErrorCode),
    #[error(
        "the leader returned {code} for an offset within its log: it does not know leader epoch {0}, in which this log ends",
        code = ErrorCode::OffsetOutOfRange
    )]
    UnknownEpoch(LeaderEpoch),
    #[error("the leader's next batch has a higher leader epoch than the metadata")]
    LaterBatch,
    #[error("the start of the replica after the tiered records is not known yet")]
    AwaitsTier,
}

/// The warnings of one fetcher.
pub struct RetryLog {
    leader: NodeId,
    limit: LogLimit<PartitionKey>,
}

impl RetryLog {
    pub fn new(leader: NodeId) -> Self {
        Self { leader, limit: LogLimit::with_keys_max(WARNING_INTERVAL, WARNINGS_MAX) }
    }

    /// Logs a failure that the partition's state has counted.
    pub fn report(&self, Followed { handle, state, .. }: &Followed, cause: Retry) {
        let (partition, leader) = (&handle.name, self.leader.0);
        if state.is_stuck() && self.limit.is_due((handle.topic_id, partition.partition)) {
            let (offset, epoch) = (state.offset(), state.leader_epoch().0);
            warn!(%partition, leader, epoch, %offset, %cause, "the follower makes no progress: retrying");
        } else {
            debug!(%partition, leader, %cause, "fetch failed for the partition: retrying");
        }
    }
}
