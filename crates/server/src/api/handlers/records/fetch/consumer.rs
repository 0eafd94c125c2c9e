//! A consumer's fetch: committed records, within its ACLs and quota, from the leader or a follower in its rack.

use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_commit_log::{ReadError, ReadLimit};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset};
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse, PartitionData};
use ottla_protocol::{Records, Str};
use tokio::time::Instant;

use super::passes::{Found, Passes, Reader, diverging_epoch};
use super::responses::unknown_partitions_last;
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders;
use crate::api::long_poll::Wait;
use crate::api::response::{IntoReply, Reply};
use crate::broker::Broker;
use crate::broker::fetch_session::{Reread, SessionPartition, TOPIC_ID_VERSION, TopicKey};
use crate::broker::partition::{LogWait, PartitionHandle, Served, TopicRef, Waiter};
use crate::counters::Counters;
use crate::quotas::FetchGrant;

/// Clients of earlier versions do not know KAFKA_STORAGE_ERROR, and would not try to find a new leader.
const STORAGE_ERROR_VERSION: i16 = 6;
/// The first version in which consumers may be redirected to followers.
const FOLLOWER_FETCH_VERSION: i16 = 11;
/// The only `replica.selector.class` that Apache Kafka ships, in `org.apache.kafka.common.replica`.
const RACK_SELECTOR: &str = "RackAwareReplicaSelector";

/// Errors: those of the fetch session.
pub async fn fetch(
    broker: &Broker,
    context: &RequestContext,
    request: FetchRequest,
    isolation: ReadLimit,
) -> Result<Reply<FetchResponse>, ErrorCode> {
    let (version, quotas) = (context.api_version, &broker.context.quotas);
    let mut reader = Consumer {
        broker,
        access: Access::new(broker, context),
        authorized: None,
        isolation,
        served: if version >= FOLLOWER_FETCH_VERSION { Served::ByAnyReplica } else { Served::ByLeader },
        // Copy the string, because it outlives the request buffer.
        rack: (!request.rack_id.is_empty() && reads_in_rack(broker)).then(|| request.rack_id.detached()),
    };
    let budget = broker.read_budget(request.min_bytes, request.max_bytes, Some(context.client()));
    let wait = Wait::new(context.long_poll.as_deref(), request.max_wait_ms);
    let session = broker.consumer_sessions.begin(request, version, wait.now(), |partition, _| {
        if reader.has_nothing_for(partition) { Reread::Never } else { Reread::InNextPass }
    })?;
    reader.end_pass();
    let mut passes = Passes { broker, session, wait, budget, reader };
    let mut found = passes.read().await?;
    if found.budget.is_urgent && Box::pin(await_logs(broker, &found, version)).await {
        found = passes.read().await?;
    }
    if passes.session.id != 0 || !found.topics.is_empty() {
        passes.complete(&mut found).await?;
    }
    let (Found { mut topics, files, budget }, session) = (found, passes.session);
    let bytes: usize = topics.iter().flat_map(|topic| &topic.partitions).map(records_bytes).sum();
    let FetchGrant { is_granted, throttle_time_ms } = quotas.record_fetch(context.client(), bytes as u64);
    if !is_granted {
        let session_id = broker.consumer_sessions.abandon(&session);
        return Ok(FetchResponse { throttle_time_ms, session_id, ..Default::default() }.into_reply());
    }
    session.lock()?.sent(&topics, |partition, data| {
        if let (Some(bytes @ 1..), Some(handle)) = (data.map(records_bytes), partition.handle()) {
            handle.traffic.bytes_out.add(bytes as u64);
            context.meter.iter().for_each(|meter| meter.used(handle.topic_id));
        }
        broker.context.counters.iter().for_each(|counters| count(counters, partition, data));
    });
    if version < STORAGE_ERROR_VERSION {
        let all = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for data in all.filter(|data| data.error_code == ErrorCode::KafkaStorageError.code()) {
            data.error_code = ErrorCode::NotLeaderOrFollower.code();
        }
    }
    let responses = unknown_partitions_last(topics);
    let mut response =
        FetchResponse { throttle_time_ms, session_id: session.id, responses, ..Default::default() };
    if budget.is_urgent {
        leaders::add_to_fetch_response(&broker.image(), context, &mut response);
    }
    Ok(Reply { message: response, files: files.0, is_for_replica: false })
}

struct Consumer<'a> {
    broker: &'a Broker,
    access: Access<'a>,
    /// The last topic that this pass has authorized.
    authorized: Option<(Arc<TopicKey>, Result<(), ErrorCode>)>,
    isolation: ReadLimit,
    served: Served,
    /// The consumer's rack, if the consumer may be redirected to a replica in the same rack.
    rack: Option<Str>,
}

