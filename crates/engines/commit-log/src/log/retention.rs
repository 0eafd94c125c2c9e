//! Retention: deletes old segments by time, size or log start offset, and removes their files after a delay.
//!
//! A log that is being copied to a tier applies its local limits instead, and only to the segments that are there.
//! Its owner applies the total retention, by raising the log start offset.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::{Millis, Monotonic, Offset};

use super::{Log, UnlinkedFiles};
use crate::config::Tiering;
use crate::damage::DamageKind;
use crate::error::{ReadError, StorageError};
use crate::listing::changes::Change;
use crate::names;
use crate::segment::{Segment, holder};

/// Segment files that are due for removal. Removing large files is slow, so the job can run on any thread.
#[derive(Debug)]
#[must_use]
pub struct DeleteJob {
    segments: Vec<Arc<Segment>>,
}

impl DeleteJob {
    pub fn run(self) -> Result<(), StorageError> {
        for segment in &self.segments {
            segment.remove_files()?;
        }
        Ok(())
    }
}

impl Log {
    /// Applies retention: removes a prefix of segments, never past the high watermark. Returns how
    /// many. Files are renamed now and removed by [`Log::delete_job`] after `file.delete.delay.ms`.
    pub fn apply_retention(&mut self, now: Millis) -> Result<usize, StorageError> {
        self.apply_retention_into(now, &mut UnlinkedFiles::default())
    }

    /// As [`Self::apply_retention`], for an owner that appends may be waiting for. The removed producer snapshots are
    /// added to `unlinked`, which the caller drops after it has released the log.
    pub fn apply_retention_into(
        &mut self,
        now: Millis,
        unlinked: &mut UnlinkedFiles,
    ) -> Result<usize, StorageError> {
        self.check_online()?;
        // A refresh replaces the segments that it began with, and would never end if they kept changing.
        if self.is_refreshing() && !self.is_disk_full() {
            return Ok(0);
        }
        let result = self.retain_segments(now, unlinked);
        self.or_offline(result)
    }

    fn retain_segments(&mut self, now: Millis, unlinked: &mut UnlinkedFiles) -> Result<usize, StorageError> {
        let log_start = self.log_start_offset();
        // Apache Kafka never deletes the active segment for this reason, but on a full disk it may hold all the space,
        // and the total retention of a tiered log has no other way to delete it.
        let log_end = (self.is_disk_full() || self.is_copying()).then(|| self.log_end_offset());
        let mut count =
            self.deletable(|_, next_base| Ok(next_base.or(log_end).is_some_and(|next| next <= log_start)))?;
        let mut removed = self.delete_prefix(count, &"the log start offset", now, unlinked)?;
        let (retention_ms, retention_bytes) = match self.config.tiering {
            Some(Tiering::Copying { local_retention_ms, local_retention_bytes }) => {
                (local_retention_ms, local_retention_bytes)
            }
            _ if self.config.cleanup_delete => (self.config.retention_ms, self.config.retention_bytes),
            _ => return Ok(removed),
        };
        let local = if self.is_copying() { "local." } else { "" };
        count = self.past_size(retention_bytes)?;
        let rule = format_args!("{local}retention.bytes={retention_bytes}");
        removed += self.delete_expired(count, &rule, now, unlinked)?;
        count = self.past_time(retention_ms, now)?;
        let rule = format_args!("{local}retention.ms={retention_ms}");
        Ok(removed + self.delete_expired(count, &rule, now, unlinked)?)
    }

    /// Returns how many leading segments exceed a limit on the size. -1 is unlimited.
    fn past_size(&self, limit: i64) -> Result<usize, StorageError> {
        let mut excess = (self.size_bytes() as i64).saturating_sub(limit);
        self.deletable(|segment, _| {
            excess -= segment.size_bytes() as i64;
            Ok(limit >= 0 && excess >= 0)
        })
    }

    /// Returns how many leading segments exceed a limit on the age. -1 is unlimited.
    fn past_time(&self, limit_ms: i64, now: Millis) -> Result<usize, StorageError> {
        if limit_ms < 0 {
            return Ok(0);
        }
        self.expired(|segment| match segment.largest_timestamp()? {
            // A timestamp in the future must not keep a copied segment and all later ones on the disk.
            time if time > now && self.is_copying() => Ok(now - segment.modified()? > limit_ms),
            time => Ok(now - time > limit_ms),
        })
    }

    /// Returns the offset up to which local retention deletes segments by the time `by`, if they are in the tier.
    pub fn locally_expired_offset(&self, by: Millis) -> Result<Offset, StorageError> {
        let Some(Tiering::Copying { local_retention_ms, local_retention_bytes }) = self.config.tiering else {
            return Ok(Offset::ZERO);
        };
        let by_size = self.or_offline(self.past_size(local_retention_bytes))?;
        let by_time = self.or_offline(self.past_time(local_retention_ms, by))?;
        Ok(self.end_of_prefix(by_size.max(by_time)))
    }

