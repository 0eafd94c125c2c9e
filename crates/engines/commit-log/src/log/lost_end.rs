//! Decides whether a log has lost its end, and keeps an only replica from using those offsets again.

use std::sync::Arc;

use ottla_model::{Millis, Offset, TopicPartition};

use super::loader::Loader;
use super::{Log, SyncKind};
use crate::damage::{Damage, DamageKind, Flaw, Proof};
use crate::dir_shared::checksums::Checksum;
use crate::disk::DirEntry;
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::listing::changes::Change;
use crate::listing::replacement_marker::ReplacementMarker;
use crate::producer_state::ProducerStates;
use crate::segment::{Segment, Staleness};

impl Loader {
    /// Returns whether the log has crashed in a way that keeps all acknowledged records.
    fn has_kept_acknowledged(&self) -> bool {
        let trust = self.options.trust;
        self.comparison.is_exact && !self.options.clean && (trust.is_cache_kept || self.options.is_fsync)
    }

    /// Records a segment of which only an index or the listing is left. It may have had records.
    pub(crate) fn note_missing_segment(&mut self, base_offset: Offset) {
        if self.has_kept_acknowledged() && base_offset < self.comparison.truncated_to() {
            self.comparison.reached = self.comparison.reached.max(base_offset + 1);
        }
    }

    /// Returns an offset below which the log must have every batch.
    pub(super) fn known_end(&self) -> Offset {
        let (options, comparison) = (&self.options, &self.comparison);
        let is_proof = self.has_kept_acknowledged() && options.trust.high_watermark == Checksum::Right;
        let committed = is_proof.then(|| options.high_watermark.min(comparison.truncated_to()));
        let synced = self.exactly_listed().map_or(options.recovery_point, |listed| listed.synced_end);
        self.journalled()
            .filter(|end| *end < Offset::MAX)
            .chain(committed)
            .fold(synced.max(comparison.reached), Offset::max)
    }

    /// Returns the ends that a journal has recorded. An unknown one counts only if the page cache is lost too.
    fn journalled(&self) -> impl Iterator<Item = Offset> {
        let counts = |end: &Offset| {
            let may_lack = *end < Offset::MAX || !self.options.trust.is_cache_kept;
            self.comparison.is_exact && self.options.is_only_replica && may_lack
        };
        let end_of = |change: &Change| match change {
            Change::Journal(end) | Change::Stranded(end) => Some(*end),
            _ => None,
        };
        self.comparison.changes.iter().filter_map(end_of).filter(counts)
    }

    /// Returns the offset below which a flaw in the segment `at` is damage, and no write that a crash has torn.
    pub(super) fn untorn_end(&self, at: usize) -> Offset {
        let Some(listed) = self.listed.as_ref().filter(|_| self.comparison.is_exact) else {
            return Offset::ZERO;
        };
        if self.options.trust.is_cache_kept {
            return Offset::MAX;
        } else if !self.options.is_only_replica {
            return Offset::ZERO;
        }
        let is_synced = self.roll_markers.iter().all(|it| it.base_offset != self.segments[at].base_offset);
        let closed = self.segments.get(at + 1).filter(|_| is_synced).map(|next| next.base_offset);
        let ends = listed.damage.iter().map(|it| it.offsets.end).chain(closed);
        ends.map(|end| end.min(self.comparison.truncated_to())).fold(self.known_end(), Offset::max)
    }

