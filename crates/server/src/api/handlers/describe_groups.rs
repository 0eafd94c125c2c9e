//! DescribeGroups (15): versions 0 to 6. Classic groups only.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_coordinator::group::Request;
use ottla_protocol::api::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup};

use super::authorized_operations;
use super::groups::{self, expect_response};
use crate::api::context::RequestContext;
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
        let outcome = groups::request(broker, context, &group_id, request).await;
        let described = expect_response!(outcome, DescribeGroups, error => {
            vec![DescribedGroup { group_id, error_code: error.code(), ..Default::default() }]
        });
        response.groups.extend(described);
    }
    if request.include_authorized_operations {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations = authorized_operations::GROUP;
        }
    }
    response
}
