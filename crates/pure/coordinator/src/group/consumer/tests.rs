//! Tests of consumer groups, and the requests that they share.

mod logs;
mod random_walk;
mod scale;
mod scenario;

use bytes::Bytes;
use ottla_model::{ErrorCode, Millis, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatRequestTopicPartitions as OwnedTopic,
    ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::records::embedded::{
    ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition, ConsumerProtocolSubscription,
    ConsumerProtocolSubscriptionTopicPartition,
};

use super::member::{Partition, by_topic, flatten};
use super::{ConsumerGroup, embedded};
use crate::group::fixture::{Fixture, GROUP, compacted, config_with, written_by_kafka};
use crate::group::request::resolved_regexes::ResolvedRegexes;
use crate::group::{Actions, CoordinatorConfig, Event, Request, Response, records};
use crate::machine::{ClientContext, Record, StateMachine, Ticket};

impl Fixture {
    /// Sends a heartbeat whose records are committed at once, and returns its response.
    fn heartbeat(&mut self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        self.send(1, Request::ConsumerGroupHeartbeat(request));
        let Some((_, Response::ConsumerGroupHeartbeat(outcome))) = self.replies.pop() else {
            panic!("expected a ConsumerGroupHeartbeat response")
        };
        outcome.response
    }

    /// Resolves regular expressions as the server does, for a member that may not describe the topic `secret`.
    fn resolve(&mut self, regexes: Vec<Str>) {
        let resolved =
            ResolvedRegexes::new(regexes, &self.image, |topic| topic != "secret", || false).unwrap();
        self.send(1, Request::ResolvedRegexes { group_id: GROUP, resolved });
    }

    /// Returns the committed state of the group, if it is a consumer group.
    fn group(&self) -> Option<&ConsumerGroup> {
        self.coordinator.committed_group(&GROUP).ok()
    }

    fn by_name(&self, partitions: &[Partition]) -> impl Iterator<Item = (Str, Vec<i32>)> {
        let name = |topic_id| Some(Str::from(&*self.image.topics.by_id(topic_id)?.name));
        by_topic(partitions.iter().copied()).filter_map(move |(id, indexes)| Some((name(id)?, indexes)))
    }

    /// Returns the JoinGroup request of a classic consumer.
    fn classic_join(&self, member_id: Str, topics: Vec<Str>, owned: &[Partition]) -> JoinGroupRequest {
        let owned = self.by_name(owned);
        let owned =
            owned.map(|(topic, partitions)| ConsumerProtocolSubscriptionTopicPartition { topic, partitions });
        let subscription =
            ConsumerProtocolSubscription { topics, owned_partitions: owned.collect(), ..Default::default() };
        JoinGroupRequest {
            group_id: GROUP,
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 20_000,
            member_id,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "sticky".into(),
                metadata: records::framed(3, &subscription, 3),
            }],
            ..Default::default()
        }
    }

    fn encode_assignment(&self, partitions: &[Partition], user_data: Option<Bytes>) -> Bytes {
        let topics = self.by_name(partitions);
        let topics =
            topics.map(|(topic, partitions)| ConsumerProtocolAssignmentTopicPartition { topic, partitions });
        records::framed(
            3,
            &ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data },
            3,
        )
    }

    fn decode_assignment(&self, bytes: &Bytes) -> Vec<Partition> {
        let topics =
            embedded::decode::<ConsumerProtocolAssignment>(bytes).unwrap_or_default().assigned_partitions;
        embedded::partitions(&self.image, topics.iter().map(|topic| (&topic.topic, &topic.partitions)))
    }
}

fn heartbeat(
    member_id: &str,
    member_epoch: i32,
    owned: Option<&[Partition]>,
) -> ConsumerGroupHeartbeatRequest {
    let topics = |owned: &[Partition]| {
        by_topic(owned.iter().copied())
            .map(|(topic_id, partitions)| OwnedTopic { topic_id, partitions })
            .collect()
    };
    let (member_id, topic_partitions) = (member_id.into(), owned.map(topics));
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        member_id,
        member_epoch,
        topic_partitions,
        ..Default::default()
    }
}

fn join(member_id: &str, topics: Vec<Str>) -> ConsumerGroupHeartbeatRequest {
    let request = heartbeat(member_id, 0, Some(&[]));
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 20_000,
        subscribed_topic_names: Some(topics),
        ..request
    }
}

fn assignment_of(response: &ConsumerGroupHeartbeatResponse) -> Option<Vec<Partition>> {
    let topics = &response.assignment.as_ref()?.topic_partitions;
    Some(flatten(topics.iter().map(|topic| (topic.topic_id, &topic.partitions))))
}
