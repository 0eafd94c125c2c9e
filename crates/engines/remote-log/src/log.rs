//! Reads of the offsets that one replica has only in the tier.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::{
    AbortedBatches, AbortedTxn, BatchRun, FirstBatch, LogView, ReadError, ReadLimit, ReadPart, ReadPlan,
    first_record_at,
};
use ottla_model::{Millis, Offset};
use ottla_record::BatchHeader;
use ottla_runtime::loops;
use ottla_tier::{RemoteSegment, SegmentObject, Tier};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::block::{Block, BlockBatch, magic};
use crate::cache::{Lookup, Need, Wake};
use crate::damages::Damages;
use crate::layout::Layout;
use crate::loads::{Loads, RECHECK};
use crate::storage::RemoteStorage;

/// How far a sequential reader's blocks are loaded in advance, if a quarter of the cache allows it.
const AHEAD_BYTES_MAX: u64 = 32 << 20;
const AHEAD_BLOCKS_MAX: usize = 32;

/// The tiered part of one replica's log.
pub struct RemoteLog {
    loads: Loads,
    local: LogView,
    /// `None` until the tier's metadata has been read.
    tier: Mutex<Option<Arc<Tier>>>,
    /// Asks the owner for a newer [`Tier`].
    refresh: Wake,
    damages: Damages,
}

/// The outcome of a read that has not failed.
#[derive(Debug)]
pub enum RemoteRead<T> {
    Ready(T),
    /// The readers are woken when it is worth trying again.
    Pending,
    /// The tier has no record from the offset on. The next one is at or after this local offset.
    Local(Offset),
}

/// The block with the first batch at or after an offset.
struct Found {
    tier: Arc<Tier>,
    segment: Arc<RemoteSegment>,
    position: u64,
    block: Arc<Block>,
    /// The offset, which is higher than the requested one after a gap at the end of a segment.
    offset: Offset,
}

/// Why there is no [`Found`].
enum Miss {
    Pending,
    Local(Offset),
    Damaged(Arc<str>),
    /// The metadata has no segment. The replica's owner reports that.
    Hole(Arc<str>),
}

impl<V> Lookup<V> {
    fn ready(self) -> Result<Arc<V>, Miss> {
        self.value.ok_or(Miss::Pending)?.map_err(Miss::Damaged)
    }
}

impl RemoteLog {
    /// Returns a log that calls `wake` when a read is worth repeating, and `refresh` when it lacks metadata.
    pub fn new(
        storage: Arc<RemoteStorage>,
        local: LogView,
        wake: impl Fn() + Send + Sync + 'static,
        refresh: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let loads = Loads { storage, wake: Arc::new(wake) };
        Self { loads, local, tier: Mutex::default(), refresh: Arc::new(refresh), damages: Damages::default() }
    }

    /// Returns the missing and damaged objects that readers have needed recently, unless those records are deleted.
    pub fn damages(&self) -> Vec<Arc<str>> {
        self.damages.since(self.local.log_start_offset())
    }

    pub fn tier(&self) -> Option<Arc<Tier>> {
        self.tier.lock().clone()
    }

    /// Replaces the segments that the log reads. This must precede the deletion of their local copies.
    pub fn set_tier(&self, tier: Option<Arc<Tier>>) {
        let span = |tier: &Option<Arc<Tier>>| {
            tier.as_ref().map(|it| (it.first_offset(), it.last_offset(), it.hole()))
        };
        let after = span(&tier);
        if span(&std::mem::replace(&mut *self.tier.lock(), tier)) != after {
            (self.loads.wake)();
            self.loads.storage.changed.notify_waiters();
        }
    }

    /// Waits until the tier's metadata has been read.
    pub async fn loaded_tier(&self) -> Arc<Tier> {
        loop {
            let changed = self.loads.storage.changed.notified();
            match self.tier() {
                Some(tier) => return tier,
                None => changed.await,
            }
        }
    }

