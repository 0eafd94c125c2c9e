//! AlterShareGroupOffsets (91): version 0. Sets the start offsets of an empty share group, and discards the delivery
//! state of those partitions.

use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{GroupError, ShareOperation, StartOffsets};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::{groups, repeats};
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let outcome = alter(broker, context, request).await;
    let (error_code, error_message) = groups::error_fields(outcome.as_ref().err());
    AlterShareGroupOffsetsResponse {
        error_code,
        error_message,
        responses: outcome.unwrap_or_default(),
        ..Default::default()
    }
}

async fn alter(
    broker: &Arc<Broker>,
    context: &RequestContext,
    AlterShareGroupOffsetsRequest { group_id, topics }: AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlterShareGroupOffsetsResponseTopic>, GroupError> {
    groups::check_share_group(broker, context, Operation::Read, &group_id)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let (image, unknown) = (Arc::clone(&broker.image()), ErrorCode::UnknownTopicOrPartition);
    let topics = topics.into_iter().map(|topic| {
        (
            topic.topic_name,
            topic.partitions.into_iter().map(|entry| (entry.partition_index, entry.start_offset)),
        )
    });
    let (mut requested, mut offsets) = (Vec::new(), StartOffsets::new());
    for (name, partitions) in repeats::merge_with_empty(topics, repeats::keep_last) {
        let allowed = Access::new(broker, context).check(Operation::Read, ResourceType::Topic, &name);
        let topic_id = allowed.and_then(|()| image.topics.id(&name).ok_or(unknown));
        if let Ok(topic_id) = topic_id {
            let existing =
                partitions.iter().filter(|(index, _)| image.topics.partition(topic_id, *index).is_some());
            offsets.insert(topic_id, existing.copied().collect());
        }
        requested.push((name, topic_id, partitions));
    }
    let outcomes =
        broker.share_groups.change_offsets(&group_id, ShareOperation::AlterOffsets(offsets)).await?;

    // Kafka lists the denied and unknown topics first.
    requested.sort_by_key(|(_, topic_id, _)| topic_id.is_ok());
    let outcome_of = |topic_id: Result<Uuid, ErrorCode>, index: i32| -> Result<(), GroupError> {
        image.topics.partition(topic_id?, index).ok_or(unknown)?;
        outcomes.get(&topic_id?).ok_or(unknown)?.clone()
    };
    for (name, topic_id, partitions) in &requested {
        let offsets = partitions.iter().copied().filter(|(index, _)| outcome_of(*topic_id, *index).is_ok());
        audit::offsets_reset(context, (&group_id, name), offsets, "");
    }
    let responses = requested.into_iter().map(|(topic_name, topic_id, partitions)| {
        let partitions = partitions.into_iter().map(|(partition_index, _)| {
            let (error_code, error_message) =
                groups::error_fields(outcome_of(topic_id, partition_index).as_ref().err());
            AlterShareGroupOffsetsResponsePartition { partition_index, error_code, error_message }
        });
        AlterShareGroupOffsetsResponseTopic {
            topic_name,
            topic_id: topic_id.unwrap_or(Uuid::ZERO),
            partitions: partitions.collect(),
        }
    });
    Ok(responses.collect())
}
