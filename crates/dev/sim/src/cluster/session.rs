//! The state that the clients share, and one client's connections with routing and retries.
//!
//! All clients share one table of leaders, in which a leader epoch never decreases, and they find coordinators there
//! too. A deposed coordinator responds from memory, as Apache Kafka's does. A client that returned to it after using
//! its successor could receive a stale result that is no violation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};

use ottla_coordinator::partition_for;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::{ApiKey, Request};
use tokio::task::JoinHandle;

use super::client::Client;
use super::journal::Journal;
use super::layout::{BROKERS, CLIENT_PORT};
use super::topics::{self, OFFSETS_PARTITIONS, OFFSETS_TOPIC};

/// How often a request is sent before the client gives up.
pub const ATTEMPTS_MAX: usize = 12;
const BACKOFF_MS_MAX: i64 = 200;
/// The backoff while the previous transaction completes.
const CONCURRENT_BACKOFF_MS_MAX: i64 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: &'static str,
    pub index: i32,
}

impl Partition {
    pub const fn new(topic: &'static str, index: i32) -> Self {
        Self { topic, index }
    }

    /// Returns a partition of one of the combined world's topics.
    pub fn named(topic: &str, index: i32) -> Option<Self> {
        Some(Self::new(topics::constant(topic)?, index))
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Faults,
    /// The faults have ended, and the operator changes nothing more.
    Healed,
    /// The clients finish their current work and exit.
    Stopping,
}

/// The part of the shared state that belongs to one workload.
pub trait Checker: Default + Send + 'static {
    fn journal(&mut self) -> &mut Journal;
}

/// The state that all clients share. It dereferences to the workload's part.
#[derive(Debug, Default)]
pub struct State<C> {
    checker: C,
    pub phase: Phase,
    /// The number of client tasks that have not exited.
    pub running: usize,
    /// The condition that the final audit is waiting to end.
    pub unsettled: Option<String>,
    /// Whether a finite backlog has become smaller than ever, which restarts the limit of the current wait.
    pub has_progressed: bool,
    leaders: BTreeMap<Partition, Leader>,
    topic_ids: BTreeMap<&'static str, Uuid>,
}

impl<C> State<C> {
    /// Returns the known partitions of a topic.
    pub fn partitions(&self, topic: &str) -> impl Iterator<Item = Partition> {
        self.leaders.keys().copied().filter(move |partition| partition.topic == topic)
    }
}

impl<C> Deref for State<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.checker
    }
}

impl<C> DerefMut for State<C> {
    fn deref_mut(&mut self) -> &mut C {
        &mut self.checker
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leader {
    /// The broker id, which is not positive if the leader is unknown.
    pub node: i32,
    pub epoch: i32,
}

#[derive(Debug, Default)]
pub struct Shared<C>(Arc<Mutex<State<C>>>);

impl<C> Clone for Shared<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C> Shared<C> {
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, State<C>> {
        match self.0.try_lock() {
            Ok(state) => state,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => panic!("the only thread locks the state twice"),
        }
    }
}

/// A transaction protocol, which the versions of a producer's requests select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The original protocol without the errors PRODUCER_FENCED in EndTxn and TRANSACTION_ABORTABLE.
    Oldest,
    /// The original protocol in its last versions.
    Original,
    /// Version 2 (KIP-890).
    Version2,
}

impl Protocol {
    /// Returns the version of a request, or `None` for the highest.
    fn version(self, key: ApiKey) -> Option<i16> {
        let (oldest, original) = match key {
            ApiKey::Produce => (10, 11),
            ApiKey::AddPartitionsToTxn => (0, 3),
            ApiKey::AddOffsetsToTxn => (0, 4),
            ApiKey::TxnOffsetCommit => (3, 4),
            ApiKey::EndTxn => (1, 4),
            _ => return None,
        };
        match self {
            Self::Oldest => Some(oldest),
            Self::Original => Some(original),
            Self::Version2 => None,
        }
    }
}

pub struct Session<C> {
    pub client: Client,
    pub shared: Shared<C>,
    pub protocol: Protocol,
    /// The versions to use instead of the highest, in the APIs that [`Protocol`] leaves open.
    pub versions: &'static [(ApiKey, i16)],
    /// The API keys of requests that had no response or were sent late, and so may still be handled.
    strays: BTreeSet<ApiKey>,
}

impl<C: Checker> Session<C> {
    pub fn new(client: Client) -> Self {
        Self {
            client,
            shared: Shared::default(),
            protocol: Protocol::Version2,
            versions: &[],
            strays: BTreeSet::new(),
        }
    }

    /// Returns a session with its own connections.
    pub fn fork(&mut self) -> Self {
        let (client, shared) = (self.client.fork(), self.shared.clone());
        Self { client, shared, protocol: self.protocol, versions: self.versions, strays: BTreeSet::new() }
    }

