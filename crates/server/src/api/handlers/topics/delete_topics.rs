//! DeleteTopics (20): versions 1 to 6. By name, or from version 6 by id.

use ottla_auth::acl::Operation;
use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};

use crate::api::access::{Access, denial_message};
use crate::api::context::RequestContext;
use crate::api::handlers::shared::controller::within;
use crate::api::handlers::shared::repeats;
use crate::api::{audit, mutation_quota};
use crate::roles::Node;

/// The first version whose clients know TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_VERSION: i16 = 3;

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let by_name = request
        .topic_names
        .iter()
        .map(|name| DeleteTopicState { name: Some(name.clone()), ..Default::default() });
    let requested: Vec<DeleteTopicState> = by_name.chain(request.topics.iter().cloned()).collect();
    let denied = remove_unauthorized(node, Access::new(node.broker(), context), &requested, &mut request);
    let timeout_ms = request.timeout_ms;
    let decide = |budget| node.controller().delete_topics_within(request, budget);
    let decided = within(timeout_ms, mutation_quota::charge(node.broker(), context, decide)).await;
    let decided = decided.map(|(mut response, throttle_time_ms)| {
        for topic in response.responses.iter().filter(|topic| topic.error_code == 0) {
            let name = topic.name.as_deref().unwrap_or_default();
            audit::changed(context, format_args!("deleted topic {name} with id {}", topic.topic_id));
        }
        response.throttle_time_ms = throttle_time_ms;
        if context.api_version < DELETION_DISABLED_VERSION {
            let disabled = response
                .responses
                .iter_mut()
                .filter(|it| it.error_code == ErrorCode::TopicDeletionDisabled.code());
            disabled.for_each(|topic| topic.error_code = ErrorCode::InvalidRequest.code());
        }
        response.responses.extend(denied);
        response
    });
    decided.unwrap_or_else(|(error_code, error_message)| {
        let failed = |topic: DeleteTopicState| DeletableTopicResult {
            name: topic.name,
            topic_id: topic.topic_id,
            error_code,
            error_message: error_message.clone(),
        };
        DeleteTopicsResponse { responses: requested.into_iter().map(failed).collect(), ..Default::default() }
    })
}

/// Removes the topics that the sender may not delete, and returns their results. The entries that the controller
/// rejects in any case remain: duplicates, those without exactly one of name and id, and all if deletion is disabled.
fn remove_unauthorized(
    node: &Node,
    access: Access<'_>,
    requested: &[DeleteTopicState],
    request: &mut DeleteTopicsRequest,
) -> Vec<DeletableTopicResult> {
    let is_enabled = node.broker().context.config.topic_defaults.delete_enabled;
    if !is_enabled || access.quiet().allows_cluster(Operation::Delete) {
        return Vec::new();
    }
    let keys: Vec<_> = requested.iter().map(|topic| (topic.name.clone(), topic.topic_id)).collect();
    let (twice, image) = (repeats::named_twice(&keys), node.image());
    let mut denied = Vec::new();
    let mut may_remain = |name: Option<&Str>, id: Uuid| {
        let denial = match name {
            _ if twice.contains(&(name.cloned(), id)) => None,
            Some(name) if id.is_zero() => check_name(access, &image, name),
            None if !id.is_zero() => check_id(access, &image, id),
            _ => None,
        };
        denial.map(|denial| denied.push(denial)).is_none()
    };
    request.topic_names.retain(|name| may_remain(Some(name), Uuid::ZERO));
    request.topics.retain(|topic| may_remain(topic.name.as_ref(), topic.topic_id));
    denied
}

/// Returns the result for a topic that may not be deleted. Only a sender with DESCRIBE learns whether it exists.
fn check_name(access: Access<'_>, image: &MetadataImage, name: &Str) -> Option<DeletableTopicResult> {
    let is_describable = access.allows_topic(Operation::Describe, name);
    let error = match (is_describable, access.allows_topic(Operation::Delete, name)) {
        (true, true) => return None,
        (true, false) if image.topics.by_name(name).is_none() => ErrorCode::UnknownTopicOrPartition,
        _ => ErrorCode::TopicAuthorizationFailed,
    };
    Some(result(Some(name.clone()), Uuid::ZERO, error))
}

/// Returns the result for a topic id that may not be deleted. Only a sender with DESCRIBE learns its name.
fn check_id(access: Access<'_>, image: &MetadataImage, id: Uuid) -> Option<DeletableTopicResult> {
    let Some(topic) = image.topics.by_id(id) else {
        return Some(result(None, id, ErrorCode::UnknownTopicId));
    };
    if access.allows_topic(Operation::Delete, &topic.name) {
        return None;
    }
    let name = access.allows_topic(Operation::Describe, &topic.name).then(|| Str::from(&*topic.name));
    Some(result(name, id, ErrorCode::TopicAuthorizationFailed))
}

fn result(name: Option<Str>, topic_id: Uuid, error: ErrorCode) -> DeletableTopicResult {
    let error_message = match error {
        ErrorCode::UnknownTopicOrPartition => Some("This server does not host this topic-partition.".into()),
        ErrorCode::UnknownTopicId => Some("This server does not host this topic ID.".into()),
        error => denial_message(error),
    };
    DeletableTopicResult { name, topic_id, error_code: error.code(), error_message }
}
