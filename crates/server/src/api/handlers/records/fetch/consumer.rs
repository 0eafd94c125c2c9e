//! A consumer's fetch: committed records that are due, within its ACLs and quota, from the leader or a follower in its
//! rack.

use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_commit_log::{ReadError, ReadLimit, StorageError};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse, PartitionData};
use ottla_runtime::log_limit::explained;
use tokio::time::Instant;

use super::coalescing;
use super::passes::{Found, Passes, Reader, diverging_epoch};
use super::responses::{FetchError, failed_partition};
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders::FetchLeaders;
use crate::api::long_poll::Wait;
use crate::api::response::{EncodedResponse, IntoReply};
use crate::broker::Broker;
use crate::broker::fetch_session::{Report, Reread, SessionPartition, TopicKey};
use crate::broker::partition::{LogWait, PartitionHandle, Served, Waiter};
use crate::counters::Counters;
use crate::quotas::FetchGrant;

/// Clients of earlier versions do not know KAFKA_STORAGE_ERROR, and would not try to find a new leader.
const STORAGE_ERROR_VERSION: i16 = 6;
/// The first version in which consumers may be redirected to followers.
const FOLLOWER_FETCH_VERSION: i16 = 11;
/// The only `replica.selector.class` that Apache Kafka ships, in `org.apache.kafka.common.replica`.
const RACK_SELECTOR: &str = "RackAwareReplicaSelector";

/// The errors of partitions that do not exist or are denied, which Kafka lists at the end of a response.
const LISTED_LAST: [ErrorCode; 2] = [ErrorCode::UnknownTopicOrPartition, ErrorCode::TopicAuthorizationFailed];

/// The records of a delayed or scheduled topic that a consumer reads. A delay is no access control.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Visible {
    Due,
    All,
}

pub async fn fetch(
    broker: &Broker,
    context: &RequestContext,
    request: FetchRequest,
    isolation: ReadLimit,
    visible: Visible,
) -> Result<EncodedResponse, FetchError> {
    let (version, quotas) = (context.api_version, &broker.context.quotas);
    let mut reader = Consumer {
        broker,
        context,
        access: Access::new(broker, context),
        authorized: None,
        isolation,
        visible,
        served: if version >= FOLLOWER_FETCH_VERSION { Served::ByAnyReplica } else { Served::ByLeader },
        // Copy the string, because it outlives the request buffer.
        rack: (!request.rack_id.is_empty() && reads_in_rack(broker)).then(|| request.rack_id.detached()),
        failed: Vec::new(),
        leaders: FetchLeaders::default(),
    };
    let budget = broker.read_budget(request.min_bytes, request.max_bytes, Some(context.client()));
    let mut wait = Wait::new(context.long_poll.as_deref(), request.max_wait_ms);
    let session = broker.consumer_sessions.begin(request, version, wait.now(), |partition, _| {
        if reader.has_nothing_for(partition) { Reread::Never } else { Reread::InNextPass }
    })?;
    reader.end_pass();
    let ticks = &broker.context.ticks;
    if ticks.is_enabled() {
        Box::pin(coalescing::pause(ticks, context, &session, &mut wait)).await;
    }
    let mut passes = Passes::new((broker, context), session, wait, budget, reader);
    // A consumer at the end of its partitions waits for a change at once.
    if passes.session.has_due {
        passes.read().await?;
    }
    if !passes.reader.failed.is_empty() && Box::pin(passes.reader.await_logs()).await {
        passes.read().await?;
    }
    if passes.session.id != 0 || !passes.found.response.is_empty() {
        passes.complete().await?;
    }
    let Passes { session, reader, found, wait, .. } = &mut passes;
    if ticks.is_enabled() {
        coalescing::responded(ticks, context, found, wait.now());
    }
    let FetchGrant { is_granted, throttle_time_ms } =
        quotas.record_fetch(context.client(), found.records_bytes as u64);
    if !is_granted {
        let session_id = broker.consumer_sessions.abandon(session);
        let response = FetchResponse { throttle_time_ms, session_id, ..Default::default() };
        return Ok(EncodedResponse::new(context, response.into_reply())?);
    }
    session.lock()?.sent(|partition, report| {
        if let (1.., Some(handle)) = (report.records_bytes, partition.handle()) {
            handle.traffic.bytes_out.add(report.records_bytes as u64);
            context.meter.iter().for_each(|meter| meter.used(handle.topic_id));
        }
        broker.context.counters.iter().for_each(|counters| count(counters, partition, report.error));
    });
    let mut node_endpoints = Vec::new();
    if !reader.failed.is_empty() {
        for (topic, index, error) in reader.failed.iter().filter(|it| LISTED_LAST.contains(&it.2)) {
            found.response.add(topic, &failed_partition(*index, *error));
        }
        node_endpoints = std::mem::take(&mut reader.leaders).endpoints(&broker.image(), context);
    }
    let mut response = found.response.finish(node_endpoints)?;
    if throttle_time_ms != 0 {
        response.set_throttle_time_ms(context.api_key, version, throttle_time_ms);
    }
    Ok(response)
}

