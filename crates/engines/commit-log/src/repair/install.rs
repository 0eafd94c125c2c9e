//! The steps of a repair that need the log's writer.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::{Millis, Offset};

use super::loss::Loss;
use super::rewrite::{RewriteJob, Rewritten};
use super::{Holes, Patch, Repair};
use crate::error::StorageError;
use crate::log::{Log, SnapshotSource};
use crate::segment::{Staleness, holder};

impl Log {
    /// Returns the job that writes the result of `repair`. Its segments must be [closed](Self::close_segments_below)
    /// and below the recovery point, and no cleaning may run. Returns `None` otherwise, and if the log has changed.
    pub fn rewrite_job(&self, repair: Repair, now: Millis) -> Option<RewriteJob> {
        let segments = self.segments();
        let at = holder(segments, repair.origin.segment.base_offset);
        let sources = match repair.prefix_end {
            Some(end) => 0..segments.iter().position(|it| it.base_offset == end).filter(|end| *end > at)?,
            None => at..at + 1,
        };
        let (start, end) = (segments[sources.start].base_offset, segments.get(sources.end)?.base_offset);
        let is_ours = Arc::ptr_eq(&segments[at], &repair.origin.segment) && repair.origin.is_current();
        (is_ours && end <= self.recovery_point() && !repair.awaits_cleaner()).then(|| RewriteJob {
            repair,
            sources: segments[sources].to_vec(),
            end,
            config: self.config().clone(),
            snapshots: [start, end].map(|offset| SnapshotSource::of(self, offset, now)),
            open: self.producers().open_transactions(),
            last_open: self
                .producers()
                .iter()
                .filter_map(|it| Some((it.current_txn_first_offset?, Offset(it.last_batch()?.last_offset))))
                .collect(),
        })
    }

    /// Replaces the damaged segments durably, and returns the offsets that were given up. Returns `None`, changing
    /// nothing, if the log has changed since the repair began.
    ///
    /// It may sync the log, so the caller must check for acknowledgements that are complete.
    pub fn put_repaired(&mut self, rewritten: Rewritten) -> Result<Option<Vec<Loss>>, StorageError> {
        let Rewritten { job: RewriteJob { repair, sources, end, .. }, mut segments, notes } = rewritten;
        let start = sources[0].base_offset;
        let has_all = Arc::ptr_eq(&self.segments()[holder(self.segments(), start)], &sources[0]);
        // A follower may have copied a compacted range in the meantime.
        let compacted_end = self.known_gaps().compacted_end;
        let is_spliced =
            |it: &&Patch| matches!(it.holes, Holes::None | Holes::Confirmed) && !it.batches.is_empty();
        let first_spliced = repair.patches.iter().find(is_spliced).map(|it| it.damage.offsets.start);
        let is_safe = match repair.refreshes {
            // A refresh is valid if the follower has kept fetching since it began. After a long pause, the follower
            // would have marked the log again.
            Some(marks) => self.outdated().is_some_and(|it| it.marks == marks),
            None => repair.prefix_end.or(first_spliced).is_none_or(|offset| compacted_end <= offset),
        };
        if !has_all || !is_safe || !repair.origin.is_current() {
            return Ok(None);
        }
        if repair.refreshes.is_some() {
            self.drop_outdated_snapshots(start)?;
        }
        if notes.is_dirty {
            self.integrity.state.lock().gaps.raise_compacted_end(end);
            self.reset_cleaner_offset()?;
        }
        if notes.is_stale {
            let first = sources
                .iter()
                .find(|it| it.staleness() != Staleness::Current || repair.refreshes.is_some())
                .map_or(start, |it| it.base_offset);
            segments.0[holder(&segments.0, first)].set_staleness(Staleness::LacksMarker);
        }
        self.remember_kept_files(notes.losses.iter().map(|loss| loss.kept_file.clone()));
        self.swap_repaired(sources, std::mem::take(&mut segments.0), end, |log| {
            log.integrity.recompactions.fetch_add(notes.is_dirty.into(), Ordering::AcqRel);
            let lost = notes.losses.iter().map(|loss| loss.offsets.clone());
            notes
                .confirmed
                .into_iter()
                .chain(lost)
                .for_each(|gap| log.integrity.state.lock().gaps.confirm(gap));
            // A follower of a compacted log sees each epoch begin at its first remaining batch. Another replica may
            // still have earlier batches of that epoch, so a difference to its copy is no damage.
            notes.unexpected_epochs.into_iter().try_for_each(|(epoch, run)| match repair.prefix_end {
                Some(_) => log.adopt_epoch(epoch, run).map(drop),
                None => log.correct_epoch(epoch, run),
            })
        })?;
        if repair.refreshes.is_some() {
            self.forget_outdated()?;
        }
        Ok(Some(notes.losses))
    }
}
