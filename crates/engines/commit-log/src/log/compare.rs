//! Compares a log that is being loaded with its entry in `.ottla-checks`.
//!
//! An entry is *exact* if it accounts, together with the log's markers, for all offsets that were removed on purpose.
//! It then proves that any other missing offsets are lost. If an entry is not exact, another program may have changed
//! the log since, so a difference is only a reason to check the batches.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::Offset;

use crate::checkpoint::LOG_START_CHECKPOINT;
use crate::damage::{DamageKind, Proof};
use crate::dir_shared::checksums::Checksum;
use crate::disk::{DirEntry, read_file, write_file_atomically};
use crate::error::{IoContext, StorageError, is_missing_or_unreadable};
use crate::index::{AbortedTxn, Digest};
use crate::integrity::inspection::window::Reads;
use crate::integrity::inspection::{Inspection, Step};
use crate::integrity::reporting_scan::Origin;
use crate::listing::changes::Change;
use crate::listing::comparison::Comparison;
use crate::listing::format::{ListedLog, ListedSegment};
use crate::log::Log;
use crate::log::loader::Loader;
use crate::names::{self, offset_file, parse_offset_file};
use crate::segment::{Segment, SegmentSizes, Staleness, holder};

impl Loader {
    /// Decides whether the entry is exact, and corrects the checkpointed offsets with it.
    pub(crate) fn weigh_listing(&mut self, entries: &[DirEntry], changes: &[Change]) {
        let options = &mut self.options;
        let comparison = &mut self.comparison;
        comparison.changes = changes.to_vec();
        if let Some(listed) = self.listed.as_mut().filter(|_| options.trust.is_exact) {
            // The listing is written before the checkpoints. If they are ahead, it may be an older copy.
            let has_grown =
                || entries.iter().any(|it| parse_offset_file(&it.name, names::LOG) > Some(listed.synced_end));
            let is_recovery_point_ahead =
                options.recovery_point > listed.synced_end && (!options.clean || has_grown());
            let is_log_start_ahead =
                options.log_start > listed.log_start && options.trust.log_start == Checksum::Right;
            let is_behind = is_recovery_point_ahead || is_log_start_ahead;
            if options.clean && !is_behind {
                comparison.changes.retain(|it| !matches!(it, Change::End(_)));
            }
            options.recovery_point = listed.synced_end.min(comparison.truncated_to());
            comparison.is_exact = !is_behind;
            if is_behind {
                options.clean = false;
                listed.log_start = Offset::MAX;
            } else if self.config.tiering.is_none() && listed.log_start < comparison.truncated_to() {
                options.log_start = options.log_start.max(listed.log_start);
            }
        }
        if comparison.is_exact && options.is_only_replica {
            comparison.open_ends = comparison.stranded().collect();
        }
        if !comparison.is_exact || !comparison.changes.is_empty() {
            self.gaps.raise_compacted_end(options.cleaner_offset);
        }
    }

    /// Returns the log's entry if the last shutdown was clean. Such an entry has the final size of every segment.
    pub(crate) fn exactly_listed(&self) -> Option<&ListedLog> {
        self.listed.as_ref().filter(|_| self.options.clean)
    }

    /// Uses the listed log start offset if it is lower than the checkpoint's. A log start offset that is too high would
    /// make the followers delete records too.
    pub(crate) fn check_log_start(&mut self) {
        let Some(listed) = self.listed.as_ref().map(|listed| listed.log_start) else { return };
        if listed < self.options.log_start {
            let (log, stored) = (self.path.display(), self.options.log_start);
            let what = format_args!(
                "the log start offset {stored} of {log} was {listed} when it was stored; using that"
            );
            self.findings().add_rebuilt(
                DamageKind::Checkpoint,
                &self.dir.path.join(LOG_START_CHECKPOINT),
                what,
            );
            self.options.log_start = listed;
        }
    }

