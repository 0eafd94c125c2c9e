//! CreatePartitions (37): versions 0 to 3.

use ottla_auth::acl::Operation;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::cluster::decisions::within;
use crate::api::handlers::shared::repeats;
use crate::api::mutation_quota;
use crate::roles::Node;

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let denied = remove_unauthorized(Access::new(node.broker(), context), &names, &mut request);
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