    /// Returns the offset after the first `count` segments.
    fn end_of_prefix(&self, count: usize) -> Offset {
        self.segments.get(count).map_or(self.log_end_offset(), |next| next.base_offset)
    }

    /// Returns the offset up to which the local segments are past `retention.ms`. It is at most the high watermark.
    pub fn expired_offset(&self, now: Millis) -> Result<Offset, StorageError> {
        let (retention_ms, log_start) = (self.config.retention_ms, self.log_start_offset());
        if retention_ms < 0 || !self.config.cleanup_delete {
            return Ok(log_start);
        }
        let first_kept = self.segments[holder(&self.segments, log_start)].base_offset;
        let count = self.expired(|segment| {
            Ok(segment.base_offset < first_kept || now - segment.largest_timestamp()? > retention_ms)
        });
        Ok(match self.or_offline(count)? {
            0 => log_start,
            count => self.end_of_prefix(count),
        })
    }

    /// Returns how many leading segments are expired by a timestamp that their batches confirm.
    fn expired(
        &self,
        is_expired: impl Fn(&Segment) -> Result<bool, StorageError>,
    ) -> Result<usize, StorageError> {
        // The records of a gap may be as young as those after it, and the followers delete them with their leader.
        let is_due = |segment: &Segment, next_base: Option<Offset>| {
            let after_gap = next_base.filter(|base| {
                segment.find_damage(|it| it.kind() == DamageKind::Gap && it.offsets.end == *base).is_some()
            });
            let next = after_gap.map(|base| &*self.segments[holder(&self.segments, base)]);
            Ok(is_expired(segment)? && next.map_or(Ok(true), &is_expired)?)
        };
        // A confirmation may have to wait for a rebuild, so all are started before the first one is needed.
        for segment in &self.segments[..self.deletable(is_due)?] {
            segment.confirm_max_timestamp()?;
        }
        self.deletable(|segment, next_base| {
            Ok(is_due(segment, next_base)? && segment.confirm_max_timestamp()?)
        })
    }

    /// Deletes up to `count` of the oldest segments, and returns how many it deleted. A tiered log keeps the segments
    /// that have not been copied to the tier yet.
    fn delete_expired(
        &mut self,
        count: usize,
        rule: &dyn Display,
        now: Millis,
        unlinked: &mut UnlinkedFiles,
    ) -> Result<usize, StorageError> {
        if !self.is_copying() {
            return self.delete_prefix(count, rule, now, unlinked);
        }
        if count == self.segments.len() {
            // Only a closed segment is copied.
            self.roll_unless_full(now)?;
        }
        let tiered = self.segments[1..].partition_point(|next| next.base_offset <= self.tiered_offset);
        // The first remaining segment needs a durable producer snapshot at its base offset. If a full disk or damage
        // prevents writing one, try deleting fewer segments: an earlier segment may already have its snapshot.
        for count in (1..=count.min(tiered)).rev() {
            match self.keep_snapshot(self.segments[count].base_offset, now) {
                Err(error) if error.is_full() || matches!(error, StorageError::Damaged { .. }) => {}
                kept => return kept.and_then(|()| self.delete_prefix(count, rule, now, unlinked)),
            }
        }
        Ok(0)
    }

    pub(super) fn roll_unless_full(&mut self, now: Millis) -> Result<(), StorageError> {
        self.write_staged()?;
        match self.roll(now) {
            // Deleting the other segments makes room for the next attempt.
            Err(error) if error.is_full() => self.discard_staged(),
            rolled => rolled,
        }
    }

    /// Returns how many leading segments are deletable according to `due`, which receives a segment and the next
    /// segment's base offset.
    fn deletable(
        &self,
        mut due: impl FnMut(&Segment, Option<Offset>) -> Result<bool, StorageError>,
    ) -> Result<usize, StorageError> {
        let high_watermark = self.high_watermark();
        for (count, segment) in self.segments.iter().enumerate() {
            let next_base = self.segments.get(count + 1).map(|next| next.base_offset);
            let upper = next_base.unwrap_or(self.log_end_offset());
            let is_last_and_empty = next_base.is_none() && segment.size_bytes() == 0;
            // Expiry does not reveal where the log has ended, so only an operator may end that state.
            let is_awaited =
                self.has_unknown_end && upper > self.log_start_offset() && segment.has_open_end();
            if is_last_and_empty || is_awaited || upper > high_watermark || !due(segment, next_base)? {
                return Ok(count);
            }
        }
        Ok(self.segments.len())
    }

