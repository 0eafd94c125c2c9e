//! Writes the segments that replace a damaged one: its good batches with the patches, or another replica's prefix.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{LeaderEpoch, Offset};

use super::loss::{Doubt, Endings, Loss, keep_bytes, may_have_marker};
use super::output::{NewSegments, Output, SEGMENT_BYTES_MAX};
use super::{Holes, Patch, Repair};
use crate::config::LogConfig;
use crate::damage::known_gaps::empty_batch;
use crate::damage::{DamageKind, Flaw, Proof};
use crate::error::StorageError;
use crate::integrity::inspection::Step;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::Origin;
use crate::log::SnapshotSource;
use crate::producer_state::OpenTransactions;
use crate::segment::{Boundary, Segment, Staleness};

/// The rewrite of closed segments. Run it on any thread, and pass the result to [`crate::Log::put_repaired`].
#[derive(Debug)]
#[must_use]
pub struct RewriteJob {
    pub(super) repair: Repair,
    pub(super) sources: Vec<Arc<Segment>>,
    /// The base offset of the segment after the sources.
    pub(super) end: Offset,
    pub(super) config: LogConfig,
    /// The producers at the start and at the end of the sources.
    pub(super) snapshots: [SnapshotSource; 2],
    /// The transactions that are open at the log end.
    pub(super) open: OpenTransactions,
    /// For each transaction that is open at the log end, the offset of its last record, by its first offset.
    pub(super) last_open: BTreeMap<Offset, Offset>,
}

/// Durable segments that have yet to replace their sources.
#[derive(Debug)]
#[must_use]
pub struct Rewritten {
    pub(super) job: RewriteJob,
    pub(super) segments: NewSegments,
    pub(super) notes: Notes,
}

/// What the log must record with the new segments.
#[derive(Debug, Default)]
pub(super) struct Notes {
    pub losses: Vec<Loss>,
    pub doubts: Vec<Doubt>,
    pub confirmed: Vec<Range<Offset>>,
    pub unexpected_epochs: Vec<(LeaderEpoch, Range<Offset>)>,
    /// Whether records may have returned that the cleaner had removed.
    pub is_dirty: bool,
    /// Whether the producer state after the segments was built without some of their batches.
    pub is_stale: bool,
}

impl Rewritten {
    /// Returns the transactions whose outcome in the new segments is a guess.
    pub fn doubts(&self) -> &[Doubt] {
        &self.notes.doubts
    }
}

impl RewriteJob {
    /// Writes, syncs and verifies the new segments. Returns `None` if the repair must start again, because it has
    /// learned more about the log. Blocks.
    pub fn run(mut self) -> Result<Option<Rewritten>, StorageError> {
        self.repair.spool.flush()?;
        let last = &self.sources[self.sources.len() - 1];
        let modified = last.modified().unwrap_or(last.created);
        let mut output = Output::new(&self.sources[0], self.config.index_interval_bytes, modified)?;
        output.epochs = self.repair.origin.view.epochs();
        for source in &self.sources {
            source.expire_txn_index_check();
            match source.check_txn_index() {
                Err(StorageError::Damaged { .. }) if source.txn_index.is_damaged() => continue,
                Err(StorageError::Damaged { .. }) | Ok(()) => {}
                Err(error) => return Err(error),
            }
            let entries = source.in_txn_index(source.txn_index.entries())?;
            output.old_aborts.extend(entries.into_iter().map(|txn| (txn.last_offset, txn)));
        }
        let is_stale = self.sources.iter().any(|source| source.staleness() != Staleness::Current);
        let mut notes = Notes { is_stale, ..Notes::default() };
        let is_complete = match self.repair.prefix_end {
            Some(_) => self.write_prefix(&mut output, &mut notes)?,
            None => self.write_patched(&mut output, &mut notes)?,
        };
        if !is_complete {
            return Ok(None);
        }
        notes.unexpected_epochs = std::mem::take(&mut output.unexpected_epochs);
        Ok(Some(Rewritten { segments: output.finish(self.end)?, job: self, notes }))
    }

