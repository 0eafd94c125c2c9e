//! ListOffsets (2): versions 1 to 11. Finds the offset of a log's start or end, its largest timestamp, or a given time.

use std::sync::Arc;
use std::time::Duration;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_commit_log::ReadLimit;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset};
use ottla_protocol::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::{leaders, repeats};
use crate::api::limits;
use crate::api::response::OverLimit;
use crate::broker::Broker;
use crate::broker::partition::{LogWait, Served, TopicRef};
use ottla_runtime::{clock, loops};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// The replica id of a client. Any other caller sees uncommitted records too.
const CONSUMER: i32 = -1;
/// The replica id of a debugging tool, which may query any replica.
const DEBUGGING: i32 = -2;
/// The first version whose clients know OFFSET_NOT_AVAILABLE.
const OFFSET_NOT_AVAILABLE_VERSION: i16 = 5;
/// The first version whose response contains the leader epoch.
const LEADER_EPOCH_VERSION: i16 = 4;
/// The CPU time after which a request starts no more searches by timestamp, which may have to decompress a batch.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(1_500);

/// The result of a lookup: a timestamp, an offset, and the leader epoch of that offset.
type Found = (Millis, Offset, LeaderEpoch);
const NOTHING: Found = (Millis::NONE, Offset::NONE, LeaderEpoch::NONE);

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let limit = match (request.replica_id, request.isolation_level) {
        (CONSUMER, READ_UNCOMMITTED) => Ok(ReadLimit::HighWatermark),
        (CONSUMER, READ_COMMITTED) => Ok(ReadLimit::LastStableOffset),
        (_, READ_UNCOMMITTED | READ_COMMITTED) => Ok(ReadLimit::LogEnd),
        _ => Err(ErrorCode::UnknownServerError),
    };
    let served = if request.replica_id == DEBUGGING { Served::ByAnyReplica } else { Served::ByLeader };
    let requested = request.topics.into_iter().map(|topic| {
        (topic.name, topic.partitions.into_iter().map(|entry| (entry.partition_index, Ok(entry))))
    });
    let (mut topics, mut denied, mut search_time) = (Vec::new(), Vec::new(), Duration::ZERO);
    let mut wait = LogWait::new(&broker.partitions);
    for (name, entries) in repeats::merge(requested, |entry, _| *entry = Err(ErrorCode::InvalidRequest)) {
        let authorized = Access::new(broker, context).check(Operation::Describe, ResourceType::Topic, &name);
        if authorized.is_ok() {
            for (index, _) in &entries {
                wait.ready(TopicRef::Name(&name), *index).await;
            }
        }
        let partitions = entries.into_iter().map(|(partition_index, entry)| {
            let found = authorized.and(limit).and_then(|limit| {
                list(broker, context.api_version, &name, &entry?, (limit, served), &mut search_time)
            });
            let (timestamp, offset, epoch) = found.unwrap_or(NOTHING);
            ListOffsetsPartitionResponse {
                partition_index,
                error_code: found.err().unwrap_or(ErrorCode::None).code(),
                timestamp: timestamp.0,
                offset: offset.0,
                leader_epoch: if context.api_version >= LEADER_EPOCH_VERSION { epoch.0 } else { -1 },
            }
        });
        let partitions = partitions.collect();
        let results = if authorized.is_ok() { &mut topics } else { &mut denied };
        results.push(ListOffsetsTopicResponse { name, partitions });
    }
    topics.append(&mut denied);
    if search_time >= SEARCH_TIME_MAX {
        limits::warn_of(context, &OverLimit::SearchTime { limit: SEARCH_TIME_MAX });
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

fn list(
    broker: &Broker,
    version: i16,
    topic: &str,
    partition: &ListOffsetsPartition,
    (limit, served): (ReadLimit, Served),
    search_time: &mut Duration,
) -> Result<Found, ErrorCode> {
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
    match partition.timestamp {
        LATEST if !is_known => Err(unknown),
        LATEST => Ok((Millis::NONE, latest, leader_epoch)),
        EARLIEST | EARLIEST_LOCAL => {
            let start = view.log_start_offset();
            let epoch = view.epochs().earliest().filter(|first| first.start_offset <= start);
            Ok((Millis::NONE, start, epoch.map_or(LeaderEpoch::NONE, |first| first.epoch)))
        }
        // Tiered storage is not implemented.
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(NOTHING),
        _ if *search_time >= SEARCH_TIME_MAX => Err(ErrorCode::RequestTimedOut),
        timestamp => {
            let before = clock::thread_cpu_time();
            let timestamp = (timestamp != MAX_TIMESTAMP).then_some(Millis(timestamp));
            let found = loops::run_long_here(|| handle.find_timestamp(timestamp));
            *search_time += clock::thread_cpu_time().saturating_sub(before);
            match found.map_err(|error| error.error_code())? {
                Some((timestamp, offset)) if offset < latest => {
                    Ok((timestamp, offset, view.epochs().epoch_of(offset).unwrap_or(LeaderEpoch::NONE)))
                }
                _ if !is_known => Err(unknown),
                _ => Ok(NOTHING),
            }
        }
    }
}