    /// Reads complete batches of one segment, from the one that holds `offset`. For
    /// [`ReadLimit::LastStableOffset`], also returns the aborted transactions that overlap them.
    ///
    /// Errors: [`ReadError::Remote`].
    pub fn read(
        &self,
        offset: Offset,
        limit: ReadLimit,
        max_bytes: usize,
        first_batch: FirstBatch,
    ) -> Result<RemoteRead<(ReadPlan, Vec<AbortedTxn>)>, ReadError> {
        let read = self.find(offset).and_then(|found| {
            let aborted = self.aborted(&found, limit)?;
            let plan = self.take(&found, Offset::MAX, max_bytes, first_batch).0;
            let overlaps = |it: &&AbortedTxn| it.last_offset >= offset && it.first_offset < plan.upper_bound;
            let aborted = aborted.iter().flat_map(|all| all.iter()).filter(overlaps).copied().collect();
            Ok((plan, aborted))
        });
        self.outcome(offset, read)
    }

    /// Reads complete batches from the one that holds `offset`, even if the local log should have them. If the tier
    /// has no such batch, the result is [`RemoteRead::Local`] with the start of its next segment, or [`Offset::MAX`].
    ///
    /// Errors: [`ReadError::Remote`].
    pub fn read_copy(&self, offset: Offset, max_bytes: usize) -> Result<RemoteRead<Bytes>, ReadError> {
        let segment_at = |offset| {
            let tier = self.tier().ok_or(Miss::Pending)?;
            match tier.find(offset).cloned() {
                Some(segment) => Ok((tier, segment)),
                None => {
                    (self.refresh)();
                    Err(Miss::Local(tier.segments_from(offset).first().map_or(Offset::MAX, |it| it.start)))
                }
            }
        };
        let plan = self
            .find_in(offset, segment_at)
            .map(|it| self.take(&it, Offset::MAX, max_bytes, FirstBatch::Whole).0);
        self.outcome(offset, plan.map(|plan| plan.to_bytes().expect("the plan is in memory")))
    }

    /// Returns the headers of the batches with `offset` in the local log and in `segment`, which `tier` need not have.
    /// The result is `None` if either has no such batch, or a legacy format. It waits while the store is unavailable.
    ///
    /// A failure does not count among the [damages](Self::damages), because no reader needs such a segment. A former
    /// leader may be deleting it as an unfinished copy.
    pub async fn local_and_stored_header(
        &self,
        tier: &Arc<Tier>,
        segment: &Arc<RemoteSegment>,
        offset: Offset,
    ) -> Result<Option<(BatchHeader, BatchHeader)>, ReadError> {
        let segment_at =
            |it| segment.contains(it).then(|| (tier.clone(), segment.clone())).ok_or(Miss::Local(it));
        let block = loop {
            let changed = self.loads.storage.changed.notified();
            match self.find_in(offset, segment_at) {
                Ok(found) => break found.block,
                Err(Miss::Pending) => _ = timeout(RECHECK, changed).await,
                Err(Miss::Local(_)) => return Ok(None),
                Err(Miss::Damaged(cause) | Miss::Hole(cause)) => return Err(ReadError::Remote(cause)),
            }
        };
        let local = loops::run_long_here(|| self.local.read_bytes(offset, self.local.log_end_offset(), 1))?;
        let header = |bytes: &[u8]| {
            BatchHeader::parse(bytes).ok().filter(|it| magic(bytes) >= 2 && it.base_offset <= offset)
        };
        Ok(header(&local).zip(header(block.bytes_of(block.batches_from(offset)))))
    }

    /// As [`LogView::read_run`].
    pub fn read_run(
        &self,
        wanted: Range<Offset>,
        limit: ReadLimit,
        max_bytes: usize,
    ) -> Result<RemoteRead<BatchRun>, ReadError> {
        let run = self.find(wanted.start).and_then(|found| {
            let transactions = self.aborted(&found, limit)?.filter(|it| !it.is_empty());
            let (plan, batches) = self.take(&found, wanted.end, max_bytes, FirstBatch::Whole);
            let bytes_of = |batch: &BlockBatch| found.block.bytes_of(std::slice::from_ref(batch));
            let aborted = transactions.map_or(Vec::new(), |transactions| {
                let transactions = AbortedBatches::new(&transactions);
                let is_aborted = |it: &&BlockBatch| {
                    BatchHeader::parse(bytes_of(it)).is_ok_and(|it| transactions.includes(&it))
                };
                batches.iter().filter(is_aborted).map(|it| it.offsets.clone()).collect()
            });
            let start =
                if magic(bytes_of(&batches[0])) < 2 { wanted.start } else { batches[0].offsets.start };
            Ok(BatchRun { offsets: start..plan.upper_bound, plan, aborted })
        });
        self.outcome(wanted.start, run)
    }