    /// Runs a client task with a fork of this session.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        task: impl FnOnce(Self) -> F,
    ) -> JoinHandle<()> {
        let (shared, task) = (self.shared.clone(), task(self.fork()));
        shared.lock().running += 1;
        tokio::spawn(async move {
            task.await;
            shared.lock().running -= 1;
        })
    }

    #[track_caller]
    pub fn state(&self) -> MutexGuard<'_, State<C>> {
        self.shared.lock()
    }

    pub fn phase(&self) -> Phase {
        self.state().phase
    }

    pub fn chance(&mut self, per_thousand: i64) -> bool {
        self.client.random.chance(per_thousand)
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.client.random.pick(choices)
    }

    pub fn leader(&self, partition: Partition) -> Leader {
        self.state().leaders.get(&partition).copied().unwrap_or_default()
    }

    /// Forgets all leaders, because their epochs have gone back.
    pub fn forget_leaders(&self) {
        self.state().leaders.clear();
    }

    pub fn topic_id(&self, topic: &str) -> Uuid {
        self.state().topic_ids.get(topic).copied().unwrap_or(Uuid::ZERO)
    }

    /// Returns whether a request of this API may arrive late, among those since [`Self::forget_strays`].
    pub fn has_stray(&self, key: ApiKey) -> bool {
        self.strays.contains(&key)
    }

    pub fn add_stray(&mut self, key: ApiKey) {
        self.strays.insert(key);
    }

    pub fn forget_strays(&mut self) {
        self.strays.clear();
    }

    /// Updates the leaders of a topic from a random broker's metadata.
    pub async fn refresh(&mut self, name: &'static str) {
        let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let Some(response) = self.client.ask_anybody(&request).await else { return };
        let mut state = self.state();
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            state.topic_ids.insert(name, topic.topic_id);
            for partition in &topic.partitions {
                let known = state.leaders.entry(Partition::new(name, partition.partition_index)).or_default();
                if partition.leader_epoch >= known.epoch {
                    *known = Leader { node: partition.leader_id, epoch: partition.leader_epoch };
                }
            }
        }
    }

    /// Sends pipelined requests to the leader of `to`, and returns the responses that arrive.
    pub async fn send<R: Request>(&mut self, to: Partition, requests: &[R]) -> Vec<R::Response> {
        let node = self.leader(to).node;
        if node <= 0 {
            return Vec::new();
        }
        let chosen = self.versions.iter().find(|(key, _)| *key == R::KEY).map(|(_, version)| *version);
        let version = self.protocol.version(R::KEY).or(chosen);
        let responses = self.client.ask_all(node, CLIENT_PORT, requests, version).await;
        if responses.len() < requests.len() {
            self.add_stray(R::KEY);
        }
        responses
    }

    /// Sends a request to the leader of `to` until it succeeds, fails with an error that is not retriable, or has been
    /// sent [`ATTEMPTS_MAX`] times. `code_of` extracts the error code from a response.
    pub async fn call<R: Request>(
        &mut self,
        to: Partition,
        request: &R,
        code_of: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode> {
        let mut error = ErrorCode::NetworkException;
        for _ in 0..ATTEMPTS_MAX {
            error = match self.send(to, std::slice::from_ref(request)).await.pop() {
                Some(response) if code_of(&response) == 0 => return Ok(response),
                Some(response) => error_code(code_of(&response)),
                None => ErrorCode::NetworkException,
            };
            if !error.is_retriable() {
                break;
            }
            self.back_off(to, error).await;
        }
        Err(error)
    }

    /// Waits after a retriable error, and looks up the leader again.
    pub async fn back_off(&mut self, to: Partition, error: ErrorCode) {
        if error == ErrorCode::ConcurrentTransactions && self.chance(800) {
            return self.client.pause(CONCURRENT_BACKOFF_MS_MAX).await;
        }
        let leader = self.leader(to);
        self.client.pause(BACKOFF_MS_MAX).await;
        if self.leader(to) == leader {
            self.refresh(to.topic).await;
        }
    }

    /// Tries once to move the leadership of a partition to the next broker.
    pub async fn change_leader(&mut self, partition: Partition) {
        let next = self.leader(partition).node.max(0) % BROKERS + 1;
        self.move_leader(partition, next, BROKERS).await;
        self.refresh(partition.topic).await;
    }

    /// Assigns `count` replicas to a partition, beginning with `leader`, and requests a preferred leader election.
    pub async fn move_leader(&mut self, partition: Partition, leader: i32, count: i32) {
        let replicas: Vec<i32> = (0..count).map(|next| 1 + (leader - 1 + next) % BROKERS).collect();
        self.state().journal().note(format!("{partition} is reassigned to {replicas:?}"));
        self.client.reassign(partition.topic, partition.index, replicas).await;
        self.client.elect(partition.topic, partition.index).await;
    }
}

pub fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_wire(code)
}

/// Returns the partition whose leader coordinates a group.
pub fn group_coordinator(group: &str) -> Partition {
    Partition::new(OFFSETS_TOPIC, partition_for(group, OFFSETS_PARTITIONS))
}
