//! The readers' view of a log, which needs no access to the writer.
//!
//! This module owns the published state of one log: the list of segments (replaced as a whole when it changes), the
//! offsets (atomics) and the tail. The writer publishes bytes before offsets, so a reader never sees an offset whose
//! bytes are not written. It knows nothing of how a log is written.

mod integrity;
mod outdated;
mod overtaken;
mod trailing_gap;

use std::ops::{ControlFlow, Deref, Range};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Monotonic, Offset, TopicPartition};
use ottla_record::{BatchHeader, HEADER_BYTES};
use parking_lot::Mutex;

pub use self::integrity::DamagedSegment;
use self::integrity::Integrity;
pub(crate) use self::integrity::LogStartStore;
pub use self::outdated::Outdated;
use crate::damage::known_gaps::covers_loss;
use crate::epoch_cache::EpochCache;
use crate::error::{IoContext, ReadError, StorageError, is_unreadable};
use crate::file_cache::FileHandle;
use crate::index::AbortedTxn;
use crate::segment::{Segment, holder};
use crate::tail::Tail;

/// How far from the log's end bytes count as recent, unless they are old enough to have been synced.
const RECENT_BYTES: u64 = 8 << 20;
/// The most consecutive empty batches, one for each leader epoch, that [`ReadPlan::end_of_loss`] recognises.
const LOSS_BATCHES_MAX: usize = 64;

/// The published state of one log. It shows offsets and sizes; a [`LogView`] also reads records.
///
/// Between two calls of the writer, `log_start <= last_stable <= high_watermark <= log_end`. A reader loads the
/// offsets one by one, and may see them out of order.
#[derive(Debug)]
// The fields up to `tail` are those of every append. In this order they share few cache lines.
#[repr(C, align(64))]
pub struct LogStatus {
    /// The first offset that may be read. It can be inside a segment or a batch, and in a tiered log below the first
    /// segment.
    pub(crate) log_start: AtomicI64,
    /// The offset after the written batches. It rises only after their bytes are readable.
    pub(crate) log_end: AtomicI64,
    /// The offset below which records are committed, as set by the log's owner.
    pub(crate) high_watermark: AtomicI64,
    /// The start of the first transaction without a committed marker, within the bounds above.
    pub(crate) last_stable: AtomicI64,
    /// Batches and indexes below it are durable. It never passes `log_end`.
    pub(crate) recovery_point: AtomicI64,
    /// The bytes written or recovered that no checkpoint sync has covered.
    pub(crate) dirty_bytes: AtomicU64,
    /// The wall-clock time before which the log needs no maintenance. It may be too early, but never too late.
    pub(crate) maintenance_at: AtomicI64,
    /// The offset at which the log is restarting, or 0. Checkpoints keep it until the restart is durable.
    pub(crate) pending_start: AtomicI64,
    /// The first storage error, which has taken the log offline.
    pub(crate) offline_cause: OnceLock<String>,
    /// Set before a tiered log deletes its first segment, and cleared after its log start offset has caught up.
    pub(crate) is_tiered: AtomicBool,
    /// Whether the log is or was tiered, so that its first segment does not imply its log start offset.
    pub(crate) stores_log_start: AtomicBool,
    /// The last written batches of the active segment.
    pub(crate) tail: Mutex<Tail>,
    pub(crate) partition: TopicPartition,
    /// Never empty, and ordered by base offset.
    pub(crate) segments: ArcSwap<Vec<Arc<Segment>>>,
    /// Where each leader epoch starts. The latest one may have no written batch yet.
    pub(crate) epochs: ArcSwap<EpochCache>,
    pub(crate) is_start_assumed: AtomicBool,
    /// The start of the first gap between segments that may be lost data, or [`Offset::MAX`].
    pub(crate) unconfirmed_gap: AtomicI64,
    pub(crate) integrity: Integrity,
}

/// How far a reader may see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadLimit {
    /// Followers: everything that is written.
    LogEnd,
    /// Consumers.
    HighWatermark,
    /// Consumers that want nothing of open transactions.
    LastStableOffset,
}

