//! Builds one node of a new cluster from the object store of a lost one: `ottla restore`.
//!
//! A [`Source`] selects a backup, checks that its cluster has stopped, and reads its [`Contents`]. A [`Plan`] turns
//! them into the new cluster's metadata and logs, and [`write_node`] stores one node's share. Before that, [`OwnStore`]
//! and [`RetentionReview`] check what the node's own config would do to the restored records.
//!
//! Invariants:
//! - The store is only read.
//! - The plan depends only on the store, the selected topics and the broker ids. The new cluster id is a hash of the
//!   plan, so nodes with different plans cannot form a cluster.
//! - A node cannot start until its restore is complete, and an interrupted restore can be repeated.

mod clusters;
mod contents;
mod directories;
mod error;
mod internal_logs;
mod lineage;
mod omissions;
mod own_store;
mod placement;
mod plan;
mod retention;
mod retry;
mod schemas;
mod source;

pub use contents::Contents;
pub use directories::{Node, check_directories, write_node};
pub use error::Error;
pub use own_store::OwnStore;
pub use placement::{Role, default_brokers};
pub use plan::{PartitionPlan, Plan};
pub use retention::RetentionReview;
pub use retry::RetryingStore;
pub use source::Source;
