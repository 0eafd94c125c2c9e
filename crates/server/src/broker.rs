//! The broker role: partitions, replication, log directories and coordinators, kept in step with the metadata image.
//!
//! Each part receives the parts that it needs and has no pointer back to [`Broker`], which only assembles them.
//! `cargo xtask tidy` checks the order in which the modules may import each other.

pub(crate) mod auto_topics;
pub mod callers;
pub mod context;
pub mod coordinator_runtime;
pub(crate) mod departures;
pub(crate) mod fetch_session;
mod groups;
pub(crate) mod internal_topics;
pub(crate) mod lag;
pub mod leadership;
pub mod lifecycle;
pub mod log_dirs;
pub mod lost_leaders;
pub mod markers;
pub mod mirror;
pub mod notices;
pub mod partition;
mod parts;
pub mod peers;
mod producer;
mod producer_ids;
pub mod reconcile;
pub mod remote_replication;
pub mod repair;
pub(crate) mod replication;
pub mod schemas;
pub(crate) mod session;
pub(crate) mod share_groups;
pub(crate) mod share_leader;
mod share_state;
pub mod ticks;
pub mod tiering;
pub(crate) mod transactions;
mod verification;

pub use parts::Broker;
