//! Appending: batches are staged one by one and written together.

use std::io::{self, IoSlice};
use std::sync::atomic::Ordering;

use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_record::{Batch, BatchHeader, StampedBatch, TimestampType, ValidBatch};

use super::Log;
use crate::damage::known_gaps::lacks_records;
use crate::disk::DiskFile;
use crate::error::{AppendError, IoContext, StorageError};
use crate::index::{OffsetEntry, TimeEntry};
use crate::listing::changes::Change;
use crate::producer_state::{AppendOrigin, TxnMarker};
use crate::scan::read_marker;

/// How many slices one vectored write takes (two per batch).
const SLICES_PER_WRITE: usize = 128;

/// The position that an accepted batch will have in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Staged {
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// With `LogAppendTime`: that time; of a duplicate: its batch's largest timestamp; else -1.
    pub log_append_time: Millis,
    /// Whether the batch is already in the log because an idempotent producer retried it. Nothing was added.
    pub duplicate: bool,
    /// Whether the batch is the marker that aborts a transaction.
    pub is_abort: bool,
}

/// The result of one write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendInfo {
    /// The offset after the last batch.
    pub log_end_offset: Offset,
    pub written_bytes: u64,
}

impl Log {
    /// Accepts a leader's batch at the log end: checks its producer, gives it offsets and epoch, rolls if it is time.
    /// Nothing is in the file or visible until [`Self::write_staged`].
    ///
    /// Errors leave the log unchanged, except for [`AppendError::Storage`]: the batches staged earlier may then have
    /// been written or discarded (see [`Self::write_staged`]).
    pub fn stage(
        &mut self,
        batch: ValidBatch,
        leader_epoch: LeaderEpoch,
        origin: AppendOrigin,
        now: Millis,
    ) -> Result<Staged, AppendError> {
        self.check_online()?;
        if self.has_unknown_end {
            self.check_end_is_known()?;
        }
        self.assert_current_epoch(leader_epoch);
        let stamped = batch.stamp(self.next_offset, leader_epoch);
        let checked =
            self.check_size(stamped.size_bytes()).and_then(|()| self.check_producer(&stamped, origin));
        // A retry is out of sequence, unless it has no epoch in which sequences are checked.
        if (checked.is_err() || !stamped.header.producer_epoch.is_some())
            && matches!(origin, AppendOrigin::Client { .. })
            && stamped.header.has_producer_id()
            && let Some(duplicate) = self.find_duplicate(&stamped.header)?
        {
            return Ok(Staged {
                base_offset: duplicate.first_offset(),
                last_offset: Offset(duplicate.last_offset),
                log_append_time: Millis(duplicate.timestamp),
                duplicate: true,
                is_abort: false,
            });
        }
        if self.may_lack_batches && matches!(origin, AppendOrigin::Client { .. }) {
            self.check_sequence_is_known(&stamped.header, checked.as_ref().err())?;
        }
        let marker = checked?;
        let header = stamped.header;
        let staged = Staged {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            log_append_time: match header.timestamp_type() {
                TimestampType::LogAppendTime => header.max_timestamp,
                TimestampType::CreateTime => Millis::NONE,
            },
            duplicate: false,
            is_abort: marker.is_some_and(|marker| marker.aborted),
        };
        self.push(stamped, marker, now)?;
        Ok(staged)
    }

    /// Accepts a batch as the leader wrote it: offsets, epoch and timestamps stay. Nothing is visible until
    /// [`Self::write_staged`]. The caller has verified its checksum.
    ///
    /// Errors: [`AppendError::UnexpectedOffset`] if the batch starts below the log end offset, and
    /// [`AppendError::Corrupt`] if its last offset delta is negative. An empty log restarts at a first batch that
    /// begins below its end.
    pub fn stage_verbatim(&mut self, batch: Batch, now: Millis) -> Result<Staged, AppendError> {
        self.check_online()?;
        self.check_verbatim(&batch, self.next_offset)?;
        self.accept_verbatim(batch, now)
    }

    /// Whether a leader's batch may follow when the log ends at `end`.
    fn check_verbatim(&self, batch: &Batch, end: Offset) -> Result<(), AppendError> {
        self.check_size(batch.bytes.len())?;
        let header = &batch.header;
        if header.last_offset_delta < 0 {
            let (base, delta) = (header.base_offset, header.last_offset_delta);
            return Err(AppendError::Corrupt(format!("negative last offset delta {delta} at offset {base}")));
        }
        let is_empty = || {
            let has_no_records = self.size_bytes() == 0 || self.log_start_offset() == end;
            end == self.next_offset && self.staged.batches.is_empty() && has_no_records
        };
        if header.base_offset >= end || header.last_offset() >= end && is_empty() {
            return Ok(());
        }
        Err(AppendError::UnexpectedOffset { first: header.base_offset, log_end: end })
    }

