//! A follower's fetch. It reads up to the log end, and its fetch offsets report its progress.
//!
//! The leader records the follower's position for the partitions that the request names. In an incremental session,
//! these are the partitions that the follower has appended to since its last fetch. Partitions for which the follower
//! is out of sync stay on the session's ready list.
//!
//! A new high watermark is sent with the partition's next records. If there are none, it is sent with the first
//! response after 100 ms, or when a fetch reaches its maximum wait. It is sent immediately only if consumers read from
//! followers.

pub mod references;

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::ReadLimit;
use ottla_model::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, Offset};
use ottla_protocol::api::fetch::{EpochEndOffset, FetchPartition, FetchRequest, PartitionData};
use ottla_replication::FollowerFetch;
use ottla_runtime::clock;

use super::passes::{Found, Passes, Reader, diverging_epoch};
use super::responses::FetchError;
use crate::api::context::RequestContext;
use crate::api::long_poll::Wait;
use crate::api::response::EncodedResponse;
use crate::broker::Broker;
use crate::broker::fetch_session::{Report, Reread, SessionPartition};
use crate::broker::partition::{PartitionHandle, ShardSet, Side, Slot, Waiter};

/// A fetch has a fixed cost regardless of its size. A follower that just received this many bytes therefore waits for
/// as many again, for at most `COLLECT_TIME`. A producer that writes less before it waits for an acknowledgement never
/// triggers the wait. The time limit covers the last fetch of a burst.
const COLLECTED_BYTES: usize = 256 * 1024;
const COLLECT_TIME: Duration = Duration::from_millis(1);

pub async fn fetch(
    broker: &Broker,
    context: &RequestContext,
    request: FetchRequest,
    (id, store_hash): (NodeId, i64),
) -> Result<EncodedResponse, FetchError> {
    let mut reader = Follower::new(broker, &request, id, store_hash);
    let budget = broker.read_budget(request.min_bytes, request.max_bytes, None);
    let wait = Wait::new(context.long_poll.as_deref(), request.max_wait_ms);
    let session =
        broker.follower_sessions.begin(request, context.api_version, wait.now(), |partition, waiter| {
            reader.note_progress(partition, waiter)
        });
    reader.end_pass();
    let session = session?;
    session.waiter.record_fetch(clock::steady());
    if session.lock()?.collects {
        // On timeout, continue with the records that have arrived.
        let _ = Box::pin(tokio::time::timeout(COLLECT_TIME, session.waiter.changed(COLLECTED_BYTES as u64)))
            .await;
    }
    let mut passes = Passes::new((broker, context), session, wait, budget, reader);
    passes.read().await?;
    passes.complete().await?;
    let (mut session, found) = (passes.session.lock()?, &mut passes.found);
    session.collects = found.budget.found_bytes >= COLLECTED_BYTES && !found.budget.is_cut;
    session.sent(|_, _| ());
    Ok(found.response.finish(Vec::new())?)
}

struct Follower<'a> {
    broker: &'a Broker,
    id: NodeId,
    epoch: BrokerEpoch,
    /// Whether a newer incarnation of the follower's broker is registered.
    is_outdated: bool,
    /// The hash of its object store, or 0.
    store_hash: i64,
    /// The shards in which its progress is queued.
    shards: ShardSet,
}

/// A valid fetch position of a follower.
enum Position {
    InSync,
    OutOfSync,
    Diverged(EpochEndOffset),
}

impl<'a> Follower<'a> {
    #[inline]
    fn new(broker: &'a Broker, request: &FetchRequest, id: NodeId, store_hash: i64) -> Self {
        let epoch = BrokerEpoch(request.replica_state.replica_epoch);
        let is_outdated = epoch != BrokerEpoch::NONE
            && broker.image().cluster.broker(id).is_some_and(|known| !known.fenced && known.epoch > epoch);
        Self { broker, id, epoch, is_outdated, store_hash, shards: ShardSet::default() }
    }

    /// Reports the progress in a partition that the request names. One that is caught up need not be read.
    fn note_progress(&mut self, partition: &mut SessionPartition, waiter: &Arc<Waiter>) -> Reread {
        let Ok((SessionPartition { request, .. }, handle)) =
            partition.resolve(&self.broker.partitions, waiter)
        else {
            return Reread::InNextPass;
        };
        let Ok(position @ (Position::InSync | Position::OutOfSync)) = self.check(handle, request) else {
            return Reread::InNextPass;
        };
        let is_caught_up = Offset(request.fetch_offset) == handle.view().log_end_offset();
        partition.noted_by = Some(self.push_progress(handle, request));
        if is_caught_up && matches!(position, Position::InSync) {
            Reread::AtRecheck
        } else {
            Reread::InNextPass
        }
    }

