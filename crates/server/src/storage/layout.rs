//! The directories of a node, and the names of the files that formatting writes.

use std::path::PathBuf;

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