    /// Removes the empty segments around an open-ended loss, as far as an operator has restored files in their place.
    pub(super) fn reopen_restored_end(&mut self) -> Result<(), StorageError> {
        let Some(listed) = &self.listed else { return Ok(()) };
        let open_ended = listed.damage.iter().filter(|it| it.proof == Proof::OpenEndedLoss);
        let lost = open_ended.map(|it| it.offsets.clone()).find(|it| !listed.is_stranded(it.end));
        let last = self.segments.iter().rfind(|it| it.size_bytes() > 0);
        let Some((lost, last)) = lost.zip(last) else { return Ok(()) };
        let is_passed = last.next_offset().is_ok_and(|end| end > lost.end);
        if self.comparison.stranded().any(|it| it == last.base_offset) {
            // These batches come from the journal, so the files are still lost. The loss now ends at the first of them.
            let is_placeholder =
                |it: &mut Arc<Segment>| is_passed && it.size_bytes() == 0 && it.base_offset == lost.end;
            return self.segments.extract_if(.., is_placeholder).try_for_each(|it| it.remove_files());
        }
        // Such an entry has never described the files, so it proves nothing about them.
        let is_invented = listed.segments.iter().all(|it| it.size == 0) && lost.start == Offset::ZERO;
        if !is_passed && !is_invented {
            return Ok(());
        }
        self.options.clean = false;
        self.options.recovery_point = self.options.recovery_point.min(lost.start);
        self.remove_snapshots(|offset| offset > lost.start)?;
        self.comparison.is_exact &= !is_invented;
        self.listed.take_if(|_| is_passed && is_invented);
        let is_placeholder = |it: &mut Arc<Segment>| {
            it.size_bytes() == 0
                && (is_passed && it.base_offset == lost.end || is_invented && it.base_offset == lost.start)
        };
        self.segments.extract_if(.., is_placeholder).try_for_each(|it| it.remove_files())
    }

    /// Returns whether a replica that ends at `end` has lost batches that were already compacted. The leader may no
    /// longer have their tombstones and markers, so the whole log must be fetched again.
    pub(super) fn has_lost_cleaned_end(&self, end: Offset) -> bool {
        let is_cleaned = self.listed.as_ref().is_some_and(|it| it.gaps.compacted_end >= end);
        self.comparison.lost_end > end
            && self.config.cleanup_compact
            && is_cleaned
            && end > self.options.log_start
    }

    /// Returns the marker among `entries` that still holds, and removes the others.
    pub(super) fn find_replacement_marker(
        &self,
        entries: &[DirEntry],
    ) -> Result<Option<ReplacementMarker>, StorageError> {
        let mut found = None;
        for marker in entries.iter().filter_map(|entry| ReplacementMarker::parse(&entry.name)) {
            let last = self.segments.iter().rfind(|it| it.size_bytes() > 0);
            let has_grown = last.is_some_and(|it| it.next_offset().map_or(true, |end| end > marker.end));
            let stranded = last.filter(|it| self.comparison.stranded().any(|base| base == it.base_offset));
            if let Some(stranded) = stranded.filter(|_| has_grown && found.is_none()) {
                // Batches from the journal do not show where the lost log has ended.
                let moved = ReplacementMarker { end: stranded.next_offset()?, ..marker };
                moved.create(self.disk(), &self.path)?;
                marker.remove(self.disk(), &self.path)?;
                found = Some(moved);
            } else if has_grown || found.is_some_and(|it| it != marker) {
                marker.remove(self.disk(), &self.path)?;
            } else {
                found = Some(marker);
            }
        }
        Ok(found)
    }

    /// Returns whether an only replica ends with stranded batches, and in a transaction. The lost files may have had
    /// its marker after them.
    fn may_lack_last_marker(&self) -> bool {
        let is_stranded = |last: &Arc<Segment>| self.comparison.stranded().any(|it| it == last.base_offset);
        self.comparison.is_exact
            && self.options.is_only_replica
            && self.segments.last().is_some_and(is_stranded)
            && self.producers.as_ref().is_some_and(|it| !it.open_transactions().is_empty())
    }