    fn delete_prefix(
        &mut self,
        count: usize,
        rule: &dyn Display,
        now: Millis,
        unlinked: &mut UnlinkedFiles,
    ) -> Result<usize, StorageError> {
        if count == 0 {
            return Ok(0);
        }
        self.write_staged()?;
        if count == self.segments.len() {
            self.roll_unless_full(now)?;
        }
        let count = count.min(self.segments.len() - 1);
        let (new_base, log_start) = (self.segments[count].base_offset, self.log_start_offset());
        let log_start = if self.is_copying() { log_start } else { log_start.max(new_base) };
        assert!(
            new_base <= log_start.max(self.tiered_offset),
            "{}: the segments below {new_base} are neither below the log start {log_start} nor in the tier",
            self.partition(),
        );
        if log_start > self.segments[0].base_offset {
            self.checkpoint_log_start(log_start)?;
        }
        self.announce(Change::Start(new_base))?;
        let removed: Vec<_> = self.segments.drain(..count).collect();
        self.publish_segments();
        let removed_count = removed.len();
        if let Some(first) = removed.first() {
            let (partition, offsets) =
                (self.partition(), format_args!("{}-{}", first.base_offset, new_base + -1));
            tracing::info!(%partition, %offsets, segments = removed_count, "deleted segments, because of {rule}");
        }
        for segment in removed {
            self.schedule_removal(segment)?;
        }
        if log_start > self.log_start_offset() {
            self.raise_log_start(log_start);
        }
        self.complete_changes();
        // Snapshots below the first segment are no longer needed. The snapshot at its base offset stays, because replay
        // of the first segment starts from it.
        for snapshot in self.snapshots.iter().filter(|snapshot| **snapshot < new_base) {
            unlinked
                .hold(self.files().disk(), &self.path.join(names::offset_file(*snapshot, names::SNAPSHOT)));
        }
        self.drop_snapshots(|snapshot| snapshot < new_base)?;
        Ok(removed_count)
    }

    /// DeleteRecords: the log starts at `offset` from now on; segments below go with the next retention.
    ///
    /// Errors: [`ReadError::OffsetOutOfRange`] above the high watermark.
    pub fn delete_records(&mut self, offset: Offset) -> Result<(), ReadError> {
        self.check_online()?;
        if offset > self.high_watermark() {
            let (log_start, log_end) = (self.log_start_offset(), self.high_watermark());
            return Err(ReadError::OffsetOutOfRange { offset, log_start, log_end });
        }
        self.increment_log_start(offset);
        Ok(())
    }

    /// Raises the log start offset to the leader's. It never decreases and never passes the high watermark.
    pub fn increment_log_start(&mut self, offset: Offset) {
        let offset = offset.min(self.high_watermark());
        if offset > self.log_start_offset() {
            self.raise_log_start(offset);
        }
    }

    pub(super) fn raise_log_start(&mut self, offset: Offset) {
        self.shared.log_start.store(offset.0, Ordering::Release);
        self.confirm_log_start();
        if self.high_watermark() < offset {
            self.shared.high_watermark.store(offset.0, Ordering::Release);
        }
        if self.epochs.truncate_from_start(offset) {
            self.publish_epochs();
        }
        self.update_last_stable_offset();
    }

    /// Renames a segment's files to `.deleted` and schedules their removal.
    pub(super) fn schedule_removal(&mut self, segment: Arc<Segment>) -> Result<(), StorageError> {
        // The new names may replace the files of an earlier segment with this base offset. Pending responses must not
        // reopen them, and their removal would be that of the new files, before the delay is over.
        for (_, old) in self.deleted.extract_if(.., |(_, old)| old.base_offset == segment.base_offset) {
            old.handles().into_iter().for_each(|handle| handle.forget());
        }
        segment.change_suffix("", names::DELETED)?;
        self.names.changed();
        self.deleted.push((None, segment));
        self.maintain_by(Monotonic(i64::MIN));
        Ok(())
    }

    /// Returns the files whose `file.delete.delay.ms` is over, if there are any. The delay counts from the first call
    /// after their renaming. On a full disk there is none.
    pub fn delete_job(&mut self, now: Monotonic) -> Option<DeleteJob> {
        let until = if self.is_disk_full() { Monotonic::MAX } else { now };
        let end = now + self.config.file_delete_delay_ms;
        let due = self.deleted.extract_if(.., |(at, _)| *at.get_or_insert(end) <= until);
        let due: Vec<_> = due.map(|(_, due)| due).collect();
        due.iter().flat_map(|segment| segment.handles()).for_each(|handle| handle.forget());
        if due.is_empty() { None } else { Some(DeleteJob { segments: due }) }
    }
}
