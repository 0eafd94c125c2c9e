//! Replication between brokers: the follower's fetchers, throttles and ISR changes.
//!
//! An append wakes the waiting fetch of each follower, whose fetcher writes the leader's bytes. The next fetch reports
//! the follower's position; `ottla-replication` then advances the high watermark, and pending acks complete. ISR
//! changes go to the controller in AlterPartition requests, and take effect with the metadata image.
//!
//! A follower that gets OFFSET_MOVED_TO_TIERED_STORAGE restarts its log after a remote segment, with that segment's
//! epochs and producers. Partitions with remote replication have a separate fetcher.

mod fetcher;
pub(crate) mod fetcher_count;
mod fetcher_inbox;
mod fetcher_session;
mod fetchers;
pub(crate) mod isr_changes;
pub(crate) mod quota;
mod tiered_topics;

use std::sync::Arc;

use ottla_rpc::RpcNetwork;

use super::context::BrokerContext;
use super::remote_replication::{RemoteReplication, RouteCounters};
use super::tiering::Tiering;

pub use fetchers::ReplicaFetchers;
pub use isr_changes::IsrChanges;
pub use quota::{Meter, ReplicationQuotas};
pub use tiered_topics::TieredTopics;

/// Both sides of replication on one broker.
pub struct Replication {
    /// Fetches the partitions that this broker follows.
    pub fetchers: Arc<ReplicaFetchers>,
    /// The replication throttles of both sides.
    pub quotas: Arc<ReplicationQuotas>,
    /// The bytes that were sent for topics with remote replication.
    pub routes: RouteCounters,
}

impl Replication {
    /// Must be called inside a runtime.
    pub fn new(
        broker: Arc<BrokerContext>,
        network: Arc<RpcNetwork>,
        tiering: Option<Arc<Tiering>>,
        remote: Option<Arc<RemoteReplication>>,
    ) -> Self {
        let quotas = Arc::<ReplicationQuotas>::default();
        let fetchers = ReplicaFetchers::new(broker, Arc::clone(&quotas), network, tiering, remote);
        Self { fetchers, quotas, routes: RouteCounters::default() }
    }
}