    fn accept_verbatim(&mut self, batch: Batch, now: Millis) -> Result<Staged, AppendError> {
        let header = batch.header;
        if header.base_offset < self.next_offset {
            self.truncate_fully_and_start_at(header.base_offset, now)?;
        }
        if header.base_offset > self.next_offset || lacks_records(&header) {
            self.note_copied_gaps(&header);
        }
        let stamped = StampedBatch::from(batch);
        let marker = self.check_producer(&stamped, AppendOrigin::Replication)?;
        self.push(stamped, marker, now)?;
        Ok(Staged {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            log_append_time: Millis::NONE,
            duplicate: false,
            is_abort: marker.is_some_and(|marker| marker.aborted),
        })
    }

    #[cold]
    fn note_copied_gaps(&self, header: &BatchHeader) {
        self.integrity.state.lock().gaps.add_copied(self.next_offset, header, self.config.cleanup_compact);
    }

    /// Calls [`Self::stage_verbatim`] for each batch, then [`Self::write_staged`]. If any batch is rejected, none is
    /// appended. If the disk runs full, a prefix may be.
    pub fn append_as_follower(
        &mut self,
        batches: impl AsRef<[Batch]> + IntoIterator<Item = Batch>,
        now: Millis,
    ) -> Result<AppendInfo, AppendError> {
        self.check_online()?;
        self.check_all_verbatim(batches.as_ref())?;
        // Another log can find the disk full between two batches. Those staged before must not stay behind.
        let staged = batches.into_iter().try_for_each(|batch| self.accept_verbatim(batch, now).map(drop));
        let written = self.write_staged();
        staged?;
        Ok(written?)
    }

    /// As [`Self::append_as_follower`], for a replica that may be elected. If the log restarts at the first batch, it
    /// keeps its log start offset, also if that batch is not written or is lost. This can cost a checkpoint.
    pub fn append_as_electable_follower(
        &mut self,
        batches: impl AsRef<[Batch]> + IntoIterator<Item = Batch>,
        now: Millis,
    ) -> Result<AppendInfo, AppendError> {
        self.check_online()?;
        let first = batches.as_ref().first().map(|batch| batch.header.base_offset);
        let Some(offset) = first.filter(|offset| *offset < self.next_offset) else {
            return self.append_as_follower(batches, now);
        };
        self.check_all_verbatim(batches.as_ref())?;
        let start = self.log_start_offset().max(offset);
        self.begin_restart_inside(offset, now)?;
        let appended = self.append_as_follower(batches, now);
        let ended = self.end_restart_inside(start, now);
        appended.and_then(|info| Ok(ended.map(|()| info)?))
    }

    /// Checks that a leader's batches may follow the log end and each other.
    fn check_all_verbatim(&self, batches: &[Batch]) -> Result<(), AppendError> {
        let mut end = self.next_offset;
        for batch in batches {
            self.check_verbatim(batch, end)?;
            end = batch.header.next_offset();
        }
        Ok(())
    }

    fn check_size(&self, size: usize) -> Result<(), AppendError> {
        let limit = self.config.segment_bytes as usize;
        if size > limit { Err(AppendError::BatchTooLarge { size, limit }) } else { Ok(()) }
    }

    /// Checks the batch's producer. Returns the transaction marker if the batch is one.
    #[inline(always)]
    fn check_producer(
        &self,
        stamped: &StampedBatch,
        origin: AppendOrigin,
    ) -> Result<Option<TxnMarker>, AppendError> {
        let header = &stamped.header;
        if !header.has_producer_id() {
            return Ok(None);
        }
        if header.is_control() {
            let marker = read_marker(header, &stamped.body);
            if let Some(marker) = marker {
                self.producers.check_marker(header, marker, origin)?;
            }
            return Ok(marker);
        }
        self.producers.check_data(header, origin, self.config.transaction_verification)?;
        Ok(None)
    }

