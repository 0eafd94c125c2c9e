//! DeleteShareGroupOffsets (92): version 0. Deletes the state that an empty share group has for some topics.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{GroupError, ShareOperation};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
};

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let outcome = delete(broker, context, request).await;
    let (error_code, error_message) = groups::error_fields(outcome.as_ref().err());
    DeleteShareGroupOffsetsResponse {
        error_code,
        error_message,
        responses: outcome.unwrap_or_default(),
        ..Default::default()
    }
}

async fn delete(
    broker: &Arc<Broker>,
    context: &RequestContext,
    DeleteShareGroupOffsetsRequest { group_id, topics }: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeleteShareGroupOffsetsResponseTopic>, GroupError> {
    groups::check_share_group(broker, context, Operation::Delete, &group_id)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let (mut requested, mut seen, unknown) = (Vec::new(), HashSet::new(), ErrorCode::UnknownTopicOrPartition);
    for name in topics.into_iter().map(|topic| topic.topic_name).filter(|name| seen.insert(name.clone())) {
        let allowed = Access::new(broker, context).check(Operation::Read, ResourceType::Topic, &name);
        let topic_id = allowed.and_then(|()| broker.image().topics.id(&name).ok_or(unknown));
        requested.push((name, topic_id));
    }
    let topic_ids = requested.iter().filter_map(|(_, topic_id)| topic_id.ok()).collect();
    let outcomes =
        broker.share_groups.change_offsets(&group_id, ShareOperation::DeleteOffsets(Some(topic_ids))).await?;

    let responses = requested.into_iter().map(|(topic_name, topic_id)| {
        let (topic_id, error) = match topic_id.map(|topic_id| outcomes.get_key_value(&topic_id)) {
            Ok(Some((topic_id, outcome))) => (*topic_id, outcome.clone().err()),
            Ok(None) => {
                (Uuid::ZERO, Some(GroupError::new(unknown, "There is no offset information to delete.")))
            }
            Err(code) => (Uuid::ZERO, Some(code.into())),
        };
        let (error_code, error_message) = groups::error_fields(error.as_ref());
        DeleteShareGroupOffsetsResponseTopic { topic_name, topic_id, error_code, error_message }
    });
    let mut responses: Vec<_> = responses.collect();
    for topic in responses.iter().filter(|topic| topic.error_code == 0) {
        audit::changed(
            context,
            format_args!("deleted offsets in topic {} of group {group_id}", topic.topic_name),
        );
    }
    // Kafka lists the denied topics first, and the other failures last.
    responses.sort_by_key(|topic| {
        (topic.error_code != ErrorCode::TopicAuthorizationFailed.code(), topic.error_code != 0)
    });
    Ok(responses)
}
