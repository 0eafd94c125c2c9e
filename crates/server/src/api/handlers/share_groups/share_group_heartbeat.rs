//! ShareGroupHeartbeat (76): version 1 (KIP-932).

use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{GroupError, validate_share_heartbeat};
use ottla_model::ErrorCode;
use ottla_protocol::api::share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups;
use crate::api::mistakes::{self, Object};
use crate::broker::Broker;

/// The longest member id, in UTF-16 code units: the length of a UUID with hyphens.
const MEMBER_ID_LENGTH_MAX: usize = 36;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let group_id = request.group_id.clone();
    let response = match check(broker, context, &request) {
        Ok(()) => broker.share_groups.heartbeat(groups::client_context(context), request).await,
        Err(error) => Err(error),
    };
    response.unwrap_or_else(|error| {
        mistakes::report(broker, context, error.code, Object::Group(&group_id), error.message_or_default());
        ShareGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message,
            ..Default::default()
        }
    })
}

/// Runs the checks that precede the coordinator lookup, in Kafka's order.
fn check(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &ShareGroupHeartbeatRequest,
) -> Result<(), GroupError> {
    groups::check_share_group(broker, context, Operation::Read, &request.group_id)?;
    if !(1..=MEMBER_ID_LENGTH_MAX).contains(&request.member_id.encode_utf16().count()) {
        return Err(ErrorCode::InvalidRequest.into());
    }
    for topic in request.subscribed_topic_names.iter().flatten() {
        Access::new(broker, context).check(Operation::Describe, ResourceType::Topic, topic)?;
    }
    validate_share_heartbeat(request)
}