    // A call would copy the batch once more.
    #[inline(always)]
    fn push(
        &mut self,
        batch: StampedBatch,
        marker: Option<TxnMarker>,
        now: Millis,
    ) -> Result<(), StorageError> {
        let header = batch.header;
        self.check_may_append(&header)?;
        self.assert_follows(&header);
        if self.has_unsynced_truncation() {
            self.sync_truncation()?;
        }
        let size = batch.size_bytes() as u64;
        if self.is_roll_due(&header, size, now) && self.may_roll(&header, size)? {
            self.write_staged()?;
            let rolled = self.roll_for(&header, now);
            self.or_discard(rolled)?;
        }
        let active = &mut self.active;
        let position = active.size;
        if self.staged.batches.is_empty() {
            self.staged.position = position;
        }
        if active.first_timestamp < Millis(0) && position == 0 {
            active.first_timestamp = header.max_timestamp;
            active.segment.set_first_timestamp(header.max_timestamp);
            active.segment.set_first_append(now);
        }
        let last_offset = header.last_offset();
        if header.max_timestamp > active.max_timestamp.timestamp {
            active.max_timestamp = TimeEntry { timestamp: header.max_timestamp, offset: last_offset };
        }
        if active.bytes_since_index_entry > u64::from(self.config.index_interval_bytes) {
            // A segment is smaller than 2 GiB, so its positions fit.
            self.staged.index.push(OffsetEntry { offset: last_offset, position: position as u32 });
            if active.max_timestamp.timestamp > active.last_indexed_timestamp {
                active.last_indexed_timestamp = active.max_timestamp.timestamp;
                self.staged.time_index.push(active.max_timestamp);
            }
            active.bytes_since_index_entry = 0;
        }
        active.bytes_since_index_entry += size;
        active.size += size;
        match self.epochs.latest().map(|latest| latest.epoch) {
            Some(latest) if latest == header.leader_epoch => {}
            Some(latest) if latest > header.leader_epoch => self.note_unordered_epochs(header.next_offset()),
            _ => {
                self.staged.epochs_before.get_or_insert_with(|| self.epochs.clone());
                self.assign_epoch(header.leader_epoch, header.base_offset);
            }
        }
        if header.has_producer_id() {
            if let Some(marker) = marker {
                self.append_marker(&header, marker)?;
            } else if !header.is_control() {
                self.producers.append_data(&header);
            }
        }
        self.next_offset = header.next_offset();
        self.last_append = now;
        self.staged.batches.push(batch);
        Ok(())
    }

    fn append_marker(&mut self, header: &BatchHeader, marker: TxnMarker) -> Result<(), StorageError> {
        let Some(aborted) = self.producers.append_marker(header, marker) else { return Ok(()) };
        self.abort_end = header.next_offset();
        let index = &self.active.segment.txn_index;
        self.or_offline(index.push(aborted).during("write", || index.file().path()))
    }

    /// Whether a batch must go into a new segment.
    #[inline(always)]
    fn is_roll_due(&self, header: &BatchHeader, size: u64, now: Millis) -> bool {
        let active = &self.active;
        let span = header.last_offset() - active.segment.base_offset;
        if active.size == 0 {
            return span > i64::from(i32::MAX);
        }
        let waited = if active.first_timestamp >= Millis(0) {
            header.max_timestamp - active.first_timestamp
        } else {
            now - active.segment.created
        };
        active.size > u64::from(self.config.segment_bytes).saturating_sub(size)
            || waited > self.config.roll_ms().saturating_sub(active.roll_jitter_ms)
            || span > i64::from(i32::MAX)
            || self.is_index_full()
    }

    /// Returns whether a roll that is due takes place. Without room for new files, a marker extends the active segment
    /// as far as its format allows, and any other batch fails.
    fn may_roll(&self, header: &BatchHeader, size: u64) -> Result<bool, StorageError> {
        if self.may_create_files() {
            return Ok(true);
        }
        let span = header.last_offset() - self.active.segment.base_offset;
        let fits = i32::try_from(span).is_ok() && i32::try_from(self.active.size + size).is_ok();
        if header.is_control() && fits { Ok(false) } else { Err(StorageError::Full(self.dir.path.clone())) }
    }

    fn is_index_full(&self) -> bool {
        // Staged entries count too. The index only needs to be queried when it may be nearly full.
        let entries_max = self.config.segment_index_bytes as usize / 12;
        let possible = self.active.size / u64::from(self.config.index_interval_bytes.max(1));
        (possible + 2 >= entries_max as u64)
            && self.active.segment.is_index_full(
                self.config.segment_index_bytes.saturating_sub(12 * self.staged.index.len() as u32),
            )
    }