    fn write_prefix(&self, output: &mut Output, notes: &mut Notes) -> Result<bool, StorageError> {
        (output.segment_bytes, notes.is_dirty) = (self.config.segment_bytes.into(), true);
        let mut batches = self.repair.spool.scan(self.repair.added())?;
        while let Some(batch) = batches.next()? {
            output.add(&batch)?;
        }
        // After a crash, the swap deletes the old segments up to the last offset of the new ones.
        if output.next_offset < self.end {
            let last = self.end + -1;
            output.add_built(&empty_batch(last..self.end, output.epoch_of(last), output.modified))?;
        }
        // The old segments may have had a transaction open whose marker the log has missed.
        if self.repair.refreshes.is_some() {
            notes.is_stale = true;
            return Ok(true);
        }
        // The later indexes know only the transactions that were open in the old segments.
        let open = output.producers.open_transactions();
        let known = self.open_at_end().unwrap_or_default();
        let are_known = open.iter().all(|(id, first)| known.get(id).is_some_and(|known| known <= first))
            && known.iter().all(|(id, known)| *known >= output.earliest_start(*id));
        if !are_known {
            let view = &self.repair.origin.view;
            view.integrity.state.lock().gaps.raise_compacted_end(view.log_end_offset().min(self.end + 1));
        }
        Ok(are_known)
    }

    fn write_patched(&self, output: &mut Output, notes: &mut Notes) -> Result<bool, StorageError> {
        let Repair { origin, patches, .. } = &self.repair;
        let has_gap = patches.iter().any(|patch| patch.damage.flaw == Flaw::Gap);
        let has_loss = patches.iter().any(|patch| matches!(patch.holes, Holes::Lost(_)));
        let is_index_enough = !has_gap && !has_loss && !origin.segment.txn_index.is_damaged();
        output.producers = match self.snapshots[0].producers() {
            Err(StorageError::Damaged { .. }) if is_index_enough => Default::default(),
            producers => producers?,
        };
        let (mut scan, mut used) = (origin.scan(Reads::LONG)?, 0);
        while let Some(step) = scan.next()? {
            match step {
                Step::Batch(batch) => output.add(&batch)?,
                Step::Damaged(damage) => {
                    let is_for = |patch: &&Patch| {
                        patch.damage.bytes == damage.bytes && patch.damage.offsets == damage.offsets
                    };
                    let Some(patch) = patches.iter().find(is_for) else { return Ok(false) };
                    self.write_patch(patch, output, notes)?;
                    used += 1;
                }
            }
        }
        if output.next_offset < self.end && notes.confirmed.last().is_none_or(|last| last.end < self.end) {
            output.keep_aborts(output.next_offset..self.end);
        }
        // Recovery may have built the later producer state without the gap's batches.
        if has_gap
            && notes.confirmed.is_empty()
            && !has_loss
            && origin.segment.base_offset >= origin.view.known_gaps().compacted_end
        {
            notes.is_stale |=
                self.open_at_end().is_none_or(|open| open != output.producers.open_transactions());
        }
        Ok(used == patches.len())
    }

    fn write_patch(&self, patch: &Patch, output: &mut Output, notes: &mut Notes) -> Result<(), StorageError> {
        let Patch { damage, batches, holes } = patch;
        // The range may include segments that are missing.
        let is_larger = batches.end - batches.start > damage.bytes.end - damage.bytes.start;
        if is_larger && damage.offsets.end == self.end {
            output.segment_bytes = self.config.segment_bytes.into();
            if damage.flaw == Flaw::Gap {
                output.roll(damage.offsets.start)?;
            }
        }
        let (mut scan, mut next, mut lost) =
            (self.repair.spool.scan(batches.clone())?, damage.offsets.start, Vec::new());
        loop {
            let (position, batch) = (scan.position(), scan.next()?);
            let end = batch.as_ref().map_or(damage.offsets.end, |batch| batch.first_offset());
            let hole = next.max(self.repair.origin.view.log_start_offset())..end;
            match holes {
                _ if hole.is_empty() => {}
                Holes::AsStored => {}
                Holes::Lost(given_up)
                    if given_up.iter().any(|it| it.start <= hole.start && hole.end <= it.end) =>
                {
                    let endings = self.endings(patch, position, &hole, output)?;
                    let unknown = BTreeMap::new();
                    let last_open =
                        if damage.proof == Proof::OpenEndedLoss { &unknown } else { &self.last_open };
                    notes.doubts.extend(endings.cover(output, hole.clone(), last_open)?);
                    lost.push(hole);
                }
                _ if *holes == Holes::Confirmed && damage.kind() == DamageKind::Gap
                    || self.repair.origin.view.known_gaps().covers(&hole) =>
                {
                    output.keep_aborts(hole.clone());
                    notes.confirmed.push(hole);
                }
                _ => {
                    let reason = format!("the repair lacks the offsets {} to {}", hole.start, hole.end + -1);
                    return Err(StorageError::corrupt(self.repair.origin.segment.log.path(), reason));
                }
            }
            let Some(batch) = batch else { break };
            output.add(&batch)?;
            next = batch.header.next_offset();
        }
        output.segment_bytes = SEGMENT_BYTES_MAX;
        if matches!(holes, Holes::Lost(_)) {
            self.note_losses(patch, lost, notes)?;
        }
        Ok(())
    }