    /// Queues the progress in the partition's shard. Returns the slot and leader epoch that it was reported to.
    fn push_progress(&mut self, handle: &PartitionHandle, request: &FetchPartition) -> (Slot, LeaderEpoch) {
        let reported_to = (handle.slot, handle.leader_epoch());
        // The empty log of a mirror's replica is about to restart at this log's start, so it has nothing past that.
        let restarts = request.log_start_offset == request.fetch_offset
            && handle.mirror().is_some_and(|it| it.state.is_read_only())
            && !handle.replicas.load().in_sync.contains(&self.id)
            && !self.is_eligible(handle);
        let fetch = FollowerFetch {
            replica: self.id,
            broker_epoch: self.epoch,
            offset: Offset(request.fetch_offset).min(if restarts {
                handle.log_start_offset()
            } else {
                Offset::MAX
            }),
            log_start: Offset(request.log_start_offset),
        };
        self.shards.insert(handle.fetched(fetch));
        reported_to
    }

    fn is_eligible(&self, handle: &PartitionHandle) -> bool {
        let image = self.broker.image();
        let partition =
            image.topics.by_id(handle.topic_id).and_then(|it| it.partitions.get(&handle.name.partition));
        partition.is_some_and(|it| it.elr.contains(&self.id))
    }

    fn check(&self, handle: &PartitionHandle, request: &FetchPartition) -> Result<Position, ErrorCode> {
        handle.check_leader_epoch(LeaderEpoch(request.current_leader_epoch))?;
        if self.is_outdated {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let (replicas, view) = (handle.replicas.load(), handle.view());
        if !replicas.all.contains(&self.id) {
            // The follower may learn of its assignment before this broker does.
            return Err(match request.current_leader_epoch {
                0.. => ErrorCode::UnknownLeaderEpoch,
                _ => ErrorCode::NotLeaderOrFollower,
            });
        }
        if let Some(diverging) = diverging_epoch(handle, request)? {
            return Ok(Position::Diverged(diverging));
        }
        if !(view.log_start_offset()..=view.log_end_offset()).contains(&Offset(request.fetch_offset)) {
            return Err(ErrorCode::OffsetOutOfRange);
        } else if view.is_tiered() && Offset(request.fetch_offset) < view.local_start_offset() {
            return Err(ErrorCode::OffsetMovedToTieredStorage);
        }
        Ok(if replicas.in_sync.contains(&self.id) { Position::InSync } else { Position::OutOfSync })
    }
}

impl Reader for Follower<'_> {
    #[inline]
    fn read(
        &mut self,
        partition: &mut SessionPartition,
        waiter: &Arc<Waiter>,
        found: &mut Found<'_>,
    ) -> Result<(Report, Reread), ErrorCode> {
        let mut noted_by = partition.noted_by;
        let (resolved, handle) = partition.resolve(&self.broker.partitions, waiter)?;
        let request = &resolved.request;
        let is_in_sync = match self.check(handle, request)? {
            Position::Diverged(diverging_epoch) => {
                found.budget.is_urgent = true;
                let read = handle.read_offsets(ReadLimit::LogEnd);
                let report = Report::included(read.offsets, 0);
                let data = PartitionData { diverging_epoch, ..found.response.data(request.partition, read) };
                found.response.add(&resolved.topic, &data);
                return Ok((report, Reread::Never));
            }
            position => matches!(position, Position::InSync),
        };
        // Report the progress of a follower outside the ISR on every fetch, because it may now qualify to join. Also
        // report it after a leader change or a log directory move: the partition does not know the follower's position
        // then, and the follower does not resend it.
        if !is_in_sync || noted_by != Some((handle.slot, handle.leader_epoch())) {
            noted_by = Some(self.push_progress(handle, request));
        }
        let throttle = handle.is_throttled(Side::Leader).then_some(&self.broker.replication.quotas);
        let is_held_back = !is_in_sync
            && throttle.is_some_and(|it| it.is_exceeded(&self.broker.context, Side::Leader, clock::steady()));
        let report = match is_held_back {
            true => found.add(resolved, handle.read_offsets(ReadLimit::LogEnd)),
            false => found
                .read(resolved, handle, ReadLimit::LogEnd, Some(self.id))
                .map_err(|error| error.error_code())?,
        };
        if let Some(quotas) = throttle.filter(|_| !is_held_back) {
            quotas.record(Side::Leader, report.records_bytes as u64, clock::steady());
        }
        if handle.is_replicated_remotely() {
            references::sent_directly(self, handle, report.records_bytes);
        }
        let log_end = handle.view().log_end_offset();
        let reread = if !is_in_sync || report.records_bytes == 0 && Offset(request.fetch_offset) < log_end {
            Reread::InNextPass
        } else if report.high_watermark < log_end {
            Reread::AtRecheck
        } else {
            Reread::Never
        };
        partition.noted_by = noted_by;
        Ok((report, reread))
    }

    fn end_pass(&mut self) {
        std::mem::take(&mut self.shards).enter();
    }
}