    /// Rolls to a segment for the next batch, which may be past the log end. In a compacted log the new segment
    /// includes that gap if it can, because recovery must take a gap between segments for a lost tail.
    fn roll_for(&mut self, next: &BatchHeader, now: Millis) -> Result<(), StorageError> {
        if !self.config.cleanup_compact || next.last_offset() - self.next_offset > i64::from(i32::MAX) {
            if next.base_offset > self.next_offset {
                self.announce(Change::Gaps {
                    start: self.active.segment.base_offset,
                    end: next.base_offset,
                    size: self.active.size,
                })?;
            }
            self.next_offset = self.next_offset.max(next.base_offset);
        }
        let rolled = self.roll(now);
        self.complete_changes();
        rolled
    }

    /// Writes everything staged with one vectored write and makes it visible to readers.
    ///
    /// After an error, the batches at or past the log end offset are lost. If the disk is full they have been discarded
    /// and the log stays online. Otherwise it is offline.
    pub fn write_staged(&mut self) -> Result<AppendInfo, StorageError> {
        self.check_online()?;
        if self.staged.batches.is_empty() {
            return Ok(AppendInfo { log_end_offset: self.log_end_offset(), written_bytes: 0 });
        }
        let (mut written, mut failures) = (self.write_batches(), 0);
        while written.as_ref().is_err_and(StorageError::is_full) && self.release_for_markers(failures) {
            (written, failures) = (self.write_batches(), failures + 1);
        }
        let written_bytes = self.or_discard(written)?;
        self.journal_written(written_bytes);
        self.publish_written();
        self.maintain_after_write();
        self.shared.dirty_bytes.fetch_add(written_bytes, Ordering::Relaxed);
        Ok(AppendInfo { log_end_offset: self.next_offset, written_bytes })
    }

    fn write_batches(&mut self) -> Result<u64, StorageError> {
        let segment = &self.active.segment;
        let context = || segment.log.path();
        let file = self.active.file.get(&segment.log).during("open", context)?;
        let (start, end) = (self.staged.position, self.active.size);
        assert_eq!(
            start,
            segment.size_bytes(),
            "{}: append does not start at the segment's end",
            self.partition()
        );
        if end > self.allocated_to
            && let Some(until) = super::preallocation::reserved_end(&self.config, start, end)
        {
            file.allocate(start, until - start);
            self.allocated_to = until;
        }
        let written = match &self.staged.batches[..] {
            one @ [_] => write_at::<2>(&*file, one, start),
            several => write_at::<SLICES_PER_WRITE>(&*file, several, start),
        };
        let position = written.during("append to", context)?;
        // Readers are about to see everything below `end`.
        assert_eq!(position, end, "{}: bytes written differ from bytes staged", self.partition());
        if let Some(backlog) = self.dir.backlog.get() {
            backlog.note_write(&self.view.shared, &segment.log, end - start, file.unsynced_bytes());
        }
        for entry in self.staged.index.drain(..) {
            segment.index.push(entry).during("write", || segment.index.file().path())?;
        }
        for entry in self.staged.time_index.drain(..) {
            segment.time_index.push(entry).during("write", || segment.time_index.file().path())?;
        }
        Ok(position - self.staged.position)
    }

    /// Lets readers see what was written: bytes first, then offsets.
    fn publish_written(&mut self) {
        let active = &self.active;
        active.segment.raise_max_timestamp(active.max_timestamp);
        self.staged.epochs_before = None;
        let mut position = self.staged.position;
        {
            let mut tail = self.view.shared.tail.lock();
            active.segment.set_size(active.size);
            for batch in &self.staged.batches {
                tail.push(batch, position);
                position += batch.size_bytes() as u64;
            }
        }
        self.staged.batches.clear();
        self.shared.log_end.store(self.next_offset.0, Ordering::Release);
        self.assert_offsets();
    }
}

/// Writes batches with up to `SLICES` slices in each system call. Returns the position after them.
fn write_at<const SLICES: usize>(
    file: &impl DiskFile,
    batches: &[StampedBatch],
    mut position: u64,
) -> io::Result<u64> {
    let mut slices = [IoSlice::new(&[]); SLICES];
    for batches in batches.chunks(SLICES / 2) {
        for (pair, batch) in slices.as_chunks_mut().0.iter_mut().zip(batches) {
            *pair = [IoSlice::new(&batch.head), IoSlice::new(&batch.body)];
        }
        file.write_all_vectored_at(&slices[..2 * batches.len()], position)?;
        position += batches.iter().map(|batch| batch.size_bytes() as u64).sum::<u64>();
    }
    Ok(position)
}
