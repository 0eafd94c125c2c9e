//! Fetch (1): versions 4 to 18. Version 7 added sessions, and version 13 added topic ids.
//!
//! Committed data is read from the partitions' published views without locking a shard, and is sent as file ranges. A
//! request that finds fewer than `min_bytes` waits on its partitions and reads again when one of them grows.
//! In a session it reads only the partitions that have changed.

use std::sync::Arc;
use std::time::Duration;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_commit_log::{FirstBatch, ReadError, ReadLimit};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset};
use ottla_protocol::api::fetch::{AbortedTransaction, FetchRequest, FetchResponse, PartitionData};
use ottla_protocol::{Records, Str};
use tokio::time::Instant;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::fetch_reads::{
    Files, TOPIC_ID_VERSION, WAIT_MAX, denied_to_follower, diverging_epoch, failed, failed_partition,
    failed_request, response_bytes_max, unknown_partitions_last,
};
use crate::api::handlers::shared::leaders;
use crate::api::response::{IntoReply, Reply};
use crate::broker::Broker;
use crate::broker::fetch_session::{FetchPlan, FetchTarget, TopicKey};
use crate::broker::partition::{LogWait, PartitionHandle, Served, TopicRef};
use crate::counters::Counters;
use crate::quotas::FetchGrant;
use ottla_runtime::clock;

/// Clients of earlier versions do not know KAFKA_STORAGE_ERROR, and would not try to find a new leader.
const STORAGE_ERROR_VERSION: i16 = 6;
/// The first version in which consumers may be redirected to followers.
const FOLLOWER_FETCH_VERSION: i16 = 11;
/// The only `replica.selector.class` that Apache Kafka ships, in `org.apache.kafka.common.replica`.
const RACK_SELECTOR: &str = "RackAwareReplicaSelector";
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: FetchRequest,
) -> Reply<FetchResponse> {
    let isolation = match request.isolation_level {
        READ_UNCOMMITTED => ReadLimit::HighWatermark,
        READ_COMMITTED => ReadLimit::LastStableOffset,
        _ => return failed_request(request, context.api_version, ErrorCode::UnknownServerError),
    };
    let access = Access::new(broker, context);
    if request.replica_id >= 0 || request.replica_state.replica_id >= 0 {
        if !access.allows_cluster(Operation::ClusterAction) {
            return denied_to_follower(request);
        }
        return Reply {
            is_for_replica: true,
            ..super::replica_fetch::handle(broker, context, request).await
        };
    }
    let rack = std::mem::take(&mut request.rack_id);
    let quotas = &broker.context.quotas;
    let max_bytes = response_bytes_max(broker, &request).min(quotas.fetch_bytes_max(context.client()));
    let limits = Limits {
        max_wait: Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX),
        max_bytes,
        min_bytes: (request.min_bytes.max(0) as u64).min(max_bytes),
        isolation,
        by_topic_id: context.api_version >= TOPIC_ID_VERSION,
        served: match context.api_version {
            FOLLOWER_FETCH_VERSION.. => Served::ByAnyReplica,
            _ => Served::ByLeader,
        },
        // Copy the string, because it outlives the request buffer.
        rack: Some(rack).filter(|rack| reads_in_rack(broker) && !rack.is_empty()).map(|rack| rack.detached()),
        access,
    };
    let mut plan = match broker.fetch_sessions.plan(request, context.api_version, clock::now()) {
        Ok(plan) => plan,
        Err(error) => return failed(error),
    };
    let mut found = Found::read(broker, &plan, &limits).await;
    if found.urgent && found.await_logs(broker, &plan, &limits).await {
        found = Found::read(broker, &plan, &limits).await;
    }
    if !found.is_ready(&limits)
        && !limits.max_wait.is_zero()
        && (plan.has_session() || !plan.targets.is_empty())
    {
        let (long_poll, deadline) =
            (context.long_poll.clone().unwrap_or_default(), Instant::now() + limits.max_wait);
        let mut is_over = false;
        while !found.is_ready(&limits) && !is_over {
            // A partition that keeps changing must not extend the wait.
            is_over = long_poll.until(deadline, plan.changes.changed()).await.is_none()
                || Instant::now() >= deadline;
            plan.add_changed();
            found = Found::read(broker, &plan, &limits).await;
        }
    }
    // Some changes wake no fetch, such as those of ACLs and of the log start offset.
    if found.bytes == 0 && plan.add_all(clock::now()) {
        found = Found::read(broker, &plan, &limits).await;
    }
    let FetchGrant { is_granted, throttle_time_ms } =
        quotas.record_fetch(context.client(), found.records_bytes());
    if !is_granted {
        let session_id = broker.fetch_sessions.abandon(plan);
        return FetchResponse { throttle_time_ms, session_id, ..Default::default() }.into_reply();
    }
    if let Some(counters) = &broker.context.counters {
        found.count(counters);
    }
    let Found { mut partitions, files: Files(files), .. } = found;
    if context.api_version < STORAGE_ERROR_VERSION {
        for data in
            partitions.iter_mut().filter(|data| data.error_code == ErrorCode::KafkaStorageError.code())
        {
            data.error_code = ErrorCode::NotLeaderOrFollower.code();
        }
    }
    let (session_id, responses) = broker.fetch_sessions.finish(plan, partitions);
    let mut response = FetchResponse {
        throttle_time_ms,
        session_id,
        responses: unknown_partitions_last(responses),
        ..Default::default()
    };
    leaders::add_to_fetch_response(&broker.image(), context, &mut response);
    Reply { message: response, files, is_for_replica: false }
}

