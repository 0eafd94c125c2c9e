//! The fixture for tests of modern groups: a coordinator with its log, its clock and the cluster's topics.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance, TopicChangeKind, broker_key};
use ottla_model::{ErrorCode, Now, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::records::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ottla_record::Batches;

use crate::group::{Actions, ConsumerConfig, CoordinatorConfig, Event, GroupCoordinator, Request, Response};
use crate::machine::{Append, ClientContext, ImageUpdate, Record, StateMachine, Ticket};

pub const GROUP: Str = Str::from_static("g");
const START: Now = Now::at(1_000_000);

pub struct Fixture {
    pub coordinator: GroupCoordinator,
    pub config: CoordinatorConfig,
    pub image: Arc<MetadataImage>,
    pub now: Now,
    pub tickets: u64,
    /// Whether appends wait for [`Self::decide`].
    pub holds_appends: bool,
    pub undecided: VecDeque<Append>,
    /// The committed records.
    pub log: Vec<Record>,
    /// The responses that the test has not taken yet.
    pub replies: Vec<(Ticket, Response)>,
}

impl Fixture {
    pub fn new(config: CoordinatorConfig) -> Self {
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

    pub fn take(&mut self, actions: Actions) {
        self.replies.extend(actions.replies.into_iter().filter(|(_, it)| *it != Response::ResolvedRegexes));
        self.undecided.extend(actions.appends);
        while !self.holds_appends && self.decide(Ok(())) {}
    }

    pub fn step(&mut self, event: Event) {
        let actions = self.coordinator.step(self.now, event);
        self.take(actions);
    }

    pub fn send(&mut self, version: i16, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let context = ClientContext { version, client_id: "c".into(), client_host: "/h".into() };
        self.step(Event::Request { ticket, context, request });
        ticket
    }

    /// Commits or fails the oldest append. Returns false if there is none.
    pub fn decide(&mut self, outcome: Result<(), ErrorCode>) -> bool {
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
    pub fn advance(&mut self, delta_ms: i64) {
        let end = self.now + delta_ms;
        while let Some(due) = self.coordinator.next_deadline().filter(|due| *due <= end) {
            self.now = Now::at(self.now.steady.max(due).0);
            self.step(Event::Tick);
        }
        self.now = Now::at(end.0);
    }

    pub fn replayed<'a>(&self, log: impl IntoIterator<Item = &'a Record>) -> GroupCoordinator {
        let mut coordinator = GroupCoordinator::new(self.config.clone(), 2);
        for (offset, record) in (0..).zip(log) {
            coordinator.replay(Offset(offset), None, &record.key, record.value.as_ref()).unwrap();
        }
        coordinator
    }

    /// Moves to a new coordinator. The undecided appends are lost.
    pub fn reload(&mut self) {
        self.undecided.clear();
        self.step(Event::Unload);
        self.coordinator = self.replayed(&self.log);
        let actions = self.coordinator.on_loaded(self.now, &self.image);
        self.take(actions);
    }

    pub fn publish(&mut self, records: Vec<MetadataRecord>) {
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
    pub fn grow_topic(&mut self, name: &str, topic_id: Uuid, partitions: i32) {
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
    pub fn set_topic(&mut self, name: &str, partitions: i32) {
        let new_id = Uuid::from_u128((self.image.provenance.offset.0 + 100) as u128);
        self.grow_topic(name, self.image.topics.id(name).unwrap_or(new_id), partitions);
    }

    pub fn delete_topic(&mut self, name: &str) {
        let removal = self.image.topics.id(name).map(|topic_id| RemoveTopicRecord { topic_id }.into());
        self.publish(removal.into_iter().collect());
    }
}

/// Returns the default configs with some lines of `server.properties`.
pub fn config_with<'a>(properties: impl IntoIterator<Item = (&'a str, &'a str)>) -> CoordinatorConfig {
    let static_broker =
        properties.into_iter().map(|(name, value)| (Arc::<str>::from(name), Arc::<str>::from(value)));
    let layers =
        ottla_metadata::configs::Layers { static_broker: static_broker.collect(), ..Default::default() };
    CoordinatorConfig {
        initial_rebalance_delay_ms: 0,
        max_size: layers.get(broker_key!("group.max.size")) as usize,
        consumer: ConsumerConfig::new(&layers),
        static_broker: layers.static_broker,
        ..Default::default()
    }
}

const LOG: &[u8] =
    include_bytes!("../../../../../testdata/golden/internal/__consumer_offsets-0/00000000000000000000.log");

/// Returns the records that Apache Kafka wrote at these offsets.
pub fn written_by_kafka(offsets: std::ops::RangeInclusive<i64>) -> Vec<Record> {
    let records = Batches::new(Bytes::from_static(LOG)).flat_map(|batch| batch.unwrap().records().unwrap());
    let records = records.map(Result::unwrap).filter(|record| offsets.contains(&record.offset.0));
    records.map(|record| Record { key: record.key.unwrap(), value: record.value }).collect()
}

/// Returns `log` without the records in `range` that a later record overwrites.
pub fn compacted(log: &[Record], range: std::ops::Range<usize>) -> impl Iterator<Item = &Record> {
    let last: std::collections::BTreeMap<&Bytes, usize> =
        log.iter().map(|record| &record.key).zip(0..).collect();
    log.iter()
        .enumerate()
        .filter(move |(at, it)| !range.contains(at) || last[&it.key] == *at)
        .map(|(_, it)| it)
}