impl Consumer<'_> {
    /// Returns whether a read of a partition that the request names would report nothing. That is the usual case for a
    /// consumer at the end of the log.
    fn has_nothing_for(&mut self, partition: &SessionPartition) -> bool {
        let epoch = LeaderEpoch(partition.request.current_leader_epoch);
        partition
            .handle()
            .is_some_and(|it| partition.is_up_to_date(it) && it.check_epoch(epoch, self.served).is_ok())
            && partition.request.last_fetched_epoch < 0
            && self.rack.is_none()
            && self.authorize(&partition.topic).is_ok()
    }

    /// Checks that the consumer may read a topic, which may be one of its session that the request does not name.
    #[inline]
    fn authorize(&mut self, topic: &Arc<TopicKey>) -> Result<(), ErrorCode> {
        if self.access.is_enabled() { self.check_acls(topic) } else { Ok(()) }
    }

    fn check_acls(&mut self, topic: &Arc<TopicKey>) -> Result<(), ErrorCode> {
        let result = match (&self.authorized, &**topic) {
            (Some((last, result)), _) if last == topic => return *result,
            (_, TopicKey::Id(id)) => self.access.check_topic_id(self.broker, Operation::Read, *id),
            (_, TopicKey::Name(name)) => self.access.check(Operation::Read, ResourceType::Topic, name),
        };
        self.authorized = Some((topic.clone(), result));
        result
    }
}

impl Reader for Consumer<'_> {
    const AFTER_ERROR: Reread = Reread::InNextPass;

    #[inline]
    fn read(
        &mut self,
        partition: &mut SessionPartition,
        waiter: &Arc<Waiter>,
        found: &mut Found,
    ) -> Result<(PartitionData, Reread), ErrorCode> {
        self.authorize(&partition.topic)?;
        let (handle, request) = partition.resolve(&self.broker.partitions, waiter)?;
        handle.check_epoch(LeaderEpoch(request.current_leader_epoch), self.served)?;
        let (offset, diverging) = (Offset(request.fetch_offset), diverging_epoch(handle, request)?);
        let rack = self.rack.as_ref().filter(|_| diverging.is_none());
        let preferred = rack.and_then(|rack| replica_in_rack(self.broker, handle, rack, offset));
        if diverging.is_some() || preferred.is_some() {
            found.budget.is_urgent = true;
            let data = PartitionData {
                diverging_epoch: diverging.unwrap_or_default(),
                preferred_read_replica: preferred.map_or(-1, |replica| replica.0),
                ..found.data(request.partition, handle.read_offsets(self.isolation))
            };
            return Ok((data, Reread::InNextPass));
        }
        let read = handle
            .read(offset, self.isolation, request.partition_max_bytes.max(0) as usize, &mut found.budget)
            .map_err(|error| read_error_code(&error, || self.broker.session.is_alive(Instant::now())))?;
        // The consumer may discard the records, and a size limit or an open transaction may hold some back.
        let reread = if offset < read.high_watermark { Reread::InNextPass } else { Reread::Never };
        Ok((found.data(request.partition, read), reread))
    }

    fn end_pass(&mut self) {
        self.authorized = None;
    }
}

/// Waits for the failed partitions that this broker is about to lead. Returns whether it leads any of them now.
async fn await_logs(broker: &Broker, found: &Found, version: i16) -> bool {
    let errors = [ErrorCode::NotLeaderOrFollower.code(), ErrorCode::UnknownLeaderEpoch.code()];
    let (mut wait, mut leads_any) = (LogWait::new(&broker.partitions), false);
    for it in &found.topics {
        let topic =
            if version >= TOPIC_ID_VERSION { TopicRef::Id(it.topic_id) } else { TopicRef::Name(&it.topic) };
        for data in &it.partitions {
            if errors.contains(&data.error_code) {
                wait.ready(topic, data.partition_index).await;
                leads_any |=
                    broker.partitions.find(topic, data.partition_index).is_ok_and(|it| it.leadership().leads);
            }
        }
    }
    leads_any
}

fn records_bytes(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, Records::len)
}

/// Counts a partition of the pass whose result is sent, for the metrics.
fn count(counters: &Counters, partition: &SessionPartition, data: Option<&PartitionData>) {
    let traffic = partition.handle().map(|handle| &*handle.traffic);
    traffic.iter().for_each(|traffic| traffic.fetch_requests.add(1));
    if let Some(error) =
        data.filter(|it| it.error_code != 0).and_then(|it| ErrorCode::from_code(it.error_code))
    {
        counters.fetch_failed(error, traffic);
    }
}

/// Returns whether consumers are redirected to a replica in their rack.
fn reads_in_rack(broker: &Broker) -> bool {
    let selector = broker.context.config.replication.selector_class.as_deref();
    selector.is_some_and(|class| class.ends_with(RACK_SELECTOR))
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
