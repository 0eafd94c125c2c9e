//! Gaps between segments: telling a lost segment tail from offsets that were removed on purpose.
//!
//! Compaction and operators leave gaps, and so does a power failure that loses the end of one segment but not the next
//! segment. Loading a log never truncates at a gap. It reports what it knows, and the replica's role decides:
//!
//! - A gap after the recovery point is *unconfirmed*. A follower fetches from there again and truncates once its leader
//!   responds. A leader serves the segments in place.
//! - So is a lone gap before the last batch, because no checksum covers a base offset and no later batch confirms it.
//! - A roll leaves an empty marker file, named after the old segment and its size, until that segment is synced. A
//!   segment that is shorter than its marker says has a *lost tail*, which a leader may truncate too.
//! - If a transaction is open where an only replica has lost offsets, its outcome is unknown, and an operator decides.
//!
//! Until the replica has a role, its high watermark stays at or before the gap. A marker with the segment's actual size
//! carries an unconfirmed gap across restarts. Once the recovery point has passed a gap, it is no lost tail any more.

use std::ops::Range;
use std::sync::atomic::Ordering;

use ottla_model::{Offset, TopicPartition};

use super::Log;
use super::loader::Loader;
use super::roll_marker::{RollMarker, remove_markers};
use crate::damage::{Damage, Flaw, Proof};
use crate::error::{StorageError, unless_disk_full};
use crate::segment::{Segment, Staleness};

/// The gaps that loading a log has found, each as the offset at which it starts.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Gaps {
    /// The first gap that may be lost data.
    pub unconfirmed: Option<Offset>,
    /// The first unconfirmed gap that compaction does not explain.
    pub unexplained: Option<Offset>,
    /// The first gap that is known to be lost data. It is never before `unconfirmed`.
    pub lost_tail: Option<Offset>,
}

impl Loader {
    /// Finds the gaps after the recovery point and after segments that have a marker.
    pub(super) fn find_gaps(
        &mut self,
        partition: &TopicPartition,
        log_start: Offset,
    ) -> Result<Gaps, StorageError> {
        let disk = self.dir.context.files.disk();
        // A crash during a roll or a truncation can leave a marker for the active segment.
        let active_base = self.segments[self.segments.len() - 1].base_offset;
        remove_markers(disk, &self.path, &mut self.roll_markers, |marker| marker.base_offset >= active_base)?;
        // Another program leaves no checksum for its cleaner's checkpoint.
        let unchecked = if self.comparison.is_exact { Offset::ZERO } else { self.options.cleaner_offset };
        let cleaned_below = self.dir.cleaner_offset(partition).unwrap_or(unchecked);
        let mut gaps = Gaps::default();
        for (at, pair) in self.segments.windows(2).enumerate() {
            let (segment, next_base) = (&pair[0], pair[1].base_offset);
            let was_synced = self.options.clean || next_base <= self.options.recovery_point;
            let is_marked = self.roll_markers.contains(&RollMarker::of(segment));
            if next_base <= log_start.max(cleaned_below) || was_synced && !is_marked {
                continue;
            }
            let end = segment.last_header()?.map_or(segment.base_offset, |last| last.next_offset());
            if end >= next_base {
                continue;
            }
            let is_loss = self.comparison.proves_loss(self.listed.as_ref(), segment, next_base);
            if end < self.untorn_end(at) && (self.options.is_only_replica || !is_loss && !is_marked)
                || segment.has_damage() && self.options.trust.is_cache_kept
            {
                // No crash has caused the gap, so it is either intended or damage.
                continue;
            }
            self.report.logs_shortened |= usize::from(is_loss);
            let (end, path) = (end.max(log_start), segment.log.path());
            let was_longer = |marker: &RollMarker| {
                marker.base_offset == segment.base_offset && marker.size_bytes > segment.size_bytes()
            };
            // Apache Kafka does not remove markers, so one before the recovery point may be arbitrarily old.
            let is_lost_tail = !was_synced && self.roll_markers.iter().any(was_longer);
            if is_lost_tail || is_loss {
                self.hold_open_transactions(segment, end..next_base);
            }
            if is_lost_tail {
                tracing::warn!(path = %path.display(), from = %end, to = %next_base,
                    "offsets are missing: the end of the segment was lost before it was synced");
                gaps.lost_tail.get_or_insert(end);
            } else if self.config.cleanup_compact && !is_loss {
                tracing::info!(path = %path.display(), from = %end, to = %next_base,
                    "found a gap that an interrupted compaction may have left; a follower fetches from there again");
            } else {
                tracing::warn!(path = %path.display(), from = %end, to = %next_base,
                    "offsets are missing after the segment; keeping the segments that follow the gap");
            }
            if is_lost_tail || is_loss || !self.config.cleanup_compact {
                gaps.unexplained.get_or_insert(end);
            }
            if gaps.unconfirmed.is_none() {
                gaps.unconfirmed = Some(end);
                unless_disk_full(RollMarker::of(segment).create(disk, &self.path, &mut self.roll_markers))?;
            }
        }
        if let Some(from) = self.gap_before_last.filter(|from| *from >= log_start) {
            tracing::warn!(%partition, %from, "offsets are missing before the last batch, whose base offset may be damaged");
            gaps.unconfirmed.get_or_insert(from);
            gaps.unexplained.get_or_insert(from);
        }
        Ok(gaps)
    }

