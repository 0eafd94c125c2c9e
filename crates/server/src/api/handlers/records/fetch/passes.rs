//! The loop of a fetch: it reads the partitions that are due, and again after each change until it has enough.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{ReadError, ReadLimit};
use ottla_metadata::broker_key;
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset};
use ottla_protocol::FetchedRecords;
use ottla_protocol::api::fetch::{EpochEndOffset, FetchPartition};
use tokio::time::Instant;

use super::response_builder::ResponseBuilder;
use super::responses::failed_partition;
use crate::api::context::RequestContext;
use crate::api::long_poll::Wait;
use crate::broker::Broker;
use crate::broker::fetch_session::{Report, Reread, SessionFetch, SessionPartition};
use crate::broker::partition::{PartitionHandle, Read, ReadBudget, ReadOffsets, Waiter};

/// The part of a fetch that differs between consumers and followers.
pub trait Reader {
    /// Runs before each pass.
    fn begin_pass(&mut self) {}

    /// Reads one partition, and adds it to the response if there is something to report. An error adds nothing.
    fn read(
        &mut self,
        partition: &mut SessionPartition,
        waiter: &Arc<Waiter>,
        found: &mut Found<'_>,
    ) -> Result<(Report, Reread), ErrorCode>;

    /// Adds a partition's error to the response. A follower names the partition again after its backoff.
    fn fail(&mut self, partition: &SessionPartition, error: ErrorCode, found: &mut Found<'_>) -> Reread {
        found.response.add(&partition.topic, &failed_partition(partition.request.partition, error));
        Reread::Never
    }

    /// Runs after each pass that has read a partition, when the session is no longer locked.
    fn end_pass(&mut self);
}

/// A fetch in progress.
pub struct Passes<'a, R> {
    broker: &'a Broker,
    pub session: SessionFetch,
    pub wait: Wait<'a>,
    /// The budget with which each pass starts.
    budget: ReadBudget,
    pub reader: R,
    pub found: Found<'a>,
}

/// The result of the last pass.
pub struct Found<'a> {
    pub response: ResponseBuilder<'a>,
    pub budget: ReadBudget,
    /// The sum of [`Report::records_bytes`].
    pub records_bytes: usize,
}

impl<'a, R: Reader> Passes<'a, R> {
    #[inline]
    pub fn new(
        (broker, context): (&'a Broker, &'a RequestContext),
        session: SessionFetch,
        wait: Wait<'a>,
        budget: ReadBudget,
        reader: R,
    ) -> Self {
        let found = Found { response: ResponseBuilder::new(context, session.id), budget, records_bytes: 0 };
        Self { broker, session, wait, budget, reader, found }
    }

    /// Makes one pass. Errors: those of [`SessionFetch::lock`].
    pub async fn read(&mut self) -> Result<(), ErrorCode> {
        let Self { broker, session, wait, budget, reader, found } = self;
        let _permit = broker.partitions.reads.admit(&session.waiter).await;
        let mut session = session.lock()?;
        found.budget = *budget;
        (found.budget.is_urgent, found.records_bytes) = (session.begin_pass(wait.now()), 0);
        found.response.restart(session.pass_len());
        reader.begin_pass();
        if session.pass_len() > 0 {
            broker.partitions.reads.run(|| {
                session.pass(|partition, waiter| match reader.read(partition, waiter, found) {
                    Ok((report, reread)) => {
                        found.records_bytes += report.records_bytes;
                        (report, reread)
                    }
                    Err(error) => {
                        found.budget.is_urgent = true;
                        (Report::failed(error), reader.fail(partition, error, found))
                    }
                })
            });
            drop(session);
            reader.end_pass();
        }
        Ok(())
    }

    /// Makes further passes after the first, until the result is ready or the wait is over.
    pub async fn complete(&mut self) -> Result<(), ErrorCode> {
        let requested = (self.wait.now(), self.wait.deadline);
        while !self.found.budget.is_ready() {
            if self.found.budget.awaits_records {
                self.wait_for_tier(requested, self.found.budget.found_bytes);
            }
            if !self.wait.for_change(&self.session.waiter, self.found.budget.next_due).await {
                break;
            }
            self.read().await?;
        }
        if self.found.budget.found_bytes == 0 && !self.session.lock()?.has_read_all() {
            self.session.lock()?.recheck(self.wait.now());
            self.read().await?;
        }
        Ok(())
    }

