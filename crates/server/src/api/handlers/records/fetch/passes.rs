//! The loop of a fetch: it reads the partitions that are due, and again after each change until it has enough.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::broker_key;
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::fetch::{
    AbortedTransaction, EpochEndOffset, FetchPartition, FetchableTopicResponse, PartitionData,
};
use tokio::time::Instant;

use super::responses::failed_partition;
use crate::api::handlers::shared::record_files::Files;
use crate::api::long_poll::Wait;
use crate::broker::Broker;
use crate::broker::fetch_session::{Reread, SessionFetch, SessionPartition};
use crate::broker::partition::{PartitionHandle, Read, ReadBudget, Waiter};

/// The part of a fetch that differs between consumers and followers.
pub trait Reader {
    /// When a partition is read again after its error has been reported.
    const AFTER_ERROR: Reread;

    /// Reads one partition.
    fn read(
        &mut self,
        partition: &mut SessionPartition,
        waiter: &Arc<Waiter>,
        found: &mut Found,
    ) -> Result<(PartitionData, Reread), ErrorCode>;

    /// Runs after each pass, when the session is no longer locked.
    fn end_pass(&mut self);
}

/// A fetch in progress.
pub struct Passes<'a, R> {
    pub broker: &'a Broker,
    pub session: SessionFetch,
    pub wait: Wait<'a>,
    /// The budget with which each pass starts.
    pub budget: ReadBudget,
    pub reader: R,
}

/// The result of one pass.
pub struct Found {
    pub topics: Vec<FetchableTopicResponse>,
    pub files: Files,
    pub budget: ReadBudget,
}

impl<R: Reader> Passes<'_, R> {
    /// Makes one pass. Errors: those of [`SessionFetch::lock`].
    pub async fn read(&mut self) -> Result<Found, ErrorCode> {
        let Self { broker, session, wait, budget, reader } = self;
        let _permit = broker.partitions.reads.admit(&session.waiter).await;
        let (mut session, mut found) =
            (session.lock()?, Found { topics: Vec::new(), files: Files::default(), budget: *budget });
        found.budget.is_urgent = session.begin_pass(wait.now());
        if !session.is_pass_empty() {
            found.topics = broker.partitions.reads.run(|| {
                session.pass(|partition, waiter| {
                    reader.read(partition, waiter, &mut found).unwrap_or_else(|error| {
                        found.budget.is_urgent = true;
                        (failed_partition(partition.request.partition, error), R::AFTER_ERROR)
                    })
                })
            });
            drop(session);
            reader.end_pass();
        }
        Ok(found)
    }

    /// Replaces `found`, the result of the first pass, until it is ready or the wait is over.
    pub async fn complete(&mut self, found: &mut Found) -> Result<(), ErrorCode> {
        let requested = (self.wait.now(), self.wait.deadline);
        while !found.budget.is_ready() {
            if found.budget.awaits_tier {
                self.wait_for_tier(requested, found.budget.found_bytes);
            }
            if !self.wait.for_change(&self.session.waiter).await {
                break;
            }
            *found = self.read().await?;
        }
        if found.budget.found_bytes == 0 && !self.session.lock()?.has_read_all() {
            self.session.lock()?.recheck(self.wait.now());
            *found = self.read().await?;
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

impl Found {
    /// Converts a read to its part of the response.
    #[inline(always)]
    pub fn data(&mut self, partition_index: i32, read: Read) -> PartitionData {
        let aborted_transactions = read.aborted.map(|aborted| {
            let all = aborted.iter().map(|it| (it.producer_id.0, it.first_offset.0));
            all.map(|(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset }).collect()
        });
        PartitionData {
            partition_index,
            high_watermark: read.high_watermark.0,
            last_stable_offset: read.last_stable.0,
            log_start_offset: read.log_start.0,
            aborted_transactions,
            records: Some(self.files.records(read.records)),
            ..Default::default()
        }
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
