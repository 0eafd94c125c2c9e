//! The operations on a share group, and their results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_model::{Monotonic, Uuid};
use ottla_protocol::api::share_group_describe::DescribedGroup;
use ottla_protocol::api::share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

/// Start offsets by topic id and partition index. An offset of -1 lets `share.auto.offset.reset` decide.
pub type StartOffsets = BTreeMap<Uuid, BTreeMap<i32, i64>>;

/// An operation on one share group.
#[derive(Debug)]
pub enum ShareOperation {
    /// The caller has passed it to [`validate_share_heartbeat`](crate::group::validate_share_heartbeat).
    Heartbeat(ShareGroupHeartbeatRequest),
    /// The image supplies the topic names, because a coordinator that is still loading has none.
    Describe(Arc<MetadataImage>),
    /// Returns the partitions whose state is initialized.
    ListPartitions,
    /// Begins to reset existing partitions of an empty group, and creates the group if necessary.
    AlterOffsets(StartOffsets),
    /// Begins to delete the state of an empty group: for these topics, or for all of them.
    DeleteOffsets(Option<BTreeSet<Uuid>>),
    /// Ends a change, which has succeeded for all partitions of the topics that have not `failed`.
    Complete { change: StateChange, failed: BTreeSet<Uuid> },
}

/// The result of a successful [`ShareOperation`].
#[derive(Clone, PartialEq, Debug)]
pub enum ShareReply {
    /// The response need not wait for the change.
    Heartbeat(ShareGroupHeartbeatResponse, Option<StateChange>),
    Described(DescribedGroup),
    Partitions(BTreeMap<Uuid, BTreeSet<i32>>),
    /// The result of AlterOffsets and DeleteOffsets. It omits topics that are deleted or have nothing to delete.
    Change(Option<StateChange>),
    Completed,
}

/// A change of share-partitions that the caller must perform in the share coordinator, and then return in a
/// [`ShareOperation::Complete`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateChange {
    pub kind: StateChangeKind,
    /// Never empty. A deletion ignores the offsets.
    pub topics: StartOffsets,
    /// The time from which the change is considered lost, and another one may begin.
    pub(crate) expires: Monotonic,
}

/// The request that a [`StateChange`] needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StateChangeKind {
    Initialize { state_epoch: i32 },
    Delete,
}
