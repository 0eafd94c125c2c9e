//! Replication between brokers: the follower's fetchers, the leader's fetch sessions, throttles and ISR changes.

mod fetcher;
mod fetcher_inbox;
mod fetcher_session;
mod fetchers;
mod isr_changes;
mod quota;
mod sessions;
mod tiered_topics;

use std::sync::Arc;

use ottla_rpc::RpcNetwork;

use super::context::BrokerContext;

pub use fetchers::ReplicaFetchers;
pub use isr_changes::IsrChanges;
pub use quota::{Meter, ReplicationQuotas};
pub use sessions::{ReplicaFetch, ReplicaSessions, SessionPartition};
pub use tiered_topics::TieredTopics;

/// Both sides of replication on one broker.
pub struct Replication {
    /// Fetches the partitions that this broker follows.
    pub fetchers: Arc<ReplicaFetchers>,
    /// The fetch sessions of the followers of partitions that this broker leads.
    pub sessions: Arc<ReplicaSessions>,
    /// The replication throttles of both sides.
    pub quotas: Arc<ReplicationQuotas>,
}

impl Replication {
    /// Must be called inside a runtime. `seed` determines the fetch session ids.
    pub fn new(broker: Arc<BrokerContext>, network: Arc<RpcNetwork>, seed: u64) -> Self {
        let quotas = Arc::<ReplicationQuotas>::default();
        let sessions =
            ReplicaSessions::new(seed).limited_to(broker.config.resources.budgets().fetch_sessions);
        let fetchers = ReplicaFetchers::new(broker, Arc::clone(&quotas), network);
        Self { fetchers, sessions: Arc::new(sessions), quotas }
    }
}
