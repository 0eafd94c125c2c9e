//! The scenario harness: runs text commands against a transaction coordinator, and prints its actions.
//!
//! A producer is written `id/epoch` and a partition `topic:index`. Requests use the original protocol unless they have
//! the word `v2`, and their responses carry their number. The cluster starts at `transaction.version` 2, with a topic
//! `t` whose partitions 0, 1 and 2 are led by brokers 1, 2 and 3.
//!
//! Appends, markers and requests for producer ids succeed at once, unless they are held with `hold`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_coordinator::transaction::{
    Actions, Event, ListFilter, Operation, Partitions, Producer, Protocol, Reply, Response,
    TransactionConfig, TransactionCoordinator, TransactionState,
};
use ottla_coordinator::{Append, Outbound, Record, StateMachine, Ticket, TransactionResult};
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Monotonic, Now, Offset};
use ottla_protocol::Str;
use ottla_protocol::records::transaction::TransactionLogValue;
use ottla_scenario::{Words, number, numbers};

use super::fixture::{self, Metadata};

pub struct World {
    config: TransactionConfig,
    coordinator: TransactionCoordinator,
    metadata: Metadata,
    epoch: LeaderEpoch,
    now: Monotonic,
    wall_ahead_ms: i64,
    last_ticket: u64,
    last_producer_id: i64,
    /// Any of `appends`, `markers` and `ids`.
    held: BTreeSet<String>,
    appends: VecDeque<Append>,
    outbound: Vec<Outbound>,
    log: Vec<Record>,
    lines: Vec<String>,
}

impl World {
    pub fn new() -> Self {
        let (config, mut metadata) = (TransactionConfig::default(), Metadata::default());
        metadata.set_transaction_version(2);
        metadata.create_topic("t", &[1, 2, 3]);
        let mut world = Self {
            coordinator: fixture::replayed(&config, &[]),
            config,
            metadata,
            epoch: LeaderEpoch(0),
            now: Monotonic(0),
            wall_ahead_ms: 0,
            last_ticket: 0,
            last_producer_id: 0,
            held: BTreeSet::new(),
            appends: VecDeque::new(),
            outbound: Vec::new(),
            log: Vec::new(),
            lines: Vec::new(),
        };
        world.load();
        world
    }

    pub fn run(&mut self, command: &str) -> String {
        let words = &Words::new(command);
        match words.verb() {
            "config" => {
                let config = &mut self.config;
                config.id_expiration_ms = words.number("expiration", config.id_expiration_ms);
                config.expiration_check_interval_ms =
                    words.number("expiration-check", config.expiration_check_interval_ms);
                config.memory_bytes_max = words.number("memory", config.memory_bytes_max as i64) as usize;
                self.load();
            }
            // Puts an id into the log, as an earlier coordinator left it.
            "stored" => {
                let producer = producer(words.at(2));
                let value = TransactionLogValue {
                    producer_id: producer.id.0,
                    producer_epoch: producer.epoch.0,
                    transaction_timeout_ms: words.number("timeout", 1_000) as i32,
                    transaction_start_timestamp_ms: -1,
                    ..Default::default()
                };
                self.log.push(fixture::record_of(words.at(1), 1, value));
                self.load();
            }
            // Moves the coordinator. The appends in flight survive with `replicated`, and are truncated otherwise.
            "failover" => {
                self.step(Event::Unload);
                if words.has("replicated") {
                    self.log.extend(self.appends.drain(..).flat_map(|append| append.records));
                }
                self.epoch.0 += 2;
                self.load();
            }
            "next-leader-epoch" => {
                self.epoch.0 += 1;
                self.coordinator.on_leader_epoch(self.epoch);
            }
            "transaction-version" | "topic" | "delete-topic" | "leader" => self.change_metadata(words),
            "hold" => self.held.extend(words.plain().map(str::to_owned)),
            "release" => self.held.retain(|kind| !words.has(kind)),
            "commit-append" => self.commit_append(),
            "fail-append" => {
                let append = self.appends.pop_front().unwrap().id;
                self.step(Event::AppendFailed { append, error: error(words.at(1)) });
            }
            // Ends the oldest request to a broker: with `error=` as a whole, or with `topic:index=` for a partition.
            "respond" => {
                let at = self.outbound.iter().position(|it| i64::from(it.broker.0) == number(words.at(1)));
                self.respond(at.unwrap(), words);
            }
            "now" => self.advance_to(Monotonic(number(words.at(1)))),
            // Sets the wall clock this far ahead of the monotonic clock.
            "wall-clock" => self.wall_ahead_ms = number(words.at(1)),
            "deadline" => self.lines.push(format!("{:?}", self.coordinator.next_deadline().map(|due| due.0))),
            _ => self.request(words),
        }
        self.settle();
        self.lines.drain(..).map(|line| line.trim_end().to_owned() + "\n").collect()
    }

