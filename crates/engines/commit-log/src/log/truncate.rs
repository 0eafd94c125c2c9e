//! Truncation: of the end of a log, when a follower drops records that its leader does not have, or of the whole log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::{Millis, Monotonic, Offset};

use super::{Log, StagedBatches};
use crate::error::{IoContext, StorageError, is_missing_or_unreadable, unless_disk_full};
use crate::index::{IndexEntry, SparseIndex};
use crate::integrity::inspection::Step;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::Origin;
use crate::listing::changes::Change;
use crate::names;
use crate::producer_state::ProducerStates;
use crate::segment::{Boundary, Segment, holder, remove_if_there};

/// What becomes of truncated batches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removed {
    Deleted,
    KeptAside,
}

impl Log {
    /// Removes the batch that holds `offset` and all later ones, so that the log ends at `offset`. Removes nothing if
    /// `offset` is at or past the log end. If it is below the first segment, the log restarts empty at `offset`, or at
    /// the log start offset if that is lower, as it may be in a tiered log.
    ///
    /// When it returns the recovery point on the disk is not above `offset`, so that nothing appended later is
    /// believed to be durable. The truncation itself may [need a sync](Self::has_unsynced_truncation).
    ///
    /// A damaged range that holds `offset` stays, and then ends there. After an error the log is offline.
    pub fn truncate_to(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        self.truncate(offset, Removed::Deleted, now)
    }

    /// Truncates the log at `offset` or at its first segment, and keeps the removed batches aside. An election can give
    /// up their offsets, but this may be the last copy of the records.
    ///
    /// Errors: [`StorageError::Full`] if there is no room to keep them; the log is then unchanged. After any other
    /// error the log is offline.
    pub fn set_aside_from(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        self.truncate(offset.max(self.local_start_offset()), Removed::KeptAside, now)
    }

    fn truncate(&mut self, offset: Offset, removed: Removed, now: Millis) -> Result<(), StorageError> {
        self.write_staged()?;
        if offset >= self.log_end_offset() {
            if self.epochs.truncate_from_end(offset) {
                self.publish_epochs();
            }
            return Ok(());
        }
        let keep = self.segments.partition_point(|segment| segment.base_offset <= offset);
        let Some(segment) = self.segments[..keep].last().cloned() else {
            return self.truncate_fully_and_start_at(offset.min(self.log_start_offset()), now);
        };
        let kept = self.or_offline(self.truncation_point(&segment, offset))?;
        if removed == Removed::KeptAside {
            let end = self.segments.get(keep).map_or(self.log_end_offset(), |next| next.base_offset);
            match self.dir.keep(&segment, Some(kept.position), offset..end) {
                Err(error) if error.is_full() => return Err(error),
                copied => self.or_offline(copied)?,
            }
        }
        let result = self.truncate_within(offset, segment, kept, removed, now);
        self.or_offline(result)
    }

    /// Returns whether a power failure could undo the last truncation. The next append then blocks for a sync, because
    /// the truncated batches could otherwise follow it.
    #[inline]
    pub fn has_unsynced_truncation(&self) -> bool {
        self.synced_offset < self.truncated_to
    }

    #[cold]
    pub(super) fn sync_truncation(&mut self) -> Result<(), StorageError> {
        // The log may have rolled since.
        let segment = &self.segments[holder(&self.segments, self.truncated_to + -1)];
        self.or_offline(segment.file().and_then(|file| file.sync().during("sync", || segment.log.path())))?;
        self.truncated_to = Offset::ZERO;
        Ok(())
    }