    /// Reports a log that ends too early, and returns the offset at which it continues.
    pub(super) fn check_end(
        &mut self,
        partition: &TopicPartition,
        end: Offset,
    ) -> Result<Offset, StorageError> {
        let may_be_longer = self.journalled().any(|it| it == Offset::MAX) || self.may_lack_last_marker();
        let known_end = self.known_end().max(end + i64::from(may_be_longer));
        if let Some(listed) = self.listed.as_ref().filter(|_| self.comparison.is_exact) {
            let is_right = self.options.trust.high_watermark == Checksum::Right;
            let committed = if is_right { known_end.min(self.options.high_watermark) } else { Offset::ZERO };
            self.comparison.lost_end = Some(committed.max(listed.lost_end))
                .filter(|lost| !self.options.is_only_replica && !self.gaps.covers(&(end..*lost)))
                .unwrap_or_default();
        }
        if !self.gaps.covers(&(end..known_end)) {
            self.report.logs_shortened = 1;
            if let Some(last) =
                self.segments.last().filter(|_| self.comparison.is_exact && self.options.is_only_replica)
            {
                let producers = self.producers.as_ref().filter(|_| self.has_kept_acknowledged());
                let known_end = producers.map_or(known_end, |it| known_end.max(room_for_markers(end, it)));
                unless_disk_full(last.become_inactive())?;
                self.segments.push(Arc::new(Segment::create(
                    &self.dir.context.files,
                    &self.path,
                    known_end,
                    self.options.now,
                )?));
                self.disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
                let open_end = self.has_kept_acknowledged().then_some(known_end);
                self.comparison.open_ends.extend(open_end);
                self.comparison.reached = known_end;
                return Ok(known_end);
            }
            let what =
                format_args!("the log ends at offset {end}, but it was synced up to offset {known_end}");
            self.findings().add(DamageKind::Gap, &self.path, what);
        }
        // After another crash, a torn write below the old recovery point would pass for damage.
        unless_disk_full(self.dir.lower_recovery_point(partition, end)).map(|()| end)
    }
}

/// Returns the lowest possible end of an open-ended loss that begins at `end`. It leaves one offset for each open
/// transaction, which may have ended in the lost range. Without a marker of its own, such a transaction would be
/// decided by its producer's next marker.
fn room_for_markers(end: Offset, producers: &ProducerStates) -> Offset {
    end + producers.open_transactions().len().max(1) as i64
}

impl Segment {
    pub(crate) fn has_open_end(&self) -> bool {
        self.find_damage(|it| it.proof == Proof::OpenEndedLoss).is_some()
    }
}

impl Log {
    /// Turns the committed records that the log has lost at its end into a gap, so that it does not use their offsets
    /// again as the leader. A log without batches has no epochs by which to repair a gap, so its election has given
    /// those offsets up, unless the tier has supplied the epochs. After an error the log is offline.
    pub fn continue_after_lost_end(&mut self, now: Millis) -> Result<(), StorageError> {
        let Some(lost) = self.lost_end() else { return self.forget_lost_end() };
        if self.size_bytes() == 0 && !self.is_tiered() {
            tracing::warn!(partition = %self.partition(), end = %lost.end,
                "becoming leader with an empty log, which has lost its records; their offsets are used again");
            self.or_offline(self.dir.note_missing(self.path(), &lost))?;
            return self.forget_lost_end();
        }
        self.add_lost_range(lost.end, Proof::Loss, now)
    }

    /// Makes a [replacement](crate::LogStatus::is_replacement) reject writes until an operator has given up what
    /// followed its end. After an error the log is offline.
    pub fn stop_at_unknown_end(&mut self, now: Millis) -> Result<(), StorageError> {
        // The load may have added an open-ended loss already, or an earlier call that a crash has interrupted.
        if self.check_end_is_known().is_err() && self.has_room_for_markers() {
            return self.forget_lost_end();
        }
        let end = room_for_markers(self.log_end_offset(), &self.producers);
        let end = self.lost_end().map_or(end, |lost| lost.end.max(end));
        self.has_unknown_end = true;
        self.add_lost_range(end, Proof::OpenEndedLoss, now)
    }

