//! The read path: every read of a partition's records, the limits of a response, and subscriptions for more records.
//!
//! Reads use the view that the shard has published, and lock no shard. They may block on the disk.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::{
    AbortedTxn, BatchRun, CheckedReader, FirstBatch, ReadError, ReadLimit, ReadPlan, StorageError,
};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{Millis, Offset};

use super::delivery_limit::DeliveryLimit;
use super::replica::PartitionHandle;
use super::waiters::{Subscribers, Waiter};

/// The result of [`PartitionHandle::read`].
pub struct Read {
    pub records: ReadPlan,
    /// The aborted transactions that overlap the records, for [`ReadLimit::LastStableOffset`].
    pub aborted: Option<Vec<AbortedTxn>>,
    pub offsets: ReadOffsets,
}

/// The offsets of a partition at the time of a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadOffsets {
    pub log_start: Offset,
    /// At most `high_watermark`.
    pub last_stable: Offset,
    pub high_watermark: Offset,
}

/// The size limits of one response, and what its reads have found so far.
#[derive(Clone, Copy, Debug)]
pub struct ReadBudget {
    /// At most `max_bytes`.
    pub min_bytes: usize,
    max_bytes: usize,
    /// Includes the start of a batch that a limit cut off, even if it is not sent.
    pub found_bytes: usize,
    /// Whether the response must not wait for `min_bytes`.
    pub is_urgent: bool,
    /// Whether a read may have left records behind: at a size limit, at the end of a segment, or in the tier.
    pub is_cut: bool,
    /// Whether records are being loaded from the tier, or repaired.
    /// Their partition's subscribers are notified when that ends.
    pub awaits_records: bool,
    /// When the first record is due that a delivery limit has held back, or [`Millis::MAX`]. Nothing is notified then.
    pub next_due: Millis,
}

impl ReadBudget {
    pub fn new(min_bytes: usize, max_bytes: usize) -> Self {
        Self {
            min_bytes: min_bytes.min(max_bytes),
            max_bytes,
            found_bytes: 0,
            is_urgent: false,
            is_cut: false,
            awaits_records: false,
            next_due: Millis::MAX,
        }
    }

    /// Returns whether the response can be sent without waiting for more records.
    pub fn is_ready(&self) -> bool {
        self.is_urgent || self.found_bytes >= self.min_bytes.max(self.awaits_records.into())
    }

    /// Notes that further records are due at this time.
    pub fn await_due(&mut self, due: Option<Millis>) {
        self.next_due = self.next_due.min(due.unwrap_or(Millis::MAX));
    }

    /// Returns the bytes that are left.
    pub fn room(&self) -> usize {
        self.max_bytes.saturating_sub(self.found_bytes)
    }

    /// Returns this budget with at most `bytes` left.
    pub fn within(&self, bytes: usize) -> Self {
        Self { max_bytes: self.max_bytes.min(self.found_bytes.saturating_add(bytes)), ..*self }
    }

    /// The first batch of a response may exceed every limit. Otherwise the client could never get past it.
    pub(super) fn first_batch(&self) -> FirstBatch {
        if self.found_bytes == 0 { FirstBatch::Whole } else { FirstBatch::WithinLimit }
    }
}

impl PartitionHandle {
    /// Reads at most `max_bytes` of one segment, from the batch that holds `offset`, and charges them to `budget`.
    ///
    /// Records that are only in the tier come from its cache. If they are not there yet, the result has none. Nor
    /// has it any while they are being repaired.
    ///
    /// Errors: [`ReadError::OffsetOutOfRange`] outside of the log, [`ReadError::Remote`], [`StorageError::Damaged`] for
    /// records that are lost, and for [`ReadLimit::LogEnd`] [`ReadError::NotLocal`].
    #[inline]
    pub fn read(
        &self,
        offset: Offset,
        limit: ReadLimit,
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        self.read_within(offset..Offset::MAX, limit, max_bytes, budget)
    }