    /// Finds the first record from the log start on with at least `timestamp`, in the tier or else in the local log.
    /// It waits for as long as the store is unavailable, and blocks its thread briefly.
    pub async fn find_timestamp(&self, timestamp: Millis) -> Result<Option<(Millis, Offset)>, ReadError> {
        let mut offset = Offset::ZERO;
        loop {
            let changed = self.loads.storage.changed.notified();
            offset = offset.max(self.local.log_start_offset());
            let searched = self.search(timestamp, &mut offset);
            match self.outcome(offset, searched)? {
                RemoteRead::Ready(None) => tokio::task::yield_now().await,
                RemoteRead::Ready(found) => return Ok(found),
                RemoteRead::Pending => _ = timeout(RECHECK, changed).await,
                RemoteRead::Local(_) => {
                    let found = loops::run_long_here(|| self.local.offset_for_timestamp(timestamp))?;
                    // Segments that were deleted during the search are searched in the tier.
                    if self.local.local_start_offset() <= offset {
                        return Ok(found);
                    }
                }
            }
        }
    }

    /// Searches one block at or after `offset`, and advances `offset` past what has no such record.
    fn search(&self, timestamp: Millis, offset: &mut Offset) -> Result<Option<(Millis, Offset)>, Miss> {
        loop {
            let (_, segment) = self.segment_at(*offset)?;
            if segment.max_timestamp >= timestamp {
                let layout = self.loads.layout(&segment, Need::Now).ready()?;
                *offset = layout.offset_before(timestamp).max(*offset);
                break;
            }
            *offset = segment.end;
        }
        let Found { segment, position, block, .. } = match self.find(*offset) {
            Err(Miss::Local(next)) => {
                *offset = next;
                return Ok(None);
            }
            found => found?,
        };
        for batch in block.batches_from(*offset) {
            let bytes = block.bytes_of(std::slice::from_ref(batch));
            if magic(bytes) < 2 || BatchHeader::parse(bytes).is_ok_and(|it| it.max_timestamp >= timestamp) {
                let found = first_record_at(magic(bytes), bytes, timestamp, *offset).map_err(|error| {
                    let key = self.loads.storage.keys(&segment).of(SegmentObject::Log);
                    Miss::Damaged(
                        format!("the object {key} has invalid records at offset {offset}: {error}").into(),
                    )
                })?;
                if found.is_some() {
                    return Ok(found);
                }
            }
            *offset = batch.offsets.end;
        }
        self.loads.storage.blocks.spend(&(segment.id, position));
        Ok(None)
    }

    fn outcome<T>(&self, offset: Offset, result: Result<T, Miss>) -> Result<RemoteRead<T>, ReadError> {
        match result {
            Ok(value) => Ok(RemoteRead::Ready(value)),
            Err(Miss::Pending) => Ok(RemoteRead::Pending),
            Err(Miss::Local(offset)) => Ok(RemoteRead::Local(offset)),
            Err(Miss::Hole(description)) => Err(ReadError::Remote(description)),
            Err(Miss::Damaged(description)) => {
                self.damages.add(&description, offset);
                Err(ReadError::Remote(description))
            }
        }
    }

    fn segment_at(&self, offset: Offset) -> Result<(Arc<Tier>, Arc<RemoteSegment>), Miss> {
        if offset >= self.local.local_start_offset() {
            return Err(Miss::Local(offset));
        }
        let tier = self.tier().ok_or(Miss::Pending)?;
        if let Some(segment) = tier.find(offset).cloned() {
            return Ok((tier, segment));
        }
        (self.refresh)();
        let Some(end) = tier.hole_at(offset) else { return Err(Miss::Pending) };
        let (partition, last) = (self.local.partition(), end + -1);
        Err(Miss::Hole(format!("no remote segment of {partition} has the offsets up to {last}").into()))
    }

    fn find(&self, offset: Offset) -> Result<Found, Miss> {
        self.find_in(offset, |offset| self.segment_at(offset))
    }