/// What to do with a first batch that is larger than the limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FirstBatch {
    /// Return the complete batch and nothing else, so that a consumer can make progress.
    Whole,
    /// Return nothing.
    WithinLimit,
}

/// The result of a read. The last batch may be incomplete, except near the log end, where
/// batch boundaries are known.
#[derive(Debug, Default)]
pub struct ReadPlan {
    pub part: Option<ReadPart>,
    /// Whether the part was written so recently that it is surely in the page cache.
    pub is_recent: bool,
    /// The size of the part.
    pub size_bytes: usize,
    /// The bytes found within the limit: `size_bytes` plus the start of an incomplete batch that was left out. This
    /// count is compared with the minimum that a fetch waits for.
    pub found_bytes: usize,
    /// Base offset of the first batch; `None` if there is nothing.
    pub base_offset: Option<Offset>,
    /// An offset after everything in the part, possibly higher than necessary. It is the upper bound for
    /// [`LogView::aborted_transactions`].
    pub upper_bound: Offset,
}

/// The bytes of a [`ReadPlan`].
#[derive(Clone, Debug)]
pub enum ReadPart {
    /// `len` bytes of a file. The part holds no descriptor, and cannot be read once the file has been removed.
    File {
        file: Arc<FileHandle>,
        position: u64,
        len: usize,
    },
    Memory(Bytes),
}

/// A reader's handle on a log. Cheap to clone; always shows the present state. Reads may touch files and so block.
#[derive(Clone, Debug)]
pub struct LogView {
    pub(crate) shared: Arc<LogStatus>,
}

impl LogStatus {
    pub(crate) fn get(&self, offset: &AtomicI64) -> Offset {
        Offset(offset.load(Ordering::Acquire))
    }

    /// The disk is not to be trusted any more.
    pub(crate) fn go_offline(&self, error: &StorageError) {
        if self.offline_cause.set(error.to_string()).is_ok() {
            tracing::error!(partition = %self.partition, %error, "taking the log offline after a storage error");
        }
    }

    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    pub fn log_start_offset(&self) -> Offset {
        self.get(&self.log_start)
    }

    /// Returns whether the topic has `remote.storage.enable=true`.
    pub fn is_tiered(&self) -> bool {
        self.is_tiered.load(Ordering::Acquire)
    }

    pub(crate) fn stores_log_start(&self) -> bool {
        self.stores_log_start.load(Ordering::Acquire)
    }

    /// Returns whether the log start offset is 0 only because no checkpoint has it. The log was then not tiered when it
    /// was last open, or the checkpoint is lost.
    pub fn is_start_assumed(&self) -> bool {
        self.is_start_assumed.load(Ordering::Acquire)
    }

    /// Returns when the first record of the segment with `offset` was appended, or `None` at the log end. For a segment
    /// from before the start of the process, it is the time of the last append.
    pub fn first_append(&self, offset: Offset) -> Option<Millis> {
        let segments = self.segments.load();
        let segment = &segments[holder(&segments, offset)];
        (offset < self.log_end_offset() && segment.size_bytes() > 0).then(|| segment.first_append())
    }

    /// Returns the first offset that is read from a local segment. Earlier ones are only in the tier.
    pub fn local_start_offset(&self) -> Offset {
        match self.is_tiered() {
            true => self.segments.load()[0].base_offset.max(self.log_start_offset()),
            false => self.log_start_offset(),
        }
    }

    /// Returns the base offset and the size of each segment.
    pub fn segment_sizes(&self) -> Vec<(Offset, u64)> {
        self.segments.load().iter().map(|segment| (segment.base_offset, segment.size_bytes())).collect()
    }

    /// Checks that `segments`, the published ones, reach down to an offset that was not below the log start offset.
    pub(crate) fn check_local(&self, segments: &[Arc<Segment>], offset: Offset) -> Result<(), ReadError> {
        if offset >= segments[0].base_offset {
            Ok(())
        } else if self.is_tiered() {
            Err(ReadError::NotLocal { offset })
        } else {
            let log_start = self.log_start_offset().max(segments[0].base_offset);
            Err(ReadError::OffsetOutOfRange { offset, log_start, log_end: self.log_end_offset() })
        }
    }

