//! DescribeGroups (15): versions 0 to 6. Classic groups only.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::Request;
use ottla_model::ErrorCode;
use ottla_protocol::api::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let mut response = DescribeGroupsResponse::default();
    let mut seen = HashSet::new();
    for group_id in request.groups.into_iter().filter(|id| seen.insert(id.clone())) {
        let request = Request::DescribeGroups(vec![group_id.clone()]);
        let outcome =
            groups::request_if_allowed(broker, context, Operation::Describe, &group_id, request).await;
        let described = expect_response!(outcome, DescribeGroups, error => {
            vec![DescribedGroup { group_id, error_code: error.code(), ..Default::default() }]
        });
        response.groups.extend(described);
    }
    // Kafka lists the denied groups first.
    response.groups.sort_by_key(|group| group.error_code != ErrorCode::GroupAuthorizationFailed.code());
    if request.include_authorized_operations {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations =
                Access::new(broker, context).operations(ResourceType::Group, &group.group_id);
        }
    }
    response
}
