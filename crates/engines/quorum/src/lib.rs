//! A replicated log: the `ottla-raft` state machine with its files.
//!
//! Owns `__cluster_metadata-0`: the log, `quorum-state` and snapshots. Everything runs on the thread that holds the
//! [`Driver`]. Must not know sockets, clocks, or what the records mean: the controller replicates metadata records with
//! it, and the ZooKeeper ensemble its own [`LogRecord`].

pub mod batches;
mod committed;
mod driver;
mod excerpt;
mod lineage;
mod log_check;
mod record;
mod reply;
pub mod snapshot;
pub mod snapshots;
pub mod state_file;
mod stored;

pub use committed::Committed;
pub use driver::{Delivery, Driver, DriverOptions, Installed, NotLeader, QuorumError, Recovered};
pub use excerpt::read_excerpt;
pub use lineage::{EPOCHS_SKIPPED, OtherLineage};
pub use log_check::open_log;
pub use record::LogRecord;
pub use reply::Reply;
pub use stored::{StoredLog, StoredRecords};

/// The levels of `kraft.version` that this node supports.
pub const KRAFT_VERSIONS: ottla_raft::VersionRange = ottla_raft::VersionRange { min: 0, max: 1 };