    pub fn log_end_offset(&self) -> Offset {
        self.get(&self.log_end)
    }

    pub fn high_watermark(&self) -> Offset {
        self.get(&self.high_watermark)
    }

    pub fn last_stable_offset(&self) -> Offset {
        self.get(&self.last_stable)
    }

    /// Below this offset everything is durable, indexes included.
    pub fn recovery_point(&self) -> Offset {
        self.get(&self.recovery_point)
    }

    /// Returns the start of the first gap between segments that may be data lost in a crash. A follower must truncate
    /// there before it appends.
    pub fn unconfirmed_gap(&self) -> Option<Offset> {
        Some(self.get(&self.unconfirmed_gap)).filter(|gap| *gap != Offset::MAX)
    }

    /// Returns the offset from which a follower fetches, and the last leader epoch before it (-1 if unknown). This is
    /// the log end offset, unless there is an [unconfirmed gap](Self::unconfirmed_gap).
    pub fn fetch_position(&self) -> (Offset, LeaderEpoch) {
        let epochs = self.epochs.load();
        let (offset, epoch) = match self.unconfirmed_gap() {
            Some(gap) => (gap, epochs.epoch_of(gap + -1)),
            None => (self.log_end_offset(), epochs.latest().map(|latest| latest.epoch)),
        };
        (offset, epoch.unwrap_or(LeaderEpoch::NONE))
    }

    /// Bytes written since the recovery point was last moved: about what a restart after a crash has to check.
    pub fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the log may have state to expire, files to remove or a flush to do. Indexes that readers find
    /// damaged show in [`crate::LogDir::rebuilds_requested`] instead.
    pub fn is_maintenance_due(&self, now: Monotonic) -> bool {
        now.0 >= self.maintenance_at.load(Ordering::Relaxed)
    }

    /// Whether a fault made the log unusable.
    pub fn is_offline(&self) -> bool {
        self.offline_cause.get().is_some()
    }

    /// Takes the log offline: its directory has failed elsewhere.
    pub fn retire(&self) {
        self.offline_cause.get_or_init(|| "its log directory has failed".to_owned());
    }

    pub fn limit(&self, limit: ReadLimit) -> Offset {
        match limit {
            ReadLimit::LogEnd => self.log_end_offset(),
            ReadLimit::HighWatermark => self.high_watermark(),
            ReadLimit::LastStableOffset => self.last_stable_offset(),
        }
    }

    /// The leader epochs of the log.
    pub fn epochs(&self) -> Arc<EpochCache> {
        self.epochs.load_full()
    }

    /// OffsetForLeaderEpoch: see [`EpochCache::end_offset_for`].
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.load().end_offset_for(epoch, self.log_end_offset())
    }

    /// Bytes of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.load().iter().map(|segment| segment.size_bytes()).sum()
    }

    pub fn segment_count(&self) -> usize {
        self.segments.load().len()
    }

    /// Returns whether a segment begins after `from` and before `to`, in which case one read cannot return the range.
    pub fn has_segment_between(&self, from: Offset, to: Offset) -> bool {
        let segments = self.segments.load();
        let next = segments.partition_point(|segment| segment.base_offset <= from);
        segments.get(next).is_some_and(|segment| segment.base_offset < to)
    }
}

impl Deref for LogView {
    type Target = LogStatus;

    fn deref(&self) -> &LogStatus {
        &self.shared
    }
}

impl LogView {
    /// Returns `read`. A failed disk takes the log offline. Unreadable bytes are damage, and do not.
    pub(crate) fn or_offline<T>(&self, read: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &read
            && error.is_failed_disk()
        {
            self.shared.go_offline(error);
        }
        read
    }