    /// Replaces the request's waiting time by `remote.fetch.max.wait.ms`, which never delays records that were found.
    #[cold]
    fn wait_for_tier(&mut self, (began, requested): (Instant, Instant), found_bytes: usize) {
        let wait_ms = self.broker.context.layers().get(broker_key!("remote.fetch.max.wait.ms"));
        let deadline = began + Duration::from_millis(wait_ms as u64);
        self.wait.deadline = if found_bytes > 0 { deadline.min(requested) } else { deadline };
    }
}

impl Found<'_> {
    /// Reads the records that the client has requested of a partition, up to `limit`, into the response.
    #[inline(always)]
    pub fn read(
        &mut self,
        partition: &SessionPartition,
        handle: &PartitionHandle,
        limit: ReadLimit,
        follower: Option<NodeId>,
    ) -> Result<Report, ReadError> {
        let SessionPartition { topic, request, .. } = partition;
        let (offset, max_bytes) = (Offset(request.fetch_offset), request.partition_max_bytes.max(0) as usize);
        let copy = |offsets: ReadOffsets, records: [&[u8]; 2]| {
            let fetched = FetchedRecords {
                partition_index: request.partition,
                high_watermark: offsets.high_watermark.0,
                last_stable_offset: offsets.last_stable.0,
                log_start_offset: offsets.log_start.0,
                is_read_committed: limit == ReadLimit::LastStableOffset,
                records,
            };
            self.response.add_records(topic, fetched);
        };
        let read = match (handle.copy_tail(offset, limit, max_bytes, &mut self.budget, copy), follower) {
            (Some((offsets, bytes)), _) => return Ok(Report::included(offsets, bytes)),
            (None, Some(follower)) => handle.read_for_follower(follower, offset, max_bytes, &mut self.budget),
            (None, None) => handle.read(offset, limit, max_bytes, &mut self.budget),
        };
        read.map(|read| self.add(partition, read))
    }

    /// As [`Self::read`], for a consumer of a delayed or scheduled topic.
    #[inline(never)]
    pub fn read_due(
        &mut self,
        partition: &SessionPartition,
        handle: &PartitionHandle,
        limit: ReadLimit,
    ) -> Result<Report, ReadError> {
        let request = &partition.request;
        let (offset, max_bytes) = (Offset(request.fetch_offset), request.partition_max_bytes.max(0) as usize);
        handle.read_due(offset, limit, max_bytes, &mut self.budget).map(|read| self.add(partition, read))
    }

    /// Adds a read to the response, unless it has no records and the client knows its offsets.
    #[inline(never)]
    pub fn add(&mut self, partition: &SessionPartition, read: Read) -> Report {
        let report = partition.report(read.offsets, read.records.size_bytes);
        if report.is_included {
            let data = self.response.data(partition.request.partition, read);
            self.response.add(&partition.topic, &data);
        }
        report
    }
}

/// Returns the epoch and end offset at which the fetcher's log diverges from this one, based on its last fetched epoch.
///
/// Errors: OFFSET_OUT_OF_RANGE if this log cannot determine it.
pub fn diverging_epoch(
    handle: &PartitionHandle,
    request: &FetchPartition,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    if request.last_fetched_epoch < 0 {
        return Ok(None);
    }
    let (view, offset) = (handle.view(), Offset(request.fetch_offset));
    let (epoch, end) = view
        .end_offset_for_epoch(LeaderEpoch(request.last_fetched_epoch))
        .filter(|_| offset >= view.log_start_offset())
        .ok_or(ErrorCode::OffsetOutOfRange)?;
    let diverges = epoch.0 < request.last_fetched_epoch || end < offset;
    Ok(diverges.then_some(EpochEndOffset { epoch: epoch.0, end_offset: end.0 }))
}