    /// As [`Self::read`], up to the delivery limit. An offset past that limit gets no records and no error.
    pub fn read_due(
        &self,
        offset: Offset,
        limit: ReadLimit,
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        let DeliveryLimit { offset: end, due } = self.delivery.limit(&self.view, limit)?;
        budget.await_due(due.filter(|_| offset.max(end) < self.view.limit(limit)));
        self.read_within(offset..end, limit, max_bytes, budget)
    }

    /// Returns whether the topic has a delay or a schedule.
    #[inline]
    pub fn timing(&self) -> Timing {
        self.delivery.timing()
    }

    /// Returns the current delivery limit.
    pub fn delivery_limit(&self) -> Result<DeliveryLimit, StorageError> {
        self.delivery.limit(&self.view, ReadLimit::HighWatermark)
    }

    /// Returns a time at which all records from `offset` on are due, if any waits and the log can be read.
    pub fn last_due(&self, offset: Offset) -> Option<Millis> {
        self.timing().due(self.view.max_timestamp_from(offset).ok()?)
    }

    #[inline]
    fn read_within(
        &self,
        mut offsets: Range<Offset>,
        limit: ReadLimit,
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        let before = *budget;
        loop {
            let read = match self.read_once(offsets.clone(), limit, max_bytes, budget) {
                Err(error) if error.awaits_repair() => {
                    budget.awaits_records = true;
                    return Ok(self.read_offsets(limit));
                }
                read => read?,
            };
            // KafkaJS does not advance after a response that has only empty batches.
            match (limit != ReadLimit::LogEnd).then(|| read.records.end_of_loss()).flatten() {
                Some(end) if end < self.read_end(read.offsets, limit).min(offsets.end) => {
                    (offsets.start, *budget) = (end, before)
                }
                _ => return Ok(read),
            }
        }
    }

