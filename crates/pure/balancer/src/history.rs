//! What the planner cannot see in one snapshot.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{NodeId, Uuid};

use crate::plan::Goal;
use crate::snapshot::PartitionId;

/// What the loop has learned over time. A command that sees one snapshot passes `History::default()`.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The brokers that have been fenced for `balancer.dead.broker.timeout.ms`.
    pub dead: BTreeSet<NodeId>,
    /// The bytes per second that each partition appends. A missing partition is idle.
    pub bytes_in: BTreeMap<PartitionId, u64>,
    /// The partitions that moved within the last hour.
    pub resting: BTreeSet<PartitionId>,
    /// The partitions that must not move now.
    pub(crate) held: BTreeSet<PartitionId>,
    /// The targets of reassignments that were requested and that the snapshot does not show yet.
    pub(crate) expected: BTreeMap<PartitionId, Vec<NodeId>>,
    /// The bytes of replicas that have just left a broker's directory, and whose files may still exist.
    pub(crate) freed: BTreeMap<(NodeId, usize), u64>,
    pub(crate) pursuit: Pursuit,
}

/// The goals that have started, and that continue until half of the tolerance is reached.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pursuit {
    /// Each with its topic, or with the zero id.
    pub started: BTreeSet<(Cause, Uuid)>,
    /// The goals that were violated at the start, whether or not they have needed a step of their own.
    pub violated: BTreeSet<Cause>,
    /// The brokers that were new and are still being filled.
    pub filling: BTreeSet<NodeId>,
}

/// The part of a goal that a step serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Evacuation,
    DiskLimit,
    Racks,
    LeaderCount,
    LeaderBytes,
    TopicCount,
    ReplicaCount,
    DiskUse,
    BytesIn,
}

impl Cause {
    pub fn goal(self) -> Goal {
        match self {
            Self::Evacuation => Goal::Evacuation,
            Self::DiskLimit => Goal::DiskLimit,
            Self::Racks => Goal::Racks,
            Self::LeaderCount | Self::LeaderBytes => Goal::Leaders,
            Self::TopicCount | Self::ReplicaCount => Goal::Replicas,
            Self::DiskUse => Goal::DiskUse,
            Self::BytesIn => Goal::BytesIn,
        }
    }
}
