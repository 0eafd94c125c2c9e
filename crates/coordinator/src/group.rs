//! The group coordinator: the members, generation and committed offsets of each consumer group.
//!
//! One [`GroupCoordinator`] owns the groups of one partition of `__consumer_offsets`.
//!
//! Invariants:
//! * A response that depends on records is released only when those records are committed.
//! * OffsetFetch returns committed offsets only. A transaction's offsets are pending until its marker is committed, and
//!   then replace only offsets that precede them in the log.
//! * The state holds no slice of a request's frame, so no receive buffer outlives its request.
//! * Records of group types that are not implemented are kept and listed, never dropped.

mod classic;
mod config;
mod coordinator;
mod load;
mod offsets;
mod other;
mod outbox;
mod records;
mod request;
mod state_machine;
mod timers;

pub use config::CoordinatorConfig;
pub use coordinator::{GroupCoordinator, GroupCounts};
pub use outbox::append_error;
pub use request::{Actions, Event, Request, Response};
