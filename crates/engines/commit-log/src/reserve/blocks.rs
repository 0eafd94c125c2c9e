//! The reserved blocks of a log directory: one file of zeros.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::priority::Priority;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::is_out_of_space;
use crate::names;

/// The size of the reserve, unless that is more than one part in [`DISK_PARTS`] of the file system.
const BYTES_MAX: u64 = 32 << 20;
const DISK_PARTS: u64 = 16;
/// The smallest amount by which the file shrinks or grows.
pub(super) const STEP_BYTES: u64 = 16 << 10;

#[derive(Debug)]
pub(super) struct ReservedBlocks {
    file: Arc<dyn DiskFile>,
    len: u64,
    /// The length of the complete reserve.
    size: u64,
    /// The greatest length since the node started.
    peak: u64,
}

/// Whether there must be free space beyond the complete reserve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Headroom {
    None,
    Required,
}

impl ReservedBlocks {
    /// Opens the file of an earlier run, or creates an empty one.
    pub fn open(disk: &dyn Disk, dir: &Path) -> io::Result<Self> {
        let (total, _) = disk.space(dir)?;
        let size = (total / DISK_PARTS).min(BYTES_MAX);
        let file = disk.open(&dir.join(names::RESERVE), OpenMode::Create)?;
        let len = file.len()?;
        Ok(Self { file, len, size: size - size % STEP_BYTES, peak: len })
    }

    /// Returns the bytes that writes of this priority can still get.
    pub fn available(&self, priority: Priority) -> u64 {
        let floor = priority.floor(self.size, self.peak);
        self.len.saturating_sub(floor - floor % STEP_BYTES)
    }

    /// Shortens the file by up to `bytes`. Returns whether it released any.
    pub fn release(&mut self, priority: Priority, bytes: u64) -> bool {
        let len = self.len - bytes.min(self.available(priority));
        let is_released = len < self.len && self.file.set_len(len).is_ok();
        if is_released {
            self.len = len;
        }
        is_released
    }

    /// Extends the file as far as the free space allows. Returns whether it is complete.
    pub fn grow(&mut self, headroom: Headroom) -> io::Result<bool> {
        // Allocating the headroom is the only test that covers disk quotas and the blocks that are reserved for root.
        let wanted = self.size + if headroom == Headroom::Required { self.size / 4 } else { 0 };
        let mut step = wanted;
        while self.len < wanted && step >= STEP_BYTES.min(wanted - self.len) {
            let len = wanted.min(self.len + step);
            match self.file.extend(len) {
                Ok(()) => self.len = len,
                Err(error) if is_out_of_space(&error) => {
                    // A failed allocation may keep a part of the blocks.
                    self.file.set_len(self.len)?;
                    step = (len - self.len) / 2;
                }
                Err(error) => return Err(error),
            }
        }
        let is_complete = self.len >= wanted;
        if self.len > self.size {
            self.file.set_len(self.size)?;
            self.len = self.size;
        }
        self.peak = self.peak.max(self.len);
        Ok(is_complete)
    }
}
