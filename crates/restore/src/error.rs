//! The errors of a restore.

use std::path::PathBuf;

use ottla_commit_log::{AppendError, OpenDirError, StorageError};
use ottla_metadata::ReplayError;
use ottla_model::NodeId;
use ottla_protocol::EncodeError;
use ottla_remote_log::RemoteError;
use ottla_store::StoreError;

/// Why a restore has stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the store has no backup: no metadata image is below {0}. Check the URL and its prefix; brokers write backups \
         only with remote.backup.interval.ms"
    )]
    NoBackup(String),
    #[error("the store has no backup of cluster {wanted}, only of {}", found.join(", "))]
    UnknownCluster { wanted: String, found: Vec<String> },
    #[error("the store has backups of several clusters; select one with --source-cluster: {}", .0.join(", "))]
    SeveralClusters(Vec<String>),
    #[error(
        "cluster {cluster} is still running: the heartbeat of its broker {broker} has changed. Stop all of its nodes \
         first, because both clusters would delete objects. For a drill, use a copy of the bucket"
    )]
    Running { cluster: String, broker: NodeId },
    #[error(
        "the object {key} is damaged: {reason}. Replace it with an intact copy, or delete it to go without it"
    )]
    Damaged { key: String, reason: String },
    #[error(
        "the object {key} is damaged: {reason}. Replace it with an intact copy. Or move it out of the store, to restore \
         from the earlier image {earlier}, which lacks the later changes of topics, configs, ACLs and users"
    )]
    DamagedImage { key: String, reason: String, earlier: String },
    #[error(
        "it lacks {missing} of the {all} restored segments: the object {key} is missing or has another size. Copy all \
         objects there first, or correct remote.storage.url"
    )]
    NotCopied { missing: usize, all: usize, key: String },
    #[error("--topics matches none of the topics in the backup")]
    NoTopic,
    #[error("{} is already formatted, and a restore never overwrites a node: use empty directories", .0.display())]
    Formatted(PathBuf),
    #[error("{} holds the log {log}, and a restore never overwrites one: use empty directories", path.display())]
    NotEmpty { path: PathBuf, log: String },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Directory(#[from] OpenDirError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cannot write a restored log: {0}")]
    Append(#[from] AppendError),
    #[error("cannot encode a restored record: {0}")]
    Encode(#[from] EncodeError),
    #[error("the restored metadata is inconsistent: {0}")]
    Replay(#[from] ReplayError),
}

impl Error {
    pub(crate) fn damaged(key: &str, reason: impl ToString) -> Self {
        Self::Damaged { key: key.to_owned(), reason: reason.to_string() }
    }
}
