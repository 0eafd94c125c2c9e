//! The group, transaction and share coordinators on a broker, and the requests between them and the partitions.
//!
//! Their state machines are in `ottla_coordinator`. [`coordinator_runtime`] runs them, and [`groups`], [`transactions`]
//! and [`share_state`] each set it up for one internal topic.

pub mod coordinator_runtime;
pub(crate) mod groups;
pub mod markers;
pub(crate) mod producer_ids;
pub(crate) mod share_groups;
pub(crate) mod share_state;
pub(crate) mod transactions;
pub(crate) mod verification;
