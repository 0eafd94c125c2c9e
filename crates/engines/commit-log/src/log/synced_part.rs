//! Rebuilds the indexes for the synced batches of a segment while its log is loaded. Damage there is recorded, and
//! nothing is truncated.

use std::sync::Arc;

use ottla_model::Offset;

use super::loader::Loader;
use super::replay::{Replayed, replay_batch};
use crate::damage::{DamageKind, Flaw};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::index::AbortedTxn;
use crate::integrity::index_builder::IndexBuilder;
use crate::integrity::inspection::window::Reads;
use crate::integrity::inspection::{Inspection, Step};
use crate::segment::Segment;

/// The result of [`Loader::index_synced`].
pub(super) struct SyncedPart {
    /// Has the entries of the offset index, which the caller adds once that file may exist.
    pub builder: IndexBuilder,
    /// Whether a damaged range may continue past the synced batches.
    pub ends_in_damage: bool,
}

impl Loader {
    /// Rebuilds the indexes of the segment `at` in memory, up to the offset `until`. `replayed` has the producers at
    /// the start of the segment, and then at that offset.
    pub(super) fn index_synced(
        &mut self,
        at: usize,
        until: Offset,
        replayed: &mut Replayed,
    ) -> Result<SyncedPart, StorageError> {
        let segment = self.segments[at].clone();
        let end = self.segments.get(at + 1).map(|next| next.base_offset).or(self.end).unwrap_or(Offset::MAX);
        let mut inspection =
            Inspection::new(&segment, segment.start(), self.expected(&segment, end), Reads::LONG)?;
        let mut builder = IndexBuilder::new(&segment, self.config.index_interval_bytes);
        let (mut aborted, mut ends_in_damage) = (Vec::new(), false);
        while builder.next_offset < until
            && let Some(step) = inspection.next()?
        {
            match step {
                Step::Batch(batch) if batch.header.last_offset() >= until => break,
                Step::Batch(batch) => {
                    aborted.extend(replay_batch(&batch, &mut replayed.producers));
                    builder.add(&batch);
                }
                // Recovery records this range, and continues after it.
                Step::Damaged(damage) if damage.offsets.end > until && until < self.untorn_end(at) => break,
                // Nothing is left that a truncation could lose, or a torn write follows a gap.
                Step::Damaged(damage)
                    if damage.offsets.end > until
                        && (damage.flaw == Flaw::Incomplete
                            || self.gaps.covers(&(damage.offsets.start..until))) =>
                {
                    break;
                }
                Step::Damaged(mut damage) => {
                    ends_in_damage = damage.offsets.end > until;
                    damage.offsets.end = damage.offsets.end.min(until);
                    segment.add_damage(&damage);
                    builder.skip(&damage);
                    replayed.skip(&segment, damage);
                }
            }
        }
        self.report.bytes_scanned += builder.position;
        self.replace_aborts(&segment, aborted, until, replayed.skipped.is_empty())?;
        segment
            .index
            .truncate(0)
            .and_then(|()| segment.time_index.truncate(0))
            .during("reset indexes of", || segment.log.path())?;
        segment.time_index.extend(std::mem::take(&mut builder.times));
        segment.set_confirmed_max_timestamp(builder.max_timestamp);
        Ok(SyncedPart { builder, ends_in_damage })
    }

    /// Replaces the transaction index with `rebuilt`, which `is_complete` unless damage has hidden batches.
    fn replace_aborts(
        &self,
        segment: &Arc<Segment>,
        mut rebuilt: Vec<AbortedTxn>,
        until: Offset,
        is_complete: bool,
    ) -> Result<(), StorageError> {
        let (index, was_damaged) = (&segment.txn_index, segment.txn_index.is_damaged());
        let mut stored = index.entries().unwrap_or_default();
        stored.retain(|txn| {
            (segment.base_offset..until).contains(&txn.last_offset) && txn.first_offset < txn.last_offset
        });
        let stored_for = |txn: &AbortedTxn| {
            stored.binary_search_by_key(&txn.last_offset, |it| it.last_offset).ok().map(|at| stored[at])
        };
        let is_covered = |txn: &AbortedTxn| {
            stored_for(txn)
                .is_some_and(|it| it.producer_id == txn.producer_id && it.first_offset <= txn.first_offset)
        };
        // A rebuild of a compacted segment can differ from the cleaner's index.
        let differs = segment.base_offset >= self.gaps.compacted_end
            && !self.config.cleanup_compact
            && !rebuilt.iter().all(is_covered);
        if was_damaged && segment.size_bytes() > 0 && (self.options.clean || differs) {
            let what = "the transaction index is missing or wrong; rebuilding it";
            self.findings().add_rebuilt(DamageKind::Index, &index.file().path(), what);
        }
        if !was_damaged {
            // The index still knows the markers that damage hides, or that are gone.
            rebuilt.retain(|txn| is_complete || stored_for(txn).is_none());
            let is_gone = |txn: &AbortedTxn| self.gaps.covers(&(txn.last_offset..txn.last_offset + 1));
            rebuilt.extend(stored.iter().filter(|txn| !is_complete || is_gone(txn)));
            rebuilt.sort_by_key(|txn| txn.last_offset);
            rebuilt.dedup_by_key(|txn| txn.last_offset);
        }
        // The entries below the recovery point must stay durable, because the next recovery may trust them.
        let in_file = index.entries().unwrap_or_default();
        let same = in_file.iter().zip(&rebuilt).take_while(|(old, new)| old == new && !was_damaged).count();
        index.truncate(same).during("reset", || index.file().path())?;
        if same < rebuilt.len() {
            index.extend(rebuilt.split_off(same));
            unless_disk_full(index.flush().during("write", || index.file().path()))?;
            index
                .sync()
                .and_then(|()| self.disk().sync_dir(&self.path))
                .during("sync", || index.file().path())?;
        }
        if was_damaged && !is_complete {
            index.mark_damaged();
        }
        Ok(())
    }
}
