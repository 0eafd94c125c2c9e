//! Notifies the parts of a broker when it starts or stops leading or following a partition.

use std::sync::Arc;

use ottla_coordinator::ImageUpdate;
use ottla_model::{LeaderEpoch, NodeId};

use super::partition::PartitionHandle;

/// This broker's role for one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaRole {
    /// The metadata makes this broker the leader, even if its log is offline.
    Leader(LeaderEpoch),
    /// The replica is online, and this other broker leads.
    Follower(NodeId, LeaderEpoch),
    /// The replica is about to be deleted, or it neither leads nor can follow a leader.
    Lost,
    /// The log's directory has failed, or another log is replacing it. The metadata has not changed.
    Unavailable,
}

/// A part that acts on the leadership of partitions. Its methods may run outside the tokio runtime.
pub trait LeadershipListener: Send + Sync {
    /// Receives a replica's role, which may be the same as before. A leader or follower has already taken that role,
    /// but may not be in the partition table yet. After a log directory move, the replica has a new handle.
    ///
    /// Calls come one at a time, except that any thread may report [`ReplicaRole::Unavailable`].
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, role: ReplicaRole);

    /// Receives each metadata image, after the roles that it changes.
    fn on_image(&self, _: &ImageUpdate<'_>) {}
}

/// The listeners of a broker, in the order in which they are notified.
#[derive(Clone)]
pub struct LeadershipListeners(pub Vec<Arc<dyn LeadershipListener>>);

impl LeadershipListeners {
    pub fn notify_role(&self, partition: &Arc<PartitionHandle>, role: ReplicaRole) {
        self.0.iter().for_each(|listener| Arc::clone(listener).on_role(partition, role));
    }

    pub fn notify_image(&self, update: &ImageUpdate<'_>) {
        self.0.iter().for_each(|listener| listener.on_image(update));
    }
}
