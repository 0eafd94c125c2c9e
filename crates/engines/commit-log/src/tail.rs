//! The last batches of a log, kept in memory: their positions, and their bytes while memory allows.
//!
//! Owns what a consumer at the log's end needs, so that it reads no file and no index. Positions are kept for more
//! batches than bytes are. The bytes of all logs together stay within a [`TailBudget`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ottla_model::Offset;
use ottla_record::StampedBatch;

use crate::segment::Segment;

/// How many batches of a log have their positions in memory.
const BATCHES_MAX: usize = 128;
/// How many bytes of a log stay in memory.
const BYTES_MAX: usize = 64 << 10;
/// Batches up to this size stay in memory.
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

    /// Returns the bytes that are charged, which may exceed those held by an eighth.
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
    /// Empty once the bytes have been released.
    pub bytes: Bytes,
}

impl TailBatch {
    /// A batch that was written at `position`. A small one is copied, so that it does not hold on to the buffer it was
    /// received in; of a large one only the place is kept: sending it from the file costs no more, and its buffer is
    /// used again while it is still in the processor's cache.
    pub(crate) fn new(batch: &StampedBatch, position: u64) -> Self {
        let size = batch.size_bytes();
        let bytes = match size <= KEPT_BYTES_MAX {
            true => [&batch.head[..], &batch.body].concat().into(),
            false => Bytes::new(),
        };
        let (base_offset, next_offset) = (batch.header.base_offset, batch.header.next_offset());
        Self { base_offset, next_offset, position, size, bytes }
    }

    pub(crate) fn has_bytes(&self) -> bool {
        !self.bytes.is_empty()
    }
}

/// The end of one log. Its batches are contiguous in the active segment and reach the log end.
#[derive(Debug)]
pub(crate) struct Tail {
    budget: Arc<TailBudget>,
    /// The active segment.
    pub segment: Arc<Segment>,
    pub batches: VecDeque<TailBatch>,
    /// Bytes held, and from which batch on.
    bytes: usize,
    first_with_bytes: usize,
    /// The bytes that this tail has taken from the budget.
    charged: usize,
    pub end_offset: Offset,
    pub end_position: u64,
}

impl Tail {
    pub(crate) fn new(budget: Arc<TailBudget>, segment: Arc<Segment>, end_offset: Offset) -> Self {
        let end_position = segment.size_bytes();
        Self {
            budget,
            segment,
            batches: VecDeque::new(),
            bytes: 0,
            first_with_bytes: 0,
            charged: 0,
            end_offset,
            end_position,
        }
    }

    /// Adds a written batch. A batch without bytes releases the bytes of all earlier ones.
    pub(crate) fn push(&mut self, batch: TailBatch) {
        assert!(
            batch.position == self.end_position && batch.base_offset >= self.end_offset,
            "batch at offset {} and position {} does not follow the tail's end at offset {} and position {}",
            batch.base_offset,
            batch.position,
            self.end_offset,
            self.end_position,
        );
        self.end_offset = batch.next_offset;
        self.end_position = batch.position + batch.size as u64;
        if self.batches.len() == BATCHES_MAX {
            self.release_first();
            self.batches.pop_front();
            self.first_with_bytes = self.first_with_bytes.saturating_sub(1);
        }
        if !batch.has_bytes() {
            self.release_bytes();
            self.batches.push_back(batch);
            self.first_with_bytes = self.batches.len();
            return;
        }
        self.bytes += batch.size;
        self.batches.push_back(batch);
        while self.bytes > BYTES_MAX || self.exceeds_budget() {
            self.release_next();
        }
        self.update_charge();
    }

    fn exceeds_budget(&self) -> bool {
        self.bytes > self.charged && self.budget.used() + (self.bytes - self.charged) > self.budget.limit
    }

    /// Adjusts the charge unless it covers the bytes with little to spare. All logs share the budget, so a tail that
    /// only replaces old batches with new ones must not write to it.
    fn update_charge(&mut self) {
        if self.bytes > self.charged {
            self.budget.used.fetch_add(self.bytes - self.charged, Ordering::Relaxed);
        } else if self.charged - self.bytes > self.bytes / 8 {
            self.budget.used.fetch_sub(self.charged - self.bytes, Ordering::Relaxed);
        } else {
            return;
        }
        self.charged = self.bytes;
    }

