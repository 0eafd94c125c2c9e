//! Share groups (KIP-932): members that consume the same partitions, and acknowledge single records.
//!
//! Partitions are not owned, so a member moves to its target assignment at once. The group's progress is stored in the
//! share coordinator. The group only records which share-partitions exist there, and assigns a partition once its state
//! is initialized.
//!
//! The caller performs each [`StateChange`](super::StateChange) in the share coordinator and reports the outcome.
//! Invariants:
//! * A topic is recorded as initializing or deleting before its state changes, so no state exists without a record.
//! * A topic has at most one change in progress, for up to `group.share.initialize.retry.interval.ms`.

mod changes;
mod group;
mod heartbeat;
mod partitions;

pub(crate) use changes::{alter_offsets, complete, delete_offsets, forget_deleted_topics};
pub(crate) use group::ShareGroup;
pub use heartbeat::validate_share_heartbeat;
pub(crate) use heartbeat::{heartbeat, is_routine};
