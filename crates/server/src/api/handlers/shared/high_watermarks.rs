//! Finds the high watermarks of partitions on any broker, for the lag of groups.

use std::collections::BTreeMap;

use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

use super::groups;
use crate::broker::Broker;

/// In ListOffsets, the timestamp of the log's end, and the replica id of a client.
const LATEST: i64 = -1;
const CONSUMER: i32 = -1;

/// Returns the high watermark of each of the sorted `partitions`, from its leader. `call` sends a request to another
/// broker.
pub async fn high_watermarks<F: Future<Output = Result<ListOffsetsResponse, ErrorCode>>>(
    broker: &Broker,
    image: &MetadataImage,
    partitions: Vec<(Uuid, i32)>,
    call: impl Fn(NodeId, ListOffsetsRequest) -> F,
) -> BTreeMap<(Uuid, i32), Result<i64, ErrorCode>> {
    let (mut ends, mut remote) = (BTreeMap::new(), BTreeMap::<NodeId, Vec<ListOffsetsTopic>>::new());
    for (topic_id, partition_index) in partitions {
        let Some(topic) = image.topics.by_id(topic_id) else { continue };
        let leader =
            topic.partitions.get(&partition_index).map_or(NodeId::NONE, |partition| partition.leader);
        let mut end = Err(ErrorCode::LeaderNotAvailable);
        if leader == broker.context.node_id {
            end = broker.partitions.by_name(&topic.name, partition_index).and_then(|handle| {
                handle.check_leader_epoch(LeaderEpoch::NONE).map(|_| handle.view().high_watermark().0)
            });
        } else if leader.is_some() {
            let topics = remote.entry(leader).or_default();
            let entry = ListOffsetsPartition { partition_index, timestamp: LATEST, ..Default::default() };
            match topics.last_mut().filter(|last| last.name == *topic.name) {
                Some(last) => last.partitions.push(entry),
                None => {
                    topics.push(ListOffsetsTopic { name: Str::from(&*topic.name), partitions: vec![entry] })
                }
            }
        }
        ends.insert((topic_id, partition_index), end);
    }
    let mut calls = Vec::new();
    for (leader, topics) in remote {
        let request = ListOffsetsRequest { replica_id: CONSUMER, topics, ..Default::default() };
        calls.push(call(leader, request));
    }
    for topic in
        groups::all(calls.into_iter()).await.into_iter().flatten().flat_map(|response| response.topics)
    {
        let Some(topic_id) = image.topics.id(&topic.name) else { continue };
        for found in topic.partitions {
            let error = ErrorCode::from_code(found.error_code).unwrap_or(ErrorCode::UnknownServerError);
            let end = if error.is_ok() { Ok(found.offset) } else { Err(error) };
            ends.entry((topic_id, found.partition_index)).and_modify(|known| *known = end);
        }
    }
    ends
}
