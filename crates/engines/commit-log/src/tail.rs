//! The last batches of a log, kept in memory: their positions, and their bytes while memory allows.
//!
//! Owns what a consumer at the log's end needs, so that it reads no file and no index. Positions are kept for more
//! batches than bytes are. The bytes of all logs together stay within a [`TailBudget`].
//!
//! The room for bytes grows only when a reader misses them, so it stays small while readers keep up, or there are none.

mod ring;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ottla_model::Offset;
use ottla_record::StampedBatch;

use crate::segment::Segment;
use ring::Ring;

/// How many batches of a log have their positions in memory.
const BATCHES_MAX: usize = 128;
/// How many bytes of a log stay in memory.
const BYTES_MAX: usize = 64 << 10;
/// Batches up to this size stay in memory. Sending a larger one from the file costs no more than copying it.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// The bound on what all tails of a process hold, in bytes.
#[derive(Debug)]
pub struct TailBudget {
    used: AtomicUsize,
    limit: usize,
}

impl TailBudget {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { used: AtomicUsize::new(0), limit })
    }

    /// Returns the most bytes that may be held.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the bytes that are allocated.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

/// One batch at the log's end.
#[derive(Debug)]
pub(crate) struct TailBatch {
    pub base_offset: Offset,
    pub next_offset: Offset,
    pub position: u64,
    pub size: usize,
}

/// The end of one log. Its batches are contiguous in the active segment and reach the log end.
#[derive(Debug)]
pub(crate) struct Tail {
    budget: Arc<TailBudget>,
    /// The active segment.
    pub segment: Arc<Segment>,
    /// At most [`BATCHES_MAX`], in offset order.
    pub batches: VecDeque<TailBatch>,
    /// The ring buffer with the bytes of the latest batches. Its capacity is charged to `budget`.
    ring: Ring,
    /// The position from which the ring would have all bytes if it were large enough.
    kept_from: u64,
    /// The capacity to which `ring` grows at the next append, if the budget allows. A read that misses the ring raises
    /// this value to a capacity that would have served the read, up to [`BYTES_MAX`].
    wanted_bytes: usize,
    /// The offset and the position after the last written batch.
    pub end_offset: Offset,
    pub end_position: u64,
}

impl Tail {
    pub(crate) fn new(budget: Arc<TailBudget>, segment: Arc<Segment>, end_offset: Offset) -> Self {
        let (end_position, batches, ring) = (segment.size_bytes(), VecDeque::new(), Ring::default());
        Self {
            budget,
            segment,
            batches,
            ring,
            kept_from: end_position,
            wanted_bytes: 0,
            end_offset,
            end_position,
        }
    }

    /// Adds a batch that was written at `position`.
    pub(crate) fn push(&mut self, batch: &StampedBatch, position: u64) {
        let (base_offset, next_offset, size) =
            (batch.header.base_offset, batch.header.next_offset(), batch.size_bytes());
        assert!(
            position == self.end_position && base_offset >= self.end_offset,
            "batch at offset {base_offset} and position {position} does not follow the tail's end at offset {} and \
             position {}",
            self.end_offset,
            self.end_position,
        );
        (self.end_offset, self.end_position) = (next_offset, position + size as u64);
        if self.batches.len() == BATCHES_MAX {
            self.batches.pop_front();
        }
        self.batches.push_back(TailBatch { base_offset, next_offset, position, size });
        if size > KEPT_BYTES_MAX {
            self.kept_from = self.end_position;
            return;
        }
        if self.wanted_bytes > self.ring.capacity() {
            self.grow();
        }
        if size <= self.ring.capacity() {
            self.ring.write(position, &batch.head);
            self.ring.write(position + batch.head.len() as u64, &batch.body);
        }
    }

    #[cold]
    fn grow(&mut self) {
        let more = self.wanted_bytes - self.ring.capacity();
        let charge = |used: usize| Some(used + more).filter(|total| *total <= self.budget.limit);
        match self.budget.used.try_update(Ordering::Relaxed, Ordering::Relaxed, charge) {
            Ok(_) => self.ring.grow(self.wanted_bytes),
            Err(_) => self.wanted_bytes = self.ring.capacity(),
        }
    }

    /// Returns `len` bytes at `position` of the active segment, if they are in memory.
    pub(crate) fn bytes(&mut self, position: u64, len: usize) -> Option<Bytes> {
        let (bytes, behind) = (self.ring.copy(position..position + len as u64), self.end_position - position);
        if bytes.is_none() && position >= self.kept_from && behind <= BYTES_MAX as u64 {
            self.wanted_bytes = self.wanted_bytes.max((behind as usize).next_power_of_two());
        }
        bytes
    }

    /// Returns the batches from the one that holds the start of `offsets` up to its end, if they are in memory.
    #[inline]
    pub(crate) fn slices(&self, offsets: Range<Offset>) -> Option<[&[u8]; 2]> {
        let positions = self.batches[self.find(offsets.start)?].position..self.position_below(offsets.end)?;
        if positions.is_empty() { None } else { self.ring.get(positions) }
    }

