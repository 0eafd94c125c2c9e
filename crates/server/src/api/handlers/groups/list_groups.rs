//! ListGroups (16): versions 0 to 5. The groups that this broker coordinates, without the receipts of mirrors.

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::group::{Request, Response};
use ottla_metadata::configs::mirrors::RECEIPTS_PREFIX;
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
    match broker
        .groups
        .request_all(broker.context.node_id, &groups::client_context(context), new_request)
        .await
    {
        Err(error) => ListGroupsResponse { error_code: error.code(), ..Default::default() },
        Ok(responses) => {
            let mut response = ListGroupsResponse::default();
            for listed in responses {
                if let Response::ListGroups(groups) = listed {
                    response.groups.extend(groups);
                }
            }
            // A group with members is listed whatever its name.
            response
                .groups
                .retain(|it| !it.group_id.starts_with(RECEIPTS_PREFIX) || !it.protocol_type.is_empty());
            let access = Access::new(broker, context).quiet();
            if !access.allows_cluster(Operation::Describe) {
                response.groups.retain(|group| access.allows_group(Operation::Describe, &group.group_id));
            }
            response
        }
    }
}