/// Checks that the consumer may read a topic, which may be one of its session that the request does not name.
fn authorize(broker: &Broker, topic: &TopicKey, limits: &Limits<'_>) -> Result<(), ErrorCode> {
    match limits.by_topic_id {
        true => limits.access.check_topic_id(broker, Operation::Read, topic.id),
        false => limits.access.check(Operation::Read, ResourceType::Topic, &topic.name),
    }
}

/// Returns whether consumers are redirected to a replica in their rack.
fn reads_in_rack(broker: &Broker) -> bool {
    let selector = broker.context.config.replication.selector_class.as_deref();
    selector.is_some_and(|class| class.ends_with(RACK_SELECTOR))
}

struct Limits<'a> {
    max_wait: Duration,
    max_bytes: u64,
    min_bytes: u64,
    isolation: ReadLimit,
    by_topic_id: bool,
    served: Served,
    /// The consumer's rack, if the consumer may be redirected to a replica in the same rack.
    rack: Option<Str>,
    access: Access<'a>,
}

/// The result of one read pass over the partitions.
struct Found {
    partitions: Vec<PartitionData>,
    /// On a node that has metrics: the partitions that exist here, in the order of `partitions`.
    handles: Vec<Option<Arc<PartitionHandle>>>,
    files: Files,
    bytes: u64,
    /// Whether the response must be sent immediately, regardless of `min_bytes`.
    urgent: bool,
}

impl Found {
    async fn read(broker: &Broker, plan: &FetchPlan, limits: &Limits<'_>) -> Self {
        let _permit = broker.consumer_reads.acquire().await;
        broker.reads.call(|| Self::read_all(broker, plan, limits))
    }