    fn clocks(&self) -> Now {
        Now { wall: Millis(self.now.0 + self.wall_ahead_ms), steady: self.now }
    }

    fn load(&mut self) {
        self.appends.clear();
        self.outbound.clear();
        self.coordinator = fixture::replayed(&self.config, &self.log);
        self.coordinator.on_leader_epoch(self.epoch);
        let actions = self.coordinator.on_loaded(self.clocks(), &self.metadata.image);
        self.perform(actions);
    }

    fn change_metadata(&mut self, words: &Words<'_>) {
        match words.verb() {
            "transaction-version" => self.metadata.set_transaction_version(number(words.at(1)) as i16),
            "topic" => self.metadata.create_topic(words.at(1), &numbers(words.get("leaders").unwrap())),
            "delete-topic" => self.metadata.delete_topic(words.at(1)),
            _ => {
                let (topic, index) = partition(words.at(1)).unwrap();
                self.metadata.set_leader(&topic, index, number(words.at(2)) as i32);
            }
        }
        let actions = self.coordinator.on_image(self.clocks(), &self.metadata.update());
        self.perform(actions);
    }

    /// Delivers a tick at each deadline up to `target`, as the runtime does.
    fn advance_to(&mut self, target: Monotonic) {
        while let Some(due) = self.coordinator.next_deadline().filter(|due| *due <= target) {
            assert!(due > self.now, "the deadline {due:?} was not handled");
            self.now = due;
            let before = self.lines.len();
            self.step(Event::Tick);
            self.settle();
            if self.lines.len() > before {
                self.lines.insert(before, format!("{} ms:", due.0));
            }
        }
        self.now = target;
    }

    fn request(&mut self, words: &Words<'_>) {
        let protocol = if words.has("v2") { Protocol::V2 } else { Protocol::Original };
        let partitions: Partitions = words.plain().filter_map(partition).collect();
        let end = |result| Operation::EndTxn { producer: producer(words.at(2)), result, protocol };
        let operation = match words.verb() {
            "init" => Operation::InitProducerId {
                timeout_ms: words.number("timeout", 1_000) as i32,
                expected: words.plain().nth(1).map(producer),
            },
            "add" => Operation::AddPartitions { producer: producer(words.at(2)), partitions, protocol },
            "verify" => Operation::VerifyPartitions { producer: producer(words.at(2)), partitions },
            "commit" => end(TransactionResult::Commit),
            "abort" => end(TransactionResult::Abort),
            "describe" => Operation::Describe,
            "list" => Operation::List(Arc::new(ListFilter {
                states: words.get("states").map(|names| {
                    TransactionState::ALL.into_iter().filter(|state| names.contains(state.name())).collect()
                }),
                producer_ids: numbers(words.get("producers").unwrap_or(""))
                    .into_iter()
                    .map(i64::from)
                    .collect(),
                older_than_ms: words.get("older-than").map(number),
            })),
            other => panic!("unknown command {other}"),
        };
        self.last_ticket += 1;
        let id = words.plain().next().filter(|id| *id != "\"\"").unwrap_or("");
        let event = fixture::request_event(Ticket(self.last_ticket), id, operation);
        if let Event::Request { ticket, request, .. } = &event
            && let Err(error) = TransactionCoordinator::validate(&self.config, request)
        {
            return self.lines.push(format!("{} {}", ticket.0, error.name()));
        }
        self.step(event);
    }

    /// Completes the appends and outbound requests that are not held.
    fn settle(&mut self) {
        loop {
            let kind = |outbound| if fixture::marker_of(outbound).is_some() { "markers" } else { "ids" };
            if !self.appends.is_empty() && !self.held.contains("appends") {
                self.commit_append();
            } else if let Some(at) = self.outbound.iter().position(|it| !self.held.contains(kind(it))) {
                self.respond(at, &Words::new("respond"));
            } else {
                return;
            }
        }
    }

    fn commit_append(&mut self) {
        let (append, base_offset) = (self.appends.pop_front().unwrap(), Offset(self.log.len() as i64));
        self.log.extend(append.records);
        self.step(Event::Committed { append: append.id, base_offset });
    }