    /// Plans a read from the batch that holds `fetch_offset` on, below `upper_bound` (from [`LogStatus::limit`]),
    /// of at most `max_bytes`, within one segment.
    ///
    /// Errors: [`ReadError::OffsetOutOfRange`] outside of log start to log end, [`ReadError::NotLocal`], and
    /// [`StorageError::Damaged`] inside a damaged range. A read from an earlier offset ends before that range.
    pub fn read(
        &self,
        fetch_offset: Offset,
        upper_bound: Offset,
        max_bytes: usize,
        first_batch: FirstBatch,
    ) -> Result<ReadPlan, ReadError> {
        let (log_start, log_end) = (self.log_start_offset(), self.log_end_offset());
        if fetch_offset < log_start || fetch_offset > log_end {
            return Err(ReadError::OffsetOutOfRange { offset: fetch_offset, log_start, log_end });
        }
        let upper_bound = upper_bound.min(log_end);
        if fetch_offset >= upper_bound {
            return Ok(ReadPlan::nothing_at(fetch_offset));
        }
        let request = ReadRequest { fetch_offset, upper_bound, max_bytes, first_batch };
        if let Some(plan) = self.read_tail(&request) {
            return Ok(plan);
        }
        self.with_segments(|segments| self.read_segments(segments, &request))
    }

    fn read_segments(&self, segments: &[Arc<Segment>], request: &ReadRequest) -> Result<ReadPlan, ReadError> {
        let ReadRequest { fetch_offset, upper_bound, .. } = *request;
        self.check_local(segments, fetch_offset)?;
        let mut at = holder(segments, fetch_offset);
        while let Some(segment) = segments.get(at).filter(|segment| segment.base_offset < upper_bound) {
            let next_base = segments.get(at + 1).map(|next| next.base_offset);
            if let Some(plan) = self.or_offline(self.read_segment(segment, next_base, request))? {
                return Ok(plan);
            }
            at += 1;
        }
        Ok(ReadPlan::nothing_at(fetch_offset))
    }

    /// As [`Self::read`] for a read-committed consumer. Also returns the aborted transactions that overlap the plan.
    /// `last_stable` is a result of [`LogStatus::last_stable_offset`].
    pub fn read_committed(
        &self,
        fetch_offset: Offset,
        last_stable: Offset,
        max_bytes: usize,
        first_batch: FirstBatch,
    ) -> Result<(ReadPlan, Vec<AbortedTxn>), ReadError> {
        // Taken before the read, because retention may remove the segments together with their transaction indexes.
        let (changes, segments) = (self.changes(), self.shared.segments.load());
        let plan = self.read(fetch_offset, last_stable, max_bytes, first_batch)?;
        if plan.base_offset.is_none() {
            return Ok((plan, Vec::new()));
        }
        let aborted = match self.aborted_in(&segments, fetch_offset..plan.upper_bound) {
            Err(error) if self.is_overtaken(&error, &segments) => {
                return self.read_committed(fetch_offset, last_stable, max_bytes, first_batch);
            }
            aborted => aborted?,
        };
        if self.last_stable_offset() < plan.upper_bound || !self.is_unchanged(changes) && !self.is_deleted() {
            // A truncation may have reopened a transaction and removed its index entry, or a repair added one.
            return Ok((ReadPlan::nothing_at(fetch_offset), Vec::new()));
        }
        Ok((plan, aborted))
    }

    /// As [`Self::read`], with the bytes themselves.
    pub fn read_bytes(
        &self,
        fetch_offset: Offset,
        upper_bound: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        let plan = self.read(fetch_offset, upper_bound, max_bytes, FirstBatch::Whole)?;
        let bytes = match plan.to_bytes() {
            Err(error) if is_unreadable(&error) => {
                self.verify(fetch_offset, max_bytes)?;
                self.read(fetch_offset, upper_bound, max_bytes, FirstBatch::Whole)?.to_bytes()
            }
            bytes => bytes,
        };
        Ok(self.or_offline(bytes.during("read", || PathBuf::from(self.partition().to_string())))?)
    }

