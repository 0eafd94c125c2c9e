//! A node's storage directories: formatting and opening them, and recovering a lost quorum.
//!
//! Owns `meta.properties` and the snapshot that formatting writes; `meta.properties` is written last, so a directory
//! that has it is formatted. Only the recovery knows what is in a log.

mod format;
mod layout;
mod open;
mod recovery;
pub mod scram;

pub(crate) use format::RESTORED;
pub use format::{
    FormatError, FormatOptions, Formatted, FormattedDirectory, InitialController, Quorum, check_quorum,
    format, format_restored,
};
pub use layout::{BOOTSTRAP_CHECKPOINT, META_PROPERTIES, METADATA_PARTITION, directories};
pub use open::{
    Directories, Directory, Inspection, OpenError, has_metadata_log, info, inspect, is_formatted, open,
};
pub use recovery::{Recovered, Recovery, RecoveryError};

pub use ottla_runtime::random::uuid as random_id;

use ottla_commit_log::{Disk, IoContext};

use crate::config::ServerConfig;

/// Returns whether any directory of a node is formatted.
pub fn has_formatted_directory(disk: &dyn Disk, config: &ServerConfig) -> Result<bool, FormatError> {
    for path in directories(config) {
        let formatted = is_formatted(disk, &path);
        if formatted.during("read", || path)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Formats the directories of a node on its first start, as a new cluster with this node as the only voter. Does
/// nothing if any directory is already formatted. Returns whether it formatted.
pub fn format_if_new(disk: &dyn Disk, config: &ServerConfig) -> Result<bool, FormatError> {
    if has_formatted_directory(disk, config)? {
        return Ok(false);
    }
    let quorum = if config.quorum.voters.is_empty() { Quorum::Standalone } else { Quorum::Configured };
    let options = FormatOptions { cluster_id: random_id().to_string(), quorum, ..FormatOptions::default() };
    format(disk, config, &options, ottla_runtime::clock::now(), random_id)?;
    Ok(true)
}
