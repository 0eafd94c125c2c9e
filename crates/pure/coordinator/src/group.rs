//! The group coordinator: the members, assignments and committed offsets of each group.
//!
//! One [`GroupCoordinator`] owns the groups of one partition of `__consumer_offsets`. In a `classic` group the members
//! compute the assignment. In `consumer`, `share` and `streams` groups the coordinator does, and `modern` has their
//! common parts.
//!
//! Invariants:
//! * A response that depends on records is released only when those records are committed.
//! * OffsetFetch returns committed offsets only. A transaction's offsets are pending until its marker is committed, and
//!   then replace only offsets that precede them in the log.
//! * The state holds no slice of a request's frame, so no receive buffer outlives its request.
//! * Replay accepts any sequence of records, because the log is compacted. The last record with a value decides the
//!   type of a group.

mod body;
mod classic;
mod classic_state;
mod cluster;
mod config;
mod consumer;
mod coordinator;
mod error;
#[cfg(test)]
mod fixture;
mod group_type;
mod load;
mod memory;
mod modern;
mod offsets;
mod outbox;
mod pause;
mod records;
mod request;
mod share;
mod state_machine;
mod streams;
mod timers;

pub use config::CoordinatorConfig;
pub use config::consumer::{Assignor, ConsumerConfig, MigrationPolicy};
pub use coordinator::{CommittedOffset, GroupCoordinator, GroupCounts, GroupSummary, Ownership};
pub use error::GroupError;
pub use memory::GroupMemory;
pub use outbox::append_error;
pub use request::consumer::HeartbeatOutcome;
pub use request::resolved_regexes::ResolvedRegexes;
pub use request::share::{ShareOperation, ShareReply, StartOffsets, StateChange, StateChangeKind};
pub use request::streams::StreamsHeartbeatOutcome;
pub use request::{Actions, Event, Request, Response};
pub use share::validate_share_heartbeat;
pub use streams::validate_streams_heartbeat;
