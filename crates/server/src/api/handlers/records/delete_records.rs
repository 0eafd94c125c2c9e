//! DeleteRecords (21): versions 0 to 2. Moves a partition's log start offset forward, on all its replicas.

use std::sync::Arc;
use std::time::Duration;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_controller::lists_tiered_segments;
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use ottla_runtime::loops;
use tokio::time::{Instant, timeout_at};

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::repeats;
use crate::broker::Broker;
use crate::broker::partition::Subscription;
use crate::broker::partition::{LogWait, PartitionHandle, TopicRef};

/// The offset that requests deletion of all committed records.
const UP_TO_HIGH_WATERMARK: i64 = -1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.max(0) as u64);
    let offsets = request.topics.into_iter().map(|topic| {
        (topic.name, topic.partitions.into_iter().map(|entry| (entry.partition_index, entry.offset)))
    });
    let requested = repeats::merge(offsets, repeats::keep_last);
    // Start the deletion on every partition before waiting for any replicas.
    let mut deleted = Vec::new();
    let mut wait = LogWait::new(&broker.partitions);
    for (name, offsets) in &requested {
        let authorized = Access::new(broker, context).check(Operation::Delete, ResourceType::Topic, name);
        for &(index, offset) in offsets {
            deleted.push(match authorized {
                Ok(()) => {
                    wait.ready(TopicRef::Name(name), index).await;
                    // The leader's records are gone even if the wait for the followers fails.
                    delete(broker, name, index, offset).await.inspect(|(_, offset)| {
                        audit::changed(
                            context,
                            format_args!("deleted records of {name}-{index} before offset {offset}"),
                        );
                    })
                }
                Err(error) => Err(error),
            });
        }
    }
    // The first partition of each log directory stores the offsets of all.
    let store = |(handle, offset): (Arc<PartitionHandle>, Offset)| {
        handle.view().store_log_start().map_err(|error| error.error_code())?;
        Ok((handle, offset))
    };
    let mut deleted =
        loops::run_long_here(|| Vec::from_iter(deleted.into_iter().map(|it| it.and_then(store)))).into_iter();
    let mut topics = Vec::with_capacity(requested.len());
    for (name, offsets) in requested {
        let mut partitions = Vec::with_capacity(offsets.len());
        for ((partition_index, _), deleted) in offsets.into_iter().zip(&mut deleted) {
            let low_watermark = match deleted {
                Ok((handle, offset)) => wait_for_replicas(broker, &handle, offset, deadline).await,
                Err(error) => Err(error),
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index,
                low_watermark: low_watermark.unwrap_or(Offset::NONE).0,
                error_code: low_watermark.err().unwrap_or(ErrorCode::None).code(),
            });
        }
        topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

/// Waits until all live replicas have deleted the records below `offset`, and returns the low watermark.
///
/// Errors: REQUEST_TIMED_OUT, NOT_LEADER_OR_FOLLOWER.
async fn wait_for_replicas(
    broker: &Arc<Broker>,
    handle: &Arc<PartitionHandle>,
    offset: Offset,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let moved = Subscription::single(handle);
    loop {
        let image = broker.image().clone();
        let low_watermark =
            handle.run(move |partition| partition.low_watermark(|id| image.cluster.is_alive(id))).await?;
        if low_watermark >= offset {
            return Ok(low_watermark);
        }
        if timeout_at(deadline, moved.changed()).await.is_err() {
            return Err(ErrorCode::RequestTimedOut);
        }
    }
}

/// Deletes records on the leader. Returns the partition and the log start offset that the followers must reach.
///
/// Errors: POLICY_VIOLATION for a topic that is only compacted, and for the records that list the remote segments.
async fn delete(
    broker: &Broker,
    topic: &str,
    index: i32,
    offset: i64,
) -> Result<(Arc<PartitionHandle>, Offset), ErrorCode> {
    let handle = broker.partitions.by_name(topic, index)?;
    if handle.is_internal {
        return Err(ErrorCode::InvalidTopicException);
    }
    handle.check_leader_epoch(LeaderEpoch::NONE)?;
    let lists_segments = lists_tiered_segments(&broker.image().configs, topic);
    let deleted = handle.run(move |partition| {
        partition.check_writable()?;
        let config = partition.log.config();
        if config.cleanup_compact && !config.cleanup_delete {
            return Err(ErrorCode::PolicyViolation);
        }
        let high_watermark = partition.log.high_watermark();
        let offset = match offset {
            UP_TO_HIGH_WATERMARK => high_watermark,
            offset if offset < 0 || offset > high_watermark.0 => return Err(ErrorCode::OffsetOutOfRange),
            offset => Offset(offset),
        };
        if lists_segments && offset > partition.log.log_start_offset() {
            return Err(ErrorCode::PolicyViolation);
        }
        partition.delete_records(offset)?;
        Ok(offset)
    });
    Ok((Arc::clone(&handle), deleted.await?))
}
