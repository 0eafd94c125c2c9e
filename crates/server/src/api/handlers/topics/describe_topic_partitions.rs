//! DescribeTopicPartitions (75): version 0. Lists topics and partitions in pages, including eligible leader replicas.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_metadata::{MetadataImage, PartitionRegistration};
use ottla_model::{ErrorCode, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponseCursor,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders;
use crate::broker::Broker;
use crate::broker::context::internal_topics;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = broker.image();
    let (from, first) = match &request.cursor {
        Some(cursor) => (&*cursor.topic_name, cursor.partition_index),
        None => ("", 0),
    };
    let all = request.topics.is_empty();
    let names: BTreeSet<Str> = match all {
        true => image.topics.iter_by_name(from).map(|topic| Str::from(topic.name.as_ref())).collect(),
        false => request.topics.iter().map(|topic| topic.name.clone()).collect(),
    };
    let cursor_is_listed = request.cursor.is_none() || all || names.iter().any(|name| **name == *from);
    if !cursor_is_listed || first < 0 {
        let failed = |name| failed_topic(name, ErrorCode::InvalidRequest);
        return DescribeTopicPartitionsResponse {
            topics: names.into_iter().map(failed).collect(),
            ..Default::default()
        };
    }
    let limit = request
        .response_partition_limit
        .min(broker.context.config.topic_defaults.request_partition_size_limit);
    let mut left = limit.max(1) as usize;
    let mut response = DescribeTopicPartitionsResponse::default();
    let access = Access::new(broker, context);
    let lookup = if all { access.quiet() } else { access };
    let mut names = names.into_iter().filter(|name| **name >= *from).collect::<Vec<_>>();
    let denied: Vec<_> =
        names.extract_if(.., |name| !lookup.allows_topic(Operation::Describe, name)).collect();
    for name in names {
        if left == 0 {
            response.next_cursor =
                Some(DescribeTopicPartitionsResponseCursor { topic_name: name, partition_index: 0 });
            break;
        }
        let Some(topic) = image.topics.by_name(&name) else {
            let error = match ottla_controller::invalid_topic_name(&name) {
                Some(_) => ErrorCode::InvalidTopicException,
                None => ErrorCode::UnknownTopicOrPartition,
            };
            response.topics.push(failed_topic(name, error));
            continue;
        };
        let first = if *name == *from { first } else { 0 };
        let mut partitions = Vec::new();
        for (index, partition) in topic.partitions.range(first..) {
            if left == 0 {
                let partition_index = *index;
                response.next_cursor =
                    Some(DescribeTopicPartitionsResponseCursor { topic_name: name.clone(), partition_index });
                break;
            }
            partitions.push(describe(&image, &context.listener, *index, partition));
            left -= 1;
        }
        response.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::None.code(),
            name: Some(name),
            topic_id: topic.id,
            is_internal: internal_topics::is_internal(&topic.name),
            partitions,
            ..Default::default()
        });
        if response.next_cursor.is_some() {
            break;
        }
    }
    for topic in &mut response.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        topic.topic_authorized_operations = access.operations(ResourceType::Topic, name);
    }
    let denied = denied.into_iter().filter(|_| !all).map(|name| DescribeTopicPartitionsResponseTopic {
        is_internal: false,
        ..failed_topic(name, ErrorCode::TopicAuthorizationFailed)
    });
    response.topics.extend(denied);
    response
}

fn failed_topic(name: Str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        is_internal: internal_topics::is_internal(&name),
        name: Some(name),
        topic_id: Uuid::ZERO,
        ..Default::default()
    }
}

fn describe(
    image: &MetadataImage,
    listener: &str,
    index: i32,
    partition: &PartitionRegistration,
) -> DescribeTopicPartitionsResponsePartition {
    let leader = leaders::leader(image, partition, listener).unwrap_or(NodeId::NONE);
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<i32>>();
    DescribeTopicPartitionsResponsePartition {
        error_code: 0,
        partition_index: index,
        leader_id: leader.0,
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: ids(&partition.replicas),
        isr_nodes: ids(&partition.isr),
        eligible_leader_replicas: Some(ids(&partition.elr)),
        last_known_elr: Some(ids(&partition.last_known_elr)),
        offline_replicas: leaders::offline_replicas(image, partition, listener),
    }
}
