//! Seeded random sequences of requests, append and marker failures, metadata changes, timeouts and failovers.
//!
//! Checks that every request gets exactly one response, that the log has only valid transitions, that markers follow
//! the committed decision and reach every partition, and that replaying the log restores the state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_coordinator::transaction::{
    Actions, Event, Operation, Partitions, Producer, Protocol, Reply, Response, TransactionConfig,
    TransactionCoordinator, TransactionState,
};
use ottla_coordinator::{Append, Outbound, Record, StateMachine, Ticket, TransactionResult};
use ottla_model::random::Random;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Now, Offset};
use ottla_protocol::Str;
use ottla_protocol::records::transaction::TransactionLogValue;

use super::fixture::{self, Metadata};

const IDS: [&str; 3] = ["a", "b", "c"];
const TOPICS: [&str; 2] = ["t", "u"];

struct Walk {
    random: Random,
    config: TransactionConfig,
    coordinator: TransactionCoordinator,
    metadata: Metadata,
    epoch: LeaderEpoch,
    now: Millis,
    last_ticket: u64,
    last_producer_id: i64,
    /// The id of each pending request, and its result if it is an EndTxn.
    pending: BTreeMap<Ticket, (&'static str, Option<TransactionResult>)>,
    appends: VecDeque<Append>,
    outbound: Vec<Outbound>,
    log: Vec<Record>,
    /// The last value of each id in `log`.
    committed: BTreeMap<Str, TransactionLogValue>,
    /// The partitions of each prepared producer that have neither got its marker nor been deleted.
    unmarked: BTreeMap<i64, Partitions>,
    /// The producer that each client received last.
    clients: BTreeMap<&'static str, Producer>,
    /// The kinds of records that the walk has written.
    seen: BTreeSet<&'static str>,
}

fn state_of(value: &TransactionLogValue) -> TransactionState {
    TransactionState::ALL[value.transaction_status as usize]
}

impl Walk {
    fn new(seed: u64) -> Self {
        let config = TransactionConfig {
            timeout_check_interval_ms: 500,
            id_expiration_ms: 20_000,
            expiration_check_interval_ms: 5_000,
            ..Default::default()
        };
        let mut metadata = Metadata::default();
        metadata.set_transaction_version((seed % 3) as i16);
        TOPICS.iter().for_each(|topic| metadata.create_topic(topic, &[1, 2]));
        let mut walk = Self {
            random: Random::new(seed),
            coordinator: fixture::replayed(&config, &[]),
            config,
            metadata,
            epoch: LeaderEpoch(0),
            now: Millis(0),
            last_ticket: 0,
            last_producer_id: 0,
            pending: BTreeMap::new(),
            appends: VecDeque::new(),
            outbound: Vec::new(),
            log: Vec::new(),
            committed: BTreeMap::new(),
            unmarked: BTreeMap::new(),
            clients: BTreeMap::new(),
            seen: BTreeSet::new(),
        };
        // The first id is about to exhaust its epochs.
        let value = TransactionLogValue {
            producer_epoch: 32_763,
            transaction_timeout_ms: 2_000,
            ..Default::default()
        };
        walk.committed.insert(IDS[0].into(), value.clone());
        walk.log.push(fixture::record_of(IDS[0], 1, value));
        walk.fail_over();
        walk
    }

