//! ListOffsets (2): versions 1 to 11. Finds the offset of a log's start or end, its largest timestamp, or a given time.
//!
//! The lookups that need the tier run concurrently on its threads, and the response waits for them. It also waits
//! briefly for the repair of a damaged range.

use std::sync::Arc;
use std::time::Duration;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_commit_log::{ReadError, ReadLimit};
use ottla_metadata::broker_key;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset};
use ottla_protocol::api::list_offsets::{
    CONSUMER, EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, ListOffsetsPartition,
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
    MAX_TIMESTAMP,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::{leaders, repeats};
use crate::api::limits;
use crate::api::response::OverLimit;
use crate::broker::Broker;
use crate::broker::partition::{LogWait, PartitionHandle, Served, TopicRef};
use ottla_runtime::log_limit::explained;
use ottla_runtime::log_limit::unknown_error;
use ottla_runtime::{clock, loops};

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// The replica id of a debugging tool, which may query any replica.
const DEBUGGING: i32 = -2;
/// The first version whose clients know OFFSET_NOT_AVAILABLE.
const OFFSET_NOT_AVAILABLE_VERSION: i16 = 5;
/// The first version whose response contains the leader epoch.
const LEADER_EPOCH_VERSION: i16 = 4;
/// How long a lookup of the tier's end waits for a broker that has just started to read the tier's metadata.
const TIER_WAIT: Duration = Duration::from_secs(2);
/// How long a search by timestamp waits for a repair, before it fails with a retriable error.
const REPAIR_WAIT: Duration = Duration::from_secs(5);
/// The CPU time after which a request starts no more searches by timestamp, which may have to decompress a batch.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(1_500);

/// The result of a lookup: a timestamp, an offset, and the leader epoch of that offset.
type Found = (Millis, Offset, LeaderEpoch);
const NOTHING: Found = (Millis::NONE, Offset::NONE, LeaderEpoch::NONE);

enum Lookup {
    Done(Found),
    /// It waits for the tier or for a repair.
    Started(oneshot::Receiver<Result<Found, ErrorCode>>),
}

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let limit = match (request.replica_id, request.isolation_level) {
        (CONSUMER, READ_UNCOMMITTED) => Ok(ReadLimit::HighWatermark),
        (CONSUMER, READ_COMMITTED) => Ok(ReadLimit::LastStableOffset),
        (_, READ_UNCOMMITTED | READ_COMMITTED) => Ok(ReadLimit::LogEnd),
        _ => Err(unknown_error("ListOffsets has an unknown isolation level")),
    };
    let served = if request.replica_id == DEBUGGING { Served::ByAnyReplica } else { Served::ByLeader };
    let requested = request.topics.into_iter().map(|topic| {
        (topic.name, topic.partitions.into_iter().map(|entry| (entry.partition_index, Ok(entry))))
    });
    let (mut topics, mut denied, mut search_time) =
        (Vec::<ListOffsetsTopicResponse>::new(), Vec::new(), Duration::ZERO);
    let (mut wait, began, mut started) = (LogWait::new(&broker.partitions), Instant::now(), Vec::new());
    for (name, entries) in repeats::merge(requested, |entry, _| *entry = Err(ErrorCode::InvalidRequest)) {
        let authorized = Access::new(broker, context).check(Operation::Describe, ResourceType::Topic, &name);
        if authorized.is_ok() {
            for (index, _) in &entries {
                wait.ready(TopicRef::Name(&name), *index).await;
            }
        }
        let partitions = entries.into_iter().enumerate().map(|(at, (partition_index, entry))| {
            let found = authorized.and(limit).and_then(|limit| {
                list(broker, context.api_version, &name, &entry?, (limit, served), &mut search_time)
            });
            let found = found.and_then(|lookup| match lookup {
                Lookup::Done(found) => Ok(found),
                Lookup::Started(result) => {
                    started.push((topics.len(), at, result));
                    Err(ErrorCode::RequestTimedOut)
                }
            });
            response(partition_index, found, context.api_version)
        });
        let partitions = partitions.collect();
        let results = if authorized.is_ok() { &mut topics } else { &mut denied };
        results.push(ListOffsetsTopicResponse { name, partitions });
    }
    if !started.is_empty() {
        let default_ms =
            || broker.context.layers().get(broker_key!("remote.list.offsets.request.timeout.ms"));
        let timeout_ms = Some(i64::from(request.timeout_ms)).filter(|ms| *ms > 0).unwrap_or_else(default_ms);
        let deadline = began + Duration::from_millis(timeout_ms.min(i32::MAX.into()) as u64);
        for (topic, at, result) in started {
            if let Ok(Ok(found)) = timeout_at(deadline, result).await {
                let partition = &mut topics[topic].partitions[at];
                *partition = response(partition.partition_index, found, context.api_version);
            }
        }
    }
    topics.append(&mut denied);
    if search_time >= SEARCH_TIME_MAX {
        limits::warn_of(context, &OverLimit::SearchTime { limit: SEARCH_TIME_MAX });
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

fn response(
    partition_index: i32,
    found: Result<Found, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (timestamp, offset, epoch) = found.unwrap_or(NOTHING);
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: found.err().unwrap_or(ErrorCode::None).code(),
        timestamp: timestamp.0,
        offset: offset.0,
        leader_epoch: if version >= LEADER_EPOCH_VERSION { epoch.0 } else { -1 },
    }
}

fn list(
    broker: &Broker,
    version: i16,
    topic: &str,
    partition: &ListOffsetsPartition,
    (limit, served): (ReadLimit, Served),
    search_time: &mut Duration,
) -> Result<Lookup, ErrorCode> {
    let version_min = match partition.timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        LATEST | EARLIEST | 0.. => 1,
        _ => i16::MAX,
    };
    if version < version_min {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let handle = broker.partitions.by_name(topic, partition.partition_index)?;
    let leader_epoch = handle.check_epoch(leaders::current_epoch(partition.current_leader_epoch)?, served)?;
    let view = handle.view();
    // A newly elected leader does not yet know how far the previous leader had committed.
    let is_known = limit == ReadLimit::LogEnd || handle.is_high_watermark_current();
    // Read after the check, or it could be the value from before the high watermark caught up.
    let latest = view.limit(limit);
    let unknown = match version {
        OFFSET_NOT_AVAILABLE_VERSION.. => ErrorCode::OffsetNotAvailable,
        _ => ErrorCode::LeaderNotAvailable,
    };
    let epochs = view.epochs();
    let at = move |offset| (Millis::NONE, offset, epochs.epoch_of(offset).unwrap_or(LeaderEpoch::NONE));
    let searched = move |at: &dyn Fn(Offset) -> Found, found: Option<(Millis, Offset)>| match found {
        Some((timestamp, offset)) if offset < latest => Ok((timestamp, offset, at(offset).2)),
        _ if !is_known => Err(unknown),
        _ => Ok(NOTHING),
    };
    let code_of = move |error: ReadError| {
        if error.awaits_repair() { unknown } else { explained(error.error_code(), error) }
    };
    let found = match (partition.timestamp, handle.remote().zip(broker.tiering.as_ref())) {
        (LATEST, _) if !is_known => return Err(unknown),
        (LATEST, _) => (Millis::NONE, latest, leader_epoch),
        (EARLIEST, _) => at(view.log_start_offset()),
        (EARLIEST_LOCAL, _) => at(view.local_start_offset()),
        (LATEST_TIERED | EARLIEST_PENDING_UPLOAD, None) => NOTHING,
        (timestamp @ (LATEST_TIERED | EARLIEST_PENDING_UPLOAD), Some((remote, tiering))) => {
            let (remote, log_start) = (remote.clone(), view.log_start_offset());
            return Ok(Lookup::Started(tiering.run(async move {
                let Ok(tier) = timeout(TIER_WAIT, remote.loaded_tier()).await else { return Ok(NOTHING) };
                Ok(match tier.last_offset() {
                    last if timestamp == LATEST_TIERED => last.map_or(NOTHING, at),
                    last => at(last.map_or(log_start, |last| log_start.max(last + 1))),
                })
            })));
        }
        (timestamp @ 0.., Some((_, tiering))) => {
            let handle = handle.clone();
            return Ok(Lookup::Started(tiering.run(async move {
                let found = handle.find_timestamp_with_tier(Millis(timestamp)).await;
                searched(&at, found.map_err(code_of)?)
            })));
        }
        _ if *search_time >= SEARCH_TIME_MAX => return Err(ErrorCode::RequestTimedOut),
        // Only a broker with a store can search the records that are not local.
        (0.., None) if view.local_start_offset() > view.log_start_offset() && view.is_tiered() => {
            return Err(unknown_error(format_args!(
                "{} is tiered, but this broker has no store",
                handle.name
            )));
        }
        (timestamp, _) => {
            let before = clock::thread_cpu_time();
            let timestamp = (timestamp != MAX_TIMESTAMP).then_some(Millis(timestamp));
            let search = move |handle: &PartitionHandle| {
                loops::run_long_here(|| handle.find_timestamp(timestamp)).map_err(ReadError::from)
            };
            let found = search(&handle);
            *search_time += clock::thread_cpu_time().saturating_sub(before);
            if found.as_ref().is_err_and(ReadError::awaits_repair) {
                let ((sender, result), handle) = (oneshot::channel(), handle.clone());
                tokio::spawn(async move {
                    _ = timeout(REPAIR_WAIT, handle.await_repair(|| !handle.has_lost_range())).await;
                    _ = sender.send(search(&handle).map_err(code_of).and_then(|found| searched(&at, found)));
                });
                return Ok(Lookup::Started(result));
            }
            searched(&at, found.map_err(code_of)?)?
        }
    };
    Ok(Lookup::Done(found))
}
