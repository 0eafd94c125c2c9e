//! Explains why this process may not use a node's directory, such as a volume that root owns.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ottla_commands::exit::{self, with_hint};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// Adds the owner of a directory to an error that says only "Permission denied".
pub fn explain(error: anyhow::Error, directories: &[PathBuf]) -> anyhow::Error {
    // Some errors of a start carry their causes only as text.
    let is_denial = exit::text(&error).contains(&std::io::Error::from(Errno::ACCESS).to_string());
    match directories.iter().find_map(|directory| obstacle(directory)) {
        Some(obstacle) if is_denial => with_hint(error, obstacle),
        _ => error,
    }
}

/// Returns why this process cannot write to a directory, or cannot create it.
pub fn obstacle(directory: &Path) -> Option<String> {
    let directory = std::path::absolute(directory).ok()?;
    let (existing, metadata) = directory.ancestors().find_map(|path| Some((path, path.metadata().ok()?)))?;
    // Creating a directory does not read its parent.
    let read = if existing == directory { Access::READ_OK } else { Access::empty() };
    if access(existing, read | Access::WRITE_OK | Access::EXEC_OK) != Err(Errno::ACCESS) {
        return None;
    }
    let user = format!("{}:{}", geteuid().as_raw(), getegid().as_raw());
    Some(format!(
        "this process runs as user {user}, but {} belongs to {}:{} and has mode {:o}; let that user write to {}, for \
         example with `chown -R {user}`",
        existing.display(),
        metadata.uid(),
        metadata.gid(),
        metadata.mode() & 0o7777,
        directory.display()
    ))
}
