//! What a partition publishes about its leader and its replicas.

use ottla_model::{LeaderEpoch, NodeId};

/// The replicas of a partition.
#[derive(Clone, Debug, Default)]
pub struct ReplicaSets {
    pub all: Vec<NodeId>,
    pub in_sync: Vec<NodeId>,
}

/// A broker's role and leader epoch for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipState {
    /// -1 if no leader is known.
    pub epoch: LeaderEpoch,
    pub leads: bool,
}

/// The replicas that may serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served {
    ByLeader,
    ByAnyReplica,
}

impl LeadershipState {
    pub(super) const NONE: Self = Self { epoch: LeaderEpoch::NONE, leads: false };

    pub(super) fn pack(self) -> i64 {
        i64::from(self.epoch.0) << 1 | i64::from(self.leads)
    }

    pub(super) fn unpack(packed: i64) -> Self {
        Self { epoch: LeaderEpoch((packed >> 1) as i32), leads: packed & 1 == 1 }
    }
}

/// Formats node ids for the log, as in `1,2,3`.
pub fn id_list<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(NodeId::to_string).collect::<Vec<_>>().join(",")
}
