//! The dot files that outlive a log directory's contents, because a shell's `*` does not match them.
//!
//! They describe logs that no longer exist. A new node in that directory would take them for its own: it would miss the
//! listed logs, replay the journal, and claim a clean shutdown.

use std::path::Path;

use tracing::info;

use crate::checkpoint::CLEAN_SHUTDOWN;
use crate::disk::{DirEntry, Disk};
use crate::error::{IoContext, StorageError};
use crate::names;

/// The directory that an ext4 file system has at its root. Only root can delete it.
const LOST_AND_FOUND: &str = "lost+found";

/// Returns whether a directory with these entries is new, or has been emptied with `rm -rf DIRECTORY/*`.
pub fn is_emptied(entries: &[DirEntry]) -> bool {
    entries.iter().all(|entry| entry.name.starts_with('.') || entry.name == LOST_AND_FOUND)
}

/// Durably deletes the dot files that describe a former node, if the directory [has nothing else](is_emptied).
pub fn remove(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    let entries = disk.list(directory).during("list", || directory.to_owned())?;
    let leftovers: Vec<_> = entries.iter().filter(|entry| describes_logs(entry)).collect();
    if leftovers.is_empty() || !is_emptied(&entries) {
        return Ok(());
    }
    for entry in leftovers {
        let path = directory.join(&entry.name);
        disk.remove_file(&path).during("remove", || path.clone())?;
        info!(file = %path.display(), "deleted a former node's file from an emptied log directory");
    }
    disk.sync_dir(directory).during("sync", || directory.to_owned())
}

fn describes_logs(entry: &DirEntry) -> bool {
    let prefixes = [names::CHECKS, names::CHECKSUM, names::RUNNING, CLEAN_SHUTDOWN];
    let is_known = prefixes.iter().any(|prefix| entry.name.starts_with(prefix));
    !entry.is_dir && (is_known || names::is_journal_file(&entry.name))
}
