//! Drives a state machine in tests as the runtime does, with a log in memory and appends that the test decides.

use std::collections::{BTreeMap, VecDeque};

use ottla_coordinator::{Actions, Append, ClientContext, Event, ImageUpdate, Record, StateMachine, Ticket};
use ottla_model::{ErrorCode, Millis, Now, Offset, Uuid};
use ottla_protocol::records::metadata::{PartitionRecord, TopicRecord};

use crate::transaction::fixture::Metadata;

/// The topic `t` of [`Driver::new`], which has two partitions.
pub const T: Uuid = Uuid::from_u128(1_000);

pub struct Driver<M: StateMachine> {
    pub machine: M,
    pub config: M::Config,
    pub metadata: Metadata,
    pub context: ClientContext,
    pub now: Millis,
    /// The committed records, including those below `log_start`.
    pub log: Vec<Record>,
    pub log_start: usize,
    pub in_flight: VecDeque<Append>,
    pub replies: BTreeMap<Ticket, M::Response>,
    next_ticket: u64,
}

impl<M: StateMachine> Driver<M> {
    pub fn new(config: M::Config) -> Self {
        let mut driver = Self {
            machine: M::empty(&config, 0),
            config,
            metadata: Metadata::default(),
            context: ClientContext {
                version: 1,
                client_id: "client".into(),
                client_host: "/127.0.0.1".into(),
            },
            now: Millis(1_000_000),
            log: Vec::new(),
            log_start: 0,
            in_flight: VecDeque::new(),
            replies: BTreeMap::new(),
            next_ticket: 0,
        };
        driver.reload();
        driver.grow_topic("t", T, 2);
        driver
    }

    /// Returns a started machine that has replayed `records`.
    pub fn loaded<'a>(&self, records: impl Iterator<Item = (usize, &'a Record)>) -> M {
        let mut machine = M::empty(&self.config, 0);
        for (offset, record) in records {
            machine.replay(Offset(offset as i64), None, &record.key, record.value.as_ref()).unwrap();
        }
        assert!(machine.on_loaded(Now::at(self.now.0), &self.metadata.image).appends.is_empty());
        machine
    }

    /// Returns a started machine that has replayed the log.
    pub fn replayed(&self) -> M {
        self.loaded(self.log.iter().enumerate().skip(self.log_start))
    }

    /// Replaces the machine, as a change of leadership does. The appends in flight are lost.
    pub fn reload(&mut self) {
        self.step(Event::Unload);
        self.in_flight.clear();
        self.machine = self.replayed();
    }

    fn take(&mut self, actions: Actions<M::Response>) {
        self.in_flight.extend(actions.appends);
        for (ticket, response) in actions.replies {
            assert!(self.replies.insert(ticket, response).is_none(), "{ticket:?} has two responses");
        }
        if let Some(offset) = actions.delete_below {
            assert!(offset.0 as usize <= self.log.len());
            self.log_start = self.log_start.max(offset.0 as usize);
        }
    }

    fn step(&mut self, event: Event<M::Request>) {
        let actions = self.machine.step(Now::at(self.now.0), event);
        self.take(actions);
    }

    /// Advances the time, with a tick at each deadline.
    pub fn advance(&mut self, ms: i64) {
        let until = self.now + ms;
        while let Some(due) =
            self.machine.next_deadline().map(|due| Millis(due.0)).filter(|due| *due <= until)
        {
            self.now = self.now.max(due);
            self.step(Event::Tick);
        }
        self.now = until;
    }

    pub fn submit(&mut self, request: M::Request) -> Ticket {
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        self.step(Event::Request { ticket, context: self.context.clone(), request });
        ticket
    }

    /// Sends a request, commits all appends, and returns the response.
    pub fn call(&mut self, request: M::Request) -> M::Response {
        let ticket = self.submit(request);
        self.commit_all();
        self.replies.remove(&ticket).expect("the request has a response")
    }

    /// Commits the oldest append in flight, if there is one.
    pub fn commit(&mut self) {
        let Some(append) = self.in_flight.pop_front() else { return };
        let base_offset = Offset(self.log.len() as i64);
        self.log.extend(append.records);
        self.step(Event::Committed { append: append.id, base_offset });
    }

    pub fn commit_all(&mut self) {
        while !self.in_flight.is_empty() {
            self.commit();
        }
    }

    /// Fails the oldest append in flight, if there is one.
    pub fn fail(&mut self) {
        let Some(append) = self.in_flight.pop_front() else { return };
        self.step(Event::AppendFailed { append: append.id, error: ErrorCode::NotEnoughReplicas });
    }

    /// Creates a topic, or adds partitions to it.
    pub fn grow_topic(&mut self, name: &str, topic_id: Uuid, partitions: i32) {
        let existing = self.metadata.image.topics.by_id(topic_id).map(|topic| topic.partitions.len() as i32);
        let topic = existing.is_none().then(|| TopicRecord { name: name.into(), topic_id }.into());
        let added = (existing.unwrap_or(0)..partitions).map(|partition_id| {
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
        self.metadata.change(topic.into_iter().chain(added));
        self.publish(&[]);
    }

    pub fn delete_topic(&mut self, name: &str) {
        let topic_id = self.metadata.image.topics.id(name).unwrap();
        self.metadata.delete_topic(name);
        self.publish(&[(name.into(), topic_id)]);
    }

    /// Passes the last change of the metadata to the machine.
    pub fn publish(&mut self, deleted_topics: &[(ottla_protocol::Str, Uuid)]) {
        let actions = self
            .machine
            .on_image(Now::at(self.now.0), &ImageUpdate { deleted_topics, ..self.metadata.update() });
        self.take(actions);
    }

    /// Returns the types of the log's records from offset `from` on. Those of tombstones begin with a minus sign.
    pub fn record_types(&self, from: usize) -> String {
        let name =
            |record: &Record| format!("{}{}", if record.value.is_none() { "-" } else { "" }, record.key[1]);
        self.log[from..].iter().map(name).collect::<Vec<_>>().join(" ")
    }
}