    /// As [`Self::read`], but any damage is an error.
    pub fn read_or_fail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        self.read_once(offset..Offset::MAX, limit, max_bytes, budget)
    }

    fn read_once(
        &self,
        offsets: Range<Offset>,
        limit: ReadLimit,
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        let mut read = self.read_offsets(limit);
        let (offset, end) = (offsets.start, self.read_end(read.offsets, limit).min(offsets.end));
        if offset == end && offset >= read.offsets.log_start {
            return Ok(read);
        }
        let (room, first_batch) = (budget.room().min(max_bytes), budget.first_batch());
        let records = match &mut read.aborted {
            Some(aborted) => {
                self.view.read_committed(offset, end, room, first_batch).map(|(records, found)| {
                    *aborted = found;
                    records
                })
            }
            None => self.view.read(offset, end, room, first_batch),
        };
        read.records = match records {
            Err(ReadError::NotLocal { .. }) => {
                return self.read_tier(read, (offset, limit), max_bytes, budget);
            }
            records => records?,
        };
        budget.found_bytes += read.records.found_bytes;
        // The remaining records may be in another segment, which only the next fetch can read.
        let continues = read.records.found_bytes > 0 && self.view.has_segment_between(offset, end);
        budget.is_cut |= continues || read.records.found_bytes >= room;
        budget.is_urgent |= continues && !budget.is_ready();
        Ok(read)
    }

    /// As [`Self::read`], if [the log's tail](ottla_commit_log::LogView::copy_tail) has all records. Passes them to
    /// `copy`, and returns their size.
    #[inline(always)]
    pub fn copy_tail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        max_bytes: usize,
        budget: &mut ReadBudget,
        copy: impl FnOnce(ReadOffsets, [&[u8]; 2]),
    ) -> Option<(ReadOffsets, usize)> {
        let (offsets, room) = (self.offsets(), budget.room().min(max_bytes));
        let wanted = Some(offset..self.read_end(offsets, limit)).filter(|it| !it.is_empty())?;
        let size = self.view.copy_tail(wanted, limit, room, |records| copy(offsets, records))?;
        budget.found_bytes += size;
        Some((offsets, size))
    }

    /// Returns the result of a read without records.
    #[inline]
    pub fn read_offsets(&self, limit: ReadLimit) -> Read {
        let aborted = (limit == ReadLimit::LastStableOffset).then(Vec::new);
        Read { records: ReadPlan::default(), aborted, offsets: self.offsets() }
    }

    #[inline]
    pub fn offsets(&self) -> ReadOffsets {
        // In this order, the last stable offset is not past the high watermark.
        ReadOffsets {
            last_stable: self.view.last_stable_offset(),
            high_watermark: self.view.high_watermark(),
            log_start: self.view.log_start_offset(),
        }
    }

    /// Returns the offset below which a read may return records.
    #[inline]
    fn read_end(&self, offsets: ReadOffsets, limit: ReadLimit) -> Offset {
        match limit {
            ReadLimit::LogEnd => self.view.log_end_offset(),
            ReadLimit::HighWatermark => offsets.high_watermark,
            ReadLimit::LastStableOffset => offsets.last_stable,
        }
    }

    /// Reads complete batches with their offsets, which a share group locks. Returns `None` if there are none, or none
    /// fits `budget`. The caller charges those that it delivers.
    pub fn read_run(
        &self,
        wanted: Range<Offset>,
        limit: ReadLimit,
        budget: &ReadBudget,
    ) -> Result<Option<BatchRun>, ReadError> {
        let run = match self.view.read_run(wanted.clone(), limit, budget.room()) {
            Err(ReadError::NotLocal { .. }) => self.read_tier_run(wanted, limit, budget)?,
            Err(error) if error.awaits_repair() => None,
            run => run?,
        };
        Ok(run
            .filter(|run| run.plan.size_bytes <= budget.room() || budget.first_batch() == FirstBatch::Whole))
    }

    /// Reads at least one local batch into memory, unless the log ends at `offset`. The last one may be incomplete.
    pub fn read_bytes(&self, offset: Offset, max_bytes: usize) -> Result<Bytes, ReadError> {
        self.view.read_bytes(offset, self.view.log_end_offset(), max_bytes)
    }

    /// Returns a reader that verifies every batch, for a caller that acts on the records.
    pub fn read_checked(&self, offsets: Range<Offset>) -> CheckedReader {
        CheckedReader::new(self.view.clone(), offsets.start, offsets.end)
    }

    /// Finds the first local record with at least `timestamp`, or with the largest timestamp of the log for `None`.
    pub fn find_timestamp(
        &self,
        timestamp: Option<Millis>,
    ) -> Result<Option<(Millis, Offset)>, StorageError> {
        timestamp.map_or_else(|| self.view.max_timestamp(), |it| self.view.offset_for_timestamp(it))
    }

    fn subscribers_like(&self, waiter: &Waiter) -> &Subscribers {
        if waiter.follower().is_some() { &self.followers } else { &self.consumers }
    }
}

/// A [`Waiter`]'s interest in a partition, until it is dropped.
pub struct Subscription {
    handle: Arc<PartitionHandle>,
    waiter: Arc<Waiter>,
    index: u32,
}

impl Subscription {
    /// Lists `index` with `waiter` whenever the partition changes. The caller must read the partition afterwards.
    pub fn new(handle: Arc<PartitionHandle>, waiter: &Arc<Waiter>, index: u32) -> Self {
        handle.subscribers_like(waiter).add(waiter.clone(), index);
        Self { handle, waiter: waiter.clone(), index }
    }

    /// Subscribes a task that waits for this partition alone, with [`Self::changed`].
    pub fn single(handle: &Arc<PartitionHandle>) -> Self {
        Self::new(handle.clone(), &Waiter::new(None), 0)
    }

    pub fn handle(&self) -> &Arc<PartitionHandle> {
        &self.handle
    }

    /// Waits until the high watermark, the low watermark or the leadership has changed since the previous call.
    pub async fn changed(&self) {
        self.waiter.changed(1).await;
        self.waiter.take(|_| ());
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.handle.subscribers_like(&self.waiter).remove(&self.waiter, self.index);
    }
}
