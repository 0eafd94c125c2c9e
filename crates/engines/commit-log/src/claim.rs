//! `.ottla-running`, the evidence that a broker's process has died without losing what it wrote.
//!
//! The file names the broker epoch and its own [identity](FileIdentity). While that identity is unchanged, the page
//! cache has been kept. The file is never synced, because no event that could lose it keeps the identity.
//!
//! The caller of each function must hold the lock of the log directory `dir`.

use std::io::{self, ErrorKind};
use std::path::Path;

use ottla_model::BrokerEpoch;

use crate::disk::{Disk, FileIdentity, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::names::RUNNING;
use crate::text_file::read_lossy;

/// Records that the broker with this epoch uses the directory. Leaves no file after an error, or where the system
/// cannot identify a mount.
pub fn write(disk: &dyn Disk, dir: &Path, epoch: BrokerEpoch) -> Result<(), StorageError> {
    let path = dir.join(RUNNING);
    let written = disk.open(&path, OpenMode::CreateEmpty).and_then(|file| match disk.identity(&path)? {
        Some(identity) => file.write_all_at(format(epoch, &identity).as_bytes(), 0),
        None => disk.remove_file(&path),
    });
    written.inspect_err(|_| drop(remove(disk, dir))).during("write", || path)
}

/// Returns the broker epoch of a dead process, if the directory still has all that it wrote. In that case it syncs the
/// file system, which reports any write-back that has failed.
pub fn verify(disk: &dyn Disk, dir: &Path) -> Result<Option<BrokerEpoch>, StorageError> {
    let path = dir.join(RUNNING);
    let Some(text) = read_lossy(disk, &path)? else { return Ok(None) };
    let Some(identity) = disk.identity(&path).during("stat", || path)? else { return Ok(None) };
    let epoch = text.lines().find_map(|line| line.strip_prefix("broker.epoch=")?.parse().ok());
    let epoch = epoch.map(BrokerEpoch).filter(|epoch| text == format(*epoch, &identity));
    if epoch.is_some() {
        disk.sync_all(dir).during("sync", || dir.to_owned())?;
    }
    Ok(epoch)
}

/// Removes the file, if it exists.
pub fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    let path = dir.join(RUNNING);
    let unless_missing =
        |error: io::Error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) };
    disk.remove_file(&path).or_else(unless_missing).during("remove", || path)
}

/// Removes the file from a disk that may have failed. If it stays, the sync of [`verify`] is left to report that.
pub fn revoke(disk: &dyn Disk, dir: &Path) {
    if let Err(error) = remove(disk, dir) {
        tracing::debug!(%error, "cannot revoke the claim of a log directory");
    }
}

fn format(epoch: BrokerEpoch, identity: &FileIdentity) -> String {
    let FileIdentity { boot_id, mount_id, device, inode, created_ns } = identity;
    format!(
        "version=0\nbroker.epoch={epoch}\nboot.id={boot_id}\nmount.id={mount_id}\ndevice={device}\ninode={inode}\n\
         created.ns={created_ns}\n"
    )
}
