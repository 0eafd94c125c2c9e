//! LeaveGroup (13): versions 0 to 5. From version 3, a request can remove several members.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::group::Request;
use ottla_protocol::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberIdentity};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

/// The first version with a list of members, each with its own error code.
const MEMBERS_VERSION: i16 = 3;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    if context.api_version < MEMBERS_VERSION {
        let member_id = std::mem::take(&mut request.member_id);
        request.members = vec![MemberIdentity { member_id, ..Default::default() }];
    }
    let group_id = request.group_id.clone();
    let request = Request::LeaveGroup(request);
    let outcome = groups::request_if_allowed(broker, context, Operation::Read, &group_id, request).await;
    let mut response = expect_response!(outcome, LeaveGroup, error => {
        LeaveGroupResponse { error_code: error.code(), ..Default::default() }
    });
    if context.api_version < MEMBERS_VERSION
        && let Some(member) = response.members.pop()
    {
        response.error_code = member.error_code;
    }
    response
}
