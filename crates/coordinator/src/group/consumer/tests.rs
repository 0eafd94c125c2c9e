//! Tests of consumer groups, and their fixture: a coordinator with its log, its clock and the cluster's topics.

mod logs;
mod random_walk;
mod scale;
mod scenario;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance, TopicChangeKind};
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
use ottla_protocol::records::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};

use super::member::{Partition, by_topic, flatten};
use super::{ConsumerGroup, ResolvedRegexes, embedded};
use crate::group::{Actions, CoordinatorConfig, Event, GroupCoordinator, Request, Response, records};
use crate::machine::{Append, ClientContext, ImageUpdate, Record, StateMachine, Ticket};

const GROUP: Str = Str::from_static("g");
const START: Millis = Millis(1_000_000);

struct Fixture {
    coordinator: GroupCoordinator,
    config: CoordinatorConfig,
    image: Arc<MetadataImage>,
    now: Millis,
    tickets: u64,
    /// Whether appends wait for [`Self::decide`].
    holds_appends: bool,
    undecided: VecDeque<Append>,
    /// The committed records.
    log: Vec<Record>,
    /// The responses that the test has not taken yet.
    replies: Vec<(Ticket, Response)>,
}

impl Fixture {
    fn new(config: CoordinatorConfig) -> Self {
        let mut fixture = Self {
            coordinator: GroupCoordinator::new(config.clone(), 1),
            config,
            image: Arc::default(),
            now: START,
            tickets: 0,
            holds_appends: false,
            undecided: VecDeque::new(),
            log: Vec::new(),
            replies: Vec::new(),
        };
        fixture.reload();
        fixture
    }

    fn take(&mut self, actions: Actions) {
        self.replies.extend(actions.replies.into_iter().filter(|(_, it)| *it != Response::ResolvedRegexes));
        self.undecided.extend(actions.appends);
        while !self.holds_appends && self.decide(Ok(())) {}
    }

    fn step(&mut self, event: Event) {
        let actions = self.coordinator.step(self.now, event);
        self.take(actions);
    }

    fn send(&mut self, version: i16, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let context = ClientContext { version, client_id: "c".into(), client_host: "/h".into() };
        self.step(Event::Request { ticket, context, request });
        ticket
    }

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

    /// Commits or fails the oldest append. Returns false if there is none.
    fn decide(&mut self, outcome: Result<(), ErrorCode>) -> bool {
        let Some(append) = self.undecided.pop_front() else { return false };
        let event = match outcome {
            Ok(()) => Event::Committed { append: append.id, base_offset: Offset(self.log.len() as i64) },
            Err(error) => Event::AppendFailed { append: append.id, error },
        };
        self.log.extend(append.records.into_iter().filter(|_| outcome.is_ok()));
        self.step(event);
        true
    }

    /// Advances the clock, with a tick at each deadline on the way.
    fn advance(&mut self, delta_ms: i64) {
        let end = self.now + delta_ms;
        while let Some(due) = self.coordinator.next_deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.step(Event::Tick);
        }
        self.now = end;
    }

    fn replayed<'a>(&self, log: impl IntoIterator<Item = &'a Record>) -> GroupCoordinator {
        let mut coordinator = GroupCoordinator::new(self.config.clone(), 2);
        for (offset, record) in (0..).zip(log) {
            coordinator.replay(Offset(offset), None, &record.key, record.value.as_ref()).unwrap();
        }
        coordinator
    }

    /// Moves to a new coordinator. The undecided appends are lost.
    fn reload(&mut self) {
        self.undecided.clear();
        self.step(Event::Unload);
        self.coordinator = self.replayed(&self.log);
        let actions = self.coordinator.on_loaded(self.now, &self.image);
        self.take(actions);
    }

    fn publish(&mut self, records: Vec<MetadataRecord>) {
        let mut delta = MetadataDelta::new(&self.image);
        records.iter().for_each(|record| delta.replay(record).unwrap());
        let offset = Offset(self.image.provenance.offset.0 + 1);
        self.image = Arc::new(delta.apply(Provenance { offset, ..Provenance::NONE }));
        let deleted =
            delta.changes().topics.iter().filter(|(_, change)| change.kind == TopicChangeKind::Deleted);
        let deleted: Vec<_> = deleted.map(|(id, change)| (Str::from(&*change.name), *id)).collect();
        let update = ImageUpdate { image: &self.image, changes: delta.changes(), deleted_topics: &deleted };
        let actions = self.coordinator.on_image(self.now, &update);
        self.take(actions);
    }

    /// Creates a topic with the given id, or adds partitions to it.
    fn grow_topic(&mut self, name: &str, topic_id: Uuid, partitions: i32) {
        let existing = self.image.topics.by_id(topic_id).map(|topic| topic.partitions.len() as i32);
        let topic = existing.is_none().then(|| TopicRecord { name: name.into(), topic_id }.into());
        let partitions = (existing.unwrap_or(0)..partitions).map(|partition_id| {
            PartitionRecord {
                partition_id,
                topic_id,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                ..Default::default()
            }
            .into()
        });
        self.publish(topic.into_iter().chain(partitions).collect());
    }

    /// As [`Self::grow_topic`]. A new topic gets an id that is greater than all earlier ones.
    fn set_topic(&mut self, name: &str, partitions: i32) {
        let new_id = Uuid::from_u128((self.image.provenance.offset.0 + 100) as u128);
        self.grow_topic(name, self.image.topics.id(name).unwrap_or(new_id), partitions);
    }

    fn delete_topic(&mut self, name: &str) {
        let removal = self.image.topics.id(name).map(|topic_id| RemoveTopicRecord { topic_id }.into());
        self.publish(removal.into_iter().collect());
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

/// Returns the default configs with some lines of `server.properties`.
fn config_with<'a>(properties: impl IntoIterator<Item = (&'a str, &'a str)>) -> CoordinatorConfig {
    let static_broker =
        properties.into_iter().map(|(name, value)| (Arc::<str>::from(name), Arc::<str>::from(value)));
    let layers =
        ottla_metadata::configs::Layers { static_broker: static_broker.collect(), ..Default::default() };
    CoordinatorConfig {
        initial_rebalance_delay_ms: 0,
        max_size: layers.broker("group.max.size").and_then(|value| value.as_i64()).unwrap() as usize,
        consumer: super::ConsumerConfig::new(&layers),
        static_broker: layers.static_broker,
        ..Default::default()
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
