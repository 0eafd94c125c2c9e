//! Heartbeat (12): versions 0 to 4.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::group::Request;
use ottla_model::ErrorCode;
use ottla_protocol::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let group_id = request.group_id.clone();
    let request = Request::Heartbeat(request);
    let outcome = groups::request_if_allowed(broker, context, Operation::Read, &group_id, request).await;
    expect_response!(outcome, Heartbeat, error => {
        // No session expires while the coordinator is loading, so the member can continue.
        let error = if error == ErrorCode::CoordinatorLoadInProgress { ErrorCode::None } else { error };
        HeartbeatResponse { error_code: error.code(), ..Default::default() }
    })
}
