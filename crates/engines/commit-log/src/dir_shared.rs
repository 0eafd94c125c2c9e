//! The state that a log shares with its log directory, and with all logs of the process.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use ottla_model::{Offset, TopicPartition};
use parking_lot::Mutex;

use crate::checkpoint::{
    self, CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, OffsetCheckpoint, RECOVERY_POINT_CHECKPOINT,
};
use crate::disk::write_file_atomically;
use crate::error::{IoContext, StorageError};
use crate::file_cache::FileCache;
use crate::journal::Journal;
use crate::listing::format::ChecksFile;
use crate::load_progress::LoadProgress;
use crate::names;
use crate::reserve::Reserve;
use crate::tail::TailBudget;
use crate::view::LogStatus;

/// What all logs of a process share.
#[derive(Clone, Debug)]
pub struct LogContext {
    pub files: Arc<FileCache>,
    pub tails: Arc<TailBudget>,
}

/// What the directory and its logs share.
#[derive(Debug)]
pub(crate) struct DirShared {
    pub path: PathBuf,
    pub context: LogContext,
    pub reserve: Arc<Reserve>,
    pub progress: Arc<LoadProgress>,
    pub journal: OnceLock<Arc<Journal>>,
    /// The `-delete` directories that have not been removed yet.
    pub deleted_dirs: Mutex<BTreeSet<PathBuf>>,
    pub lock: Mutex<Option<Box<dyn Send + Sync + Debug>>>,
    pub logs: Mutex<BTreeMap<TopicPartition, Arc<LogStatus>>>,
    /// It is in no checkpoint, and therefore not in `logs`.
    pub metadata_log: Mutex<Weak<LogStatus>>,
    /// Locked after `log_starts`.
    pub listing: Mutex<Listing>,
    /// What the recovery-point checkpoint says on the disk.
    pub recovery_points: Mutex<OffsetCheckpoint>,
    /// What the cleaner's checkpoint says on the disk.
    pub cleaner_offsets: Mutex<OffsetCheckpoint>,
    /// The log start checkpoint on the disk. Locked from before the offsets are read until they are written.
    pub log_starts: Mutex<OffsetCheckpoint>,
    /// The high watermark checkpoint on the disk. Locked in the same way.
    pub high_watermarks: Mutex<OffsetCheckpoint>,
    /// The greatest number that the name of a directory in here has had.
    pub last_number: Mutex<u128>,
    /// Deleted logs that are no longer in `cleaner_offsets`, but may still be in its file.
    pub stale_cleaner_entries: Mutex<BTreeSet<TopicPartition>>,
}

/// The state of `.ottla-checks`.
#[derive(Default, Debug)]
pub(crate) struct Listing {
    /// The entries of the logs that have not been opened yet. `None` until the file has been read.
    pub stored: Option<ChecksFile>,
    /// The checksum and length of the text that was last written.
    pub written: Option<(u32, usize)>,
    /// Set when the directory's lock is released.
    pub is_closed: bool,
}

/// The journal's threads may outlive the directory's lock.
impl Drop for DirShared {
    fn drop(&mut self) {
        self.stop_journal();
    }
}

impl DirShared {
    pub(crate) fn stop_journal(&self) {
        if let Some(journal) = self.journal.get() {
            journal.stop();
        }
    }

    /// Fails if the journal has failed. No log may then take the name of another, whose `void` may be missing.
    pub(crate) fn check_journal(&self) -> Result<(), StorageError> {
        self.journal.get().map_or(Ok(()), |journal| journal.check())
    }

    /// See [`LogDir::cleaner_offset`](crate::LogDir::cleaner_offset).
    pub(crate) fn cleaner_offset(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cleaner_offsets.lock().get(partition).copied()
    }

    pub(crate) fn check_space(&self) -> Result<(), StorageError> {
        self.reserve.refill().during("write", || self.path.join(names::RESERVE))
    }

    /// An offset of each log in here, as they have published it; of those that have it.
    pub(crate) fn published(&self, offset: impl Fn(&LogStatus) -> Option<Offset>) -> OffsetCheckpoint {
        let logs = self.logs.lock();
        logs.iter().filter_map(|(partition, log)| Some((partition.clone(), offset(log)?))).collect()
    }

    /// Lowers the checkpointed recovery point to at most `offset`, for a log that is about to be truncated.
    pub(crate) fn lower_recovery_point(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        self.lower(RECOVERY_POINT_CHECKPOINT, &mut self.recovery_points.lock(), partition, offset)
    }

    /// Lowers the checkpointed log start offset to at most `offset`, for a log that restarts there.
    pub(crate) fn lower_log_start(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        self.lower(LOG_START_CHECKPOINT, &mut self.log_starts.lock(), partition, offset)
    }

    fn lower(
        &self,
        name: &str,
        on_disk: &mut OffsetCheckpoint,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        if on_disk.get(partition).is_none_or(|known| *known <= offset) {
            return Ok(());
        }
        let mut lowered = on_disk.clone();
        lowered.insert(partition.clone(), offset);
        self.write_offsets(name, &lowered)?;
        *on_disk = lowered;
        Ok(())
    }

    /// Raises the checkpointed log start offset to at least `offset`.
    pub(crate) fn raise_log_start(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let mut on_disk = self.log_starts.lock();
        if offset <= on_disk.get(partition).copied().unwrap_or(Offset::ZERO) {
            return Ok(());
        }
        let mut raised = on_disk.clone();
        raised.insert(partition.clone(), offset);
        self.write_checks(&raised, None)?;
        self.write_offsets(LOG_START_CHECKPOINT, &raised)?;
        *on_disk = raised;
        Ok(())
    }

    /// Lowers the cleaner offset to at most `offset`, because records written after a truncation are dirty.
    pub(crate) fn lower_cleaner_offset(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let mut offsets = self.cleaner_offsets.lock();
        match offsets.get_mut(partition) {
            Some(known) if *known > offset => *known = offset,
            _ => return Ok(()),
        }
        self.write_offsets(CLEANER_CHECKPOINT, &offsets)
    }

    pub(crate) fn write_offsets(&self, name: &str, offsets: &OffsetCheckpoint) -> Result<(), StorageError> {
        let text = checkpoint::format_offsets(offsets.iter().map(|(partition, offset)| (partition, *offset)));
        let path = self.path.join(name);
        write_file_atomically(self.context.files.disk(), &path, text.as_bytes()).during("write", || path)
    }
}

/// Returns the name of the metadata log.
pub(crate) fn metadata_partition() -> TopicPartition {
    TopicPartition::new(names::METADATA_TOPIC, 0)
}
