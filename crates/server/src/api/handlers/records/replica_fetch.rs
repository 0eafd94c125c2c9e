//! Fetch (1) from a follower. A follower reads up to the log end, and its fetch offsets report its progress.
//!
//! The handler first records the follower's progress. It then reads the partitions that changed since the previous
//! fetch, and waits if there are none. Idle partitions cost nothing.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{FirstBatch, ReadLimit};
use ottla_model::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, Offset};
use ottla_protocol::Records;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchResponse, PartitionData};
use ottla_replication::FollowerFetch;
use tokio::time::Instant;

use crate::api::context::RequestContext;
use crate::api::handlers::shared::fetch_reads::{
    Files, TOPIC_ID_VERSION, diverging_epoch, failed, failed_partition, response_bytes_max,
};
use crate::api::response::Reply;
use crate::broker::Broker;
use crate::broker::partition::PartitionHandle;
use crate::broker::partition::Side;
use crate::broker::partition::{Shard, Slot, Work};
use crate::broker::replication::{ReplicaFetch, SessionPartition};
use ottla_runtime::clock;

/// A fetch has a fixed cost regardless of its size. A follower that just received this many bytes therefore waits for
/// as many again, for at most `COLLECT_TIME`. A producer that writes less before it waits for an acknowledgement never
/// triggers the wait. The time limit covers the last fetch of a burst.
const COLLECTED_BYTES: u64 = 256 * 1024;
const COLLECT_TIME: Duration = Duration::from_millis(1);

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FetchRequest,
) -> Reply<FetchResponse> {
    let replica = NodeId(request.replica_id.max(request.replica_state.replica_id));
    let max_bytes = response_bytes_max(broker, &request);
    let reader = Reader {
        broker,
        replica: Replica::of(broker, replica, BrokerEpoch(request.replica_state.replica_epoch)),
        by_topic_id: context.api_version >= TOPIC_ID_VERSION,
        max_bytes,
        min_bytes: (request.min_bytes.max(0) as u64).min(max_bytes),
    };
    let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64);
    let sessions = &broker.replication.sessions;
    let fetch = match sessions.begin(replica, request, reader.by_topic_id, clock::steady()) {
        Ok(fetch) => fetch,
        Err(error) => return failed(error),
    };
    let mut places = reader.note_progress(&fetch);
    let ready = Arc::clone(&fetch.session.ready);
    let collects = fetch.session.lock().collects;
    if collects && ready.begin_wait(COLLECTED_BYTES) {
        // On timeout, continue with the data that has arrived.
        let _ = tokio::time::timeout(COLLECT_TIME, ready.changed.notified()).await;
    }
    let long_poll = context.long_poll.clone().unwrap_or_default();
    let found = loop {
        let is_urgent = ready.take(&mut places);
        let is_over = Instant::now() >= deadline;
        {
            let (mut state, now) = (fetch.session.lock(), clock::steady());
            if is_over || state.are_unsettled_due(now) {
                state.take_unsettled(now, &mut places);
            }
        }
        let found = broker.reads.call(|| reader.read(&fetch, &mut places));
        if is_urgent || is_over || found.is_ready(reader.min_bytes) {
            break found;
        }
        if ready.begin_wait(1) {
            tokio::select! {
                biased;
                _ = long_poll.until(deadline, ready.changed.notified()) => {}
                // The follower has sent another request.
                () = long_poll.more_received.notified() => break found,
            }
        }
    };
    fetch.session.lock().collects = found.bytes >= COLLECTED_BYTES && !found.is_cut;
    let (session_id, responses) = fetch.finish(found.partitions);
    let response = FetchResponse { session_id, responses, ..Default::default() };
    Reply { message: response, files: found.files.0, is_for_replica: true }
}

/// The follower that sent the fetch.
#[derive(Clone, Copy)]
struct Replica {
    id: NodeId,
    epoch: BrokerEpoch,
    /// Whether a newer incarnation of the follower's broker is registered.
    outdated: bool,
}

