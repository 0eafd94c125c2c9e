//! The share coordinator: the durable delivery state of share-partitions (KIP-932).
//!
//! One [`ShareCoordinator`] owns the share-partitions of one partition of `__share_group_state`. The group coordinator
//! initializes and deletes them, and the leader of each topic partition reads and writes them. The log is not
//! compacted. It has a snapshot of each share-partition followed by updates, and is pruned below the oldest snapshot
//! that is still needed.
//!
//! - An initialization, also by AlterShareGroupOffsets, writes a snapshot with the new state epoch, leader epoch 0 and
//!   no ranges. A deletion of the state or of the topic writes the snapshot's tombstone.
//! - A write, or a read in a new leader epoch, writes an update. After
//!   `share.coordinator.snapshot.update.records.per.snapshot` of those, it writes a snapshot.
//! - A share-partition without a snapshot for `share.coordinator.cold.partition.snapshot.interval.ms` gets one, unless
//!   that would not let the log shrink.
//! - Every `share.coordinator.state.topic.prune.interval.ms`, the coordinator deletes the records that no
//!   share-partition needed one interval earlier.
//!
//! Invariants:
//! * The state changes only when records are committed, and at most one append is in flight. Requests wait behind it in
//!   arrival order and share the next one, so a read sees all earlier writes and a failed append needs no rollback.
//! * The start offset of a share-partition never decreases, unless the share-partition is initialized again.
//! * The state holds no slice of a request's frame.

mod batches;
mod config;
mod coordinator;
mod key;
mod request;
mod rules;
mod state;

pub use batches::StateBatch;
pub use config::ShareConfig;
pub use coordinator::ShareCoordinator;
pub use key::SharePartitionKey;
pub use request::{Actions, Event, Operation, Request, Response};
pub use state::PartitionState;
