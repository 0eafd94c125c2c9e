//! Replication state of a partition: the leader's view of its followers, and a follower's view of its leader.
//!
//! This crate owns the rules: which replicas are in the ISR, how far records are committed, where a follower must
//! truncate, and which requests wait for which offset. It knows nothing of logs, the protocol, sockets or clocks: the
//! caller passes offsets and times, and performs the returned actions.
//!
//! Invariants: while an ISR change is pending, the high watermark holds for both the old and the new ISR; a leader's
//! high watermark never passes its log end offset, and decreases only when a mirror truncates the log; only a
//! registration from the metadata log makes a replica leader or follower.
//!
//! In reading order: [`Registration`], [`Leader`], [`Purgatory`], [`FollowerState`]. Remote replication adds
//! [`Releases`] and [`Extent`], and [`repair`] chooses the sources for a damaged range.

mod absence;
mod extent;
mod follower;
mod leader;
mod purgatory;
mod releases;
pub mod repair;

use ottla_model::{LeaderEpoch, NodeId, Offset, PartitionEpoch};

pub use absence::{Absence, CompactedResponse, REPEATED_COPIES_MAX};
pub use extent::{Extent, ObjectName, ObjectRead};
pub use follower::{EpochEnd, FetchOutcome, FollowerState, Phase, Step, truncation_offset};
pub use leader::{
    AlterIsr, AlterOutcome, FetchRejected, FollowerFetch, FollowerProgress, Leader, LeaderActions,
    LeaderConfig,
};
pub use purgatory::Purgatory;
pub use releases::{DirectCause, Offer, Releases, Route};

/// The part of a partition's metadata that replication uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    /// [`NodeId::NONE`] if the partition has no leader.
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
}

/// The offsets of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOffsets {
    pub start: Offset,
    pub high_watermark: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// Everything below is on the disk.
    pub synced: Offset,
}
