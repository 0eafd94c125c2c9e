//! The broker role: partitions, replication, log directories and coordinators, kept in step with the metadata image.
//!
//! Each part receives the parts that it needs and has no pointer back to [`Broker`], which only assembles them.
//! `cargo xtask tidy` checks the order in which the modules may import each other.

pub mod auto_topics;
pub mod context;
pub mod coordinator_runtime;
pub mod fetch_session;
pub mod groups;
pub mod internal_topics;
pub mod leadership;
pub mod lifecycle;
pub mod log_dirs;
pub mod markers;
pub mod partition;
mod parts;
pub mod peers;
pub mod producer_ids;
pub mod reconcile;
pub mod replication;
pub mod session;
pub mod share_groups;
pub mod share_leader;
pub mod share_state;
pub mod transactions;
pub mod verification;

pub use parts::Broker;