    /// Creates an empty segment in place of the log's first segments, if they are missing. Their offsets then form a
    /// gap, and the log start offset does not move. Returns whether it has created the segment.
    pub(crate) fn replace_missing_start(&mut self, entries: &[DirEntry]) -> Result<bool, StorageError> {
        let first = entries.iter().find_map(|entry| parse_offset_file(&entry.name, names::LOG));
        let Some(listed) = self.listed.as_ref().filter(|_| self.comparison.is_exact) else {
            return Ok(false);
        };
        let deleted = self
            .comparison
            .changes
            .iter()
            .filter_map(|it| if let Change::Start(start) = it { Some(*start) } else { None });
        let Some(base_offset) = deleted.chain(listed.segments.first().map(|it| it.base_offset)).max() else {
            return Ok(false);
        };
        let is_missing = match first {
            // The first segment must belong to this replica. An unknown base offset means that the directory was copied
            // from another replica.
            Some(first) => {
                let is_own = listed.segment(first).is_some()
                    || !self.options.clean && first >= listed.synced_end
                    || self.comparison.stranded().any(|it| it == first);
                base_offset.max(self.options.log_start) < first && is_own
            }
            None => self.options.is_only_replica,
        };
        if !is_missing || self.comparison.truncated_to() <= base_offset {
            return Ok(false);
        }
        let (files, now) = (&self.dir.context.files, self.options.now);
        Segment::new(files, &self.path, base_offset, "", SegmentSizes::default(), now).remove_files()?;
        let path = Segment::create(files, &self.path, base_offset, now)?.log.path();
        // Give the empty segment the modification time of the next segment. Retention then neither deletes the gap
        // early, nor keeps the later segments because of it.
        let modified = first.map_or(Ok(now.0), |first| {
            self.disk().modified_ms(&self.path.join(offset_file(first, names::LOG)))
        });
        modified.and_then(|ms| self.disk().set_modified_ms(&path, ms)).during("stat", || path)?;
        self.disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
        match first {
            // If the tier has earlier records, the gap is in the middle of the log, and not at its start.
            Some(_) if self.config.tiering.is_some() && self.options.log_start < base_offset => {}
            Some(_) => self.comparison.lost_start = Some(base_offset),
            None => self.note_missing_segment(base_offset),
        }
        Ok(true)
    }

    /// Appends the intact transaction index of each missing segment to that of the segment before it, which gets the
    /// gap. The transactions that ended in the gap then keep their outcomes. Returns whether it has changed a file.
    pub(crate) fn keep_lost_aborts(&mut self, entries: &[DirEntry]) -> Result<bool, StorageError> {
        let size_of =
            |base| entries.iter().find(|it| it.name == offset_file(base, names::LOG)).map(|it| it.len);
        let last = entries.iter().rev().find_map(|it| parse_offset_file(&it.name, names::LOG));
        let (disk, is_explained) = (self.dir.context.files.disk(), !self.comparison.changes.is_empty());
        let Some(listed) = self.listed.as_mut().filter(|_| self.comparison.is_exact && !is_explained) else {
            return Ok(false);
        };
        let read = |it: &ListedSegment| {
            let path = self.path.join(offset_file(it.base_offset, names::TXN_INDEX));
            let bytes = read_file(disk, &path).unwrap_or_default();
            (!it.is_txn_index_damaged && Digest::of::<AbortedTxn>(&bytes) == it.txn_digest)
                .then_some((path, bytes))
        };
        let mut has_changed = false;
        for at in 1..listed.segments.len() {
            let (earlier, [lost, ..]) = listed.segments.split_at_mut(at) else { continue };
            // A missing segment after the last remaining one needs no merge, because recovery rebuilds the index of
            // that last segment.
            let is_gap = Some(lost.base_offset) < last;
            if lost.txn_digest.entries == 0 || !is_gap || size_of(lost.base_offset).is_some() {
                continue;
            }
            let before = earlier.iter_mut().rfind(|it| size_of(it.base_offset).is_some());
            let Some(before) = before.filter(|it| size_of(it.base_offset) == Some(it.size)) else { continue };
            let Some(((path, own), (_, aborts))) = read(before).zip(read(lost)) else { continue };
            let merged = [own, aborts].concat();
            match write_file_atomically(disk, &path, &merged).during("write", || path) {
                Err(error) if error.is_full() => continue,
                written => written?,
            }
            (before.txn_digest, lost.txn_digest) = (Digest::of::<AbortedTxn>(&merged), Digest::default());
            has_changed = true;
        }
        Ok(has_changed)
    }

