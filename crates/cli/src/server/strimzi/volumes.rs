//! Checks the volumes of a pod, and formats the new ones.
//!
//! Unlike Strimzi's start script, this one deletes nothing: `quorum-state` holds the node's vote, and the metadata log
//! may hold the only copy of a committed record.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use ottla_commands::exit::with_hint;
use ottla_commit_log::RealDisk;
use ottla_server::config::ServerConfig;
use ottla_server::storage::{self, FormatOptions, METADATA_PARTITION};
use rustix::fs::{Access, Mode, access};
use rustix::io::Errno;
use rustix::process::{getuid, umask};
use tracing::info;

use super::layout::Layout;

pub fn prepare(config: &ServerConfig, layout: Layout) -> Result<()> {
    check_permissions(config)?;
    check_metadata_log(config)?;
    // Strimzi's image has another user, which needs these files after a rollback. Both have the volume's group.
    umask(Mode::WOTH);
    format(config, layout)
}

/// Fails if the previous image has left files that this user may not write. A broker would otherwise take their
/// volume offline.
fn check_permissions(config: &ServerConfig) -> Result<()> {
    let user = getuid().as_raw();
    for directory in storage::directories(config) {
        let entries = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        for path in entries.chain([directory]).filter(|path| !path.ends_with("lost+found")) {
            if access(&path, Access::WRITE_OK) == Err(Errno::ACCESS)
                && let Some(owner) = path.metadata().map(|it| it.uid()).ok().filter(|owner| *owner != user)
            {
                return Err(with_hint(
                    anyhow!("{} belongs to user {owner}, and user {user} may not write it", path.display()),
                    format!("set runAsUser: {owner} and runAsGroup: 0 in template.pod.securityContext"),
                ));
            }
        }
    }
    Ok(())
}

/// Fails if the metadata log is on another volume than `kraftMetadata` selects.
fn check_metadata_log(config: &ServerConfig) -> Result<()> {
    let expected = &config.metadata_log_dir;
    let others = config.log_dirs.iter().cloned().chain(on_each_volume(expected));
    let mut logs = others.filter(|path| path != expected).map(|path| path.join(METADATA_PARTITION));
    let Some(found) = logs.find(|log| log.is_dir()) else { return Ok(()) };
    let (found, expected) = (found.display(), expected.display());
    Err(with_hint(
        anyhow!("the metadata log is in {found}, but metadata.log.dir is {expected}; nothing was changed"),
        format!(
            "put `kraftMetadata: shared` back on the former volume of the KafkaNodePool\n\
             or move the log, in another pod that mounts both claims: mkdir -p {expected} && mv {found} {expected}/"
        ),
    ))
}

/// Returns the counterparts of `/var/lib/kafka/data-N/kafka-logID` on all mounted volumes.
fn on_each_volume(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let volumes = directory.ancestors().nth(2).and_then(|parent| parent.read_dir().ok());
    let volumes = volumes.into_iter().flatten().flatten();
    let volumes = volumes.filter(|entry| entry.file_name().to_string_lossy().starts_with("data"));
    volumes.filter_map(|entry| Some(entry.path().join(directory.file_name()?)))
}

/// Formats the directories that are new.
fn format(config: &ServerConfig, layout: Layout) -> Result<()> {
    let options = FormatOptions {
        cluster_id: layout.cluster_id,
        release_version: Some(layout.metadata_version),
        ignore_formatted: true,
        ..FormatOptions::default()
    };
    let formatted =
        storage::format(&RealDisk, config, &options, ottla_runtime::clock::now(), storage::random_id)?;
    for directory in formatted.directories {
        info!("formatted {} for cluster {}", directory.path.display(), options.cluster_id);
    }
    Ok(())
}
