//! Reads of complete batches whose offsets the caller must know, as a share group does to lock them.
//!
//! Only the two ends of a run are looked up, in the tail or through the offset index. The batches in between are not
//! read, unless the run overlaps an aborted transaction.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{Offset, ProducerId};
use ottla_record::BatchHeader;

use crate::error::{ReadError, StorageError};
use crate::index::AbortedTxn;
use crate::scan::Walk;
use crate::segment::{Located, Segment, holder};
use crate::view::{LogView, ReadLimit, ReadPart, ReadPlan, tail_part};

/// Consecutive complete batches of one segment.
#[derive(Debug, Default)]
pub struct BatchRun {
    /// The bytes of the batches. It is empty if compaction has removed everything up to the limit of the read.
    pub plan: ReadPlan,
    /// From the base offset of the first batch to the offset after the last one.
    pub offsets: Range<Offset>,
    /// For [`ReadLimit::LastStableOffset`], the batches of aborted transactions, and the markers among them.
    pub aborted: Vec<Range<Offset>>,
}

impl LogView {
    /// Returns the batches that hold the `wanted` offsets, as far as they are below `limit`, in one segment and within
    /// `max_bytes`. The first batch is returned whatever its size, even if it starts after the wanted offsets. Returns
    /// `None` if the log ends before them.
    ///
    /// Errors: [`ReadError::OffsetOutOfRange`] below the log start offset, [`ReadError::NotLocal`].
    pub fn read_run(
        &self,
        wanted: Range<Offset>,
        limit: ReadLimit,
        max_bytes: usize,
    ) -> Result<Option<BatchRun>, ReadError> {
        // The segments are loaded after the bound, so that they hold everything below it.
        let bound = self.limit(limit);
        self.with_segments(|segments| self.read_run_in(segments, &wanted, (limit, bound), max_bytes))
    }

    /// Implements [`Self::read_run`]. `bound` is the offset of `limit`.
    fn read_run_in(
        &self,
        segments: &[Arc<Segment>],
        wanted: &Range<Offset>,
        (limit, bound): (ReadLimit, Offset),
        max_bytes: usize,
    ) -> Result<Option<BatchRun>, ReadError> {
        let (offset, log_start) = (wanted.start, self.log_start_offset());
        if offset < log_start {
            return Err(ReadError::OffsetOutOfRange { offset, log_start, log_end: self.log_end_offset() });
        } else if offset >= bound {
            return Ok(None);
        }
        self.check_local(segments, offset)?;
        let wanted = offset..wanted.end.min(bound);
        let found = match self.run_in_tail(&wanted, max_bytes) {
            None => self.or_offline(run_in_segments(self, segments, &wanted, max_bytes))?,
            found => found,
        };
        let Some(Found { segment, positions, offsets }) = found.filter(|it| it.offsets.start < bound) else {
            return Ok(Some(BatchRun { offsets: bound..bound, ..BatchRun::default() }));
        };
        let mut aborted = Vec::new();
        if limit == ReadLimit::LastStableOffset {
            aborted = self.or_offline(aborted_batches(self, segments, &segment, &positions, &offsets))?;
        }
        // A truncation may have replaced the batches, or reopened a transaction.
        if self.limit(limit) < offsets.end {
            return Ok(None);
        }
        let len = (positions.end - positions.start) as usize;
        let plan = ReadPlan {
            part: Some(self.part_of(&segment, offsets.start, positions)),
            size_bytes: len,
            found_bytes: len,
            is_recent: false,
            base_offset: Some(offsets.start),
            upper_bound: offsets.end,
        };
        Ok(Some(BatchRun { plan, offsets, aborted }))
    }

    fn run_in_tail(&self, wanted: &Range<Offset>, max_bytes: usize) -> Option<Found> {
        let tail = self.shared.tail.lock();
        if !self.is_fresh(wanted.start) || tail.segment.has_damage() {
            return None;
        }
        let mut batches = tail.batches.range(tail.find(wanted.start)?..);
        let first = batches.next()?;
        let fitting = batches.take_while(|batch| {
            batch.base_offset < wanted.end
                && (batch.position - first.position) as usize + batch.size <= max_bytes
        });
        let last = fitting.last().unwrap_or(first);
        Some(Found {
            segment: tail.segment.clone(),
            positions: first.position..last.position + last.size as u64,
            offsets: first.base_offset..last.next_offset,
        })
    }

