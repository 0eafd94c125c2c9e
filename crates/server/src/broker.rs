//! The broker role: partitions, replication, log directories and coordinators, kept in step with the metadata image.
//!
//! Each part receives the parts that it needs and has no pointer back to [`Broker`], which only assembles them.
//! `cargo xtask tidy` checks the order in which the modules may import each other.

pub mod context;
pub mod coordinators;
pub(crate) mod fetch_session;
pub(crate) mod lag;
pub mod leadership;
pub mod lifecycle;
pub mod log_dirs;
pub mod mirror;
pub mod partition;
mod parts;
pub mod peers;
mod producer;
pub mod reconcile;
pub mod remote_replication;
pub mod repair;
pub(crate) mod replication;
pub(crate) mod share_leader;
pub mod tiering;

pub use parts::Broker;