    /// Sets aside each segment that is an older copy from before its last cleaning, which leaves a gap. Such a copy
    /// could have records whose tombstones or abort markers have since been removed.
    pub(crate) fn replace_uncleaned_copies(&mut self) -> Result<(), StorageError> {
        let Some(listed) =
            self.listed.as_ref().filter(|it| self.config.cleanup_compact && it.damage.is_empty())
        else {
            return Ok(());
        };
        for at in 1..self.segments.len() {
            let (segment, end) = (&self.segments[at - 1], self.segments[at].base_offset);
            // A copy from before the segment was merged with the next can have the same size.
            let differs = |it: &ListedSegment| {
                it.size != segment.size_bytes()
                    || segment.next_offset().is_ok_and(|end| end < it.rewritten_end)
            };
            // With other base offsets, the whole directory is another replica's.
            let is_own = || {
                self.segments
                    .iter()
                    .zip(&listed.segments)
                    .all(|(found, it)| found.base_offset == it.base_offset)
            };
            if self.comparison.rewritten(listed, segment.base_offset).is_some_and(differs)
                && is_own()
                && self.has_only_good_batches(segment, end)?
            {
                self.dir.keep(segment, None, segment.base_offset..end)?;
                segment.remove_files()?;
                self.segments[at - 1] = Arc::new(Segment::create(
                    &self.dir.context.files,
                    &self.path,
                    segment.base_offset,
                    self.options.now,
                )?);
            }
        }
        Ok(())
    }

    fn has_only_good_batches(&self, segment: &Arc<Segment>, end: Offset) -> Result<bool, StorageError> {
        let mut inspection =
            Inspection::new(segment, segment.start(), self.expected(segment, end), Reads::LONG)?;
        while let Some(step) = inspection.next()? {
            if matches!(step, Step::Damaged(_)) {
                return Ok(false);
            }
        }
        Ok(segment.size_bytes() > 0)
    }

    /// Marks the transaction indexes that cannot be trusted, so that they are rebuilt. It also restores each segment's
    /// listed staleness.
    pub(crate) fn check_txn_indexes(&self) -> Result<(), StorageError> {
        for segment in &self.segments {
            let index = &segment.txn_index;
            let listed = self.listed.as_ref().and_then(|it| it.segment(segment.base_offset));
            let listed_digest = listed.map(|it| it.txn_digest).unwrap_or_default();
            let lacks_listed_entries = match index.load_digest(listed_digest) {
                Err(error) if is_missing_or_unreadable(&error) => true,
                has_them => !has_them.during("read", || index.file().path())?,
            };
            // After a clean shutdown, the index of a segment that has not grown cannot have grown either.
            let has_extra_entries = self.options.clean
                && listed.is_some_and(|it| it.size == segment.size_bytes())
                && index.len() > listed_digest.entries;
            // A segment that ended at a gap grows only if an operator restores its file. The index then lacks the
            // transactions of the restored batches.
            let is_segment_restored =
                listed.is_some_and(|it| it.size < segment.size_bytes()) && self.is_listed_with_gap(segment);
            let is_listed_as_damaged = listed.is_some_and(|it| it.is_txn_index_damaged);
            if lacks_listed_entries || has_extra_entries || is_segment_restored || is_listed_as_damaged {
                index.mark_damaged();
            }
            if let Some(listed) = listed {
                segment.set_staleness(listed.staleness);
            }
        }
        Ok(())
    }

    /// Returns whether the listing shows a gap in `segment`: as a damaged range, or because the segment was empty
    /// although another followed it.
    fn is_listed_with_gap(&self, segment: &Segment) -> bool {
        let Some(listed) = &self.listed else { return false };
        let is_in_segment =
            |offset| self.segments[holder(&self.segments, offset)].base_offset == segment.base_offset;
        let has_listed_gap = listed.damage.iter().any(|it| it.is_gap && is_in_segment(it.offsets.start));
        let mut closed = listed.segments.iter().rev().skip(1);
        has_listed_gap || closed.any(|it| it.base_offset == segment.base_offset && it.size == 0)
    }
}

