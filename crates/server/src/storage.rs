//! A node's storage directories: formatting and opening them.
//!
//! Owns `meta.properties` and the snapshot that formatting writes; `meta.properties` is written last, so a directory
//! that has it is formatted. Must not know what is in the logs.

mod format;
mod open;
pub mod scram;

pub use format::{
    FormatError, FormatOptions, Formatted, FormattedDirectory, InitialController, Quorum, format,
};
pub use open::{Directories, Directory, OpenError, info, is_formatted, open};

pub use ottla_runtime::random::uuid as random_id;

use ottla_commit_log::{Disk, IoContext};

use std::path::PathBuf;

use crate::config::ServerConfig;

/// The file that identifies the cluster, the node and the directory.
pub const META_PROPERTIES: &str = "meta.properties";
/// Bootstrap records as versions up to 4.3 wrote them, in every directory.
pub const BOOTSTRAP_CHECKPOINT: &str = "bootstrap.checkpoint";
/// The directory of the metadata log below the metadata log directory.
pub const METADATA_PARTITION: &str = "__cluster_metadata-0";

/// Formats the directories of a node on its first start, as a new cluster with this node as the only voter. Does
/// nothing if any directory is already formatted. Returns whether it formatted.
pub fn format_if_new(disk: &dyn Disk, config: &ServerConfig) -> Result<bool, FormatError> {
    for path in directories(config) {
        let formatted = is_formatted(disk, &path);
        if formatted.during("read", || path)? {
            return Ok(false);
        }
    }
    let quorum = if config.quorum.voters.is_empty() { Quorum::Standalone } else { Quorum::Configured };
    let options = FormatOptions { cluster_id: random_id().to_string(), quorum, ..FormatOptions::default() };
    format(disk, config, &options, ottla_runtime::clock::now(), random_id)?;
    Ok(true)
}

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
