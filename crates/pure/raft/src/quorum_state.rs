//! The election state that must survive a crash.

use ottla_model::{LeaderEpoch, NodeId};

use crate::ReplicaKey;

/// Content of the `quorum-state` file. Written and synced before anything is done that depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct QuorumState {
    pub epoch: LeaderEpoch,
    pub leader: Option<NodeId>,
    /// The replica that this node voted for in `epoch`. It is kept when that replica becomes the leader, and absent on
    /// the leader itself.
    pub voted: Option<ReplicaKey>,
}
