//! The repair of a segment: it collects batches for the damaged ranges, and rewrites the segment with them.
//!
//! The caller chooses the sources. Nothing in the log changes before [`crate::Log::put_repaired`], and the rewrite
//! fails if an offset would disappear that the caller has not accounted for with [`Holes`].

mod install;
pub(crate) mod kept;
mod loss;
mod output;
mod rewrite;
mod source_batch;
mod spool;

use std::ops::Range;
use std::sync::Arc;

use ottla_model::Offset;

use crate::damage::exclusion;
use crate::damage::{Damage, Flaw};
use crate::error::StorageError;
use crate::integrity::inspection::window::{Reads, Window};
use crate::integrity::inspection::{Inspection, Step};
use crate::integrity::reporting_scan::Origin;
use crate::scan::stamp;
use crate::segment::{Boundary, Segment, holder};
use crate::view::LogView;

pub use loss::{Doubt, Loss, Outcomes};
pub use rewrite::{RewriteJob, Rewritten};
pub use source_batch::SourceBatch;
use spool::Spool;

/// One attempt to repair a segment. No cleaning starts while it exists. Its methods block.
///
/// For each range, the caller [adds](Self::add) batches, and then either [uses](Self::patch) or
/// [discards](Self::discard) them.
#[derive(Debug)]
pub struct Repair {
    origin: Origin,
    spool: Spool,
    patches: Vec<Patch>,
    /// Set if the spool replaces all segments below this offset.
    prefix_end: Option<Offset>,
    /// Set if this repair refreshes an outdated log. The value is the log's number of marks when the refresh began; a
    /// further mark voids the refresh.
    refreshes: Option<u32>,
    outcomes: Outcomes,
    _guard: exclusion::RewriteGuard,
}

/// The replacement of one damaged range.
#[derive(Debug)]
struct Patch {
    damage: Damage,
    /// The positions of its batches in the spool.
    batches: Range<u64>,
    holes: Holes,
}

/// The reason why the batches for a range may lack some of its offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Holes {
    /// They may not, apart from confirmed gaps and offsets below the log start.
    None,
    /// They are the batches that were stored there, and have the size of the range.
    AsStored,
    /// The range is a gap, and no source has the rest of it.
    Confirmed,
    /// An operator has given up these offsets. Empty batches cover them.
    Lost(Vec<Range<Offset>>),
}

impl LogView {
    /// Begins to repair the segment at `base_offset`, if it is damaged, and makes a running cleaning stop.
    pub fn repair(&self, base_offset: Offset) -> Option<Repair> {
        let segments = self.shared.segments.load();
        let segment = Some(&segments[holder(&segments, base_offset)]).filter(|it| it.has_damage())?;
        Some(self.begin_repair(segment, None))
    }

    /// Begins to refresh the log, if it is [outdated](crate::LogStatus::outdated). The caller adds another replica's
    /// batches, and [replaces](Repair::replace_prefix) all closed segments by them.
    pub fn refresh(&self) -> Option<Repair> {
        Some(self.begin_repair(&self.shared.segments.load()[0], Some(self.outdated()?.marks)))
    }

    fn begin_repair(&self, segment: &Arc<Segment>, refreshes: Option<u32>) -> Repair {
        Repair {
            origin: Origin::new(self, segment),
            spool: Spool::beside(segment),
            patches: Vec::new(),
            prefix_end: None,
            refreshes,
            outcomes: Outcomes::new(),
            _guard: self.integrity.rewrites.begin_repair(),
        }
    }
}

impl Repair {
    /// Returns whether a cleaning of the log has yet to stop.
    pub fn awaits_cleaner(&self) -> bool {
        self.origin.view.integrity.rewrites.is_cleaning()
    }

    /// Returns all damaged ranges of the segment. It reads the whole segment, unless an earlier attempt has.
    pub fn survey(&self) -> Result<Vec<Damage>, StorageError> {
        if !self.origin.segment.is_surveyed() {
            let mut scan = self.origin.scan(Reads::LONG)?;
            scan.finish()?;
            scan.record_compaction();
            self.origin.record(|segment| segment.set_surveyed());
        }
        Ok(self.origin.segment.damage())
    }

    /// Returns whether compaction may have removed records from the range, or after it.
    pub fn is_compacted(&self, damage: &Damage) -> bool {
        damage.offsets.start < self.origin.view.known_gaps().compacted_end
    }

    /// Opens a closed segment again if its name still has a file of its size, which an operator may have restored.
    pub fn reopen(&self) {
        self.origin.reopen();
    }