    /// Lets go the bytes of the batch at the front, if it has any.
    fn release_first(&mut self) {
        if self.first_with_bytes == 0 {
            self.release_next();
        }
    }

    fn release_next(&mut self) {
        let Some(batch) = self.batches.get_mut(self.first_with_bytes) else { return };
        batch.bytes = Bytes::new();
        self.bytes -= batch.size;
        self.first_with_bytes += 1;
    }

    /// Lets go all bytes; positions stay.
    pub(crate) fn release_bytes(&mut self) {
        while self.bytes > 0 {
            self.release_next();
        }
        self.update_charge();
    }

    /// Empties the tail after the segment rolled or the log was truncated.
    pub(crate) fn reset(&mut self, segment: Arc<Segment>, end_offset: Offset) {
        self.release_bytes();
        self.end_position = segment.size_bytes();
        self.segment = segment;
        self.batches.clear();
        self.first_with_bytes = 0;
        self.end_offset = end_offset;
    }

    /// Returns the batch that holds `offset`, or the first one after it, if it is in the tail.
    pub(crate) fn find(&self, offset: Offset) -> Option<usize> {
        if self.batches.front().is_none_or(|first| offset < first.base_offset) || offset >= self.end_offset {
            return None;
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

    use ottla_model::Millis;

    use super::*;
    use crate::disk::SimDisk;
    use crate::file_cache::FileCache;
    use crate::segment::SegmentSizes;

    fn batch(n: i64, size: usize) -> TailBatch {
        TailBatch {
            base_offset: Offset(n),
            next_offset: Offset(n + 1),
            position: n as u64 * size as u64,
            size,
            bytes: Bytes::from(vec![0; size]),
        }
    }

    fn empty_tail(budget: &Arc<TailBudget>) -> Tail {
        let (files, sizes) = (FileCache::new(Arc::new(SimDisk::new()), 8), SegmentSizes::default());
        let segment = Segment::new(&files, Path::new("/d"), Offset(0), "", sizes, Millis(0));
        Tail::new(budget.clone(), Arc::new(segment), Offset(0))
    }

    #[test]
    fn full_tail_keeps_its_charge_while_batch_sizes_vary() {
        for limit in [10_000, usize::MAX] {
            let budget = TailBudget::new(limit);
            let (mut tail, mut charges) = (empty_tail(&budget), Vec::new());
            for n in 0..1000 {
                let position = tail.end_position;
                tail.push(TailBatch { position, ..batch(n, 100 + n as usize % 7 * 10) });
                assert!((tail.bytes..=limit).contains(&budget.used()));
                charges.push(budget.used());
            }
            assert!(charges[500..].iter().all(|charge| *charge == charges[500]), "{charges:?}");
            drop(tail);
            assert_eq!(budget.used(), 0);
        }
    }

    #[test]
    fn bytes_go_before_positions_and_the_budget_is_kept() {
        let budget = TailBudget::new(100);
        let (mut tail, mut other) = (empty_tail(&budget), empty_tail(&budget));
        (0..200).for_each(|n| tail.push(batch(n, 10)));
        assert_eq!(budget.used(), 100);
        assert_eq!(tail.batches.len(), BATCHES_MAX);
        assert_eq!(tail.batches.iter().filter(|batch| batch.has_bytes()).count(), 10);
        other.push(batch(0, 10));
        assert!(!other.batches[0].has_bytes());
        assert_eq!(tail.find(Offset(199)), Some(127));
        assert_eq!(tail.find(Offset(72)), Some(0));
        assert_eq!(tail.find(Offset(71)), None);
        assert_eq!(tail.find(Offset(200)), None);
        assert_eq!(tail.position_below(Offset(200)), Some(2000));
        assert_eq!(tail.position_below(Offset(150)), Some(1500));
        tail.reset(tail.segment.clone(), Offset(5));
        assert_eq!(budget.used(), 0);
    }
}
