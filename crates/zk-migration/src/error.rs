//! Errors, and the findings that a migration reports before it changes anything.

use std::path::PathBuf;

use ottla_commit_log::StorageError;
use ottla_protocol::EncodeError;
use ottla_quorum::snapshot::SnapshotError;

/// Why a migration, or its rollback, has stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    ZooKeeper(#[from] ottla_zk_client::Error),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("cannot encode a metadata record: {0}")]
    Encode(#[from] EncodeError),
    #[error(
        "ZooKeeper has no Kafka cluster here: znode /cluster/id is missing. Check the address and its chroot"
    )]
    NoCluster,
    /// One obstacle per line. Nothing has been changed.
    #[error("{}", .0.join("\n"))]
    Obstacles(Vec<String>),
    #[error("{} is locked by a running broker: stop it first", .0.display())]
    Locked(PathBuf),
    #[error(
        "the migration cannot be undone: the node has run in KRaft mode, so ZooKeeper does not have the changes in {}",
        .0.display()
    )]
    Started(PathBuf),
    #[error("{} was migrated with another metadata log directory: use the config of that migration", .0.display())]
    OtherConfig(PathBuf),
}

/// Messages for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// What prevents the migration.
    pub obstacles: Vec<String>,
    /// What the migration changes or leaves out.
    pub warnings: Vec<String>,
}
