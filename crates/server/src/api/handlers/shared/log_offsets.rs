//! Finds the start and end offsets of partitions on any broker, for the lag of groups.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Uuid};
use ottla_protocol::api::list_offsets::{
    CONSUMER, EARLIEST, LATEST, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, ListOffsetsTopicResponse,
};
use tokio::time::timeout;

use super::groups;
use crate::broker::Broker;
use crate::broker::peers::PeerClient;

/// The time for a leader to respond, after which the lag in its partitions is unknown.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// An offset for each topic id and partition, or why it is unknown.
pub type LogOffsets = BTreeMap<(Uuid, i32), Result<i64, ErrorCode>>;

/// One of the offsets that bound what consumers can read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    LogStart,
    LastStable,
    HighWatermark,
}

/// Returns the [`log_offsets`] for [`Bound::HighWatermark`].
pub async fn high_watermarks(
    broker: &Broker,
    image: &MetadataImage,
    partitions: Vec<(Uuid, i32)>,
    leaders: &PeerClient,
    wait_max: Duration,
) -> LogOffsets {
    log_offsets(broker, image, partitions, Bound::HighWatermark, leaders, wait_max).await
}

/// Returns an offset of each of the sorted `partitions`, from its leader. It is LEADER_NOT_AVAILABLE if the request
/// fails or takes longer than `wait_max`.
pub async fn log_offsets(
    broker: &Broker,
    image: &MetadataImage,
    partitions: Vec<(Uuid, i32)>,
    bound: Bound,
    leaders: &PeerClient,
    wait_max: Duration,
) -> LogOffsets {
    let timestamp = if bound == Bound::LogStart { EARLIEST } else { LATEST };
    let isolation_level = i8::from(bound == Bound::LastStable);
    let (mut ends, mut by_leader) = (BTreeMap::new(), BTreeMap::<NodeId, Vec<_>>::new());
    for (topic_id, partition_index) in partitions {
        let Some(topic) = image.topics.by_id(topic_id) else { continue };
        let leader =
            topic.partitions.get(&partition_index).map_or(NodeId::NONE, |partition| partition.leader);
        if leader.is_some() {
            let entry = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
            by_leader.entry(leader).or_default().push((&*topic.name, entry));
        }
        ends.insert((topic_id, partition_index), Err(ErrorCode::LeaderNotAvailable));
    }
    let mut calls = Vec::new();
    for (leader, partitions) in by_leader {
        let request = ListOffsetsRequest { isolation_level, ..ListOffsetsRequest::of(CONSUMER, partitions) };
        let call = leaders.call(leader, request, |request| ready(read_locally(broker, request, bound)));
        calls.push(async move { timeout(wait_max, call).await.ok()?.ok() });
    }
    for topic in groups::all(calls.into_iter()).await.into_iter().flatten().flat_map(|it| it.topics) {
        let Some(topic_id) = image.topics.id(&topic.name) else { continue };
        for found in topic.partitions {
            let error = ErrorCode::from_wire(found.error_code);
            let end = if error.is_ok() { Ok(found.offset) } else { Err(error) };
            ends.entry((topic_id, found.partition_index)).and_modify(|known| *known = end);
        }
    }
    ends
}

fn read_locally(broker: &Broker, request: ListOffsetsRequest, bound: Bound) -> ListOffsetsResponse {
    let topics = request.topics.into_iter().map(|ListOffsetsTopic { name, partitions }| {
        let partitions = partitions.iter().map(|&ListOffsetsPartition { partition_index, .. }| {
            let end = broker.partitions.by_name(&name, partition_index).and_then(|handle| {
                handle.check_leader_epoch(LeaderEpoch::NONE).map(|_| match bound {
                    Bound::LogStart => handle.view().log_start_offset().0,
                    Bound::LastStable => handle.view().last_stable_offset().0,
                    Bound::HighWatermark => handle.view().high_watermark().0,
                })
            });
            let (error_code, offset) = (end.err().unwrap_or_default().code(), end.unwrap_or(-1));
            ListOffsetsPartitionResponse { partition_index, error_code, offset, ..Default::default() }
        });
        ListOffsetsTopicResponse { partitions: partitions.collect(), name }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}