impl Log {
    /// Finds the listed damage again, and the gaps that listed segments have left.
    pub(crate) fn find_listed_damage(
        &self,
        listed: &ListedLog,
        comparison: &Comparison,
    ) -> Result<(), StorageError> {
        for pair in self.segments().windows(2) {
            self.find_listed_gap(listed, comparison, &pair[0], pair[1].base_offset)?;
        }
        for damage in listed.damage.iter().filter(|it| it.offsets.end > self.segments()[0].base_offset) {
            let segment = &self.segments()[holder(self.segments(), damage.offsets.start)];
            // Read past the page cache, which may still have the right bytes and would hide the damage on the disk.
            let mut scan = Origin::new(self, segment).scan_from(damage.offsets.start, Reads::Direct)?;
            while scan.at().offset < damage.offsets.end && scan.next()?.is_some() {}
            segment.update_damage(|ranges| {
                let same = ranges.iter_mut().filter(|it| {
                    it.offsets.start < damage.offsets.end && damage.offsets.start < it.offsets.end
                });
                same.for_each(|it| it.since = damage.since);
            });
        }
        Ok(())
    }

    fn find_listed_gap(
        &self,
        listed: &ListedLog,
        comparison: &Comparison,
        segment: &Arc<Segment>,
        end: Offset,
    ) -> Result<(), StorageError> {
        let mut changed = listed.segments_in(segment.base_offset..end);
        if let [same, later @ ..] = changed
            && same.base_offset == segment.base_offset
            && same.size <= segment.size_bytes()
        {
            changed = later;
        }
        let known =
            listed.damage.iter().find(|it| (it.is_gap || it.proof != Proof::None) && it.offsets.end == end);
        let own =
            comparison.rewritten(listed, segment.base_offset).filter(|it| it.size == segment.size_bytes());
        own.iter().for_each(|own| segment.rewritten_end.store(own.rewritten_end.0, Ordering::Relaxed));
        let is_proven = comparison.proves_loss(Some(listed), segment, end);
        if !is_proven && known.is_none() && (comparison.is_exact || changed.is_empty()) {
            return Ok(());
        }
        let mut scan = Origin::new(self, segment).scan_from(Offset::MAX, Reads::SHORT)?;
        scan.has_lost_files = is_proven || known.is_some();
        scan.finish()?;
        let proof = match () {
            () if comparison.open_ends.contains(&end) => Proof::OpenEndedLoss,
            () if is_proven && comparison.lost_start != Some(segment.base_offset) => Proof::Loss,
            () => known.map_or(Proof::None, |known| known.proof),
        };
        let has_gap = segment
            .update_damage(|ranges| {
                ranges.last_mut().filter(|it| it.offsets.end == end).map(|it| it.proof = it.proof.max(proof))
            })
            .is_some();
        if has_gap && comparison.in_transaction.contains(&segment.base_offset) {
            // Recovery has built the later producer state without the gap's batches.
            segment.set_staleness(Staleness::LacksMarker);
            segment.txn_index.mark_damaged();
        }
        // The lost markers may have aborted records before the gap.
        let own = listed.segment(segment.base_offset);
        let lacks_aborts = changed.iter().map(|it| it.txn_digest.entries).sum::<usize>()
            > (if changed.first() == own { segment.txn_index.len() } else { 0 })
            || own.is_some_and(|it| it.txn_digest.entries > segment.txn_index.len());
        // An operator has restored an unlisted segment that fills a part of the gap. Its transaction index does not
        // cover the rest of that gap.
        let is_restored = own.is_none() && known.is_some();
        if (lacks_aborts || is_restored || own.is_some_and(|it| it.is_txn_index_damaged))
            && segment.has_damage()
        {
            segment.txn_index.mark_damaged();
        }
        Ok(())
    }
}
