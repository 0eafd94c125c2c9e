//! The blocks and inodes that a log directory keeps for the time when its disk is full.
//!
//! When a write fails for lack of space, the directory is marked as full, and the reserve is released until the write
//! succeeds, as far as the write's [`Priority`] allows. Producers cannot use what is released: a directory without
//! blocks accepts none of their records, and one without inodes none that need a new segment. It stops being full when
//! [`Reserve::refill`] has restored the reserve and has found a margin beyond it.

mod blocks;
mod disk;
mod inodes;
mod priority;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing::{error, info};

use self::blocks::{Headroom, ReservedBlocks, STEP_BYTES};
pub(crate) use self::disk::ReservingDisk;
use self::inodes::ReservedInodes;
pub use self::priority::Priority;
use crate::disk::Disk;
use crate::error::is_out_of_space;

/// With this much free space, a lack of blocks cannot be the reason why a file is not created.
const NEW_FILE_BYTES_MAX: u64 = 256 << 10;

/// The reserve of one log directory, and whether the directory is full.
#[derive(Debug)]
pub(crate) struct Reserve {
    dir: PathBuf,
    /// The underlying disk, which does not draw on any reserve.
    disk: Arc<dyn Disk>,
    lacks_blocks: AtomicBool,
    lacks_inodes: AtomicBool,
    /// `None` until the file has been opened.
    blocks: Mutex<Option<ReservedBlocks>>,
    inodes: Mutex<ReservedInodes>,
}

impl Reserve {
    fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        let (lacks_blocks, lacks_inodes, blocks, inodes) = Default::default();
        Self { dir, disk, lacks_blocks, lacks_inodes, blocks, inodes }
    }

    /// Returns whether the directory lacks blocks or inodes.
    pub fn is_full(&self) -> bool {
        self.lacks_blocks() || self.lacks_inodes()
    }

    pub fn lacks_blocks(&self) -> bool {
        self.lacks_blocks.load(Ordering::Relaxed)
    }

    fn lacks_inodes(&self) -> bool {
        self.lacks_inodes.load(Ordering::Relaxed)
    }

    /// Returns whether records of this priority may be appended to an existing file now.
    pub fn admits(&self, priority: Priority) -> bool {
        !self.lacks_blocks() || priority == Priority::Essential || self.available(priority) > 0
    }

    /// Like [`Self::admits`], for a write that creates files.
    pub fn admits_new_files(&self, priority: Priority) -> bool {
        self.admits(priority) && (!self.lacks_inodes() || priority == Priority::Essential)
    }

    /// Returns whether `bytes` fit into the free space and the part of the reserve for this priority.
    pub fn has_room(&self, priority: Priority, bytes: u64) -> bool {
        let missing = bytes.saturating_sub(self.available(priority));
        missing == 0 || !self.lacks_blocks() && self.usable_bytes().is_none_or(|usable| usable >= missing)
    }

    fn available(&self, priority: Priority) -> u64 {
        self.blocks.lock().as_ref().map_or(0, |blocks| blocks.available(priority))
    }

    fn usable_bytes(&self) -> Option<u64> {
        self.disk.space(&self.dir).ok().map(|(_, usable)| usable)
    }

    /// Returns whether hardly any inodes are free. A few may have been freed since a call has failed.
    fn has_few_inodes(&self) -> bool {
        matches!(self.disk.free_inodes(&self.dir), Ok(Some(..inodes::FILES)))
    }

    /// Creates the reserve, or takes over that of an earlier run. If there is no space for it, the directory is full.
    pub fn establish(&self) -> io::Result<()> {
        self.grow(Headroom::None)
    }

    /// Restores the reserve of a full directory as far as possible, and ends the full state if there is more space.
    pub fn refill(&self) -> io::Result<()> {
        if self.is_full() { self.grow(Headroom::Required) } else { Ok(()) }
    }

    fn grow(&self, headroom: Headroom) -> io::Result<()> {
        let dir = self.dir.display();
        let mut blocks = self.blocks.lock();
        let is_new = blocks.is_none();
        let blocks = match &mut *blocks {
            Some(blocks) => blocks,
            none => match ReservedBlocks::open(&*self.disk, &self.dir) {
                Err(error) if is_out_of_space(&error) => {
                    if !self.blame_inodes() {
                        self.mark_lacking_blocks();
                    }
                    return Ok(());
                }
                opened => none.insert(opened?),
            },
        };
        if is_new || self.lacks_blocks() {
            if !blocks.grow(headroom)? {
                self.mark_lacking_blocks();
            } else if self.lacks_blocks.swap(false, Ordering::Relaxed) {
                info!(%dir, "the log directory has free space again: accepting writes");
            }
        }
        if !self.inodes.lock().grow(&*self.disk, &self.dir)? {
            self.blame_inodes();
        } else if !self.has_few_inodes() && self.lacks_inodes.swap(false, Ordering::Relaxed) {
            info!(%dir, "the log directory has free inodes again: creating files");
        }
        Ok(())
    }

    /// Handles a write that has failed for lack of space, after `failures` earlier attempts. Returns whether it has
    /// released any blocks. The amount doubles with each attempt.
    pub fn release_for_write(&self, priority: Priority, failures: u32) -> bool {
        if priority == Priority::Optional {
            return false;
        }
        let mut blocks = self.blocks.lock();
        self.mark_lacking_blocks();
        blocks.as_mut().is_some_and(|blocks| blocks.release(priority, STEP_BYTES << failures.min(20)))
    }

    /// Like [`Self::release_for_write`], for the creation of a file or a directory, which also needs an inode.
    fn release_for_name(&self, priority: Priority, failures: u32) -> bool {
        if priority == Priority::Optional {
            return false;
        }
        let release_inode = || self.inodes.lock().release(&*self.disk, &self.dir, priority);
        if self.blame_inodes() {
            return release_inode();
        }
        // XFS reports no free inodes when it has no blocks for them, so either may help.
        let has_inode = self.has_few_inodes() && release_inode();
        self.release_for_write(priority, failures) || has_inode
    }

    /// Returns whether only a lack of inodes explains why a file was not created, and marks the directory if so.
    fn blame_inodes(&self) -> bool {
        let is_cause = self.has_few_inodes() && self.usable_bytes() >= Some(NEW_FILE_BYTES_MAX);
        if is_cause && !self.lacks_inodes.swap(true, Ordering::Relaxed) {
            error!(
                dir = %self.dir.display(),
                "the file system of the log directory has no free inodes: rejecting writes that need a new file; \
                 delete topics or other files, or lower the retention"
            );
        }
        is_cause
    }

    fn mark_lacking_blocks(&self) {
        if !self.lacks_blocks.swap(true, Ordering::Relaxed) {
            error!(
                dir = %self.dir.display(),
                "the disk of the log directory is full: rejecting writes until there is free space; delete topics or \
                 records, lower their retention, or enlarge the disk"
            );
        }
    }
}
