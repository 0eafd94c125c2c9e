//! ConsumerGroupDescribe (69): versions 0 and 1. Consumer groups only (KIP-848); clients fall back to DescribeGroups
//! after `GROUP_ID_NOT_FOUND` or `UNSUPPORTED_VERSION`.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::Request;
use ottla_metadata::features::GROUP_VERSION;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

const TOPIC_DENIED: &str = "The group has described topic(s) that the client is not authorized to describe.";

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut response = ConsumerGroupDescribeResponse::default();
    let mut seen = HashSet::new();
    for group_id in request.group_ids.into_iter().filter(|id| seen.insert(id.clone())) {
        let described = describe(broker, context, &group_id).await;
        let mut group = described.unwrap_or_else(|error| DescribedGroup {
            group_id,
            error_code: error.code(),
            error_message: (error == ErrorCode::TopicAuthorizationFailed).then(|| TOPIC_DENIED.into()),
            ..Default::default()
        });
        if request.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations =
                Access::new(broker, context).operations(ResourceType::Group, &group.group_id);
        }
        response.groups.push(group);
    }
    // Kafka lists the denied groups first.
    response.groups.sort_by_key(|group| group.error_code != ErrorCode::GroupAuthorizationFailed.code());
    response
}

/// Describes one group. The sender must also be allowed to describe every topic in its assignments.
async fn describe(
    broker: &Arc<Broker>,
    context: &RequestContext,
    group_id: &Str,
) -> Result<DescribedGroup, ErrorCode> {
    if !groups::is_enabled(broker, "consumer", GROUP_VERSION) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let access = Access::new(broker, context);
    access.check(Operation::Describe, ResourceType::Group, group_id)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let request = Request::ConsumerGroupDescribe {
        group_ids: vec![group_id.clone()],
        image: Arc::clone(&broker.image()),
    };
    let outcome = groups::request(broker, context, group_id, request).await;
    let group = expect_response!(outcome, ConsumerGroupDescribe, error => return Err(error)).remove(0);
    if access.is_enabled() {
        let assignments =
            group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
        let topics: BTreeSet<&Str> = assignments
            .flat_map(|assignment| &assignment.topic_partitions)
            .map(|topic| &topic.topic_name)
            .collect();
        for topic in topics {
            access.check(Operation::Describe, ResourceType::Topic, topic)?;
        }
    }
    Ok(group)
}