    /// Keeps the damaged bytes, and notes what has been given up.
    fn note_losses(
        &self,
        Patch { damage, .. }: &Patch,
        mut lost: Vec<Range<Offset>>,
        notes: &mut Notes,
    ) -> Result<(), StorageError> {
        if self.repair.is_compacted(damage) {
            // It is unknown which of the offsets had a record.
            let span = lost.first().zip(lost.last()).map(|(first, last)| first.start..last.end);
            (lost, notes.is_dirty) = (vec![span.unwrap_or(damage.offsets.clone())], true);
        }
        let first_offset = lost.first().map_or(damage.offsets.start, |first| first.start);
        let kept_file = keep_bytes(&self.repair.origin.segment, damage, first_offset)?;
        notes.losses.extend(lost.into_iter().map(|offsets| Loss { offsets, kept_file: kept_file.clone() }));
        Ok(())
    }

    /// Finds the transactions that have ended in `hole`. The patch continues at `position` of the spool.
    fn endings(
        &self,
        patch: &Patch,
        position: u64,
        hole: &Range<Offset>,
        output: &Output,
    ) -> Result<Endings, StorageError> {
        let Repair { origin, outcomes, .. } = &self.repair;
        if !may_have_marker(&origin.segment, &patch.damage)? {
            return Ok(Endings::default());
        }
        let is_stale = origin.segment.staleness() == Staleness::LacksMarker;
        let open_later = match output.producers.open_transactions().is_empty() {
            true => Ok(OpenTransactions::new()),
            // The later state was built without this hole, so it shows every transaction that has ended there as open.
            false if is_stale => Ok(OpenTransactions::new()),
            false => self.open_at_end().map_or_else(|| self.not_committed_later(), Ok),
        };
        let mut endings = match open_later {
            // The rebuild of a later index waits for this repair.
            Err(StorageError::Damaged { .. }) => Endings::new(output, hole, &self.open, true, outcomes),
            open_later => Endings::new(
                output,
                hole,
                &open_later?,
                is_stale || origin.segment.txn_index.is_damaged(),
                outcomes,
            ),
        };
        let mut rest = self.repair.spool.scan(position..patch.batches.end)?;
        while !endings.is_decided()
            && let Some(batch) = rest.next()?
        {
            endings.observe(&batch);
        }
        let end = Boundary { position: patch.damage.bytes.end, offset: patch.damage.offsets.end };
        let mut rest = origin.scan_at(end, Reads::LONG)?;
        endings.is_state_stale = is_stale;
        while !endings.is_decided()
            && let Some(step) = rest.next()?
        {
            if let Step::Batch(batch) = step {
                endings.observe(&batch);
            } else if is_stale {
                return Ok(endings);
            }
        }
        if is_stale {
            self.observe_later_segments(&mut endings)?;
        }
        Ok(endings)
    }

    /// Adds the batches after the sources to `endings`, up to the next damage, which may have had markers too.
    fn observe_later_segments(&self, endings: &mut Endings) -> Result<(), StorageError> {
        let view = &self.repair.origin.view;
        let segments = view.shared.segments.load_full();
        for segment in segments.iter().filter(|it| it.base_offset >= self.end) {
            if endings.is_decided() {
                break;
            }
            let mut scan = Origin::new(view, segment).scan(Reads::LONG)?;
            while !endings.is_decided()
                && let Some(step) = scan.next()?
            {
                let Step::Batch(batch) = step else { return Ok(()) };
                endings.observe_later(&batch);
            }
        }
        Ok(())
    }

    /// Returns the transactions that were open at the end of the sources, if that is known.
    fn open_at_end(&self) -> Option<OpenTransactions> {
        Some(self.snapshots[1].producers().ok()?.open_transactions())
    }

    /// Returns the transactions that are still open, or that were aborted after the sources.
    fn not_committed_later(&self) -> Result<OpenTransactions, StorageError> {
        let aborted = self.repair.origin.view.aborted_transactions(self.end, self.end)?;
        Ok(self
            .open
            .clone()
            .into_iter()
            .chain(aborted.iter().map(|txn| (txn.producer_id, txn.first_offset)))
            .collect())
    }
}
