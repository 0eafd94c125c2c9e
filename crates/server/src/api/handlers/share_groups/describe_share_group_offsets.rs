//! DescribeShareGroupOffsets (90): versions 0 and 1. Version 1 added the lag (KIP-1226).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{GroupError, ShareOperation, ShareReply, StartOffsets};
use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as RequestGroup,
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
    DescribeShareGroupOffsetsResponsePartition as ResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::log_offsets::high_watermarks;
use crate::api::handlers::shared::{groups, repeats};
use crate::broker::Broker;
use crate::broker::coordinators::share_groups::Summary;

/// The first version with the lag.
const LAG_VERSION: i16 = 1;
/// The start offset, delivery complete count or lag that is not known.
const UNKNOWN: i64 = -1;

/// A topic's name, its id unless it is denied or unknown, and the partitions to describe.
type Topic = (Str, Result<Uuid, ErrorCode>, Vec<i32>);

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    // All offsets of a group are returned only once, so that a small request cannot multiply a large result.
    let mut seen = HashSet::new();
    let requested = request
        .groups
        .into_iter()
        .filter(|group| group.topics.is_some() || seen.insert(group.group_id.clone()));
    let describe_group = |group: RequestGroup| async move {
        let group_id = group.group_id.clone();
        if let Err(code) = groups::check_share_group(broker, context, Operation::Describe, &group_id) {
            return ResponseGroup { group_id, error_code: code.code(), ..Default::default() };
        }
        let topics = describe(broker, context, group).await;
        let (error_code, error_message) = groups::error_fields(topics.as_ref().err());
        ResponseGroup { group_id, topics: topics.unwrap_or_default(), error_code, error_message }
    };
    DescribeShareGroupOffsetsResponse {
        groups: groups::all(requested.map(describe_group)).await,
        ..Default::default()
    }
}

/// Describes the offsets of one group. A missing partition, or one without state, has start offset -1 and no error.
async fn describe(
    broker: &Arc<Broker>,
    context: &RequestContext,
    group: RequestGroup,
) -> Result<Vec<ResponseTopic>, GroupError> {
    let (image, group_id) = (Arc::clone(&broker.image()), group.group_id.clone());
    let topics = topics_of(broker, context, &image, group).await?;
    let mut existing = StartOffsets::new();
    for (_, topic_id, partitions) in &topics {
        let Ok(topic_id) = *topic_id else { continue };
        let partitions =
            partitions.iter().filter(|index| image.topics.partition(topic_id, **index).is_some());
        existing.insert(topic_id, partitions.map(|index| (*index, UNKNOWN)).collect());
    }
    let summaries = broker.share_groups.summaries(&group_id, &existing).await;
    let has_lag = |summary: &Summary| {
        context.api_version >= LAG_VERSION
            && summary.start_offset != UNKNOWN
            && i64::from(summary.delivery_complete_count) != UNKNOWN
    };
    let with_lag = summaries.iter().filter(|(_, summary)| summary.as_ref().is_ok_and(has_lag));
    let with_lag: Vec<(Uuid, i32)> = with_lag.map(|(partition, _)| *partition).collect();
    let ends =
        high_watermarks(broker, &image, with_lag, &broker.share_groups.state.client, Duration::MAX).await;

    let offsets = |topic_id: Result<Uuid, ErrorCode>, index: i32| -> Result<ResponsePartition, GroupError> {
        let partition = match topic_id {
            Err(ErrorCode::UnknownTopicOrPartition) => (Uuid::ZERO, index),
            other => (other?, index),
        };
        let Some(summary) = summaries.get(&partition).cloned().transpose()? else {
            return Ok(ResponsePartition { start_offset: UNKNOWN, ..Default::default() });
        };
        let Summary { start_offset, leader_epoch, delivery_complete_count, .. } = summary;
        let lag = |end: i64| end.saturating_sub(start_offset).saturating_sub(delivery_complete_count.into());
        let lag = ends.get(&partition).copied().transpose()?.map_or(UNKNOWN, lag);
        Ok(ResponsePartition { start_offset, leader_epoch, lag, ..Default::default() })
    };
    let described = topics.into_iter().map(|(topic_name, topic_id, partitions)| {
        let partitions =
            partitions.into_iter().map(|partition_index| match offsets(topic_id, partition_index) {
                Ok(offsets) => ResponsePartition { partition_index, ..offsets },
                Err(error) => {
                    let (error_code, error_message) = groups::error_fields(Some(&error));
                    ResponsePartition {
                        partition_index,
                        start_offset: UNKNOWN,
                        error_code,
                        error_message,
                        ..Default::default()
                    }
                }
            });
        ResponseTopic {
            topic_name,
            topic_id: topic_id.unwrap_or(Uuid::ZERO),
            partitions: partitions.collect(),
        }
    });
    Ok(described.collect())
}

/// Returns the topics that the request names, or else those with state that the sender may describe.
async fn topics_of(
    broker: &Arc<Broker>,
    context: &RequestContext,
    image: &MetadataImage,
    RequestGroup { group_id, topics }: RequestGroup,
) -> Result<Vec<Topic>, GroupError> {
    let access = Access::new(broker, context);
    let Some(topics) = topics else {
        let reply = broker.share_groups.request(&group_id, ShareOperation::ListPartitions).await?;
        let ShareReply::Partitions(topics) = reply else { unreachable!("a listing resulted in {reply:?}") };
        let visible = topics.into_iter().filter_map(|(topic_id, partitions)| {
            let name = &*image.topics.by_id(topic_id)?.name;
            let is_allowed = access.quiet().allows_topic(Operation::Describe, name);
            is_allowed.then(|| (name.into(), Ok(topic_id), partitions.into_iter().collect()))
        });
        return Ok(visible.collect());
    };
    if group_id.is_empty() && !topics.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let topics = topics
        .into_iter()
        .map(|topic| (topic.topic_name, topic.partitions.into_iter().map(|index| (index, ()))));
    let topics = repeats::merge(topics, repeats::keep_last).into_iter().map(|(name, partitions)| {
        let allowed = access.check(Operation::Describe, ResourceType::Topic, &name);
        let topic_id =
            allowed.and_then(|()| image.topics.id(&name).ok_or(ErrorCode::UnknownTopicOrPartition));
        (name, topic_id, partitions.into_iter().map(|(index, ())| index).collect())
    });
    let mut topics: Vec<Topic> = topics.collect();
    // Kafka lists the unknown topics after the others, and the denied ones last.
    topics.sort_by_key(|(_, topic_id, _)| topic_id.err().map(ErrorCode::code));
    Ok(topics)
}
