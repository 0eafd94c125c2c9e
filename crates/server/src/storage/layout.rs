//! The directories of a node, and the names of the files that formatting writes.

use std::path::{Path, PathBuf};

use ottla_commit_log::names::suffixed_dir;
use ottla_commit_log::{Disk, METADATA_TOPIC};
use ottla_model::TopicPartition;

use crate::config::ServerConfig;

/// The file that identifies the cluster, the node and the directory.
pub const META_PROPERTIES: &str = "meta.properties";
/// Bootstrap records as versions up to 4.3 wrote them, in every directory.
pub const BOOTSTRAP_CHECKPOINT: &str = "bootstrap.checkpoint";
/// The directory of the metadata log below the metadata log directory.
pub const METADATA_PARTITION: &str = "__cluster_metadata-0";

/// Returns the node's distinct directories, starting with the metadata log directory.
pub fn directories(config: &ServerConfig) -> Vec<PathBuf> {
    let mut all = vec![config.metadata_log_dir.clone()];
    for directory in &config.log_dirs {
        if !all.contains(directory) {
            all.push(directory.clone());
        }
    }
    all
}

/// Returns a place in `directory` for a metadata log that is not in use. Ottla and Apache Kafka both ignore it.
pub fn set_aside(directory: &Path, number: u128) -> PathBuf {
    directory.join(suffixed_dir(&TopicPartition::new(METADATA_TOPIC, 0), number, "-stray"))
}

/// Returns where the recovery of a quorum builds the new metadata log.
pub fn staged_log(directory: &Path) -> PathBuf {
    set_aside(directory, 0)
}

/// Returns whether a recovery has archived the old metadata log, but has not put the new one in its place.
pub fn is_recovery_interrupted(disk: &dyn Disk, directory: &Path) -> bool {
    let is_missing = |error: std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
    disk.list(&staged_log(directory)).is_ok()
        && disk.list(&directory.join(METADATA_PARTITION)).is_err_and(is_missing)
}
