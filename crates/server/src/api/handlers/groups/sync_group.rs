//! SyncGroup (14): versions 0 to 5.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::group::Request;
use ottla_model::ErrorCode;
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

/// The first version that requires the protocol type and name.
const PROTOCOL_REQUIRED_VERSION: i16 = 5;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let failed = |error: ErrorCode| SyncGroupResponse { error_code: error.code(), ..Default::default() };
    let has_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if context.api_version >= PROTOCOL_REQUIRED_VERSION && !has_protocol {
        return failed(ErrorCode::InconsistentGroupProtocol);
    }
    let group_id = request.group_id.clone();
    let request = Request::SyncGroup(request);
    let outcome = groups::request_if_allowed(broker, context, Operation::Read, &group_id, request).await;
    expect_response!(outcome, SyncGroup, error => {
        // A loading coordinator has lost the rebalance in progress, so the members must rejoin. The Java client treats
        // COORDINATOR_LOAD_IN_PROGRESS as fatal here.
        let is_lost = error == ErrorCode::CoordinatorLoadInProgress;
        failed(if is_lost { ErrorCode::RebalanceInProgress } else { error })
    })
}
