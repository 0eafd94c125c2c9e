//! CreateTopics (19): versions 2 to 7.

use std::sync::Arc;

use bytes::Bytes;
use ottla_auth::acl::Operation;
use ottla_commit_log::METADATA_TOPIC;
use ottla_metadata::configs::delivery::Timing;
use ottla_model::ErrorCode;
use ottla_protocol::api::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::{ApiKey, Message, Str};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::controller::within;
use crate::api::handlers::shared::{broker_support, config_access, repeats};
use crate::api::{forwarding, mutation_quota};
use crate::broker::Broker;
use crate::controller::ControllerError;
use crate::roles::Node;

/// The version of the requests that a broker builds for a client.
const FORWARDED_VERSION: i16 = 7;

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let access = Access::new(node.broker(), context);
    let mut denied = remove_unauthorized(access, &names, &mut request);
    denied.extend(remove_unauthorized_mirror_topics(access, &mut request));
    denied.extend(remove_unsupported_delays(node, access, &mut request).await);
    let timeout_ms = request.timeout_ms;
    let decide = |budget| node.controller().create_topics_within(request, budget);
    let decided = within(timeout_ms, mutation_quota::charge(node.broker(), context, decide)).await;
    let decided = decided.map(|(mut response, throttle_time_ms)| {
        response.throttle_time_ms = throttle_time_ms;
        response.topics.iter_mut().for_each(|topic| hide_configs(access, topic));
        response.topics.extend(denied);
        response
    });
    decided.unwrap_or_else(|(error_code, error_message)| {
        let failed = |name| CreatableTopicResult {
            name,
            error_code,
            error_message: error_message.clone(),
            ..Default::default()
        };
        CreateTopicsResponse { topics: names.into_iter().map(failed).collect(), ..Default::default() }
    })
}

/// Handles a request that a broker is about to forward, if it must reject a delay or a schedule in it. A node that is
/// only a controller may be unable to reach the brokers for that check.
pub async fn before_forwarding(
    node: &Node,
    context: &RequestContext,
    body: Bytes,
) -> Option<CreateTopicsResponse> {
    let mut request = CreateTopicsRequest::decode_all(body, context.api_version).ok()?;
    let rejected = remove_unsupported_delays(node, Access::new(node.broker(), context), &mut request).await;
    if rejected.is_empty() {
        return None;
    }
    let mut response = match forwarding::send(node.broker(), context, &request, context.api_version).await {
        Ok(Some(response)) => response,
        // This node has become the controller, or the handler reports that there is none.
        Ok(None) | Err(_) => handle(node, context, request).await,
    };
    response.topics.extend(rejected);
    Some(response)
}

/// Creates topics that another request of a client needs. The caller has checked that the client may create them. They
/// count against its controller mutation quota, and a remote controller checks its rights again.
pub async fn create_for_client(
    broker: Arc<Broker>,
    context: RequestContext,
    request: CreateTopicsRequest,
) -> Result<CreateTopicsResponse, ControllerError> {
    let context =
        RequestContext { api_key: ApiKey::CreateTopics.into(), api_version: FORWARDED_VERSION, ..context };
    if let Some(response) = forwarding::send(&broker, &context, &request, FORWARDED_VERSION).await? {
        return Ok(response);
    }
    let decide = |budget| broker.context.controller.local().create_topics_within(request, budget);
    Ok(mutation_quota::charge(&broker, &context, decide).await?.0)
}

/// Removes the topics that the sender may not create, and returns their results. The controller rejects duplicates and
/// the metadata topic.
fn remove_unauthorized(
    access: Access<'_>,
    names: &[Str],
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    if access.quiet().allows_cluster(Operation::Create) {
        return Vec::new();
    }
    let twice = repeats::named_twice(names);
    let is_denied = |name: &Str| {
        !twice.contains(name) && **name != *METADATA_TOPIC && !access.allows_topic(Operation::Create, name)
    };
    let denied =
        request.topics.extract_if(.., |topic| is_denied(&topic.name)).map(|topic| CreatableTopicResult {
            name: topic.name,
            error_code: ErrorCode::TopicAuthorizationFailed.code(),
            error_message: Some(Str::from_static("Authorization failed.")),
            ..Default::default()
        });
    denied.collect()
}

/// Removes the topics with configs of mirroring unless the sender may alter the cluster, and returns their results.
fn remove_unauthorized_mirror_topics(
    access: Access<'_>,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let denied = request.topics.extract_if(.., |topic| {
        config_access::check_mirror_configs(access, topic.configs.iter().map(|config| &*config.name)).is_err()
    });
    let result = |topic: CreatableTopic| CreatableTopicResult {
        name: topic.name,
        error_code: ErrorCode::ClusterAuthorizationFailed.code(),
        error_message: Some(Str::from_static("Setting mirror.* configs needs ALTER on the cluster.")),
        ..Default::default()
    };
    denied.map(result).collect()
}

/// Removes the topics with a delay or a schedule unless all brokers support that, and returns their results.
async fn remove_unsupported_delays(
    node: &Node,
    access: Access<'_>,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let access = access.quiet();
    let is_delayed = |topic: &CreatableTopic| {
        topic
            .configs
            .iter()
            .any(|it| Timing::set_by(&it.name, it.value.as_deref().unwrap_or_default()).is_some())
            && (access.allows_cluster(Operation::Create)
                || access.allows_topic(Operation::Create, &topic.name))
    };
    if !request.topics.iter().any(is_delayed) {
        return Vec::new();
    }
    let Some(message) = broker_support::objection_to_delays(node).await.map(Str::from) else {
        return Vec::new();
    };
    let result = |topic: CreatableTopic| CreatableTopicResult {
        name: topic.name,
        error_code: ErrorCode::InvalidConfig.code(),
        error_message: Some(message.clone()),
        ..Default::default()
    };
    request.topics.extract_if(.., |topic| is_delayed(topic)).map(result).collect()
}

/// Removes the configs and the size of a created topic from its result, unless the sender may describe its configs.
fn hide_configs(access: Access<'_>, topic: &mut CreatableTopicResult) {
    if topic.error_code == 0 && !access.quiet().allows_topic(Operation::DescribeConfigs, &topic.name) {
        topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        (topic.num_partitions, topic.replication_factor, topic.configs) = (-1, -1, Some(Vec::new()));
    }
}