    /// Returns whether the log ends with a lost offset for each open transaction.
    fn has_room_for_markers(&self) -> bool {
        let end = self.log_end_offset();
        let last = self.segments.iter().find_map(|it| it.find_damage(|it| it.offsets.end == end));
        last.map_or(end, |it| it.offsets.start) + self.producers.open_transactions().len() as i64 <= end
    }

    /// Durably continues the log at `end`, after a gap.
    fn add_lost_range(&mut self, end: Offset, proof: Proof, now: Millis) -> Result<(), StorageError> {
        let (segment, size, lost) =
            (self.active.segment.clone(), self.active.size, self.log_end_offset()..end);
        self.next_offset = end;
        let rolled = self.roll(now);
        self.or_offline(rolled)?;
        segment.add_damage(&Damage { proof, ..Damage::new(Flaw::Gap, size..size, lost) });
        if self.producers.open_transactions().is_empty() {
            segment.set_staleness(segment.staleness().max(Staleness::LacksBatches));
        } else {
            segment.set_staleness(Staleness::LacksMarker);
            segment.txn_index.mark_damaged();
        }
        // Recovery would take a gap after the recovery point for a lost tail.
        self.sync_job(SyncKind::Checkpoint).map_or(Ok(()), |job| self.complete_sync(job.run()))?;
        self.integrity.state.lock().lost_end = Offset::ZERO;
        self.or_offline(self.dir.checkpoint_checks())?;
        self.forget_lost_end()
    }

    /// Records that a leader or a mirror's source decides what follows the log's end. After an error the log is
    /// offline.
    pub fn forget_lost_end(&self) -> Result<(), StorageError> {
        let mut state = self.integrity.state.lock();
        state.lost_end = Offset::ZERO;
        let Some(marker) = state.replacement.take() else { return Ok(()) };
        drop(state);
        self.or_offline(marker.remove(self.files().disk(), self.path()))
    }

    /// Records durably that this future log takes the place of a lost one, which has had the offsets below `reached`.
    pub fn mark_as_replacement(&mut self, reached: Offset) -> Result<(), StorageError> {
        let marker = ReplacementMarker { end: self.log_end_offset(), reached };
        marker.create(self.files().disk(), self.path())?;
        self.set_replacement(marker);
        Ok(())
    }

    /// Preserves an open-ended loss as a replacement marker, before the tier replaces the segments that record it. The
    /// tier does not show where the lost log ended. After an error the log is offline.
    pub fn keep_unknown_end(&mut self) -> Result<(), StorageError> {
        if self.check_end_is_known().is_ok() || self.is_replacement() {
            return Ok(());
        }
        let marked = self.mark_as_replacement(Offset::ZERO);
        self.or_offline(marked)
    }

    /// Makes this future log report what its `source` has lost or missed, because a move does not make up for that.
    pub fn inherit_losses(&mut self, source: &Self) -> Result<(), StorageError> {
        if source.is_outdated() {
            self.mark_outdated()?;
        }
        let reached = source.lost_end().map_or(Offset::ZERO, |lost| lost.end);
        self.integrity.state.lock().lost_end = reached;
        if source.is_replacement() { self.mark_as_replacement(reached) } else { Ok(()) }
    }

    pub(super) fn set_replacement(&self, marker: ReplacementMarker) {
        let mut state = self.integrity.state.lock();
        (state.lost_end, state.replacement) = (state.lost_end.max(marker.reached), Some(marker));
    }

    /// Fails while the next offset may have been used before.
    #[cold]
    pub(super) fn check_end_is_known(&mut self) -> Result<(), StorageError> {
        let open = |it: &Arc<Segment>| {
            Some(it.damage_error(&it.find_damage(|it| it.proof == Proof::OpenEndedLoss)?))
        };
        let error = self.segments.iter().find_map(open);
        self.has_unknown_end = error.is_some();
        error.map_or(Ok(()), Err)
    }
}