struct Consumer<'a> {
    broker: &'a Broker,
    context: &'a RequestContext,
    access: Access<'a>,
    /// The last topic that this pass has authorized.
    authorized: Option<(Arc<TopicKey>, Result<(), ErrorCode>)>,
    isolation: ReadLimit,
    visible: Visible,
    served: Served,
    /// The consumer's rack, if the consumer may be redirected to a replica in the same rack.
    rack: Option<Str>,
    /// The partitions that have failed in this pass.
    failed: Vec<(Arc<TopicKey>, i32, ErrorCode)>,
    leaders: FetchLeaders,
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

    /// Waits for the failed partitions that this broker is about to lead. Returns whether it leads any of them now.
    async fn await_logs(&self) -> bool {
        let (errors, partitions) =
            ([ErrorCode::NotLeaderOrFollower, ErrorCode::UnknownLeaderEpoch], &self.broker.partitions);
        let (mut wait, mut leads_any) = (LogWait::new(partitions), false);
        for (topic, index, error) in &self.failed {
            if errors.contains(error) {
                wait.ready(topic.to_ref(), *index).await;
                leads_any |= partitions.find(topic.to_ref(), *index).is_ok_and(|it| it.leadership().leads);
            }
        }
        leads_any
    }
}

impl Reader for Consumer<'_> {
    fn begin_pass(&mut self) {
        if !self.failed.is_empty() {
            (self.failed, self.leaders) = Default::default();
        }
    }

    #[inline]
    fn read(
        &mut self,
        partition: &mut SessionPartition,
        waiter: &Arc<Waiter>,
        found: &mut Found<'_>,
    ) -> Result<(Report, Reread), ErrorCode> {
        self.authorize(&partition.topic)?;
        let (partition, handle) = partition.resolve(&self.broker.partitions, waiter)?;
        let request = &partition.request;
        handle.check_epoch(LeaderEpoch(request.current_leader_epoch), self.served)?;
        let (offset, diverging) = (Offset(request.fetch_offset), diverging_epoch(handle, request)?);
        let rack = self.rack.as_ref().filter(|_| diverging.is_none());
        let preferred = rack.and_then(|rack| replica_in_rack(self.broker, handle, rack, offset));
        if diverging.is_some() || preferred.is_some() {
            found.budget.is_urgent = true;
            let read = handle.read_offsets(self.isolation);
            let report = Report::included(read.offsets, 0);
            let data = PartitionData {
                diverging_epoch: diverging.unwrap_or_default(),
                preferred_read_replica: preferred.map_or(-1, |replica| replica.0),
                ..found.response.data(request.partition, read)
            };
            found.response.add(&partition.topic, &data);
            return Ok((report, Reread::InNextPass));
        }
        let read = match handle.timing() == Timing::Immediate || self.visible == Visible::All {
            true => found.read(partition, handle, self.isolation, None),
            false => found.read_due(partition, handle, self.isolation),
        };
        let report =
            read.map_err(|error| read_error_code(&error, || self.broker.session.is_alive(Instant::now())))?;
        // The consumer may discard the records, and a size limit, a delay or an open transaction may hold some back.
        Ok((report, if offset < report.high_watermark { Reread::InNextPass } else { Reread::Never }))
    }

    #[cold]
    fn fail(&mut self, partition: &SessionPartition, error: ErrorCode, found: &mut Found<'_>) -> Reread {
        let (topic, index) = (&partition.topic, partition.request.partition);
        self.failed.push((topic.clone(), index, error));
        if !LISTED_LAST.contains(&error) {
            let error = match error {
                ErrorCode::KafkaStorageError if self.context.api_version < STORAGE_ERROR_VERSION => {
                    ErrorCode::NotLeaderOrFollower
                }
                error => error,
            };
            let mut data = failed_partition(index, error);
            self.leaders.add_to(&mut data, topic.to_ref(), &self.broker.image(), self.context);
            found.response.add(topic, &data);
        }
        Reread::InNextPass
    }

    fn end_pass(&mut self) {
        self.authorized = None;
    }
}

/// Counts a partition of the pass whose result is sent, for the metrics.
fn count(counters: &Counters, partition: &SessionPartition, error: ErrorCode) {
    let traffic = partition.handle().map(|handle| &*handle.traffic);
    traffic.iter().for_each(|traffic| traffic.fetch_requests.add(1));
    if !error.is_ok() {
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
pub fn read_error_code(error: &ReadError, is_alive: impl FnOnce() -> bool) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { offset, log_end, .. } if offset > log_end && !is_alive() => {
            ErrorCode::NotLeaderOrFollower
        }
        // Recorded damage has been logged once.
        ReadError::Storage(error) if !matches!(error, StorageError::Damaged { .. }) => {
            tracing::warn!(%error, "cannot read the log for a consumer fetch");
            error.error_code()
        }
        error => explained(error.error_code(), error),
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
