//! A partition on one connection to one leader of the source: its next offset, and the handling of its responses.
//!
//! The first fetch repeats the last local batch. Until that has been compared, the source changes nothing in the log.
//! If the source no longer has that batch, the aligner compares the earlier ones.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_mirroring::compare::{self, Verdict};
use ottla_mirroring::failure::Failure;
use ottla_mirroring::ids::IdMask;
use ottla_model::{ErrorCode, Offset};
use ottla_protocol::api::fetch::PartitionData;
use ottla_record::Batch;
use ottla_runtime::clock;
use tokio::time::Instant;
use tracing::warn;

use super::led::{Comparison, LedPartition, Problem};
use super::local::{self, Compaction};
use super::source::{Route, batches_of, rejected};
use crate::broker::context::BrokerContext;
use crate::broker::partition::{MirrorWriteError, Partition};
use crate::broker::producer::checked;

/// How long a log may grow without its followers reaching the end. They would leave the ISR if they never did.
const UNCOMMITTED_MAX: Duration = Duration::from_secs(1);
/// The lag that a running copy may always have. No fetch could keep up with a `delete.retention.ms` near 0.
const COMPACTION_GRACE_MS: i64 = 5_000;

/// The fetch state of one partition.
pub struct Position {
    pub led: Arc<LedPartition>,
    pub route: Route,
    /// The end of the local log.
    pub end: Offset,
    /// The last local batch, until it has been compared.
    unverified: Option<Batch>,
    /// Whether the aligner has just compared the earlier batches.
    is_compared: bool,
    /// Whether a response has been accepted on this connection.
    has_started: bool,
    /// Whether the log has been empty or complete on this connection.
    has_caught_up: bool,
    /// Whether the last response had records, and the source has more.
    pub has_more: bool,
    /// Whether the source's offsets must be listed before the next fetch.
    pub needs_range: bool,
    /// Whether the last fetch only asks for the source's offsets.
    is_held: bool,
    /// When the whole log was last seen to be committed.
    committed_at: Instant,
}

impl Position {
    /// Returns the position at the end of the log. Reads its last batch.
    pub fn new(led: Arc<LedPartition>, route: Route) -> Result<Self, Problem> {
        let (start, end) = (led.handle.log_start_offset(), led.handle.view().log_end_offset());
        let last = if start < end { local::read(&led.handle, end + -1, 1)? } else { Some(Vec::new()) };
        let unverified =
            last.ok_or_else(|| Problem::of("the last local batch is being read from the tier"))?.pop();
        led.status().last_timestamp = unverified.as_ref().map(|it| it.header.max_timestamp);
        let is_compared =
            std::mem::take(&mut led.status().comparison) == Comparison::Passed(end, route.leader_epoch);
        let committed_at = Instant::now();
        Ok(Self {
            led,
            route,
            end,
            unverified,
            is_compared,
            has_started: false,
            has_caught_up: false,
            has_more: false,
            needs_range: false,
            is_held: false,
            committed_at,
        })
    }

    pub fn fetch_offset(&self) -> Offset {
        if self.unverified.is_some() { self.end + -1 } else { self.end }
    }

    /// Decides whether the partition waits for its replicas, so that the records of its next fetch are not appended.
    pub fn check_held(&mut self, now: Instant) -> bool {
        self.note_commit(now);
        self.is_held = now - self.committed_at > UNCOMMITTED_MAX || !self.led.has_enough_replicas();
        self.is_held
    }

    fn note_commit(&mut self, now: Instant) {
        if self.led.handle.view().high_watermark() >= self.end {
            self.committed_at = now;
        }
    }

    /// Applies the partition's part of a response. `is_full` says whether a size limit may have kept records out of it.
    pub async fn on_data(
        &mut self,
        broker: &BrokerContext,
        data: PartitionData,
        mask: IdMask,
        is_full: bool,
    ) -> Result<(), Problem> {
        let (source_start, source_end) = (Offset(data.log_start_offset), Offset(data.high_watermark));
        self.has_more = false;
        match checked(data.error_code) {
            Ok(()) if source_end >= self.end && source_start <= self.end => {}
            // A new leader's high watermark may be too low for a moment.
            Ok(()) | Err(ErrorCode::OffsetOutOfRange) => {
                self.needs_range = true;
                return Ok(());
            }
            Err(error) => return Err(rejected(error)),
        }
        let mut batches = batches_of(data.records, self.fetch_offset())?;
        let source_end = batches.last().map_or(source_end, |last| source_end.max(last.header.next_offset()));
        if self.unverified.is_some() && batches.is_empty() {
            self.led.note_source_end(source_end);
            // The batch did not fit, is being read from the source's tier, or was the last and has been compacted away.
            if !is_full && self.led.divergence().is_none() {
                self.require_compared()?;
                self.led.confirm(source_end, None);
            }
            return Ok(());
        }
        self.verify(&batches, mask).inspect_err(|_| self.led.note_source_end(source_end))?;
        batches.retain(|it| it.header.last_offset() >= self.end);
        let is_empty = self.led.handle.log_start_offset() == self.end;
        // A source that builds its batches at each fetch may repeat records that the log has.
        if let Some(first) = batches.first_mut().filter(|it| it.header.base_offset < self.end && !is_empty) {
            let unsplit =
                |error| Problem::of(format_args!("cannot split the batch at offset {}: {error}", self.end));
            *first = compare::tail(first, self.end).map_err(unsplit)?;
        }
        self.check_compaction(broker, &batches, source_end)
            .inspect_err(|_| self.led.note_source_end(source_end))?;
        self.note_commit(Instant::now());
        if self.is_held || !self.led.has_enough_replicas() {
            batches.clear();
        }
        let has_records = !batches.is_empty();
        if has_records || source_start > self.led.handle.log_start_offset() {
            self.append(batches, mask, source_start).await?;
        }
        (self.has_started, self.has_more) = (true, has_records && source_end > self.end);
        self.has_caught_up |= is_empty || source_end == self.end;
        let hindrance =
            (!self.led.has_enough_replicas()).then(|| MirrorWriteError::NotEnoughReplicas.to_string());
        self.led.confirm(source_end, hindrance);
        Ok(())
    }