    /// Removes everything; the log is empty and begins and ends at `offset`.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        self.check_online()?;
        let stored = if self.stores_log_start() { self.store_pending_start(offset) } else { Ok(()) };
        let removed = stored.and_then(|()| self.remove_all(offset));
        // After a crash, a higher checkpoint would hide the records that are appended next.
        let lowered =
            removed.and_then(|()| unless_disk_full(self.dir.lower_log_start(self.partition(), offset)));
        let result = lowered.and_then(|()| self.restart_at(offset, offset, now));
        self.or_offline(result)
    }

    /// Truncates fully, for a replica that may be elected. After a crash in between, the log still ends at `offset` or
    /// later, so that it uses no offset again. This costs a checkpoint of the whole log directory.
    pub fn restart_durably_at(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        self.check_online()?;
        if self.log_end_offset() > Offset::ZERO {
            self.or_offline(self.store_pending_start(offset))?;
        }
        self.truncate_fully_and_start_at(offset, now)
    }

    /// Restarts the log at `offset`, the base of a batch that holds its end. The caller appends that batch, and then
    /// calls [`Self::end_restart_inside`]. The checkpoint keeps the former log start offset, so that a crash does not
    /// lower the log end.
    pub fn begin_restart_inside(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        self.check_online()?;
        let stored = self.store_pending_start(self.log_start_offset().max(offset));
        let removed = stored.and_then(|()| self.remove_all(offset));
        let created = removed.and_then(|()| self.create_only_segment(offset, offset, now));
        self.or_offline(created)
    }

    /// Moves the log start offset back to `start`, where it was before [`Self::begin_restart_inside`]. If the batch has
    /// not been written, the log is empty there again.
    pub fn end_restart_inside(&mut self, start: Offset, now: Millis) -> Result<(), StorageError> {
        self.check_online()?;
        if self.log_end_offset() < start {
            return self.truncate_fully_and_start_at(start, now);
        }
        self.raise_log_start(start);
        self.or_offline(self.release_pending_start(start))
    }

    /// Stores the log start offset of a restart. Other threads' checkpoints keep it until the restart is done.
    pub(super) fn store_pending_start(&self, offset: Offset) -> Result<(), StorageError> {
        self.shared.pending_start.store(offset.0, Ordering::Release);
        unless_disk_full(self.dir.raise_log_start(self.partition(), offset))
    }

    /// Returns the end of the batches and of the damaged ranges of `segment` that are below `offset`.
    fn truncation_point(&self, segment: &Arc<Segment>, offset: Offset) -> Result<Boundary, StorageError> {
        let mut scan = Origin::new(&self.view, segment).scan_from(offset + -1, Reads::SHORT)?;
        let mut kept = scan.at();
        while kept.offset < offset
            && let Some(step) = scan.next()?
        {
            if matches!(step, Step::Batch(batch) if batch.header.last_offset() >= offset) {
                break;
            }
            kept = scan.at();
        }
        Ok(kept)
    }

    /// Truncates `segment` after `kept` and removes all later segments.
    fn truncate_within(
        &mut self,
        offset: Offset,
        segment: Arc<Segment>,
        kept: Boundary,
        removed: Removed,
        now: Millis,
    ) -> Result<(), StorageError> {
        self.leader_epoch = None;
        self.announce(Change::End(offset))?;
        self.prepare_truncation(offset)?;
        if removed == Removed::KeptAside {
            let mut end = self.log_end_offset();
            for later in self.segments.iter().rev().take_while(|it| it.base_offset > offset) {
                self.dir.keep(
                    later,
                    None,
                    later.base_offset..std::mem::replace(&mut end, later.base_offset),
                )?;
            }
        }
        // Removing a marker reopens its transaction, so nothing is stable until the producers are rebuilt.
        self.shared.last_stable.store(self.log_start_offset().0, Ordering::Release);
        // Highest first: a crash in between leaves a log without holes.
        let keep = self.segments.partition_point(|segment| segment.base_offset <= offset);
        let removed: Vec<_> = self.segments.drain(keep..).rev().collect();
        let has_removed = !removed.is_empty();
        for segment in removed {
            self.schedule_removal(segment)?;
        }
        // A segment that returned after a power failure would follow batches of a later epoch. The names come first, or
        // a power failure could leave a hole.
        if has_removed || self.journalling.is_some() {
            self.files().disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
        }
        truncate_segment(&segment, offset, kept.position)?;
        self.integrity.state.lock().gaps.confirm(kept.offset..offset);
        self.truncated_to = offset;
        // Without a journal, a segment with unsynced batches is left to a sync job, which does not block the owner.
        if self.journalling.is_some() || self.synced_offset >= offset || kept.position == 0 {
            segment.file()?.sync().during("sync", || segment.log.path())?;
            self.truncated_to = Offset::ZERO;
        }
        self.publish_segments();
        self.activate(segment, offset)?;
        if self.epochs.truncate_from_end(offset) {
            self.publish_epochs();
        }
        self.drop_snapshots(|snapshot| snapshot > offset)?;
        self.rebuild_producers(now)?;
        self.shared.log_start.fetch_min(offset.0, Ordering::AcqRel);
        self.set_high_watermark(self.high_watermark().min(offset));
        self.update_last_stable_offset();
        self.end_change();
        unless_disk_full(self.dir.lower_high_watermark(self.partition(), offset))?;
        self.complete_changes();
        self.forget_truncated_gaps()
    }

    /// Removes all segments, producers and epochs. [`Self::restart_at`] with the same offset must follow.
    pub(super) fn remove_all(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.staged = StagedBatches::default();
        self.leader_epoch = None;
        self.announce(Change::End(Offset::ZERO))?;
        self.prepare_truncation(offset)?;
        // A crash between the removals leaves the log shorter than it was, which must not pass for a loss. A full disk
        // must not fail this, because the removals free space.
        self.shared.recovery_point.store(0, Ordering::Release);
        unless_disk_full(self.dir.lower_recovery_point(self.partition(), Offset::ZERO))?;
        // The list stays until the restart replaces it, so that it is not empty after a fault in between.
        for segment in self.segments.clone().into_iter().rev() {
            self.schedule_removal(segment)?;
        }
        // The new segment may need the inodes of the old ones.
        if self.is_disk_full()
            && let Some(job) = self.delete_job(Monotonic::MAX)
        {
            job.run()?;
        }
        self.epochs.clear();
        self.producers = ProducerStates::default();
        self.drop_snapshots(|_| true)
    }

    /// Completes a restart at `offset`. The log start offset is lower only in a tiered log.
    pub(super) fn restart_at(
        &mut self,
        log_start: Offset,
        offset: Offset,
        now: Millis,
    ) -> Result<(), StorageError> {
        self.create_only_segment(log_start, offset, now)?;
        self.release_pending_start(log_start)
    }

    fn create_only_segment(
        &mut self,
        log_start: Offset,
        offset: Offset,
        now: Millis,
    ) -> Result<(), StorageError> {
        let segment = Arc::new(Segment::create(&self.dir.context.files, &self.path, offset, now)?);
        self.segments = vec![segment.clone()];
        self.publish_segments();
        self.publish_epochs();
        self.activate(segment, offset)?;
        self.shared.log_start.store(log_start.0, Ordering::Release);
        self.confirm_log_start();
        self.shared.high_watermark.store(offset.0, Ordering::Release);
        self.shared.recovery_point.store(offset.0, Ordering::Release);
        self.synced_offset = offset;
        self.update_last_stable_offset();
        self.end_change();
        unless_disk_full(self.dir.lower_high_watermark(self.partition(), offset))?;
        self.complete_changes();
        self.forget_truncated_gaps()?;
        let path = self.path.clone();
        self.dir.context.files.disk().sync_dir(&path).during("sync", || path)
    }

    /// Lets the checkpoint have the log start offset of a restart.
    fn release_pending_start(&self, log_start: Offset) -> Result<(), StorageError> {
        self.shared.pending_start.store(0, Ordering::Release);
        // Until now, another thread could checkpoint the former start.
        unless_disk_full(self.dir.lower_log_start(self.partition(), log_start))
    }

    /// Cancels the journal's entries and lowers the recovery point on disk, before any bytes are removed.
    fn prepare_truncation(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.void_journal_entries()?;
        self.begin_change();
        self.generation += 1;
        self.retry_window.truncate_to(offset);
        (self.tiered_offset, self.closed_synced_offset) = (Offset::ZERO, Offset::ZERO);
        self.synced_offset = self.synced_offset.min(offset);
        self.abort_end = self.abort_end.min(offset);
        self.truncated_to = self.truncated_to.min(offset);
        if offset < self.recovery_point() {
            self.shared.recovery_point.store(offset.0, Ordering::Release);
        }
        self.dir.lower_recovery_point(&self.shared.partition, offset)?;
        self.dir.lower_cleaner_offset(&self.shared.partition, offset)
    }

    /// Removes producer snapshots by offset.
    pub(super) fn drop_snapshots(
        &mut self,
        should_remove: impl Fn(Offset) -> bool,
    ) -> Result<(), StorageError> {
        let disk = self.dir.context.files.disk();
        for offset in self.snapshots.iter().filter(|offset| should_remove(**offset)) {
            remove_if_there(disk, &self.path.join(names::offset_file(*offset, names::SNAPSHOT)))?;
        }
        self.snapshots.retain(|offset| !should_remove(*offset));
        self.names.changed();
        Ok(())
    }
}

