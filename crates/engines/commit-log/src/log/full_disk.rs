//! A log on a full disk: it rejects appends, undoes an append that found no space, and stays online.

use ottla_model::Millis;
use ottla_record::BatchHeader;

use super::Log;
use crate::error::{IoContext, StorageError};
use crate::reserve::Priority;

impl Log {
    /// Returns whether the log's directory is full. See [`LogDir::is_full`](crate::LogDir::is_full).
    pub fn is_disk_full(&self) -> bool {
        self.dir.reserve.is_full()
    }

    /// Calls [`LogDir::check_space`](crate::LogDir::check_space) for the log's directory.
    pub fn check_space(&self) -> Result<(), StorageError> {
        self.dir.check_space()
    }

    /// Returns whether a write of `bytes` would find space, in the reserve if necessary.
    pub fn has_room(&self, priority: Priority, bytes: u64) -> bool {
        self.dir.reserve.has_room(priority, bytes)
    }

    /// Fails if the directory has no free blocks and the batch may not use its reserve.
    ///
    /// A marker may, because consumers and its producer wait for it. Their number is bounded, since no transaction can
    /// begin in a full partition.
    pub(super) fn check_may_append(&self, header: &BatchHeader) -> Result<(), StorageError> {
        let reserve = &self.dir.reserve;
        let is_admitted = !reserve.lacks_blocks()
            || reserve.admits(Priority::of_topic(&self.partition().topic))
            || header.is_control() && reserve.admits(Priority::Coordinator);
        if is_admitted { Ok(()) } else { Err(StorageError::Full(self.dir.path.clone())) }
    }

    /// Returns whether the directory has room for a new segment or a checkpoint of this log.
    pub(super) fn may_create_files(&self) -> bool {
        self.dir.reserve.admits_new_files(Priority::of_topic(&self.partition().topic))
    }

    /// Releases reserved space if the write that has found none holds only markers. Returns whether to repeat it.
    pub(super) fn release_for_markers(&self, failures: u32) -> bool {
        self.staged.batches.iter().all(|batch| batch.header.is_control())
            && self.dir.reserve.release_for_write(Priority::Coordinator, failures)
    }

    /// Returns the result of a write or a roll. If the disk was full, the staged batches are discarded. Any other error
    /// takes the log offline.
    pub(super) fn or_discard<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if !result.as_ref().is_err_and(StorageError::is_full) {
            return self.or_offline(result);
        }
        let discarded = self.discard_staged();
        self.or_offline(discarded).and(result)
    }

    /// Restores the state that the log had after its last complete write.
    pub(super) fn discard_staged(&mut self) -> Result<(), StorageError> {
        let (segment, end) = (self.active.segment.clone(), self.log_end_offset());
        let had_producers = self.staged.batches.drain(..).any(|batch| batch.header.has_producer_id());
        self.staged.index.clear();
        self.staged.time_index.clear();
        if let Some(epochs) = self.staged.epochs_before.take() {
            self.epochs = epochs;
            self.publish_epochs();
        }
        // Recovery would find the complete batches of a partial write.
        segment.file()?.set_len(segment.size_bytes()).during("truncate", || segment.log.path())?;
        if had_producers {
            let aborted = &segment.txn_index;
            let kept = aborted.partition_point(|txn| txn.last_offset < end);
            kept.and_then(|kept| aborted.truncate(kept)).during("truncate", || aborted.file().path())?;
        }
        let since_index_entry = self.active.bytes_since_index_entry;
        if segment.size_bytes() == 0 {
            segment.set_first_timestamp(Millis::NONE);
        }
        self.activate(segment, end)?;
        self.active.bytes_since_index_entry = since_index_entry;
        if had_producers {
            self.rebuild_producers(self.last_append)?;
            self.update_last_stable_offset();
        }
        Ok(())
    }
}