    /// Frees the bytes; positions stay. The next batch allocates as much again.
    pub(crate) fn release_bytes(&mut self) {
        self.budget.used.fetch_sub(std::mem::take(&mut self.ring).capacity(), Ordering::Relaxed);
        self.kept_from = self.end_position;
    }

    /// Empties the tail after the segment rolled or the log was truncated.
    pub(crate) fn reset(&mut self, segment: Arc<Segment>, end_offset: Offset) {
        *self = Self::new(self.budget.clone(), segment, end_offset);
    }

    /// Returns the batch that holds `offset`, or the first one after it, if it is in the tail.
    #[inline]
    pub(crate) fn find(&self, offset: Offset) -> Option<usize> {
        if self.batches.front().is_none_or(|first| offset < first.base_offset) || offset >= self.end_offset {
            return None;
        }
        if self.batches.back().is_some_and(|last| last.base_offset <= offset) {
            return Some(self.batches.len() - 1);
        }
        Some(self.first_after(|batch| batch.next_offset <= offset))
    }

    /// Returns the batch that starts before `position` and ends after it, if it is in the tail.
    pub(crate) fn straddling(&self, position: u64) -> Option<&TailBatch> {
        let at = self.first_after(|batch| batch.position + batch.size as u64 <= position);
        self.batches.get(at).filter(|batch| batch.position < position)
    }

    /// Returns the index after the last batch that `is_before`. It searches from the end, where readers usually are; a
    /// binary search would start with entries that are no longer in the CPU cache.
    fn first_after(&self, is_before: impl FnMut(&TailBatch) -> bool) -> usize {
        self.batches.iter().rposition(is_before).map_or(0, |at| at + 1)
    }

    /// Where the bytes below `upper_bound` end, if that is here.
    #[inline(always)]
    pub(crate) fn position_below(&self, upper_bound: Offset) -> Option<u64> {
        if upper_bound >= self.end_offset {
            return Some(self.end_position);
        }
        self.find(upper_bound).map(|at| self.batches[at].position)
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.release_bytes();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_model::{LeaderEpoch, Millis};
    use ottla_record::{Batch, BatchBuilder, Compression};

    use super::*;
    use crate::disk::SimDisk;
    use crate::file_cache::FileCache;
    use crate::segment::SegmentSizes;

    /// Adds a batch with a value of `len` bytes, and returns its bytes.
    fn push(tail: &mut Tail, len: usize) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(Millis(1), None, Some(&vec![tail.end_offset.0 as u8; len]));
        let batch =
            StampedBatch::restamp(Batch::parse(&builder.build()).unwrap(), tail.end_offset, LeaderEpoch(0));
        tail.push(&batch, tail.end_position);
        batch.to_bytes()
    }

    /// Returns whether a reader gets a new batch from memory.
    fn keeps(tail: &mut Tail, len: usize) -> bool {
        let (position, batch) = (tail.end_position, push(tail, len));
        tail.bytes(position, batch.len()).is_some()
    }

    fn empty_tail(budget: &Arc<TailBudget>) -> Tail {
        let (files, sizes) = (FileCache::new(Arc::new(SimDisk::new()), 8), SegmentSizes::default());
        let segment = Segment::new(&files, Path::new("/d"), Offset(0), "", sizes, Millis(0));
        Tail::new(budget.clone(), Arc::new(segment), Offset(0))
    }

    #[test]
    fn bytes_equal_those_of_the_file_while_the_ring_wraps_and_grows() {
        let (mut tail, mut file, mut hits) = (empty_tail(&TailBudget::new(usize::MAX)), Vec::new(), 0);
        for n in 0..2_000 {
            file.extend(push(&mut tail, if n % 199 == 0 { KEPT_BYTES_MAX } else { n * 37 % 900 }));
            let from = file.len().saturating_sub(1 + n * 13 % (10 * n + 1));
            if let Some(bytes) = tail.bytes(from as u64, file.len() - from) {
                assert!(bytes == file[from..], "batch {n}");
                hits += 1;
            }
        }
        assert!((1_500..2_000).contains(&hits), "{hits}");
    }

    #[test]
    fn memory_goes_only_to_logs_with_readers_and_stays_within_the_budget() {
        let budget = TailBudget::new(1024);
        let (mut tail, mut other) = (empty_tail(&budget), empty_tail(&budget));
        (0..200).for_each(|_| drop(push(&mut tail, 900)));
        assert_eq!(budget.used(), 0);
        assert_eq!([(); 3].map(|()| keeps(&mut tail, 900)), [false, true, true]);
        assert_eq!([(); 2].map(|()| keeps(&mut other, 900)), [false, false]);
        tail.release_bytes();
        assert!(keeps(&mut other, 900) && budget.used() == 1024);
        other.reset(other.segment.clone(), Offset(5));
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn positions_of_the_last_batches_are_known() {
        let mut tail = empty_tail(&TailBudget::new(0));
        let size = (0..200).map(|_| push(&mut tail, 10).len() as u64).max().unwrap();
        assert_eq!(
            [71, 72, 199, 200].map(|offset| tail.find(Offset(offset))),
            [None, Some(0), Some(127), None]
        );
        assert_eq!(
            [150, 200].map(|offset| tail.position_below(Offset(offset))),
            [Some(150 * size), Some(200 * size)]
        );
    }
}
