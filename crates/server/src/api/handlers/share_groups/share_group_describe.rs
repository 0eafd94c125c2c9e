//! ShareGroupDescribe (77): version 1 (KIP-932).

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{GroupError, ShareOperation, ShareReply};
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::share_group_describe::{
    DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    for group_id in request.group_ids.into_iter().filter(|id| seen.insert(id.clone())) {
        groups.push(match describe(broker, context, &group_id).await {
            Ok(group) if request.include_authorized_operations => {
                let authorized_operations =
                    Access::new(broker, context).operations(ResourceType::Group, &group_id);
                DescribedGroup { authorized_operations, ..group }
            }
            Ok(group) => group,
            Err(GroupError { code, message }) => DescribedGroup {
                group_id,
                error_code: code.code(),
                error_message: message,
                ..Default::default()
            },
        });
    }
    // Kafka lists the denied groups first.
    groups.sort_by_key(|group| group.error_code != ErrorCode::GroupAuthorizationFailed.code());
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

/// Describes one group. The sender must also be allowed to describe every topic in its assignments.
async fn describe(
    broker: &Arc<Broker>,
    context: &RequestContext,
    group_id: &Str,
) -> Result<DescribedGroup, GroupError> {
    groups::check_share_group(broker, context, Operation::Describe, group_id)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let operation = ShareOperation::Describe(Arc::clone(&broker.image()));
    let reply = broker.share_groups.request(group_id, operation).await;
    let reply = reply.map_err(|error| GroupError::new(error.code, error.message_or_default()))?;
    let ShareReply::Described(group) = reply else { unreachable!("a description resulted in {reply:?}") };
    let topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    let topics: BTreeSet<&Str> = topics.map(|topic| &topic.topic_name).collect();
    if topics.into_iter().all(|topic| Access::new(broker, context).allows_topic(Operation::Describe, topic)) {
        return Ok(group);
    }
    let message = "The group has described topic(s) that the client is not authorized to describe.";
    Err(GroupError::new(ErrorCode::TopicAuthorizationFailed, message))
}
