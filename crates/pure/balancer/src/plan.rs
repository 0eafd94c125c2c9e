//! The planner's result: moves, loads and violations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_model::{NodeId, TopicPartition, Uuid};

use crate::snapshot::PartitionId;

/// How full goal 1 makes a directory if a replica has no place within `balancer.disk.max.percent`.
pub(crate) const EVACUATION_DISK_PERCENT_MAX: u32 = 95;

/// A goal of the planner. A move improves one goal, and takes no earlier one out of its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// No replica is on a retiring or dead broker.
    Evacuation,
    /// No log directory is above `balancer.disk.max.percent`.
    DiskLimit,
    /// A partition's replicas are in as many racks as possible.
    Racks,
    /// Preferred leaders are even, by count and then by bytes in.
    Leaders,
    /// Replica counts are even, for each topic and in total.
    Replicas,
    /// Disk use is even, as a share of capacity.
    DiskUse,
    /// Bytes in are even.
    BytesIn,
}

impl Goal {
    /// All goals, in order.
    pub const ALL: [Self; 7] = [
        Self::Evacuation,
        Self::DiskLimit,
        Self::Racks,
        Self::Leaders,
        Self::Replicas,
        Self::DiskUse,
        Self::BytesIn,
    ];

    /// Returns the name in metrics and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Evacuation => "evacuation",
            Self::DiskLimit => "disk_limit",
            Self::Racks => "racks",
            Self::Leaders => "leaders",
            Self::Replicas => "replicas",
            Self::DiskUse => "disk_use",
            Self::BytesIn => "bytes_in",
        }
    }
}

/// For every goal, how many things are out of its bounds: replicas for the first, log directories for the second,
/// partitions for the third, and brokers for the others.
pub type Violations = BTreeMap<Goal, usize>;

/// All moves from the state that the moves in progress will produce to the balanced state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The load of each broker, by ascending id.
    pub brokers: Vec<BrokerLoad>,
    /// The moves, the most urgent first. A partition has at most one reassignment.
    pub moves: Vec<Move>,
    /// The violations before the moves.
    pub violations: Violations,
    /// The violations that no move can remove.
    pub violations_after: Violations,
    /// Why goals 3 to 7 are suspended, if they are.
    pub suspended: Option<String>,
    /// Why goals 1 and 2 cannot be reached, in sentences that name the topics and directories.
    pub obstacles: Vec<String>,
    /// What goal 1 costs: the partitions that end in fewer racks.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Returns the bytes that all moves copy.
    pub fn bytes(&self) -> u64 {
        self.moves.iter().map(|it| it.bytes).sum()
    }
}

/// A reassignment of one partition, or a move of one replica between the directories of its broker.
#[derive(Clone, Debug, PartialEq)]
pub struct Move {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: TopicPartition,
    /// The replicas now.
    pub replicas: Vec<NodeId>,
    /// The replicas afterwards; as many as now. They equal `replicas` in a move between directories.
    pub target: Vec<NodeId>,
    /// The move between directories, if this is one.
    pub dir: Option<DirMove>,
    /// The directory for each new replica on a broker that has several.
    pub target_dirs: Vec<(NodeId, String)>,
    /// The local bytes to copy; 0 if the replicas are only reordered.
    pub bytes: u64,
    /// The earliest goal that the move serves.
    pub goal: Goal,
    /// Why, in words.
    pub reason: String,
}

impl Move {
    /// Returns the partition by topic id.
    pub fn id(&self) -> PartitionId {
        (self.topic_id, self.partition.partition)
    }

    /// Returns the brokers that gain a replica.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> {
        self.target.iter().copied().filter(|id| !self.replicas.contains(id))
    }

    /// Returns the brokers that lose a replica.
    pub fn removing(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|id| !self.target.contains(id))
    }

    /// Returns whether a broker gains a replica.
    pub fn copies(&self) -> bool {
        self.adding().next().is_some()
    }
}

/// A move between two log directories of a broker.
#[derive(Clone, Debug, PartialEq)]
pub struct DirMove {
    /// The broker.
    pub broker: NodeId,
    /// The path of the directory that has the replica.
    pub from: String,
    /// The path of the directory that receives it.
    pub to: String,
}

/// A broker before and after a plan.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerLoad {
    /// The broker.
    pub id: NodeId,
    /// Its rack.
    pub rack: Option<String>,
    /// The size of its online log directories.
    pub capacity_bytes: Option<u64>,
    /// Its load once the moves in progress have finished.
    pub before: Load,
    /// Its load after the plan.
    pub after: Load,
}

/// What a broker carries.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// Its replicas.
    pub replicas: usize,
    /// The partitions whose preferred leader it is.
    pub leaders: usize,
    /// The local bytes of its replicas.
    pub bytes: u64,
    /// The bytes per second that its replicas append; 0 without a history of offsets.
    pub bytes_in_per_second: u64,
}

/// The replicas of retiring brokers that have no other place.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}", .reasons.join("; "))]
pub struct Misfit {
    /// Their topics.
    pub topics: BTreeSet<Arc<str>>,
    /// One sentence for each cause, which names its first topics.
    pub reasons: Vec<String>,
    /// The brokers that stay, but take no replicas now: they are down, cordoned or in maintenance.
    pub unavailable: BTreeSet<NodeId>,
}
