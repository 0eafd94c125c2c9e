//! DescribeProducers (61): version 0. Lists the active producers of partitions.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_model::{ErrorCode, LeaderEpoch};
use ottla_protocol::api::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};

use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::partition::Served;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut seen = HashSet::new();
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        let is_new = |index: &i32| seen.insert((topic.name.clone(), *index));
        for index in topic.partition_indexes.into_iter().filter(is_new) {
            let described = describe(broker, &topic.name, index).await;
            partitions.push(PartitionResponse {
                partition_index: index,
                error_code: described.as_ref().err().copied().unwrap_or(ErrorCode::None).code(),
                active_producers: described.unwrap_or_default(),
                ..Default::default()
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
    handle.run(move |partition| Ok(partition.log.active_producers().map(state).collect())).await
}
