//! ConsumerGroupHeartbeat (68): versions 0 and 1. Version 1 added regular expressions and member ids that the client
//! generates (KIP-848).

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{GroupError, HeartbeatOutcome, Request, ResolvedRegexes};
use ottla_metadata::features::GROUP_VERSION;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_runtime::{clock, random};
use tracing::{debug, warn};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::api::listener::ListenerContext;
use crate::api::mistakes::{self, Object};

/// The most time for matching a group's regular expressions against the topics of the cluster.
const RESOLVE_MS_MAX: i64 = 3_000;

pub async fn handle(
    listener: &ListenerContext,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let group_id = request.group_id.clone();
    let response = respond(listener, context, &group_id, request).await;
    mistakes::report_response(
        listener.node.broker(),
        context,
        Object::Group(&group_id),
        response.error_code,
        response.error_message.as_deref(),
    );
    response
}

async fn respond(
    listener: &ListenerContext,
    context: &RequestContext,
    group_id: &Str,
    mut request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if let Err(error) = check(listener, context, &request).await {
        return HeartbeatOutcome::from(error).response;
    }
    if request.member_id.is_empty() && request.member_epoch == 0 {
        request.member_id = random::uuid().to_string().into();
    }
    let request = Request::ConsumerGroupHeartbeat(request);
    let outcome = groups::request(listener.node.broker(), context, group_id, request).await;
    let outcome = expect_response!(outcome, ConsumerGroupHeartbeat, error => GroupError::from(error).into());
    if !outcome.unresolved_regexes.is_empty() {
        resolve(listener, context, group_id.clone(), outcome.unresolved_regexes).await;
    }
    outcome.response
}

/// Runs the checks that precede the coordinator lookup, in Kafka's order.
async fn check(
    listener: &ListenerContext,
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), GroupError> {
    let broker = listener.node.broker();
    if !groups::is_enabled(broker, "consumer", GROUP_VERSION) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    let access = Access::new(broker, context);
    access.check(Operation::Read, ResourceType::Group, &request.group_id)?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        access.check(Operation::Describe, ResourceType::Topic, topic)?;
    }
    let validate = || broker.groups.config().consumer.validate(request, context.api_version);
    if request.subscribed_topic_regex.as_ref().is_none_or(Str::is_empty) {
        return validate();
    }
    // Compiling an expression can take milliseconds.
    listener.capacity().threads.run(async { validate() }).await
}

/// Resolves the group's regular expressions with the rights of this member, and passes the result to the coordinator.
/// If that fails, the coordinator asks again at a later heartbeat.
async fn resolve(listener: &ListenerContext, context: &RequestContext, group_id: Str, regexes: Vec<Str>) {
    let broker = listener.node.broker();
    let resolving = async {
        let (access, deadline) = (Access::new(broker, context).quiet(), clock::steady() + RESOLVE_MS_MAX);
        let may_describe = |topic: &str| access.allows_topic(Operation::Describe, topic);
        ResolvedRegexes::new(regexes, &broker.image(), may_describe, || clock::steady() > deadline)
    };
    let Some(resolved) = listener.capacity().large_threads.run(resolving).await else {
        return warn!(
            group = group_id.as_str(),
            "matching the group's regular expressions against all topics takes more than {RESOLVE_MS_MAX} ms, so \
             its subscriptions are not updated; use fewer or simpler expressions"
        );
    };
    let request = Request::ResolvedRegexes { group_id: group_id.clone(), resolved };
    if let Err(error) = groups::request(broker, context, &group_id, request).await {
        debug!(group = group_id.as_str(), "cannot store resolved regular expressions: {}", error.name());
    }
}