impl Replica {
    fn of(broker: &Broker, id: NodeId, epoch: BrokerEpoch) -> Self {
        let image = broker.image();
        let known = image.cluster.broker(id);
        let outdated =
            epoch != BrokerEpoch::NONE && known.is_some_and(|known| !known.fenced && known.epoch > epoch);
        Self { id, epoch, outdated }
    }
}

struct Reader<'a> {
    broker: &'a Broker,
    replica: Replica,
    by_topic_id: bool,
    max_bytes: u64,
    min_bytes: u64,
}

/// The result of one read pass.
#[derive(Default)]
struct Found {
    partitions: Vec<(u32, PartitionData)>,
    files: Files,
    bytes: u64,
    /// Whether the response must be sent immediately, regardless of `min_bytes`.
    urgent: bool,
    /// Whether a size limit cut the read short.
    is_cut: bool,
    /// The session position of the first partition that had data but returned none because of a size limit.
    first_skipped: Option<u32>,
}

impl Found {
    fn is_ready(&self, min_bytes: u64) -> bool {
        self.urgent || self.bytes >= min_bytes
    }
}

impl Reader<'_> {
    /// Reports the follower's progress to each partition in the request. Returns the session positions of the
    /// partitions to read, omitting those that are caught up and will notify the session when they grow.
    fn note_progress(&self, fetch: &ReplicaFetch) -> Vec<u32> {
        let mut shards: Vec<Arc<Shard>> = Vec::new();
        let mut places = Vec::new();
        let mut state = fetch.session.lock();
        for &place in &fetch.named {
            let Some(partition) = state.partition(place) else { continue };
            let handle = self.lookup(partition).ok();
            let Some(handle) = handle.filter(|handle| self.check(handle, &partition.request) == Ok(None))
            else {
                places.push(place);
                continue;
            };
            partition.noted_by = Some(self.push_progress(&handle, &partition.request, &mut shards));
            let has_everything = Offset(partition.request.fetch_offset) == handle.view().log_end_offset();
            match has_everything && partition.watches(&handle) {
                true => state.unsettle(place),
                false => places.push(place),
            }
        }
        drop(state);
        shards.iter().for_each(Shard::enter);
        places
    }

    /// Queues the follower's progress in the partition's shard. Returns the slot and leader epoch that it was reported
    /// to.
    fn push_progress(
        &self,
        handle: &Arc<PartitionHandle>,
        request: &FetchPartition,
        shards: &mut Vec<Arc<Shard>>,
    ) -> (Slot, LeaderEpoch) {
        let reported_to = (handle.slot, handle.leader_epoch());
        let fetch = FollowerFetch {
            replica: self.replica.id,
            broker_epoch: self.replica.epoch,
            offset: Offset(request.fetch_offset),
            log_start: Offset(request.log_start_offset),
        };
        handle.shard.push(Work::Fetched { slot: handle.slot, fetch });
        if !shards.iter().any(|shard| Arc::ptr_eq(shard, &handle.shard)) {
            shards.push(Arc::clone(&handle.shard));
        }
        reported_to
    }

    fn lookup(&self, partition: &SessionPartition) -> Result<Arc<PartitionHandle>, ErrorCode> {
        if self.by_topic_id {
            self.broker.partitions.by_id(partition.topic.id, partition.request.partition)
        } else {
            self.broker.partitions.by_name(&partition.topic.name, partition.request.partition)
        }
    }

    /// Validates the follower's fetch position. Returns the diverging epoch if its log diverges from the leader's.
    fn check(
        &self,
        handle: &PartitionHandle,
        request: &FetchPartition,
    ) -> Result<Option<ottla_protocol::api::fetch::EpochEndOffset>, ErrorCode> {
        handle.check_leader_epoch(LeaderEpoch(request.current_leader_epoch))?;
        if self.replica.outdated {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if !handle.replicas.load().all.contains(&self.replica.id) {
            // The follower may learn of its assignment before this broker does.
            return Err(match request.current_leader_epoch {
                0.. => ErrorCode::UnknownLeaderEpoch,
                _ => ErrorCode::NotLeaderOrFollower,
            });
        }
        let view = handle.view();
        let diverging = diverging_epoch(view, request)?;
        let offset = Offset(request.fetch_offset);
        if diverging.is_none() && (offset < view.log_start_offset() || offset > view.log_end_offset()) {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        Ok(diverging)
    }

    fn read(&self, fetch: &ReplicaFetch, places: &mut Vec<u32>) -> Found {
        let mut found = Found { partitions: Vec::with_capacity(places.len()), ..Found::default() };
        let mut shards = Vec::new();
        let mut state = fetch.session.lock();
        state.order(places);
        let mut next = None;
        for &place in &*places {
            let Some(partition) = state.partition(place) else { continue };
            let before = found.bytes;
            let mut is_settled = true;
            let data = self.lookup(partition).and_then(|handle| {
                partition.watch(&handle, &fetch.session.ready, place);
                let data = self.read_partition(&handle, place, partition, &mut found, &mut shards)?;
                is_settled = Offset(data.high_watermark) >= handle.view().log_end_offset();
                Ok(data)
            });
            let data = data.unwrap_or_else(|error| {
                found.urgent = true;
                failed_partition(partition.request.partition, error)
            });
            if !is_settled {
                state.unsettle(place);
            }
            found.partitions.push((place, data));
            if found.bytes > before {
                next = Some(place + 1);
            }
        }
        // Start the next read at the partition that did not fit, because only the first may return an oversized batch.
        if let Some(next) = found.first_skipped.or(next) {
            state.begin_at(next);
        }
        drop(state);
        shards.iter().for_each(Shard::enter);
        found
    }

    fn read_partition(
        &self,
        handle: &Arc<PartitionHandle>,
        place: u32,
        partition: &mut SessionPartition,
        found: &mut Found,
        shards: &mut Vec<Arc<Shard>>,
    ) -> Result<PartitionData, ErrorCode> {
        let request = &partition.request;
        let diverging = self.check(handle, request)?;
        let view = handle.view();
        let mut data = PartitionData {
            partition_index: request.partition,
            high_watermark: view.high_watermark().0,
            last_stable_offset: view.last_stable_offset().0,
            log_start_offset: view.log_start_offset().0,
            records: Some(Records::default()),
            ..Default::default()
        };
        if let Some(diverging) = diverging {
            data.diverging_epoch = diverging;
            found.urgent = true;
            return Ok(data);
        }
        let is_throttled = handle.is_throttled(Side::Leader);
        let is_in_sync = handle.replicas.load().in_sync.contains(&self.replica.id);
        // Report the progress of a follower outside the ISR on every fetch, because it may now qualify to join. Also
        // report it after a leader change or a log directory move: the partition does not know the follower's position
        // then, and the follower does not resend it.
        if !is_in_sync || partition.noted_by != Some((handle.slot, handle.leader_epoch())) {
            partition.noted_by = Some(self.push_progress(handle, request, shards));
        }
        if !is_in_sync {
            partition.keep();
            let quotas = &self.broker.replication.quotas;
            if is_throttled && quotas.is_exceeded(&self.broker.context, Side::Leader, clock::steady()) {
                return Ok(data);
            }
        }
        let room = self.max_bytes.saturating_sub(found.bytes).min(request.partition_max_bytes.max(0) as u64);
        let first_batch = if found.bytes == 0 { FirstBatch::Whole } else { FirstBatch::WithinLimit };
        let offset = Offset(request.fetch_offset);
        let end = view.limit(ReadLimit::LogEnd);
        let plan = view.read(offset, end, room as usize, first_batch).map_err(|error| error.error_code())?;
        if plan.size_bytes == 0 && offset < end {
            found.first_skipped.get_or_insert(place);
            partition.keep();
        }
        found.bytes += plan.found_bytes as u64;
        found.is_cut |= plan.found_bytes as u64 >= room;
        if is_throttled {
            let quotas = &self.broker.replication.quotas;
            quotas.record(Side::Leader, plan.size_bytes as u64, clock::steady());
        }
        data.records = Some(found.files.records(plan));
        Ok(data)
    }
}
