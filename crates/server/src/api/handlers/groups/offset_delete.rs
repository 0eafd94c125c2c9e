//! OffsetDelete (47): version 0.

use std::collections::HashMap;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::Request;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let access = Access::new(broker, context);
    if let Err(error) = access.check(Operation::Delete, ResourceType::Group, &request.group_id) {
        return OffsetDeleteResponse { error_code: error.code(), ..Default::default() };
    }
    let rejected = reject_topics(broker, access, &mut request);
    let group_id = request.group_id.clone();
    let request = Request::OffsetDelete(request);
    let outcome = groups::request(broker, context, &group_id, request).await;
    let mut response = expect_response!(outcome, OffsetDelete, error => {
        OffsetDeleteResponse { error_code: error.code(), ..Default::default() }
    });
    if response.error_code == 0 {
        response.topics.iter().for_each(|topic| audit_deletion(context, &group_id, topic));
        let mut positions: HashMap<Str, usize> = response
            .topics
            .iter()
            .enumerate()
            .map(|(position, topic)| (topic.name.clone(), position))
            .collect();
        for topic in rejected {
            let position = *positions.entry(topic.name.clone()).or_insert(response.topics.len());
            match response.topics.get_mut(position) {
                Some(known) => known.partitions.extend(topic.partitions),
                None => response.topics.push(topic),
            }
        }
    }
    response
}

fn audit_deletion(context: &RequestContext, group_id: &str, topic: &OffsetDeleteResponseTopic) {
    let deleted = topic.partitions.iter().filter(|partition| partition.error_code == 0);
    let deleted: Vec<_> = deleted.map(|partition| partition.partition_index.to_string()).collect();
    if !deleted.is_empty() {
        let (name, partitions) = (&topic.name, deleted.join(" "));
        audit::changed(
            context,
            format_args!("deleted offsets in topic {name} of group {group_id}: {partitions}"),
        );
    }
}

/// Removes unauthorized and unknown topics and partitions from the request, and returns their error results.
fn reject_topics(
    broker: &Broker,
    access: Access<'_>,
    request: &mut OffsetDeleteRequest,
) -> Vec<OffsetDeleteResponseTopic> {
    let image = broker.image();
    let mut rejected = Vec::new();
    for topic in &mut request.topics {
        let (known, error) = match access.check(Operation::Read, ResourceType::Topic, &topic.name) {
            Ok(()) => (image.topics.by_name(&topic.name), ErrorCode::UnknownTopicOrPartition),
            Err(error) => (None, error),
        };
        let mut partitions = Vec::new();
        topic.partitions.retain(|partition| {
            let exists = known.is_some_and(|topic| topic.partitions.contains_key(&partition.partition_index));
            if !exists {
                partitions.push(OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.code(),
                });
            }
            exists
        });
        if !partitions.is_empty() {
            rejected.push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions });
        }
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    rejected
}