    fn one_of<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.random.below(of.len() as u64) as usize]
    }

    fn take_step(&mut self) {
        match self.random.below(100) {
            0..35 => self.request(),
            35..62 => self.commit_append(),
            62..82 => self.respond(ErrorCode::None),
            82..87 => {
                let errors = [
                    ErrorCode::NetworkException,
                    ErrorCode::NotLeaderOrFollower,
                    ErrorCode::TransactionCoordinatorFenced,
                ];
                let error = self.one_of(&errors);
                self.respond(error);
            }
            87..90 => {
                // A failure may overtake earlier appends.
                if let Some(append) = self.appends.pop_back() {
                    self.step(Event::AppendFailed { append: append.id, error: ErrorCode::NotEnoughReplicas });
                }
            }
            90..96 => {
                let elapsed = self.one_of(&[1, 10, 50, 50, 200, 200, 1_000, 12_000]);
                self.advance(elapsed);
            }
            96..99 => self.change_metadata(),
            _ => self.fail_over(),
        }
    }

    fn request(&mut self) {
        let id = self.one_of(&IDS);
        let known = self.clients.get(id).copied();
        let mut producer = known.unwrap_or(Producer::new(0, 0));
        producer.epoch.0 -= i16::from(self.random.below(10) == 0);
        // Most clients keep to one protocol.
        let protocol =
            if (id == IDS[1]) == (self.random.below(10) > 0) { Protocol::Original } else { Protocol::V2 };
        let partitions = Partitions::from([(self.one_of(&TOPICS).into(), self.one_of(&[0, 1]))]);
        let result =
            self.one_of(&[TransactionResult::Commit, TransactionResult::Commit, TransactionResult::Abort]);
        let operation = match if known.is_some() { self.random.below(20) } else { 0 } {
            0 | 1 => Operation::InitProducerId { timeout_ms: 2_000, expected: None },
            2 => Operation::InitProducerId { timeout_ms: 2_000, expected: Some(producer) },
            3 => Operation::VerifyPartitions { producer, partitions },
            4..13 => Operation::AddPartitions { producer, partitions, protocol },
            _ => Operation::EndTxn { producer, result, protocol },
        };
        let is_end = matches!(operation, Operation::EndTxn { .. });
        self.last_ticket += 1;
        let (ticket, appends_before) = (Ticket(self.last_ticket), self.appends.len());
        self.pending.insert(ticket, (id, is_end.then_some(result)));
        self.step(fixture::request_event(ticket, id, operation));
        let is_delayed = self.pending.contains_key(&ticket) && self.appends.len() == appends_before;
        assert!(!(is_end && protocol == Protocol::Original && is_delayed), "an original EndTxn was delayed");
    }

    fn commit_append(&mut self) {
        let Some(append) = self.appends.pop_front() else { return };
        let base_offset = Offset(self.log.len() as i64);
        append.records.into_iter().for_each(|record| self.add_to_log(record));
        self.step(Event::Committed { append: append.id, base_offset });
    }

    /// Checks that a committed record may follow the previous one of its id.
    fn add_to_log(&mut self, record: Record) {
        use TransactionState::*;
        let (id, value) = fixture::decode(&record);
        self.log.push(record);
        let before = self.committed.remove(&id);
        let was = before.as_ref().map(state_of);
        let was_idle = matches!(was, Some(Empty | CompleteCommit | CompleteAbort));
        let Some((_, value)) = value else {
            assert!(was_idle, "{id} expired in {was:?}");
            self.seen.insert("tombstone");
            return;
        };
        let (state, partitions) = (state_of(&value), Partitions::from_iter(fixture::partitions_in(&value)));
        // An EndTxn that changes nothing repeats the record, in the value version that is current by then.
        let untagged = |it: &TransactionLogValue| TransactionLogValue {
            previous_producer_id: -1,
            client_transaction_version: 0,
            ..it.clone()
        };
        if was_idle && before.as_ref().map(untagged) == Some(untagged(&value)) {
            self.committed.insert(id, value);
            return;
        }
        let is_valid = match state {
            Empty => was_idle || was.is_none(),
            Ongoing | PrepareAbort => was_idle || was == Some(Ongoing),
            PrepareCommit => was == Some(Ongoing),
            CompleteCommit => was == Some(PrepareCommit),
            CompleteAbort => was == Some(PrepareAbort),
        };
        assert!(is_valid, "{id}: {state:?} after {was:?}");
        self.seen.insert(state.name());
        if let Some(before) = before {
            let order = |value: &TransactionLogValue| (value.producer_id, value.producer_epoch);
            assert!(order(&value) >= order(&before), "{value:?} after {before:?}");
            if value.producer_id != before.producer_id {
                assert!(before.producer_epoch >= Producer::CLIENT_EPOCH_MAX.0, "{value:?} after {before:?}");
                self.seen.insert("new producer id");
            }
            if matches!(state, CompleteCommit | CompleteAbort) {
                assert_eq!(self.unmarked.remove(&before.producer_id), Some(Partitions::new()), "{id}");
            } else {
                assert!(fixture::partitions_in(&before).iter().all(|it| partitions.contains(it)), "{id}");
            }
        }
        if matches!(state, PrepareCommit | PrepareAbort) {
            self.unmarked.insert(value.producer_id, partitions);
            self.forget_deleted_partitions();
        }
        self.committed.insert(id, value);
    }

    fn forget_deleted_partitions(&mut self) {
        for partitions in self.unmarked.values_mut() {
            partitions.retain(|(topic, _)| self.metadata.image.topics.by_name(topic).is_some());
        }
    }

    fn respond(&mut self, error: ErrorCode) {
        if self.outbound.is_empty() {
            return;
        }
        let outbound = self.outbound.remove(self.random.below(self.outbound.len() as u64) as usize);
        let result = match fixture::marker_of(&outbound) {
            Some(marker) if error != ErrorCode::NetworkException => {
                Ok(fixture::marker_response(marker, |topic, index| {
                    if error.is_ok() {
                        self.unmarked.get_mut(&marker.producer_id).unwrap().remove(&(topic.clone(), index));
                    }
                    error
                }))
            }
            None if error.is_ok() => {
                self.last_producer_id += 1;
                Ok(fixture::producer_id_response(self.last_producer_id))
            }
            _ => Err(error),
        };
        self.step(Event::Response { request: outbound.id, result });
    }

    fn advance(&mut self, elapsed_ms: i64) {
        self.now = self.now + elapsed_ms;
        if self.coordinator.next_deadline().map(|due| Millis(due.0)).is_some_and(|due| due <= self.now) {
            self.step(Event::Tick);
        }
    }

    fn change_metadata(&mut self) {
        let (topic, index, leader) =
            (self.one_of(&TOPICS), self.one_of(&[0, 1]), self.one_of(&[-1, 1, 2, 3]));
        match self.random.below(10) {
            _ if self.metadata.image.topics.by_name(topic).is_none() => {
                self.metadata.create_topic(topic, &[1, 2])
            }
            0 => self.metadata.delete_topic(topic),
            1 => self.metadata.set_transaction_version(leader.clamp(0, 2) as i16),
            _ => self.metadata.set_leader(topic, index, leader),
        }
        self.publish_metadata();
    }

    fn publish_metadata(&mut self) {
        self.forget_deleted_partitions();
        let actions = self.coordinator.on_image(Now::at(self.now.0), &self.metadata.update());
        self.perform(actions);
    }

    /// Replaces the coordinator. Its successor also finds some of the appends that were in flight.
    fn fail_over(&mut self) {
        self.step(Event::Unload);
        assert!(self.pending.is_empty(), "no response to {:?}", self.pending);
        let replicated = self.random.below(self.appends.len() as u64 + 1) as usize;
        for append in std::mem::take(&mut self.appends).into_iter().take(replicated) {
            append.records.into_iter().for_each(|record| self.add_to_log(record));
        }
        self.outbound.clear();
        self.epoch.0 += 2;
        self.coordinator = fixture::replayed(&self.config, &self.log);
        self.coordinator.on_leader_epoch(self.epoch);
        let actions = self.coordinator.on_loaded(Now::at(self.now.0), &self.metadata.image);
        self.perform(actions);
    }

    fn step(&mut self, event: Event) {
        let actions = self.coordinator.step(Now::at(self.now.0), event);
        self.perform(actions);
    }

    fn perform(&mut self, actions: Actions) {
        for (ticket, response) in actions.replies {
            self.check_response(ticket, response);
        }
        for marker in actions.requests.iter().filter_map(fixture::marker_of) {
            let decided =
                self.committed.values().find(|value| value.producer_id == marker.producer_id).unwrap();
            let state = if marker.transaction_result {
                TransactionState::PrepareCommit
            } else {
                TransactionState::PrepareAbort
            };
            assert_eq!((state, marker.producer_epoch), (state_of(decided), decided.producer_epoch));
            assert_eq!(marker.coordinator_epoch, self.epoch.0);
        }
        self.outbound.extend(actions.requests);
        self.appends.extend(actions.appends);
    }

    fn check_response(&mut self, ticket: Ticket, response: Response) {
        use TransactionState::*;
        let (id, result) = self.pending.remove(&ticket).expect("one response per request");
        let Ok(Reply::Producer(producer)) = response else { return };
        let allowed: &[_] = match result {
            Some(TransactionResult::Commit) => &[PrepareCommit, CompleteCommit],
            Some(TransactionResult::Abort) => &[PrepareAbort, CompleteAbort],
            None => &[Empty],
        };
        assert!(allowed.contains(&state_of(&self.committed[id])), "{result:?} of {id} is not in the log");
        assert!(producer.epoch <= Producer::CLIENT_EPOCH_MAX, "{producer:?}");
        self.clients.insert(id, producer);
    }

    fn check_reload(&mut self) {
        let mut reloaded = fixture::replayed(&self.config, &self.log);
        for id in IDS {
            let [live, reloaded] = [&mut self.coordinator, &mut reloaded].map(|coordinator| {
                let mut described = fixture::read(coordinator, self.now, id, Operation::Describe);
                // Only the running coordinator knows which markers are written.
                if let Ok(Reply::Described(it)) = &mut described
                    && it.transaction_state.starts_with("Prepare")
                {
                    it.topics.clear();
                }
                described
            });
            assert_eq!(live, reloaded);
        }
    }

    /// Lets everything succeed without further requests, until all transactions have ended and all ids have expired.
    fn drain(&mut self) {
        for (topic, index) in TOPICS.into_iter().flat_map(|topic| [(topic, 0), (topic, 1)]) {
            if self.metadata.image.topics.by_name(topic).is_some() {
                self.metadata.set_leader(topic, index, 1);
                self.publish_metadata();
            }
        }
        for _ in 0..1_000 {
            if self.appends.is_empty() && self.outbound.is_empty() {
                let Some(due) = self.coordinator.next_deadline().map(|due| Millis(due.0)) else { break };
                self.advance(due - self.now);
            }
            self.commit_append();
            self.respond(ErrorCode::None);
        }
        assert!(
            self.pending.is_empty() && self.committed.is_empty(),
            "{:?} {:?}",
            self.pending,
            self.committed
        );
    }
}

#[test]
fn random_walks_keep_the_invariants_and_end_every_transaction() {
    let mut seen = BTreeSet::new();
    for seed in 0..150 {
        println!("seed {seed}");
        let mut walk = Walk::new(seed);
        for step in 0..600 {
            walk.take_step();
            if step % 50 == 0 {
                walk.check_reload();
            }
        }
        seen.append(&mut walk.seen);
        walk.drain();
    }
    assert_eq!(seen.len(), TransactionState::ALL.len() + 2, "the walks wrote only {seen:?}");
}