    fn read_all(broker: &Broker, plan: &FetchPlan, limits: &Limits<'_>) -> Self {
        let has_metrics = broker.context.counters.is_some();
        let mut found = Found {
            partitions: Vec::with_capacity(plan.targets.len()),
            handles: Vec::with_capacity(if has_metrics { plan.targets.len() } else { 0 }),
            files: Files::default(),
            bytes: 0,
            urgent: false,
        };
        for same_topic in plan.targets.chunk_by(|a, b| a.topic == b.topic) {
            let authorized = authorize(broker, &same_topic[0].topic, limits);
            for target in same_topic {
                let handle = authorized.and_then(|()| {
                    broker.partitions.find(topic_of(target, limits), target.request.partition)
                });
                // Register before reading, so that an append in between is not missed.
                if let Ok(handle) = &handle
                    && (plan.has_session() || !limits.max_wait.is_zero() && !found.is_ready(limits))
                {
                    handle.waiters.register_fetch(&plan.changes, target.position);
                }
                let data = handle
                    .as_ref()
                    .map_err(|error| *error)
                    .and_then(|handle| found.read_partition(broker, handle, target, limits))
                    .unwrap_or_else(|error| {
                        found.urgent = true;
                        failed_partition(target.request.partition, error)
                    });
                found.partitions.push(data);
                if has_metrics {
                    found.handles.push(handle.ok());
                }
            }
        }
        found
    }

    /// Waits for the failed partitions that this broker is about to lead. Returns whether it leads any of them now.
    async fn await_logs(&self, broker: &Broker, plan: &FetchPlan, limits: &Limits<'_>) -> bool {
        let errors = [ErrorCode::NotLeaderOrFollower.code(), ErrorCode::UnknownLeaderEpoch.code()];
        let (mut wait, mut leads_any) = (LogWait::new(&broker.partitions), false);
        for (target, data) in plan.targets.iter().zip(&self.partitions) {
            if errors.contains(&data.error_code) {
                let (topic, index) = (topic_of(target, limits), target.request.partition);
                wait.ready(topic, index).await;
                leads_any |= broker.partitions.find(topic, index).is_ok_and(|it| it.leadership().leads);
            }
        }
        leads_any
    }

    /// Counts the pass whose result is sent.
    fn count(&self, counters: &Counters) {
        for (data, handle) in self.partitions.iter().zip(&self.handles) {
            let traffic = handle.as_ref().and_then(|handle| handle.traffic.as_deref());
            if let Some(traffic) = traffic {
                traffic.fetched(data.records.as_ref().map_or(0, Records::len));
            }
            if let Some(error) = ErrorCode::from_code(data.error_code).filter(|error| !error.is_ok()) {
                counters.fetch_failed(error, traffic);
            }
        }
    }

    /// Returns the size of the records in the response. [`Self::bytes`] also counts a cut-off batch, which is not sent.
    fn records_bytes(&self) -> u64 {
        self.partitions
            .iter()
            .filter_map(|data| data.records.as_ref())
            .map(|records| records.len() as u64)
            .sum()
    }

    fn is_ready(&self, limits: &Limits<'_>) -> bool {
        self.urgent || self.bytes >= limits.min_bytes
    }

    fn read_partition(
        &mut self,
        broker: &Broker,
        handle: &PartitionHandle,
        target: &FetchTarget,
        limits: &Limits<'_>,
    ) -> Result<PartitionData, ErrorCode> {
        let request = &target.request;
        handle.check_epoch(LeaderEpoch(request.current_leader_epoch), limits.served)?;
        let view = handle.view();
        // In this order the last stable offset is not past the high watermark, and no record is past either.
        let (last_stable, high_watermark) = (view.last_stable_offset(), view.high_watermark());
        let mut data = PartitionData {
            partition_index: request.partition,
            high_watermark: high_watermark.0,
            last_stable_offset: last_stable.0,
            log_start_offset: view.log_start_offset().0,
            aborted_transactions: (limits.isolation == ReadLimit::LastStableOffset).then(Vec::new),
            records: Some(Records::default()),
            ..Default::default()
        };
        let offset = Offset(request.fetch_offset);
        if let Some(diverging) = diverging_epoch(view, request)? {
            data.diverging_epoch = diverging;
            self.urgent = true;
            return Ok(data);
        }
        if let Some(rack) = &limits.rack
            && let Some(replica) = replica_in_rack(broker, handle, rack, offset)
        {
            data.preferred_read_replica = replica.0;
            self.urgent = true;
            return Ok(data);
        }
        let room = limits.max_bytes.saturating_sub(self.bytes).min(request.partition_max_bytes.max(0) as u64);
        // Return the first batch even if it exceeds every limit. Otherwise the consumer could never make progress.
        let first_batch = if self.bytes == 0 { FirstBatch::Whole } else { FirstBatch::WithinLimit };
        let to_code = |error: ReadError| {
            read_error_code(&error, || broker.session.is_alive(tokio::time::Instant::now()))
        };
        let (plan, upper_bound) = if limits.isolation == ReadLimit::LastStableOffset {
            let (plan, aborted) =
                view.read_committed(offset, last_stable, room as usize, first_batch).map_err(to_code)?;
            let aborted = aborted.into_iter().map(|aborted| AbortedTransaction {
                producer_id: aborted.producer_id.0,
                first_offset: aborted.first_offset.0,
            });
            data.aborted_transactions = Some(aborted.collect());
            (plan, last_stable)
        } else {
            (view.read(offset, high_watermark, room as usize, first_batch).map_err(to_code)?, high_watermark)
        };
        self.bytes += plan.found_bytes as u64;
        if plan.found_bytes > 0 && self.bytes < limits.min_bytes {
            // The remaining data is in another segment, which only the next fetch can read.
            self.urgent |= view.has_segment_between(offset, upper_bound);
        }
        data.records = Some(self.files.records(plan));
        Ok(data)
    }
}

