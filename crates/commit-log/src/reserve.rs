//! The disk space that a log directory keeps for the time when its disk is full.
//!
//! The reserve is a file of allocated blocks. When a write fails for lack of space, the directory is marked as full,
//! and the file is shortened until the write succeeds, as far as the write's [`Priority`] allows. A full directory
//! accepts no records from producers, so they cannot use the released space. It stops being full when
//! [`Reserve::refill`] has restored the file and has found more space beyond it.

mod disk;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing::{error, info};

pub(crate) use self::disk::ReservingDisk;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::is_out_of_space;
use crate::log_dir::METADATA_TOPIC;
use crate::names::{self, PartitionDir};

/// The size of the reserve, unless that is more than one part in [`DISK_PARTS`] of the file system.
const BYTES_MAX: u64 = 32 << 20;
const DISK_PARTS: u64 = 16;
/// The smallest amount by which the file shrinks or grows.
const STEP_BYTES: u64 = 16 << 10;
/// The topics without whose writes consumers in a group cannot read.
const COORDINATOR_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// How much of the reserve a write may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Priority {
    /// The output of compaction. It uses nothing, and its failure does not mark the directory as full.
    Optional,
    /// Records of producers use nothing.
    Records,
    /// Records of coordinators use up to half. New logs are created for as long as they are admitted.
    Coordinator,
    /// Indexes, snapshots and new files use up to three quarters. Retention needs them to roll a segment.
    Derived,
    /// The metadata log, the quorum state and the checkpoints use all of it.
    Essential,
}

impl Priority {
    /// Returns the priority of a topic's records.
    pub fn of_topic(topic: &str) -> Self {
        match topic {
            METADATA_TOPIC => Self::Essential,
            _ if COORDINATOR_TOPICS.contains(&topic) => Self::Coordinator,
            _ => Self::Records,
        }
    }

    /// Returns the priority of writes to `path`, which is relative to the log directory.
    fn of_file(path: &Path) -> Self {
        let Some((dir, name)) = path.to_str().and_then(|path| path.split_once('/')) else {
            return Self::Essential;
        };
        let records = match PartitionDir::parse(dir) {
            Some(PartitionDir::Live(partition) | PartitionDir::Future(partition)) => {
                Self::of_topic(&partition.topic)
            }
            _ => Self::Records,
        };
        if name.ends_with(names::CLEANED) {
            Self::Optional
        } else if name.ends_with(names::LOG) || records == Self::Essential && !name.contains(".checkpoint") {
            records
        } else {
            Self::Derived
        }
    }

    /// Returns how much of a reserve of `size` bytes is left to higher priorities.
    fn floor(self, size: u64) -> u64 {
        match self {
            Self::Optional | Self::Records => size,
            Self::Coordinator => size / 2,
            Self::Derived => size / 4,
            Self::Essential => 0,
        }
    }
}

/// The reserve of one log directory, and whether the directory is full.
#[derive(Debug)]
pub(crate) struct Reserve {
    dir: PathBuf,
    /// The underlying disk, which does not draw on any reserve.
    disk: Arc<dyn Disk>,
    is_full: AtomicBool,
    /// `None` until [`Self::establish`] has succeeded.
    file: Mutex<Option<ReserveFile>>,
}

#[derive(Debug)]
struct ReserveFile {
    file: Arc<dyn DiskFile>,
    len: u64,
    /// The length of the complete reserve.
    size: u64,
}

impl Reserve {
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Returns whether records of this priority may be appended now.
    pub fn admits(&self, priority: Priority) -> bool {
        !self.is_full()
            || priority == Priority::Essential
            || self.file.lock().as_ref().is_some_and(|file| file.len > priority.floor(file.size))
    }

    /// Creates the file, or takes over that of an earlier run. If there is no space for it, the directory is full.
    pub fn establish(&self) -> io::Result<()> {
        if !self.grow(Headroom::None)? {
            self.mark_full();
        }
        Ok(())
    }