    /// Patches a range with its own bytes, if a read through the page cache finds them intact.
    pub fn patch_from_cache(&mut self, damage: &Damage) -> Result<bool, StorageError> {
        let mut inspection = self.reread(damage)?;
        while inspection.at.position < damage.bytes.end
            && let Some(Step::Batch(batch)) = inspection.next()?
        {
            self.spool.append(batch.bytes)?;
        }
        Ok(self.patch_as_stored(damage))
    }

    /// Patches a batch whose only flaw is its leader epoch, with the epoch that the log has recorded.
    pub fn patch_epoch(&mut self, damage: &Damage) -> Result<bool, StorageError> {
        let mut inspection = self.reread(damage)?;
        let epochs = std::mem::take(&mut inspection.expected.epochs);
        if damage.flaw == Flaw::Epoch
            && let Some(Step::Batch(batch)) = inspection.next()?
            && let Some(epoch) = epochs.epoch_of(batch.header.last_offset())
        {
            self.spool.append(&stamp(batch.bytes, batch.header.base_offset, epoch))?;
        }
        Ok(self.patch_as_stored(damage))
    }

    fn reread(&self, damage: &Damage) -> Result<Inspection, StorageError> {
        let start = Boundary { position: damage.bytes.start, offset: damage.offsets.start };
        let mut inspection = self.origin.scan_at(start, Reads::SHORT)?.inspection.ignoring_known();
        (inspection.expected.size, inspection.expected.end) = (damage.bytes.end, damage.offsets.end);
        Ok(inspection)
    }

    /// Returns whether `batch` is the one that was stored in the range after the added ones. Its checksum must be that
    /// of the damaged bytes, or the one in their header.
    pub fn is_stored_next(&self, damage: &Damage, batch: &SourceBatch) -> Result<bool, StorageError> {
        let (position, len) = (damage.bytes.start + self.added().end - self.added().start, batch.bytes.len());
        let mut window = Window::open(&self.origin.segment.log, damage.bytes.end, Reads::Cached(0))?;
        let Ok(stored) = window.get(position, len)? else { return Ok(false) };
        let checksum = batch.checksum_field();
        let is_equal = |field: Range<usize>| stored[field.clone()] == batch.bytes[field];
        Ok(is_equal(checksum.end..len) || is_equal(0..8) && is_equal(checksum))
    }

    /// Adds the next batch for the current range.
    pub fn add(&mut self, batch: &SourceBatch) -> Result<(), StorageError> {
        self.spool.append(&batch.bytes)
    }

    fn added(&self) -> Range<u64> {
        self.patches.last().map_or(0, |last| last.batches.end)..self.spool.len()
    }

    /// Forgets the batches for the current range.
    pub fn discard(&mut self) {
        self.spool.truncate(self.added().start);
    }

    /// Replaces a range with the added batches. A confirmed gap without any needs no rewrite, and ends at once.
    pub fn patch(&mut self, damage: &Damage, holes: Holes) {
        if damage.flaw != Flaw::Gap || !self.added().is_empty() || holes != Holes::Confirmed {
            return self.patches.push(Patch { damage: damage.clone(), batches: self.added(), holes });
        }
        let Origin { view, segment, .. } = &self.origin;
        let mut state = view.integrity.state.lock();
        if self.origin.is_current() {
            state.gaps.confirm(damage.offsets.clone());
            segment.update_damage(|ranges| ranges.retain(|it| it.bytes != damage.bytes));
            if segment.needs_rebuild() {
                segment.request_rebuild();
            }
        }
    }

    /// Patches a range with the added batches if they have its size, and otherwise discards them.
    pub fn patch_as_stored(&mut self, damage: &Damage) -> bool {
        let len = |bytes: &Range<u64>| bytes.end - bytes.start;
        let is_complete = !damage.bytes.is_empty() && len(&self.added()) == len(&damage.bytes);
        if is_complete {
            self.patch(damage, Holes::AsStored)
        } else {
            self.discard()
        }
        is_complete
    }

    /// Replaces the log below `end`, a segment's base offset, with the added batches. They must be all that one
    /// replica had at one time. Any patches are then ignored.
    pub fn replace_prefix(&mut self, end: Offset) {
        self.prefix_end = Some(end);
    }

    /// Sets the outcomes of transactions whose markers may be among the offsets that are given up.
    pub fn set_outcomes(&mut self, outcomes: Outcomes) {
        self.outcomes = outcomes;
    }

    /// Returns whether there is anything to rewrite.
    pub fn has_patches(&self) -> bool {
        !self.patches.is_empty() || self.prefix_end.is_some()
    }
}
