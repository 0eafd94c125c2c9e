//! The fetch with which another broker repairs its log. It needs CLUSTER_ACTION in place of READ, and has no quota.
//!
//! The records are verified whatever their age. A damaged range is CORRUPT_MESSAGE at once, because two replicas would
//! otherwise wait for each other. The last stable offset of that response is the offset after the range.
//! So is its high watermark, if the range is a gap that may never have had records.

use std::sync::Arc;

use ottla_commit_log::{Flaw, ReadError, ReadLimit, StorageError};
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, PartitionData};
use ottla_runtime::loops;

use super::response_builder::ResponseBuilder;
use super::responses::{FetchError, failed_partition};
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::response::EncodedResponse;
use crate::broker::Broker;
use crate::broker::fetch_session::{TOPIC_ID_VERSION, TopicKey};
use crate::broker::partition::{PartitionHandle, ReadBudget, Served};
use crate::broker::peers::REPAIR;

/// Returns whether a fetch without a replica id comes from another broker's repair.
#[inline]
pub fn is_repair(broker: &Broker, context: &RequestContext, request: &FetchRequest) -> bool {
    request.max_wait_ms == 0
        && matches!(&request.topics[..], [topic] if topic.partitions.len() == 1)
        && context.api_version >= TOPIC_ID_VERSION
        && Access::new(broker, context).is_broker_client(REPAIR)
}

#[cold]
pub fn fetch(
    broker: &Broker,
    context: &RequestContext,
    request: &FetchRequest,
    limit: ReadLimit,
) -> Result<EncodedResponse, FetchError> {
    let (topic_id, wanted) = (request.topics[0].topic_id, &request.topics[0].partitions[0]);
    let (mut response, budget) =
        (ResponseBuilder::new(context, 0), broker.read_budget(0, wanted.partition_max_bytes, None));
    let data = broker.partitions.by_id(topic_id, wanted.partition).and_then(|handle| {
        handle.check_epoch(LeaderEpoch(wanted.current_leader_epoch), Served::ByAnyReplica)?;
        loops::run_long_here(|| read(&handle, wanted, limit, budget, &mut response))
    });
    response.add(
        &Arc::new(TopicKey::Id(topic_id)),
        &data.unwrap_or_else(|error| failed_partition(wanted.partition, error)),
    );
    Ok(response.finish(Vec::new())?)
}

fn read(
    handle: &PartitionHandle,
    wanted: &FetchPartition,
    limit: ReadLimit,
    mut budget: ReadBudget,
    response: &mut ResponseBuilder<'_>,
) -> Result<PartitionData, ErrorCode> {
    let (offset, max_bytes) = (Offset(wanted.fetch_offset), budget.room());
    handle.verify(offset, max_bytes).map_err(|_| ErrorCode::KafkaStorageError)?;
    let failed = |error| PartitionData {
        log_start_offset: handle.log_start_offset().0,
        ..failed_partition(wanted.partition, error)
    };
    // Damage past the high watermark counts too. That may not advance before the repair.
    let ranges = || handle.view().damage().into_iter().flat_map(|segment| segment.ranges);
    let damage_end = match handle.read_or_fail(offset, limit, max_bytes, &mut budget) {
        Ok(read) => match ranges().find(|it| it.offsets.contains(&offset)) {
            None => return Ok(response.data(wanted.partition, read)),
            Some(damage) => damage.offsets.end,
        },
        Err(ReadError::Storage(StorageError::Damaged { end, .. }))
            if end > offset && ranges().any(|it| it.offsets.end == end) =>
        {
            end
        }
        // The sender would take CORRUPT_MESSAGE as proof that this replica lacks the records.
        Err(ReadError::Storage(_)) => return Err(ErrorCode::ReplicaNotAvailable),
        Err(error) => return Ok(failed(error.error_code())),
    };
    let is_gap = ranges().any(|it| it.flaw == Flaw::Gap && it.offsets.contains(&offset));
    let high_watermark = if is_gap { damage_end.0 } else { -1 };
    Ok(PartitionData {
        high_watermark,
        last_stable_offset: damage_end.0,
        ..failed(ErrorCode::CorruptMessage)
    })
}