    /// Passes the batches of `offsets` to `copy` in two parts, and returns their size. This is the usual read of a
    /// fetch, and saves it a copy. `offsets` ends at `limit`.
    ///
    /// It applies only if all batches are in memory, have fewer than `max_bytes`, and need no list of aborted
    /// transactions. Otherwise it returns `None`, and the caller uses [`Self::read`] or [`Self::read_committed`].
    #[inline]
    pub fn copy_tail(
        &self,
        offsets: Range<Offset>,
        limit: ReadLimit,
        max_bytes: usize,
        copy: impl FnOnce([&[u8]; 2]),
    ) -> Option<usize> {
        let tail = self.shared.tail.lock();
        let parts = tail.slices(offsets.clone())?;
        let size = parts[0].len() + parts[1].len();
        // In this order, because a truncation may reopen a transaction and remove its index entry.
        let has_none_aborted =
            || tail.segment.txn_index.is_empty() && self.last_stable_offset() >= offsets.end;
        if size >= max_bytes
            || offsets.start < self.log_start_offset()
            || limit == ReadLimit::LastStableOffset && !has_none_aborted()
        {
            return None;
        }
        copy(parts);
        Some(size)
    }

    /// Plans a read near the log end, where the positions of the batches are in memory, if it needs no verification.
    fn read_tail(&self, request: &ReadRequest) -> Option<ReadPlan> {
        let mut tail = self.shared.tail.lock();
        if !self.is_fresh(request.fetch_offset) || tail.segment.has_damage() {
            return None;
        }
        let (first, end) = (tail.find(request.fetch_offset)?, tail.position_below(request.upper_bound)?);
        let batch = &tail.batches[first];
        let available = end.saturating_sub(batch.position) as usize;
        let found = request.size(batch.size).min(available);
        let size = match (found < available).then(|| tail.straddling(batch.position + found as u64)).flatten()
        {
            Some(split) => (split.position - batch.position) as usize,
            None => found,
        };
        assert!(
            batch.position + size as u64 <= tail.end_position,
            "{}: read of {size} bytes at position {} passes the written end {}",
            self.partition(),
            batch.position,
            tail.end_position,
        );
        let mut plan = ReadPlan {
            base_offset: Some(batch.base_offset),
            upper_bound: request.upper_bound,
            size_bytes: size,
            found_bytes: found,
            is_recent: tail.end_position - batch.position <= RECENT_BYTES
                && batch.base_offset >= self.recovery_point(),
            part: None,
        };
        if size > 0 {
            plan.part = Some(tail_part(&mut tail, first, size));
        }
        Some(plan)
    }

    fn read_segment(
        &self,
        segment: &Arc<Segment>,
        next_base: Option<Offset>,
        request: &ReadRequest,
    ) -> Result<Option<ReadPlan>, StorageError> {
        let changes = self.changes();
        let Some(first) = self.locate_intact(segment, request.fetch_offset)? else { return Ok(None) };
        let end = self.end_position(segment, next_base, request.upper_bound)?;
        let available = end.saturating_sub(first.position) as usize;
        if available == 0 {
            return Ok(None);
        }
        let len = self.intact_len(segment, &first, request.size(first.size).min(available), changes)?;
        let end = first.position + len as u64;
        let mut upper_bound = next_base.unwrap_or(request.upper_bound);
        if !segment.txn_index.is_empty() {
            // Worth a search: every transaction below the bound goes to the consumer.
            upper_bound = segment.offset_after(end)?.unwrap_or(upper_bound);
        }
        let mut plan = ReadPlan {
            base_offset: Some(first.base_offset),
            upper_bound: upper_bound.min(request.upper_bound),
            size_bytes: len,
            found_bytes: len,
            is_recent: false,
            part: None,
        };
        if len > 0 {
            plan.part = Some(ReadPart::File { file: segment.log.clone(), position: first.position, len });
        }
        Ok(Some(plan))
    }

    /// Where the bytes of a segment below `upper_bound` end.
    fn end_position(
        &self,
        segment: &Arc<Segment>,
        next_base: Option<Offset>,
        upper_bound: Offset,
    ) -> Result<u64, StorageError> {
        let size = segment.size_bytes();
        if next_base.is_some_and(|next_base| upper_bound >= next_base) {
            return Ok(size);
        }
        {
            let tail = self.shared.tail.lock();
            if Arc::ptr_eq(&tail.segment, segment)
                && let Some(position) = tail.position_below(upper_bound)
            {
                return Ok(position);
            }
        }
        match self.locate_intact(segment, upper_bound) {
            // If no batch is at or past the bound, the segment was active when its size was read.
            Ok(located) => Ok(located.map_or(size, |located| located.position)),
            Err(error) => segment
                .find_damage(|it| it.offsets.contains(&upper_bound))
                .map(|it| it.bytes.start)
                .ok_or(error),
        }
    }

