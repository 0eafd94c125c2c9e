//! JoinGroup (11): versions 0 to 9.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::group::Request;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupResponse};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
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
    let request = Request::JoinGroup { request, member_uuid: random::bytes16() };
    let outcome = groups::request_if_allowed(broker, context, Operation::Read, &group_id, request).await;
    expect_response!(outcome, JoinGroup, error => JoinGroupResponse {
        error_code: error.code(),
        member_id: if error == ErrorCode::GroupAuthorizationFailed { Str::EMPTY } else { member_id },
        protocol_name: (context.api_version < NULLABLE_PROTOCOL_NAME_VERSION).then_some(Str::EMPTY),
        ..Default::default()
    })
}
