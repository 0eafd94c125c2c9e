//! CreatePartitions (37): versions 0 to 3.
//!
//! Only its mirror may extend a mirror topic. The handler of Mirrors sends that request, with [`MIRROR_CLIENT_ID`].

use ottla_auth::acl::Operation;
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::mirrors::TopicMirror;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::controller::within;
use crate::api::handlers::shared::repeats;
use crate::api::mutation_quota;
use crate::roles::Node;

/// The client id of a request that extends mirror topics. It needs ALTER on the cluster instead of on the topics.
pub const MIRROR_CLIENT_ID: &str = "__mirror";

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let access = Access::new(node.broker(), context);
    let is_from_mirror =
        context.client_id.as_deref() == Some(MIRROR_CLIENT_ID) && access.allows_cluster(Operation::Alter);
    let mut denied =
        if is_from_mirror { Vec::new() } else { remove_unauthorized(access, &names, &mut request) };
    denied.extend(remove_by_mirror(&node.image(), is_from_mirror, &mut request));
    let timeout_ms = request.timeout_ms;
    let decide = |budget| node.controller().create_partitions_within(request, budget);
    let decided = within(timeout_ms, mutation_quota::charge(node.broker(), context, decide)).await;
    let decided = decided.map(|(mut response, throttle_time_ms)| {
        response.throttle_time_ms = throttle_time_ms;
        response.results.splice(..0, denied);
        response
    });
    decided.unwrap_or_else(|(error_code, error_message)| {
        let failed =
            |name| CreatePartitionsTopicResult { name, error_code, error_message: error_message.clone() };
        CreatePartitionsResponse { results: names.into_iter().map(failed).collect(), ..Default::default() }
    })
}

/// Removes the mirror topics from a client's request, or the other topics from a mirror's, and returns their results.
fn remove_by_mirror(
    image: &MetadataImage,
    is_from_mirror: bool,
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    let mut rejected = Vec::new();
    request.topics.retain(|CreatePartitionsTopic { name, .. }| {
        let message = match TopicMirror::unless_stopped(&image.configs.topic(name)) {
            Some(mirror) if !is_from_mirror => {
                format!("Topic {name} belongs to mirror {}. Add the partitions in its source.", mirror.name)
            }
            None if is_from_mirror => format!("Topic {name} is not being mirrored."),
            _ => return true,
        };
        let (error_code, error_message) = (ErrorCode::PolicyViolation.code(), Some(message.into()));
        rejected.push(CreatePartitionsTopicResult { name: name.clone(), error_code, error_message });
        false
    });
    rejected
}

/// Removes the topics that the sender may not alter, and returns their results. The controller rejects duplicates.
fn remove_unauthorized(
    access: Access<'_>,
    names: &[Str],
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    let twice = repeats::named_twice(names);
    let denied = request.topics.extract_if(.., |topic| {
        !twice.contains(&topic.name) && !access.allows_topic(Operation::Alter, &topic.name)
    });
    let error_code = ErrorCode::TopicAuthorizationFailed.code();
    denied
        .map(|topic| CreatePartitionsTopicResult { name: topic.name, error_code, error_message: None })
        .collect()
}
