//! The marker of a log that has replaced a lost one, so that its end is no evidence of where the partition has ended.
//!
//! It is an empty file, `<end of the log>.<offset that the lost log has reached>.replacement`. It stays until the
//! replica leads or follows. It is void if the log has grown past that end, because an operator has restored batches or
//! another program has written some. Batches that the journal has saved from the lost log move it to their end instead.

use std::path::Path;

use ottla_model::Offset;

use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::names::{REPLACEMENT, offset_file};
use crate::segment::remove_if_there;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReplacementMarker {
    pub end: Offset,
    /// The lost log had the offsets below this one, and perhaps later ones.
    pub reached: Offset,
}

impl ReplacementMarker {
    pub fn parse(name: &str) -> Option<Self> {
        let (end, reached) = name.strip_suffix(REPLACEMENT)?.split_once('.')?;
        Some(Self { end: Offset(end.parse().ok()?), reached: Offset(reached.parse().ok()?) })
    }

    fn name(self) -> String {
        offset_file(self.end, &format!(".{}{REPLACEMENT}", self.reached))
    }

    /// Creates the marker durably in a log's directory.
    pub fn create(self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(self.name());
        disk.open(&path, OpenMode::Create).during("create", || path.clone())?;
        disk.sync_dir(dir).during("sync", || dir.to_owned())
    }

    /// Removes the marker durably.
    pub fn remove(self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        remove_if_there(disk, &dir.join(self.name()))?;
        disk.sync_dir(dir).during("sync", || dir.to_owned())
    }
}