    /// Records a gap as a loss if an only replica keeps it and a transaction was open before it. The gap may have held
    /// that transaction's marker. Without this record, the producer's next marker would decide that transaction too.
    fn hold_open_transactions(&self, segment: &Segment, gap: Range<Offset>) {
        // With fsync no record after the gap was acknowledged, so the leader truncates there.
        let keeps_gap = self.options.is_only_replica && !self.options.is_fsync;
        if keeps_gap && self.comparison.in_transaction.contains(&segment.base_offset) {
            let size = segment.size_bytes();
            segment.add_damage(&Damage { proof: Proof::Loss, ..Damage::new(Flaw::Gap, size..size, gap) });
            segment.set_staleness(Staleness::LacksMarker);
            segment.txn_index.mark_damaged();
        }
    }
}

impl Log {
    /// Returns the offset from which a segment is known to have lost its end, although later segments exist. The caller
    /// may truncate there before it calls [`Self::become_leader`], which accepts the log as it is.
    pub fn lost_tail(&self) -> Option<Offset> {
        self.lost_tail
    }

    pub(super) fn set_gaps(&mut self, gaps: Gaps) {
        self.lost_tail = gaps.lost_tail;
        self.integrity.state.lock().unexplained_gap = gaps.unexplained;
        self.shared.unconfirmed_gap.store(gaps.unconfirmed.unwrap_or(Offset::MAX).0, Ordering::Release);
    }

    /// Accepts the gaps as part of the log, because this replica is the leader.
    pub(super) fn accept_gaps(&mut self) {
        if let Some(offset) = self.unconfirmed_gap() {
            tracing::warn!(partition = %self.partition(), %offset, "becoming leader with a gap in the log");
            self.set_gaps(Gaps::default());
            // The next sync removes the markers.
            self.names.changed();
        }
    }

    /// Creates the marker of the active segment, which is about to be rolled, unless the segment is synced.
    pub(super) fn mark_roll(&mut self) -> Result<(), StorageError> {
        if self.synced_offset >= self.log_end_offset() {
            return Ok(());
        }
        let disk = self.dir.context.files.disk();
        RollMarker::of(&self.active.segment).create(disk, &self.path, &mut self.roll_markers)
    }

    /// Returns the markers that a sync of the whole log may remove.
    pub(super) fn removable_markers(&self) -> Vec<RollMarker> {
        if self.unconfirmed_gap().is_some() { Vec::new() } else { self.roll_markers.clone() }
    }

    /// Deletes the markers of the segments whose base offset matches `is_changed`, because their size changes on
    /// purpose.
    pub(super) fn unmark(&mut self, is_changed: impl Fn(Offset) -> bool) -> Result<(), StorageError> {
        let disk = self.dir.context.files.disk();
        remove_markers(disk, &self.path, &mut self.roll_markers, |marker| is_changed(marker.base_offset))
    }

    /// Forgets the gaps and markers that a truncation has removed.
    pub(super) fn forget_truncated_gaps(&mut self) -> Result<(), StorageError> {
        let (start, end) = (self.segments[0].base_offset, self.log_end_offset());
        let remains = |gap: &Offset| (start..end).contains(gap);
        let unconfirmed = self.unconfirmed_gap().filter(remains);
        let unexplained = self.integrity.state.lock().unexplained_gap.filter(remains);
        self.set_gaps(Gaps { unconfirmed, unexplained, lost_tail: self.lost_tail.filter(remains) });
        let active_base = self.active.segment.base_offset;
        self.unmark(|base_offset| !(start..active_base).contains(&base_offset))
    }
}
