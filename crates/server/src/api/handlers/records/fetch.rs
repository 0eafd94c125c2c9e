//! Fetch (1): versions 4 to 18. Version 7 added sessions, and version 13 added topic ids.
//!
//! Consumers and followers share the loop in [`passes`]. They differ in what they may read, and in that a follower's
//! fetch reports its progress.

mod consumer;
mod follower;
mod passes;
mod responses;

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_commit_log::ReadLimit;
use ottla_model::ErrorCode;
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::response::Reply;
use crate::broker::Broker;
use crate::broker::fetch_session::follower_of;

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FetchRequest,
) -> Reply<FetchResponse> {
    let isolation = match request.isolation_level {
        READ_UNCOMMITTED => ReadLimit::HighWatermark,
        READ_COMMITTED => ReadLimit::LastStableOffset,
        _ => return responses::failed_request(request, context.api_version, ErrorCode::UnknownServerError),
    };
    let Some(id) = follower_of(&request) else {
        return consumer::fetch(broker, context, request, isolation).await.unwrap_or_else(responses::failed);
    };
    if !Access::new(broker, context).allows_cluster(Operation::ClusterAction) {
        return responses::denied_to_follower(request);
    }
    let reply = follower::fetch(broker, context, request, id).await.unwrap_or_else(responses::failed);
    Reply { is_for_replica: true, ..reply }
}
