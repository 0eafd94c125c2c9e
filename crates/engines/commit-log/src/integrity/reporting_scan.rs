//! An inspection of a published segment, on any thread. It records the damage that it finds, including a gap after the
//! segment, unless the log has changed the segment in the meantime.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::Offset;

use crate::damage::{Damage, Flaw};
use crate::disk::OpenMode;
use crate::error::StorageError;
use crate::integrity::inspection::window::Reads;
use crate::integrity::inspection::{Expected, Inspection, Step};
use crate::scan::BatchAt;
use crate::segment::{Boundary, Segment, holder};
use crate::view::LogView;

/// A walk over a segment that reports to its log.
#[derive(Debug)]
pub(crate) struct CheckedScan {
    pub inspection: Inspection,
    pub origin: Origin,
    /// Whether a segment followed when the walk began.
    pub is_closed: bool,
    /// Whether a gap after the segment is damage even if the log is compacted or a mirror.
    pub has_lost_files: bool,
}

/// A segment, as of a moment in the life of its log.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub view: LogView,
    pub segment: Arc<Segment>,
    changes: u64,
}

impl Origin {
    /// Must precede every read on which a finding depends.
    pub fn new(view: &LogView, segment: &Arc<Segment>) -> Self {
        Self::as_of(view, segment, view.changes())
    }

    /// As [`Self::new`], at the earlier moment at which [`crate::LogStatus::changes`] returned `changes`.
    pub fn as_of(view: &LogView, segment: &Arc<Segment>, changes: u64) -> Self {
        Self { changes, view: view.clone(), segment: segment.clone() }
    }

    /// Returns whether the segment is still a part of the log, with the same bytes.
    pub fn is_current(&self) -> bool {
        let segments = self.view.shared.segments.load();
        Arc::ptr_eq(&segments[holder(&segments, self.segment.base_offset)], &self.segment)
            && self.view.is_unchanged(self.changes)
            && !self.view.is_offline()
    }

    /// Calls `record` if the segment [is current](Self::is_current). No truncation can begin in between.
    pub fn record(&self, record: impl FnOnce(&Segment)) {
        let _state = self.view.integrity.state.lock();
        if self.is_current() {
            record(&self.segment);
        }
    }

    /// Starts a walk at the start of the segment.
    pub fn scan(&self, reads: Reads) -> Result<CheckedScan, StorageError> {
        self.scan_at(self.segment.start(), reads)
    }

    /// Starts a walk shortly before the batch that holds `offset`.
    pub fn scan_from(&self, offset: Offset, reads: Reads) -> Result<CheckedScan, StorageError> {
        self.scan_at(self.segment.boundary_before(offset)?, reads)
    }

    pub fn scan_at(&self, at: Boundary, reads: Reads) -> Result<CheckedScan, StorageError> {
        let Self { view, segment, .. } = self;
        let active = {
            let tail = view.shared.tail.lock();
            Arc::ptr_eq(&tail.segment, segment).then_some((tail.end_position, tail.end_offset))
        };
        let segments = view.shared.segments.load();
        let next_base = match &segments[holder(&segments, segment.base_offset)..] {
            [this, next, ..] if Arc::ptr_eq(this, segment) && active.is_none() => Some(next.base_offset),
            _ => None,
        };
        let (size, end) = active.unwrap_or_else(|| (segment.size_bytes(), next_base.unwrap_or(Offset::MAX)));
        let (log_start, epochs, gaps) = (view.log_start_offset(), view.epochs(), view.known_gaps());
        let expected = Expected { size, end, batch_end: end, log_start, epochs, gaps };
        let inspection = Inspection::new(segment, at, expected, reads)?;
        Ok(CheckedScan {
            inspection,
            origin: self.clone(),
            is_closed: next_base.is_some(),
            has_lost_files: false,
        })
    }