/// Maps a failed read to the error code for the consumer.
///
/// A broker that has lost contact with the controller may have been replaced by a new leader with a longer log.
/// OFFSET_OUT_OF_RANGE for an offset past the log end would make the consumer reset its position and commit it. While
/// another broker may be the leader, NOT_LEADER_OR_FOLLOWER makes the consumer look up the leader instead.
fn read_error_code(error: &ReadError, is_alive: impl FnOnce() -> bool) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { offset, log_end, .. } if offset > log_end && !is_alive() => {
            ErrorCode::NotLeaderOrFollower
        }
        ReadError::Storage(error) => {
            tracing::warn!(%error, "cannot read the log for a consumer fetch");
            error.error_code()
        }
        error => error.error_code(),
    }
}

/// Returns the in-sync follower in `rack` that has `offset` and the highest log end offset (KIP-392). Returns `None` if
/// the leader is in `rack` itself.
fn replica_in_rack(broker: &Broker, handle: &PartitionHandle, rack: &str, offset: Offset) -> Option<NodeId> {
    if !handle.leadership().leads {
        return None;
    }
    let image = broker.image();
    let is_in_rack = |id: NodeId| {
        image.cluster.broker(id).is_some_and(|known| !known.fenced && known.rack.as_deref() == Some(rack))
    };
    if is_in_rack(broker.context.node_id) {
        return None;
    }
    let in_sync = handle.replicas.load();
    let readable = handle.readable.lock();
    let candidates = readable.iter().filter(|follower| {
        in_sync.in_sync.contains(&follower.replica)
            && (follower.log_start..=follower.log_end).contains(&offset)
            && is_in_rack(follower.replica)
    });
    candidates.max_by_key(|follower| follower.log_end).map(|follower| follower.replica)
}

fn topic_of<'a>(target: &'a FetchTarget, limits: &Limits<'_>) -> TopicRef<'a> {
    if limits.by_topic_id { TopicRef::Id(target.topic.id) } else { TopicRef::Name(&target.topic.name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn possibly_deposed_leader_returns_not_leader_for_offset_past_log_end() {
        let read = |offset| ReadError::OffsetOutOfRange {
            offset: Offset(offset),
            log_start: Offset(10),
            log_end: Offset(20),
        };
        assert_eq!(read_error_code(&read(21), || true), ErrorCode::OffsetOutOfRange);
        assert_eq!(read_error_code(&read(21), || false), ErrorCode::NotLeaderOrFollower);
        // An offset below the log start offset is out of range on every replica.
        assert_eq!(read_error_code(&read(9), || false), ErrorCode::OffsetOutOfRange);
    }
}
