//! ListGroups (16): versions 0 to 5. The groups that this broker coordinates.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::group::{Request, Response};
use ottla_protocol::api::list_groups::{ListGroupsRequest, ListGroupsResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let new_request = || Request::ListGroups(request.clone());
    match broker.groups.request_all(&groups::client_context(context), new_request).await {
        Err(error) => ListGroupsResponse { error_code: error.code(), ..Default::default() },
        Ok(responses) => {
            let mut response = ListGroupsResponse::default();
            for listed in responses {
                if let Response::ListGroups(groups) = listed {
                    response.groups.extend(groups);
                }
            }
            let access = Access::new(broker, context).quiet();
            if !access.allows_cluster(Operation::Describe) {
                response.groups.retain(|group| access.allows_group(Operation::Describe, &group.group_id));
            }
            response
        }
    }
}