    /// Opens a closed segment again if its name still has a file of its size, which an operator may have restored.
    pub fn reopen(&self) {
        let Self { view, segment, .. } = self;
        let is_synced = |next: &Arc<Segment>| {
            (segment.base_offset + 1..=view.recovery_point()).contains(&next.base_offset)
        };
        let named = segment.log.disk().open(&segment.log.path(), OpenMode::Read).and_then(|file| file.len());
        if view.shared.segments.load().iter().any(is_synced)
            && named.is_ok_and(|len| len == segment.size_bytes())
        {
            segment.log.close();
        }
    }
}

impl CheckedScan {
    /// Returns the end of the last step.
    pub fn at(&self) -> Boundary {
        self.inspection.at
    }

    /// Returns the next part, or `None` after the segment and any gap that follows it.
    pub fn next(&mut self) -> Result<Option<Step<'_>>, StorageError> {
        let step = match self.inspection.is_at_end() {
            true => self.suspect_gap()?.map(Step::Damaged),
            false => self.inspection.next()?,
        };
        if let Some(Step::Damaged(damage)) = &step {
            self.origin.record(|segment| segment.add_damage(damage));
        }
        Ok(step)
    }

    /// As [`Self::next`], for a caller that needs every batch. Errors: [`StorageError::Damaged`].
    pub fn next_batch(&mut self) -> Result<Option<BatchAt<'_>>, StorageError> {
        let segment = self.origin.segment.clone();
        match self.next()? {
            Some(Step::Batch(batch)) => Ok(Some(batch)),
            Some(Step::Damaged(damage)) => Err(segment.damage_error(&damage)),
            None => Ok(None),
        }
    }

    /// Walks to the end.
    pub fn finish(&mut self) -> Result<(), StorageError> {
        while self.next()?.is_some() {}
        Ok(())
    }

    /// Returns the gap between the last batch and the next segment, if nothing explains it.
    fn suspect_gap(&mut self) -> Result<Option<Damage>, StorageError> {
        let (at, end, view) = (self.at(), self.inspection.expected.end, &self.origin.view);
        let gap = at.offset.max(view.log_start_offset())..end;
        // A follower fetches an unconfirmed gap again.
        if !self.is_closed || gap.is_empty() || view.unconfirmed_gap().is_some_and(|start| start < end) {
            return Ok(None);
        }
        let known = view.known_gaps();
        let is_expected = known.explains(&gap) || view.integrity.is_mirror.load(Ordering::Relaxed);
        if known.covers(&gap) || !self.has_lost_files && (is_expected || self.is_compacted()?) {
            return Ok(None);
        }
        self.inspection.at.offset = end;
        Ok(Some(Damage::new(Flaw::Gap, at.position..at.position, at.offset..end)))
    }

    /// Returns whether this segment, the next or the last closed one has gaps between its good batches, and records
    /// that. Another program that was killed before its cleaner's checkpoint may have left no other evidence.
    #[cold]
    fn is_compacted(&self) -> Result<bool, StorageError> {
        let Origin { view, segment, changes } = &self.origin;
        let segments = view.shared.segments.load_full();
        let is_later = |it: &&Arc<Segment>| it.base_offset > segment.base_offset && it.size_bytes() > 0;
        let next = segments.iter().find(is_later);
        let last_closed = segments.iter().rev().skip(1).find(is_later);
        let last_closed = last_closed.filter(|last| next.is_some_and(|next| !Arc::ptr_eq(next, last)));
        for segment in [segment].into_iter().chain(next).chain(last_closed) {
            let mut whole = Origin::as_of(view, segment, *changes).scan(Reads::LONG)?;
            segment.log.blocking(|| {
                while !whole.inspection.is_sparse && whole.inspection.next()?.is_some() {}
                Ok::<_, StorageError>(())
            })?;
            if whole.inspection.is_sparse {
                whole.record_compaction();
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records that the log is compacted up to the end of the segment, if the walk has seen that.
    pub fn record_compaction(&self) {
        let mut state = self.origin.view.integrity.state.lock();
        let is_known = state.gaps.compacted_end >= self.at().offset && !self.is_closed;
        if self.inspection.is_sparse && !is_known && self.origin.is_current() {
            state
                .gaps
                .raise_compacted_end(self.inspection.expected.end.min(self.origin.view.log_end_offset()));
        }
    }
}
