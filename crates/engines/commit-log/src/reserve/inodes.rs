//! The reserved inodes of a log directory: a few empty files.

use std::io;
use std::path::{Path, PathBuf};

use super::priority::Priority;
use crate::disk::{Disk, OpenMode};
use crate::error::is_out_of_space;
use crate::names;

/// The number of files: enough to roll a segment, and to write the lock, the quorum state and the checkpoints.
pub(super) const FILES: u64 = 16;

/// The files are numbered from 0, and the highest is removed first.
#[derive(Debug, Default)]
pub(super) struct ReservedInodes {
    /// The greatest number of files since the node started. It is 0 until they are first counted.
    peak: u64,
}

impl ReservedInodes {
    /// Creates the missing files as far as possible. Returns whether all exist.
    pub fn grow(&mut self, disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
        for number in 0..FILES {
            match disk.open(&path(dir, number), OpenMode::Create) {
                Ok(_) => self.peak = self.peak.max(number + 1),
                Err(error) if is_out_of_space(&error) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Removes one file, and returns whether one was left for this priority.
    pub fn release(&self, disk: &dyn Disk, dir: &Path, priority: Priority) -> bool {
        let floor = match priority {
            Priority::Essential => self.peak / 4,
            _ => FILES * 5 / 8,
        };
        (floor..FILES).rev().any(|number| disk.remove_file(&path(dir, number)).is_ok())
    }
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{}.{number}", names::RESERVE))
}
