//! DescribeProducers (61): version 0. Lists the active producers of partitions.

use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_controller::invalid_topic_name;
use ottla_model::{ErrorCode, LeaderEpoch, Uuid};
use ottla_protocol::api::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};

use crate::api::access::{Access, denial_message};
use crate::api::context::RequestContext;
use crate::api::handlers::shared::repeats::SeenPartitions;
use crate::broker::Broker;
use crate::broker::partition::{LogWait, Served, TopicRef};

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut seen = SeenPartitions::default();
    let mut wait = LogWait::new(&broker.partitions);
    for mut topic in request.topics {
        if !seen.retain_new(Uuid::ZERO, &topic.name, &mut topic.partition_indexes) {
            continue;
        }
        let checked = match invalid_topic_name(&topic.name) {
            Some(_) => Err(ErrorCode::InvalidTopicException),
            None => Access::new(broker, context).check(Operation::Read, ResourceType::Topic, &topic.name),
        };
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let described = match checked {
                Ok(()) => {
                    wait.ready(TopicRef::Name(&topic.name), index).await;
                    describe(broker, &topic.name, index).await
                }
                Err(error) => Err(error),
            };
            partitions.push(PartitionResponse {
                partition_index: index,
                error_code: described.as_ref().err().copied().unwrap_or(ErrorCode::None).code(),
                active_producers: described.unwrap_or_default(),
                error_message: checked.err().and_then(denial_message),
            });
        }
        topics.push(TopicResponse { name: topic.name, partitions });
    }
    DescribeProducersResponse { topics, ..Default::default() }
}

async fn describe(broker: &Broker, topic: &str, index: i32) -> Result<Vec<ProducerState>, ErrorCode> {
    let handle = broker.partitions.by_name(topic, index)?;
    handle.check_epoch(LeaderEpoch::NONE, Served::ByAnyReplica)?;
    let state = |producer: &ottla_commit_log::ProducerState| ProducerState {
        producer_id: producer.producer_id.0,
        producer_epoch: i32::from(producer.epoch.0),
        last_sequence: producer.last_sequence(),
        last_timestamp: producer.last_timestamp.0,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.current_txn_first_offset.map_or(-1, |offset| offset.0),
    };
    let mut producers: Vec<_> =
        handle.run(move |partition| Ok(partition.log.active_producers().map(state).collect())).await?;
    producers.sort_unstable_by_key(|producer| producer.producer_id);
    Ok(producers)
}
