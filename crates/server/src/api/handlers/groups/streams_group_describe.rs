//! StreamsGroupDescribe (89): versions 0 and 1 (KIP-1071). Needs DESCRIBE on the group and on its topics.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::Request;
use ottla_metadata::features::STREAMS_VERSION;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

const TOPIC_DENIED: &str = "The described group uses topics that the client is not authorized to describe.";
/// The status of a requested topology description. Only a plug-in of Apache Kafka stores them.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    for group_id in &request.group_ids {
        if !seen.insert(group_id) {
            continue;
        }
        groups.push(describe(broker, context, &request, group_id).await.unwrap_or_else(|error| {
            DescribedGroup {
                group_id: group_id.clone(),
                error_code: error.code(),
                error_message: (error == ErrorCode::TopicAuthorizationFailed).then(|| TOPIC_DENIED.into()),
                ..Default::default()
            }
        }));
    }
    // Kafka lists the denied groups first.
    groups.sort_by_key(|group| group.error_code != ErrorCode::GroupAuthorizationFailed.code());
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &StreamsGroupDescribeRequest,
    group_id: &Str,
) -> Result<DescribedGroup, ErrorCode> {
    if !groups::is_enabled(broker, "streams", STREAMS_VERSION) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let access = Access::new(broker, context);
    access.check(Operation::Describe, ResourceType::Group, group_id)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let outcome =
        groups::request(broker, context, group_id, Request::StreamsGroupDescribe(vec![group_id.clone()]))
            .await;
    let mut group = expect_response!(outcome, StreamsGroupDescribe, error => return Err(error)).remove(0);
    if group.error_code != 0 {
        return Ok(group);
    }
    for it in group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()) {
        let internal =
            it.repartition_source_topics.iter().chain(&it.state_changelog_topics).map(|topic| &topic.name);
        for topic in it.source_topics.iter().chain(&it.repartition_sink_topics).chain(internal) {
            access.check(Operation::Describe, ResourceType::Topic, topic)?;
        }
    }
    if request.include_authorized_operations {
        group.authorized_operations = access.operations(ResourceType::Group, group_id);
    }
    if request.include_topology_description {
        group.topology_description_status = DESCRIPTION_NOT_STORED;
    }
    Ok(group)
}