    /// Returns the batches at `positions`: from memory if the tail has them, and otherwise as a range of the file.
    fn part_of(&self, segment: &Arc<Segment>, base_offset: Offset, positions: Range<u64>) -> ReadPart {
        let (mut tail, len) = (self.shared.tail.lock(), (positions.end - positions.start) as usize);
        match tail.find(base_offset).filter(|_| Arc::ptr_eq(&tail.segment, segment)) {
            Some(first) => tail_part(&mut tail, first, len),
            None => ReadPart::File { file: segment.log.clone(), position: positions.start, len },
        }
    }
}

/// The place of a run.
struct Found {
    segment: Arc<Segment>,
    positions: Range<u64>,
    offsets: Range<Offset>,
}

fn run_in_segments(
    view: &LogView,
    segments: &[Arc<Segment>],
    wanted: &Range<Offset>,
    max_bytes: usize,
) -> Result<Option<Found>, StorageError> {
    let changes = view.changes();
    for segment in &segments[holder(segments, wanted.start)..] {
        if let Some(first) = view.locate_intact(segment, wanted.start)? {
            let (mut position, mut offset) = end_of_run(segment, &first, wanted.end, max_bytes)?;
            let len = view.intact_len(segment, &first, (position - first.position) as usize, changes)?;
            if first.position + (len as u64) < position {
                // The next read starts at the corrupt batch, and reports it.
                (position, offset) = end_of_run(segment, &first, wanted.end, len)?;
            }
            let base_offset = if first.magic < 2 { wanted.start } else { first.base_offset };
            let (positions, offsets) = (first.position..position, base_offset..offset);
            return Ok(Some(Found { segment: segment.clone(), positions, offsets }));
        }
    }
    Ok(None)
}

/// Returns the position and the offset after the last batch that starts below `end` and ends within `max_bytes`.
fn end_of_run(
    segment: &Segment,
    first: &Located,
    end: Offset,
    max_bytes: usize,
) -> Result<(u64, Offset), StorageError> {
    let mut found = (first.position + first.size as u64, first.last_offset + 1);
    let position_max = first.position.saturating_add(max_bytes as u64);
    if found.1 >= end || found.0 >= position_max {
        return Ok(found);
    }
    let mut scan = segment.scan_near(end + -1, position_max)?.until_damage();
    while let Some(batch) = scan.next()? {
        let (header, next_position) = (batch.header, batch.position + batch.size() as u64);
        if next_position <= found.0 {
            continue;
        }
        // An entry of the legacy formats has only its last offset, so it may hold wanted ones.
        if next_position > position_max || (header.base_offset >= end && batch.magic == 2) {
            if batch.position > found.0 {
                // The scan began at this batch, so the end of the previous one is unknown.
                return end_of_run(segment, first, end, (batch.position - first.position) as usize);
            }
            break;
        }
        found = (next_position, header.next_offset());
        if found.1 >= end {
            break;
        }
    }
    Ok(found)
}

/// Returns the offsets of the aborted batches and of the markers in a run, if it overlaps an aborted transaction.
fn aborted_batches(
    view: &LogView,
    segments: &[Arc<Segment>],
    segment: &Segment,
    positions: &Range<u64>,
    offsets: &Range<Offset>,
) -> Result<Vec<Range<Offset>>, StorageError> {
    let transactions = view.aborted_in(segments, offsets.clone())?;
    if transactions.is_empty() {
        return Ok(Vec::new());
    }
    let transactions = AbortedBatches::new(&transactions);
    let (mut aborted, mut scan) = (Vec::new(), segment.scan(positions.start, Walk::Headers)?);
    while scan.position() < positions.end
        && let Some(batch) = scan.next()?
    {
        if transactions.includes(&batch.header) {
            aborted.push(batch.header.base_offset..batch.header.next_offset());
        }
    }
    Ok(aborted)
}

/// A test for the batches that belong in [`BatchRun::aborted`].
pub struct AbortedBatches(BTreeMap<(ProducerId, Offset), Offset>);

impl AbortedBatches {
    pub fn new(transactions: &[AbortedTxn]) -> Self {
        Self(transactions.iter().map(|it| ((it.producer_id, it.last_offset), it.first_offset)).collect())
    }

    /// Returns whether a batch is a marker, or belongs to one of the transactions.
    pub fn includes(&self, header: &BatchHeader) -> bool {
        let next_abort = self.0.range((header.producer_id, header.base_offset)..).next();
        let is_aborted = next_abort.is_some_and(|((producer, _), first)| {
            *producer == header.producer_id && *first <= header.base_offset
        });
        header.is_control() || (header.is_transactional() && is_aborted)
    }
}