    /// Restores the reserve of a full directory as far as possible, and ends the full state if there is more space.
    pub fn refill(&self) -> io::Result<()> {
        if self.is_full() && self.grow(Headroom::Required)? && self.is_full.swap(false, Ordering::Relaxed) {
            info!(dir = %self.dir.display(), "the log directory has free space again: accepting writes");
        }
        Ok(())
    }

    /// Extends the file as far as the free space allows. Returns whether it is complete.
    fn grow(&self, headroom: Headroom) -> io::Result<bool> {
        let mut file = self.file.lock();
        let file = match &mut *file {
            Some(file) => file,
            none => match ReserveFile::open(&*self.disk, &self.dir) {
                Err(error) if is_out_of_space(&error) => return Ok(false),
                opened => none.insert(opened?),
            },
        };
        // Allocating the headroom is the only test that covers disk quotas and the blocks that are reserved for root.
        let wanted = file.size + if headroom == Headroom::Required { file.size / 4 } else { 0 };
        let mut step = wanted;
        while file.len < wanted && step >= STEP_BYTES.min(wanted - file.len) {
            let len = wanted.min(file.len + step);
            match file.file.extend(len) {
                Ok(()) => file.len = len,
                Err(error) if is_out_of_space(&error) => {
                    // A failed allocation may keep a part of the blocks.
                    file.file.set_len(file.len)?;
                    step = (len - file.len) / 2;
                }
                Err(error) => return Err(error),
            }
        }
        let is_complete = file.len >= wanted;
        if file.len > file.size {
            file.file.set_len(file.size)?;
            file.len = file.size;
        }
        Ok(is_complete)
    }

    /// Handles a write that has failed for lack of space. Releases up to `bytes` and returns whether it released any.
    fn release(&self, priority: Priority, bytes: u64) -> bool {
        if priority == Priority::Optional {
            return false;
        }
        self.mark_full();
        let mut file = self.file.lock();
        let Some(file) = &mut *file else { return false };
        let len = file.len.saturating_sub(bytes).max(priority.floor(file.size));
        let is_released = len < file.len && file.file.set_len(len).is_ok();
        if is_released {
            file.len = len;
        }
        is_released
    }

    fn mark_full(&self) {
        if !self.is_full.swap(true, Ordering::Relaxed) {
            error!(
                dir = %self.dir.display(),
                "the disk of the log directory is full: rejecting writes until there is free space; delete topics or \
                 records, lower their retention, or enlarge the disk"
            );
        }
    }
}

/// Whether there must be free space beyond the complete reserve.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Headroom {
    None,
    Required,
}

impl ReserveFile {
    fn open(disk: &dyn Disk, dir: &Path) -> io::Result<Self> {
        let (total, _) = disk.space(dir)?;
        let size = (total / DISK_PARTS).min(BYTES_MAX);
        let file = disk.open(&dir.join(names::RESERVE), OpenMode::Create)?;
        Ok(Self { len: file.len()?, file, size: size - size % STEP_BYTES })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_follows_from_the_path() {
        for (path, expected) in [
            ("recovery-point-offset-checkpoint.tmp", Priority::Essential),
            ("__cluster_metadata-0/00000000000000000000.log", Priority::Essential),
            ("__cluster_metadata-0/quorum-state.tmp", Priority::Essential),
            ("__cluster_metadata-0/00000000000000000007-0000000001.checkpoint.part", Priority::Derived),
            ("orders-0/00000000000000000000.index", Priority::Derived),
            ("__consumer_offsets-7/00000000000000000000.log", Priority::Coordinator),
            ("orders-0/00000000000000000000.log", Priority::Records),
            ("__consumer_offsets-7/00000000000000000000.log.cleaned", Priority::Optional),
        ] {
            assert_eq!(Priority::of_file(Path::new(path)), expected, "{path}");
        }
    }
}
