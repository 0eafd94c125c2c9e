//! StreamsGroupHeartbeat (88): versions 0 and 1 (KIP-1071). Needs READ on the group and DESCRIBE on the topics of the
//! topology. Missing internal topics are created in the background if the sender may create all of them.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_controller::invalid_topic_name;
use ottla_coordinator::group::{GroupError, Request, StreamsHeartbeatOutcome, validate_streams_heartbeat};
use ottla_metadata::features::STREAMS_VERSION;
use ottla_model::ErrorCode;
use ottla_model::lists::abridged;
use ottla_protocol::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Topology,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::api::handlers::topics::create_topics::create_for_client;
use crate::api::mistakes::{self, Object};
use crate::broker::Broker;
use crate::broker::context::internal_topics;

/// The number of heartbeat intervals for which a failed creation is reported and not repeated.
const BACKOFF_HEARTBEATS: i64 = 2;
/// The number of failed creations that a status names.
const NAMED_ERRORS_MAX: usize = 3;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    if let Err(error) = check(broker, context, &request) {
        mistakes::report(
            broker,
            context,
            error.code,
            Object::Group(&request.group_id),
            error.message_or_default(),
        );
        return StreamsHeartbeatOutcome::from(error).response;
    }
    let group_id = request.group_id.clone();
    let outcome =
        groups::request(broker, context, &group_id, Request::StreamsGroupHeartbeat(Box::new(request))).await;
    let mut outcome =
        expect_response!(outcome, StreamsGroupHeartbeat, error => GroupError::from(error).into());
    if !outcome.missing_topics.is_empty()
        && let Err(reason) = create_missing_topics(broker, context, &outcome)
    {
        outcome.explain_missing_topics(&reason);
    }
    let response = outcome.response;
    mistakes::report_response(
        broker,
        context,
        Object::Group(&group_id),
        response.error_code,
        response.error_message.as_deref(),
    );
    response
}

/// Runs the checks that precede the coordinator lookup, in Kafka's order.
fn check(
    broker: &Broker,
    context: &RequestContext,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), GroupError> {
    if !groups::is_enabled(broker, "streams", STREAMS_VERSION) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    let access = Access::new(broker, context);
    access.check(Operation::Read, ResourceType::Group, &request.group_id)?;
    if let Some(topology) = &request.topology {
        check_topics(access, topology)?;
    }
    validate_streams_heartbeat(request)
}

/// Errors: `STREAMS_INVALID_TOPOLOGY`, `TOPIC_AUTHORIZATION_FAILED`.
fn check_topics(access: Access<'_>, topology: &Topology) -> Result<(), GroupError> {
    let topics = topology.subtopologies.iter().flat_map(|it| {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
        it.source_topics.iter().chain(&it.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
    });
    let mut seen = HashSet::new();
    let topics: Vec<&str> = topics.map(|topic| topic.as_str()).filter(|topic| seen.insert(*topic)).collect();
    let listed = |is_wrong: fn(&str) -> bool| {
        let wrong: Vec<&str> = topics.iter().copied().filter(|topic| is_wrong(topic)).collect();
        (!wrong.is_empty()).then(|| wrong.join(","))
    };
    let message = if let Some(names) = listed(internal_topics::is_internal) {
        format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited.")
    } else if let Some(names) = listed(|topic| invalid_topic_name(topic).is_some()) {
        format!("Topic names {names} are not valid topic names.")
    } else {
        return Ok(topics
            .iter()
            .try_for_each(|topic| access.check(Operation::Describe, ResourceType::Topic, topic))?);
    };
    Err(GroupError::new(ErrorCode::StreamsInvalidTopology, message))
}

/// Starts to create the missing topics. Fails with a sentence for the member if it lacks the right, or if a recent
/// attempt has failed.
fn create_missing_topics(
    broker: &Arc<Broker>,
    context: &RequestContext,
    outcome: &StreamsHeartbeatOutcome,
) -> Result<(), String> {
    let (access, topics) = (Access::new(broker, context), &outcome.missing_topics);
    let names = || topics.iter().map(|topic| topic.name.as_str());
    if !access.quiet().allows_cluster(Operation::Create) {
        let denied: Vec<&str> =
            names().filter(|name| !access.allows_topic(Operation::Create, name)).collect();
        if !denied.is_empty() {
            return Err(format!("Unauthorized to CREATE on topics {}.", denied.join(", ")));
        }
    }
    let backoff_ms = BACKOFF_HEARTBEATS * i64::from(outcome.response.heartbeat_interval_ms);
    let send = |request| create_for_client(Arc::clone(broker), context.clone(), request);
    let errors = broker.auto_topics.create_with_backoff(topics, context.requester(), backoff_ms, send);
    if errors.is_empty() {
        return Ok(());
    }
    let errors = errors.iter().map(|(name, error)| format!("{name} ({error})"));
    Err(format!("Creation failed: {}.", abridged(errors, NAMED_ERRORS_MAX)))
}