    /// Returns the aborted transactions of `segments` that overlap `offsets`, for a reader.
    pub(crate) fn aborted_in(
        &self,
        segments: &[Arc<Segment>],
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        if !self.remembers_checks() {
            segments[holder(segments, offsets.start)..].iter().for_each(|it| it.expire_txn_index_check());
        }
        self.or_offline(aborted_between(segments, offsets.start, offsets.end))
    }

    /// Aborted transactions that overlap `[from, upper_bound)`, for read-committed consumers.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        upper_bound: Offset,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        self.with_segments(|segments| self.aborted_in(segments, from..upper_bound))
    }

    /// As [`Self::aborted_transactions`], for a range that starts in the tier. Also returns the offset from which the
    /// markers of the result are complete.
    pub fn local_aborted_transactions(
        &self,
        offsets: Range<Offset>,
    ) -> Result<(Vec<AbortedTxn>, Offset), StorageError> {
        let segments = self.shared.segments.load_full();
        let aborted = self.aborted_in(&segments, offsets)?;
        Ok((aborted, segments[0].base_offset))
    }

    /// ListOffsets by time: the first record with at least this timestamp, from the log start on. The caller compares
    /// the offset with its limit.
    pub fn offset_for_timestamp(&self, timestamp: Millis) -> Result<Option<(Millis, Offset)>, StorageError> {
        self.or_offline(self.with_segments(|segments| self.find_timestamp(segments, timestamp)))
    }

    fn find_timestamp(
        &self,
        segments: &[Arc<Segment>],
        timestamp: Millis,
    ) -> Result<Option<(Millis, Offset)>, StorageError> {
        for (at, segment) in segments.iter().enumerate() {
            if segment.max_timestamp()?.timestamp >= timestamp
                && let Some(found) = self.locate_timestamp(segment, timestamp)?
            {
                // An earlier record may be in a damaged range or a gap at the end of the previous segment.
                if at > 0 && found.1 == segment.base_offset && found.1 > self.log_start_offset() {
                    self.locate_intact(&segments[at - 1], found.1 + -1)?;
                }
                return Ok(Some(found));
            }
        }
        // No record after a lost end shows that the lost ones were older.
        if let [.., before, last] = segments
            && last.size_bytes() == 0
            && last.base_offset > self.log_start_offset()
        {
            before.check_undamaged(last.base_offset + -1)?;
        }
        Ok(None)
    }

    /// ListOffsets MAX_TIMESTAMP: the largest timestamp from the log start on, and the first record that has it.
    pub fn max_timestamp(&self) -> Result<Option<(Millis, Offset)>, StorageError> {
        self.or_offline(self.with_segments(|segments| self.find_max_timestamp(segments)))
    }

    fn find_max_timestamp(
        &self,
        segments: &[Arc<Segment>],
    ) -> Result<Option<(Millis, Offset)>, StorageError> {
        let log_start = self.log_start_offset();
        let first = segments.partition_point(|segment| segment.base_offset <= log_start).saturating_sub(1);
        let mut best: Option<(Millis, &Arc<Segment>)> = None;
        for segment in &segments[first..] {
            let mut timestamp = segment.max_timestamp()?.timestamp;
            // A segment's summary also counts the records before the log start offset.
            if segment.base_offset < log_start && self.locate_timestamp(segment, timestamp)?.is_none() {
                timestamp = self.scan_max_timestamp(segment)?;
            }
            if timestamp.0 >= 0 && best.is_none_or(|(best, _)| timestamp > best) {
                best = Some((timestamp, segment));
            }
        }
        let Some((timestamp, segment)) = best else { return Ok(None) };
        self.locate_timestamp(segment, timestamp)
    }
}