    /// Compares the last local batch with the source's batch at its last offset, unless that has been done.
    fn verify(&mut self, batches: &[Batch], mask: IdMask) -> Result<(), Problem> {
        match self
            .unverified
            .as_ref()
            .map(|ours| (compare::batch(ours, batches, mask), ours.header.base_offset))
        {
            Some((Verdict::Different, offset)) => return Err(Failure::Diverged(offset).into()),
            Some((Verdict::Equal, _)) => {}
            _ if self.has_started => {}
            // An empty log matches any source.
            _ if self.unverified.is_none() && self.led.handle.log_start_offset() == self.end => {}
            _ => {
                self.led.divergence().map_or(Ok(()), Err)?;
                self.require_compared()?;
            }
        }
        self.unverified = None;
        Ok(())
    }

    fn require_compared(&self) -> Result<(), Problem> {
        if self.is_compared { Ok(()) } else { Err(Problem::Uncompared) }
    }

    /// Checks that a compacted source cannot have dropped a tombstone or a marker that the log needs.
    fn check_compaction(
        &self,
        broker: &BrokerContext,
        batches: &[Batch],
        source_end: Offset,
    ) -> Result<(), Problem> {
        if self.led.handle.log_start_offset() == self.end {
            self.led.status().history.began_at = Some(clock::now());
            return Ok(());
        }
        // Batches without gaps prove that nothing was dropped, however long ago the log was complete.
        if source_end == self.end || !compare::has_gaps(batches, self.end) {
            return Ok(());
        }
        // A gap shows that the source compacts, even if its new `cleanup.policy` has not been copied yet.
        let compaction = Compaction::of(broker, &self.route.name.topic);
        let history = &self.led.status().history;
        let since = compaction.caught_up_at.max(history.caught_up_at).max(history.began_at);
        let grace_ms = if self.has_caught_up { COMPACTION_GRACE_MS } else { 0 };
        match since.is_some_and(|since| compaction.has_expired(since) && clock::now() - since > grace_ms) {
            true => Err(Failure::Stale(compaction.delete_retention_ms).into()),
            false => Ok(()),
        }
    }

    async fn append(
        &mut self,
        mut batches: Vec<Batch>,
        mask: IdMask,
        source_start: Offset,
    ) -> Result<(), Problem> {
        let (at, last) = ((self.led.epoch, self.end), batches.last().map(|it| it.header));
        batches.iter_mut().for_each(|batch| mask.rewrite(batch, self.led.epoch));
        write(&self.led, move |partition| partition.append_mirrored(at, batches, source_start)).await?;
        if let Some(last) = last {
            (self.end, self.led.status().last_timestamp) = (last.next_offset(), Some(last.max_timestamp));
        }
        Ok(())
    }

    /// Handles the source's offsets after a fetch that was outside of them.
    pub async fn on_range(&mut self, source: Range<Offset>) -> Result<(), Problem> {
        self.needs_range = false;
        self.led.note_source_end(source.end);
        if source.end < self.end {
            return Err(Failure::Shorter { source_end: source.end, end: self.end }.into());
        }
        if source.start <= self.fetch_offset() {
            return Err(Problem::of("the source's leader has not confirmed its end offset yet"));
        }
        // The source has nothing left to compare, which must not end a failure: the local records would be deleted.
        self.led.divergence().map_or(Ok(()), Err)?;
        (self.unverified, self.is_compared) = (None, true);
        if source.start > self.end {
            self.skip_to(source.start).await?;
        }
        Ok(())
    }

    async fn skip_to(&mut self, start: Offset) -> Result<(), Problem> {
        let (epoch, end) = (self.led.epoch, self.end);
        write(&self.led, move |partition| partition.skip_mirrored((epoch, end), start)).await?;
        self.end = start;
        let mut status = self.led.status();
        // A new partition misses nothing by beginning where its source does.
        if end > Offset::ZERO || status.history.caught_up_at.is_some() {
            status.history.skipped_offsets += start - end;
            self.led.store(&mut status);
            let (partition, mirror) = (&self.route.name, &*self.led.mirror.name);
            warn!(%partition, mirror, from = %end, to = %start, "the source deleted records before they were mirrored");
        }
        Ok(())
    }
}

/// Runs a mirror's write in the partition's shard.
pub async fn write(
    led: &LedPartition,
    change: impl FnOnce(&mut Partition) -> Result<(), MirrorWriteError> + Send + 'static,
) -> Result<(), Problem> {
    let result = led.handle.run(move |partition| Ok(change(partition))).await;
    let failed = |error| Problem::of(format_args!("cannot change the local log: {error}"));
    result.unwrap_or(Err(MirrorWriteError::Fenced)).map_err(failed)
}