/// Truncates the files of one segment at `position`, so that they hold only batches below `offset`.
pub(super) fn truncate_segment(segment: &Segment, offset: Offset, position: u64) -> Result<(), StorageError> {
    // The segment is about to be appended to, so recreate its file if it is missing. The part that the truncation keeps
    // is then a damaged range.
    let file = segment.log.get_or_create().during("open", || segment.log.path())?;
    segment.expire_txn_index_check();
    // This marks a wrong index, which would be truncated at the wrong entry.
    let _ = segment.check_txn_index();
    segment.set_size(position);
    segment.truncate_ranges(Boundary { position, offset });
    let truncate = || {
        truncate_index(&segment.index, |entry| entry.offset < offset)?;
        truncate_index(&segment.time_index, |entry| entry.offset < offset)?;
        truncate_index(&segment.txn_index, |txn| txn.last_offset < offset)?;
        file.set_len(position)
    };
    truncate().during("truncate", || segment.log.path())?;
    segment.set_max_timestamp(segment.scan_max_timestamp()?);
    if position == 0 {
        segment.set_first_timestamp(Millis::NONE);
    }
    Ok(())
}

/// Keeps the entries that are `before` a truncation. An index that is damaged stays marked for its rebuild.
fn truncate_index<E: IndexEntry>(index: &SparseIndex<E>, before: impl Fn(&E) -> bool) -> std::io::Result<()> {
    let count = match index.partition_point(before) {
        Err(error) if is_missing_or_unreadable(&error) => None,
        count => Some(count?),
    };
    let is_damaged = index.is_damaged() || count.is_none();
    index.truncate(count.unwrap_or(0))?;
    if is_damaged {
        index.mark_damaged();
    }
    Ok(())
}
