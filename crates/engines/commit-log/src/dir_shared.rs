//! The state that a log shares with its log directory, and with all logs of the process.

mod checks_file;
pub(crate) mod checksums;
mod new_logs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use ottla_model::{Offset, TopicPartition};
use parking_lot::Mutex;

use crate::backlog::BacklogSender;
use crate::checkpoint::{
    CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, OffsetCheckpoint, RECOVERY_POINT_CHECKPOINT,
    REPLICATION_CHECKPOINT,
};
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
    /// Set if the directory has paced syncs.
    pub backlog: OnceLock<BacklogSender>,
    /// Set by a broker before it loads the logs.
    pub run: OnceLock<Run>,
    /// The files that have the checksums of the checkpoints.
    pub checksums: Mutex<BTreeMap<&'static str, PathBuf>>,
    /// The files that have been kept aside, oldest first. Some may have been removed since.
    pub kept: Mutex<BTreeSet<PathBuf>>,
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
    /// The logs whose entries have been removed or lowered in `cleaner_offsets`, but perhaps not in its file.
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
    /// Whether the file is known not to claim that it is exact.
    pub is_withdrawn: bool,
    /// Whether the exact file of the previous run has got the id of this one.
    pub is_continued: bool,
    /// The logs that have been created, deleted or rewritten since the file was written.
    pub outdated: BTreeSet<TopicPartition>,
    /// Whether `.ottla-checks.new` may exist.
    pub has_new_logs: bool,
    /// The logs whose stored entries are from the exact listing of another directory, each with that directory.
    pub adopted: BTreeMap<TopicPartition, Weak<DirShared>>,
    /// For each log that an operator has moved out of this directory, the log directory that has adopted it.
    pub moved_to: BTreeMap<TopicPartition, PathBuf>,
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

    /// Lowers the checkpointed high watermark to at most `offset`, because a log that ends before it has lost records.
    pub(crate) fn lower_high_watermark(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        self.lower(REPLICATION_CHECKPOINT, &mut self.high_watermarks.lock(), partition, offset)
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
        let mut on_disk = self.log_starts.lock();
        let log = self.logs.lock().get(partition).cloned();
        if let Some(log) = log {
            // A later deletion up to the former start must be stored again.
            let stored = &mut log.integrity.state.lock().stored_log_start;
            *stored = offset.min(*stored);
        }
        self.lower(LOG_START_CHECKPOINT, &mut on_disk, partition, offset)
    }

    fn lower(
        &self,
        name: &'static str,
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
        let written = self.write_offsets(CLEANER_CHECKPOINT, &offsets);
        written.inspect_err(|_| _ = self.stale_cleaner_entries.lock().insert(partition.clone()))
    }

    /// See [`LogDir::checkpoint_log_starts`](crate::LogDir::checkpoint_log_starts). `on_disk` is the locked checkpoint.
    pub(crate) fn write_log_starts(&self, on_disk: &mut OffsetCheckpoint) -> Result<(), StorageError> {
        let logs: Vec<_> =
            self.logs.lock().values().map(|log| (log.clone(), log.log_start_offset())).collect();
        let starts = self.published(|log| {
            let first = log.segments.load().first().map(|first| first.base_offset)?;
            let pending = log.get(&log.pending_start);
            let is_needed = pending > Offset::ZERO || log.stores_log_start() && !log.is_start_assumed();
            Some(log.get(&log.log_start).max(pending)).filter(|start| *start > first || is_needed)
        });
        self.write_checks(&starts, None)?;
        self.write_offsets(LOG_START_CHECKPOINT, &starts)?;
        *on_disk = starts;
        logs.into_iter().for_each(|(log, start)| log.integrity.state.lock().stored_log_start = start);
        Ok(())
    }
}

/// Returns the name of the metadata log.
pub(crate) fn metadata_partition() -> TopicPartition {
    TopicPartition::new(names::METADATA_TOPIC, 0)
}

/// What a broker knows of its own process and of the one before.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// A random number that the broker has registered with the controller.
    pub id: u64,
    /// That of the registration before. Every program registers before it changes a log, so if the listing has this
    /// number, no other has run since.
    pub previous_id: Option<u64>,
    /// Whether the directory's [claim](crate::claim) was valid.
    pub has_claim: bool,
}
