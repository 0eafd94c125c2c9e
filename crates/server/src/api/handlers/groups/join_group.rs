//! JoinGroup (11): versions 0 to 9.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::group::{Request, Response};
use ottla_metadata::broker_key;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupResponse};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::api::mistakes::{self, Object};
use crate::broker::Broker;
use ottla_runtime::random;

/// The first version in which the protocol name may be null.
const NULLABLE_PROTOCOL_NAME_VERSION: i16 = 7;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    // The rebalance may take minutes. Copy the ids so that they do not retain the request buffer.
    let (group_id, member_id) = (request.group_id.detached(), request.member_id.detached());
    let session_timeout_ms = request.session_timeout_ms;
    let request = Request::JoinGroup { request, member_uuid: random::bytes16() };
    let outcome = groups::request_if_allowed(broker, context, Operation::Read, &group_id, request).await;
    if let Ok(Response::JoinMismatch(response, details)) = outcome {
        mistakes::report(
            broker,
            context,
            ErrorCode::InconsistentGroupProtocol,
            Object::Group(&group_id),
            details,
        );
        return response;
    }
    let response = expect_response!(outcome, JoinGroup, error => JoinGroupResponse {
        error_code: error.code(),
        member_id: if error == ErrorCode::GroupAuthorizationFailed { Str::EMPTY } else { member_id },
        protocol_name: (context.api_version < NULLABLE_PROTOCOL_NAME_VERSION).then_some(Str::EMPTY),
        ..Default::default()
    });
    let error = ErrorCode::from_wire(response.error_code);
    if mistakes::is_mistake(error) {
        mistakes::report(
            broker,
            context,
            error,
            Object::Group(&group_id),
            limits(broker, error, session_timeout_ms),
        );
    }
    response
}

/// Describes the broker's limits that a member has exceeded.
fn limits(broker: &Broker, error: ErrorCode, session_timeout_ms: i32) -> String {
    let layers = broker.context.layers();
    match error {
        ErrorCode::InvalidSessionTimeout => format!(
            "the session timeout is {session_timeout_ms} ms, group.min.session.timeout.ms is {}, and \
             group.max.session.timeout.ms is {}",
            layers.get(broker_key!("group.min.session.timeout.ms")),
            layers.get(broker_key!("group.max.session.timeout.ms"))
        ),
        _ => format!(
            "the group has reached its share of memory, or its most members: group.max.size is {}, and \
             group.consumer.max.size is {}",
            layers.get(broker_key!("group.max.size")),
            layers.get(broker_key!("group.consumer.max.size"))
        ),
    }
}
