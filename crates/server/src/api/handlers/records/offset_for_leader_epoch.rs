//! OffsetForLeaderEpoch (23): versions 2 to 4. Returns the end offset of a leader epoch, so that a client that read
//! past it can find where its position diverges from the log.

use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopicResult,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::leaders;
use crate::broker::Broker;
use crate::broker::partition::{LogWait, TopicRef};

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let access = Access::new(broker, context);
    let is_from_broker = access.quiet().allows_cluster(Operation::ClusterAction);
    let (mut topics, mut denied) = (Vec::with_capacity(request.topics.len()), Vec::new());
    let mut wait = LogWait::new(&broker.partitions);
    for topic in request.topics {
        let authorized = match is_from_broker {
            true => Ok(()),
            false => access.check(Operation::Describe, ResourceType::Topic, &topic.topic),
        };
        if authorized.is_ok() {
            for partition in &topic.partitions {
                wait.ready(TopicRef::Name(&topic.topic), partition.partition).await;
            }
        }
        let partitions = topic.partitions.iter().map(|partition| {
            let found = authorized.and_then(|()| end_offset(broker, &topic.topic, partition));
            let (epoch, end) = found.unwrap_or((LeaderEpoch::NONE, Offset::NONE));
            EpochEndOffset {
                error_code: found.err().unwrap_or(ErrorCode::None).code(),
                partition: partition.partition,
                leader_epoch: epoch.0,
                end_offset: end.0,
            }
        });
        let results = if authorized.is_ok() { &mut topics } else { &mut denied };
        results.push(OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic });
    }
    topics.append(&mut denied);
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

fn end_offset(
    broker: &Broker,
    topic: &str,
    partition: &OffsetForLeaderPartition,
) -> Result<(LeaderEpoch, Offset), ErrorCode> {
    let handle = broker.partitions.by_name(topic, partition.partition)?;
    handle.check_leader_epoch(leaders::current_epoch(partition.current_leader_epoch)?)?;
    let (view, epoch) = (handle.view(), LeaderEpoch(partition.leader_epoch));
    let found = match epoch < LeaderEpoch::NONE {
        // Only -1 means no epoch. A lower one ends where the first epoch of the log starts.
        true => view.epochs().earliest().map(|first| (epoch, first.start_offset)),
        false => view.end_offset_for_epoch(epoch),
    };
    Ok(found.unwrap_or((LeaderEpoch::NONE, Offset::NONE)))
}
