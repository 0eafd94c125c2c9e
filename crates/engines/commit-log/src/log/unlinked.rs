//! Removes files without waiting for the disk.
//!
//! A file system frees a file's blocks when its last name and its last descriptor are gone. That can take as long as a
//! disk request, for example to discard the blocks. While a descriptor is open, removing the name is quick.

use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, OpenMode};

/// The most descriptors that one deletion holds. Further files are freed at once.
const FILES_MAX: usize = 16;

/// Files that have been removed, but are still open. Dropping them frees their blocks, which may wait for the disk.
#[derive(Debug, Default)]
pub struct UnlinkedFiles {
    files: Vec<Arc<dyn DiskFile>>,
}

impl UnlinkedFiles {
    /// Opens a file that is about to be removed. After a failure, the removal frees it.
    pub(super) fn hold(&mut self, disk: &dyn Disk, path: &Path) {
        if self.files.len() < FILES_MAX {
            self.files.extend(disk.open(path, OpenMode::Read).ok());
        }
    }
}
