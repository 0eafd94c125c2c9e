//! OffsetDelete (47): version 0.

use std::collections::HashMap;
use std::sync::Arc;

use ottla_coordinator::group::Request;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use super::groups::{self, expect_response};
use crate::api::context::RequestContext;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let unknown = reject_unknown_topics(broker, &mut request);
    let group_id = request.group_id.clone();
    let request = Request::OffsetDelete(request);
    let outcome = groups::request(broker, context, &group_id, request).await;
    let mut response = expect_response!(outcome, OffsetDelete, error => {
        OffsetDeleteResponse { error_code: error.code(), ..Default::default() }
    });
    if response.error_code == 0 {
        let mut positions: HashMap<Str, usize> = response
            .topics
            .iter()
            .enumerate()
            .map(|(position, topic)| (topic.name.clone(), position))
            .collect();
        for topic in unknown {
            let position = *positions.entry(topic.name.clone()).or_insert(response.topics.len());
            match response.topics.get_mut(position) {
                Some(known) => known.partitions.extend(topic.partitions),
                None => response.topics.push(topic),
            }
        }
    }
    response
}

/// Removes unknown topics and partitions from the request, and returns their error results.
fn reject_unknown_topics(
    broker: &Broker,
    request: &mut OffsetDeleteRequest,
) -> Vec<OffsetDeleteResponseTopic> {
    let image = broker.image();
    let mut unknown = Vec::new();
    for topic in &mut request.topics {
        let known = image.topics.by_name(&topic.name);
        let mut partitions = Vec::new();
        topic.partitions.retain(|partition| {
            let exists = known.is_some_and(|topic| topic.partitions.contains_key(&partition.partition_index));
            if !exists {
                partitions.push(OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: ErrorCode::UnknownTopicOrPartition.code(),
                });
            }
            exists
        });
        if !partitions.is_empty() {
            unknown.push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions });
        }
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    unknown
}