/// Returns `len` bytes from the tail's `first` batch on: from memory if the tail has them, or else as a file range.
#[inline(always)]
pub(crate) fn tail_part(tail: &mut Tail, first: usize, len: usize) -> ReadPart {
    let position = tail.batches[first].position;
    match tail.bytes(position, len) {
        Some(bytes) => ReadPart::Memory(bytes),
        None => ReadPart::File { file: tail.segment.log.clone(), position, len },
    }
}

/// Aborted transactions of a log's segments that overlap `[from, upper_bound)`.
pub(crate) fn aborted_between(
    segments: &[Arc<Segment>],
    from: Offset,
    upper_bound: Offset,
) -> Result<Vec<AbortedTxn>, StorageError> {
    let mut aborted = Vec::new();
    let mut done = false;
    for segment in segments.iter().skip(holder(segments, from)) {
        segment.check_txn_index()?;
        if segment.txn_index.is_empty() {
            continue;
        }
        let first = segment.txn_index.partition_point(|txn| txn.last_offset < from);
        let visited = segment.txn_index.visit(segment.in_txn_index(first)?, |txn| {
            if txn.first_offset < upper_bound && txn.last_offset >= from {
                aborted.push(txn);
            }
            done = txn.last_stable_offset >= upper_bound;
            if done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        segment.in_txn_index(visited)?;
        if done {
            break;
        }
    }
    Ok(aborted)
}

struct ReadRequest {
    fetch_offset: Offset,
    upper_bound: Offset,
    max_bytes: usize,
    first_batch: FirstBatch,
}

impl ReadRequest {
    /// How many bytes are wanted, given the size of the first batch.
    fn size(&self, first_batch_size: usize) -> usize {
        match self.first_batch {
            FirstBatch::Whole => self.max_bytes.max(first_batch_size),
            FirstBatch::WithinLimit if self.max_bytes < first_batch_size => 0,
            FirstBatch::WithinLimit => self.max_bytes,
        }
    }
}

impl ReadPlan {
    fn nothing_at(offset: Offset) -> Self {
        Self { upper_bound: offset, ..Self::default() }
    }

    /// Returns the offset after the part, if it has only the empty batches for offsets that have been given up.
    #[inline]
    pub fn end_of_loss(&self) -> Option<Offset> {
        let may_be_empty = self.size_bytes <= LOSS_BATCHES_MAX * HEADER_BYTES
            && self.size_bytes.is_multiple_of(HEADER_BYTES);
        let bytes = self.part.as_ref().filter(|_| may_be_empty).and_then(|_| self.to_bytes().ok())?;
        let mut headers =
            bytes.chunks(HEADER_BYTES).map(|bytes| BatchHeader::parse(bytes).ok().filter(covers_loss));
        headers.try_fold(Offset::NONE, |_, header| Some(header?.next_offset()))
    }

    /// Keeps only these bytes of the part. They begin with the batch at `base_offset`.
    pub fn narrow(&mut self, bytes: Range<usize>, base_offset: Offset) {
        assert!(
            bytes.end <= self.size_bytes,
            "bytes {bytes:?} are not within the read of {}",
            self.size_bytes
        );
        (self.size_bytes, self.found_bytes, self.base_offset) = (bytes.len(), bytes.len(), Some(base_offset));
        match &mut self.part {
            None => {}
            Some(ReadPart::Memory(all)) => *all = all.slice(bytes),
            Some(ReadPart::File { position, len, .. }) => {
                (*position, *len) = (*position + bytes.start as u64, bytes.len())
            }
        }
    }

    /// Returns the bytes, and reads them if they are in a file.
    pub fn to_bytes(&self) -> Result<Bytes, std::io::Error> {
        match &self.part {
            None => Ok(Bytes::new()),
            Some(ReadPart::Memory(bytes)) => Ok(bytes.clone()),
            Some(ReadPart::File { file, position, len }) => {
                let mut bytes = vec![0; *len];
                file.get()?
                    .read_exact_at(&mut bytes, *position)
                    .inspect_err(|it| file.report_read_error(it))?;
                Ok(bytes.into())
            }
        }
    }
}
