//! SyncGroup (14): versions 0 to 5.

use std::sync::Arc;

use ottla_coordinator::group::Request;
use ottla_model::ErrorCode;
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::groups::{self, expect_response};
use crate::api::context::RequestContext;
use crate::broker::Broker;

/// From this version on protocol type and name have to be there.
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
    let asked = Request::SyncGroup(request);
    expect_response!(groups::request(broker, context, &group_id, asked).await, SyncGroup, error => {
        // Where the coordinator loads, what the members had agreed on is lost: they join again. Java's client gives up
        // if it is told of the loading.
        let is_lost = error == ErrorCode::CoordinatorLoadInProgress;
        failed(if is_lost { ErrorCode::RebalanceInProgress } else { error })
    })
}