    fn respond(&mut self, at: usize, words: &Words<'_>) {
        let outbound = self.outbound.remove(at);
        let result = match (words.get("error"), fixture::marker_of(&outbound)) {
            (Some(name), _) => Err(error(name)),
            (None, Some(marker)) => Ok(fixture::marker_response(marker, |topic, index| {
                words.get(&format!("{topic}:{index}")).map_or(ErrorCode::None, error)
            })),
            (None, None) => {
                self.last_producer_id += 1;
                self.lines.push(format!("allocate producer id {}", self.last_producer_id));
                Ok(fixture::producer_id_response(self.last_producer_id))
            }
        };
        self.step(Event::Response { request: outbound.id, result });
    }

    fn step(&mut self, event: Event) {
        let actions = self.coordinator.step(self.clocks(), event);
        self.perform(actions);
    }

    fn perform(&mut self, actions: Actions) {
        for (ticket, response) in actions.replies {
            self.lines.push(format!("{} {}", ticket.0, show_response(response)));
        }
        self.lines.extend(actions.requests.iter().filter_map(show_marker));
        self.outbound.extend(actions.requests);
        self.lines.extend(actions.appends.iter().flat_map(|append| &append.records).map(show_record));
        self.appends.extend(actions.appends);
    }
}

fn producer(word: &str) -> Producer {
    let (id, epoch) = word.split_once('/').unwrap();
    Producer::new(number(id), number(epoch) as i16)
}

fn partition(word: &str) -> Option<(Str, i32)> {
    word.split_once(':').map(|(topic, index)| (topic.into(), number(index) as i32))
}

fn error(name: &str) -> ErrorCode {
    (-1..200).filter_map(ErrorCode::from_code).find(|error| error.name() == name).unwrap()
}

fn show_partitions<'a>(topics: impl Iterator<Item = (&'a Str, &'a [i32])>) -> String {
    topics.flat_map(|(topic, indexes)| indexes.iter().map(move |index| format!(" {topic}:{index}"))).collect()
}

fn show_response(response: Response) -> String {
    match response {
        Err(error) => error.name().to_owned(),
        Ok(Reply::Producer(producer)) => format!("NONE {}/{}", producer.id, producer.epoch),
        Ok(Reply::Missing(missing)) if missing.is_empty() => "NONE".to_owned(),
        Ok(Reply::Missing(missing)) => {
            let missing = missing.iter().map(|(topic, index)| (topic, std::slice::from_ref(index)));
            format!("missing{}", show_partitions(missing))
        }
        Ok(Reply::Described(it)) => format!(
            "{} {}/{} timeout={} started={}{}",
            it.transaction_state,
            it.producer_id,
            it.producer_epoch,
            it.transaction_timeout_ms,
            it.transaction_start_time_ms,
            show_partitions(it.topics.iter().map(|topic| (&topic.topic, &topic.partitions[..])))
        ),
        Ok(Reply::Listed(listed)) => {
            let shown = listed
                .iter()
                .map(|it| format!("{} {} {}", it.transactional_id, it.producer_id, it.transaction_state));
            format!("[{}]", shown.collect::<Vec<_>>().join(", "))
        }
    }
}

fn show_marker(outbound: &Outbound) -> Option<String> {
    let marker = fixture::marker_of(outbound)?;
    Some(format!(
        "marker to {}: {} {}/{} version={} coordinator={}{}",
        outbound.broker,
        if marker.transaction_result { "commit" } else { "abort" },
        marker.producer_id,
        marker.producer_epoch,
        marker.transaction_version,
        marker.coordinator_epoch,
        show_partitions(marker.topics.iter().map(|topic| (&topic.name, &topic.partition_indexes[..])))
    ))
}

/// Shows a record without its times, and its previous producer id only if that differs from the current one.
fn show_record(record: &Record) -> String {
    let (id, value) = fixture::decode(record);
    let Some((version, value)) = value else { return format!("append {id} tombstone") };
    let state = TransactionState::ALL[value.transaction_status as usize].name();
    let mut line = format!("append {id} v{version} {state} {}/{}", value.producer_id, value.producer_epoch);
    for (name, shown, default) in [
        ("previous", value.previous_producer_id, if version == 0 { -1 } else { value.producer_id }),
        ("next", value.next_producer_id, -1),
        ("client", value.client_transaction_version.into(), 0),
    ] {
        if shown != default {
            line += &format!(" {name}={shown}");
        }
    }
    let topics = value.transaction_partitions.iter().flatten();
    line + &show_partitions(topics.map(|topic| (&topic.topic, &topic.partition_ids[..])))
}