    fn find_in(
        &self,
        mut offset: Offset,
        segment_at: impl Fn(Offset) -> Result<(Arc<Tier>, Arc<RemoteSegment>), Miss>,
    ) -> Result<Found, Miss> {
        loop {
            let (tier, segment) = segment_at(offset)?;
            if segment.size_bytes > 0 {
                let layout = self.loads.layout(&segment, Need::Now).ready()?;
                let mut position = layout.position_of(offset);
                while position < segment.size_bytes.into() {
                    let lookup = self.loads.block(&segment, position, Need::Now);
                    if let Some(loaded_for) = lookup.first_use {
                        self.read_ahead(&tier, (&segment, &layout, position), loaded_for);
                    }
                    let block = lookup.ready()?;
                    if !block.batches_from(offset).is_empty() {
                        return Ok(Found { tier, segment, position, block, offset });
                    } else if let Some(damage) = &block.damage {
                        return Err(Miss::Damaged(damage.clone()));
                    }
                    self.loads.storage.blocks.spend(&(segment.id, position));
                    position += block.intact_bytes();
                    if position < segment.size_bytes.into() {
                        // The block may be older than the layout.
                        layout.set_boundary(position, block.batches[block.batches.len() - 1].offsets.end);
                    }
                }
            }
            // Compaction has removed the rest of the segment.
            offset = segment.end;
        }
    }

    /// Loads the blocks after the one at `position`: the next one, or many if that one was read ahead too.
    fn read_ahead(
        &self,
        tier: &Tier,
        (first, layout, position): (&Arc<RemoteSegment>, &Arc<Layout>, u64),
        loaded_for: Need,
    ) {
        let mut blocks = if loaded_for == Need::Ahead { AHEAD_BLOCKS_MAX } else { 1 };
        let mut bytes = AHEAD_BYTES_MAX.min(self.loads.storage.config.cache_bytes as u64 / 4);
        let local_start = self.local.local_start_offset();
        let later = tier.segments_from(first.end).iter().take_while(|it| it.start < local_start);
        for segment in [first].into_iter().chain(later) {
            let is_first = Arc::ptr_eq(segment, first);
            let layout = if is_first {
                Some(layout.clone())
            } else {
                self.loads.layout(segment, Need::Ahead).ready().ok()
            };
            let end_of = |position| layout.as_ref().and_then(|it| it.block_at(position)).map(|(_, end)| end);
            let size = u64::from(segment.size_bytes);
            let mut position = if is_first { end_of(position).unwrap_or(size) } else { 0 };
            while position < size {
                self.loads.block(segment, position, Need::Ahead);
                // Without its layout, only the first block of a segment is known.
                let end = end_of(position).unwrap_or(size);
                (blocks, bytes, position) = (blocks - 1, bytes.saturating_sub(end - position), end);
                if blocks == 0 || bytes == 0 {
                    return;
                }
            }
        }
    }

    /// Returns the aborted transactions that overlap the segment of `found`, if `limit` hides them.
    fn aborted(&self, found: &Found, limit: ReadLimit) -> Result<Option<Arc<Vec<AbortedTxn>>>, Miss> {
        // A replica that has started from the tier may not have the markers of the segment's transactions yet.
        if self.local.limit(limit) < found.segment.end {
            return Err(Miss::Pending);
        } else if limit != ReadLimit::LastStableOffset {
            return Ok(None);
        }
        self.loads.aborted(&found.segment, (&found.tier, &self.local), Need::Now).ready().map(Some)
    }

    /// Returns the batches of `found` that start below `end` and fit into `max_bytes`. The plan has a copy, which
    /// counts towards the memory of its response and does not keep the block.
    fn take<'a>(
        &self,
        found: &'a Found,
        end: Offset,
        max_bytes: usize,
        first_batch: FirstBatch,
    ) -> (ReadPlan, &'a [BlockBatch]) {
        let rest = found.block.batches_from(found.offset);
        let fits = |it: &BlockBatch| (it.positions.end - rest[0].positions.start) as usize <= max_bytes;
        let count = rest.partition_point(|it| it.offsets.start < end && fits(it));
        let batches = &rest[..count.max(usize::from(first_batch == FirstBatch::Whole))];
        if batches.len() == rest.len() && found.block.damage.is_none() {
            self.loads.storage.blocks.spend(&(found.segment.id, found.position));
        }
        let bytes = Bytes::copy_from_slice(found.block.bytes_of(batches));
        let plan = ReadPlan {
            is_recent: false,
            size_bytes: bytes.len(),
            found_bytes: bytes.len(),
            base_offset: Some(rest[0].offsets.start),
            upper_bound: batches.last().map_or(found.offset, |last| last.offsets.end),
            part: (!bytes.is_empty()).then_some(ReadPart::Memory(bytes)),
        };
        (plan, batches)
    }
}
