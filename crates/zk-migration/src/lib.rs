//! Converts one node of a stopped ZooKeeper-mode Kafka cluster to KRaft: `ottla migrate-zookeeper`.
//!
//! [`read_znodes`] reads the cluster's state, and [`translate()`] turns it into a metadata image. [`Directories`]
//! checks the image against the node's logs, and stores it as the snapshot with which the node's metadata log begins.
//!
//! Invariants:
//! - ZooKeeper and the partitions' directories are only read.
//! - The image depends on the znodes alone, and the snapshot's offset on their last change. Nodes that are migrated
//!   from the same state therefore have the same log, and a node with a later state has a longer one.
//! - A node cannot start until its migration is complete, and either direction can be repeated after a crash.
//!
//! docs/adr/0009-migration-snapshot.md explains why the image is a snapshot instead of bootstrap records.

mod directories;
mod error;
mod password;
mod replicas;
mod source;
mod translate;

pub use directories::{BACKUP, Directories, Node};
pub use error::{Error, Findings};
pub use source::read_znodes;
pub use translate::{Cluster, translate};
