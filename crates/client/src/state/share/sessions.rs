//! A share consumer's sessions with the partition leaders: their epochs, partitions and pending acknowledgements.
//!
//! Invariants:
//! - A session has one request in flight at a time.
//! - Records are fetched only on request and while none are buffered, because their locks run from the fetch on. The
//!   buffer therefore holds at most one response per broker.
//! - Every acknowledgement ends in exactly one [`AcknowledgementResult`].
//! - When a session is lost, the broker releases its records. Its buffered records are dropped, and its
//!   acknowledgements fail instead of being sent in the next session.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_model::{ErrorCode, Monotonic, NodeId, Offset, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::share_acknowledge::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use ottla_protocol::api::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData, ShareFetchRequest, ShareFetchResponse, ShareFetchableTopicResponse,
};

use super::acknowledgements::{AcknowledgementResult, Acknowledgements, Run};
use super::acquired::{Acquired, PartitionId, Source};
use crate::error::{Error, Result};
use crate::state::buffers::Buffers;
use crate::state::modern_membership::by_topic;

/// The session epoch that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// The session epoch that closes a session and releases its records.
const FINAL_EPOCH: i32 = -1;

/// The partitions to fetch from one broker.
pub type Partitions = BTreeMap<PartitionId, TopicPartition>;

/// `share.acquire.mode` (KIP-1206).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// The broker acquires complete batches, even beyond `max.poll.records`.
    BatchOptimized = 0,
    /// The broker acquires at most `max.poll.records` records.
    RecordLimit = 1,
}

/// The configs that determine the requests.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    pub group_id: Str,
    pub member_id: Str,
    pub acquire_mode: AcquireMode,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub max_records: i32,
    pub check_crcs: bool,
    pub retry_backoff_ms: i64,
}

/// A request in a share session.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Fetch(ShareFetchRequest),
    Acknowledge(ShareAcknowledgeRequest),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InFlight {
    Fetch,
    Acknowledge,
    Close,
}

#[derive(Debug, Default)]
struct Session {
    /// Unique among this consumer's sessions.
    id: u64,
    /// The epoch of the next request.
    epoch: i32,
    partitions: Partitions,
    pending: BTreeMap<PartitionId, (TopicPartition, Acknowledgements)>,
    in_flight: Option<InFlight>,
    /// The acknowledgements of the request in flight.
    sent: BTreeMap<PartitionId, (TopicPartition, Vec<Run>)>,
    is_closing: bool,
    /// The end of the backoff for fetches.
    retry_at: Monotonic,
}

/// The share sessions of one consumer.
#[derive(Debug)]
pub struct Sessions {
    config: SessionConfig,
    sessions: BTreeMap<NodeId, Session>,
    last_id: u64,
    /// The broker of the last fetch, for the round-robin of [`AcquireMode::RecordLimit`].
    last_fetched: Option<NodeId>,
    buffer: VecDeque<Acquired>,
    buffers: Arc<Buffers>,
    results: Vec<AcknowledgementResult>,
    /// The first non-retriable fetch error that the application has not received. The next fetch repeats any others.
    error: Option<Error>,
    lock_timeout_ms: Option<i32>,
}

impl Sessions {
    pub fn new(config: SessionConfig) -> Self {
        Self {
            config,
            sessions: BTreeMap::new(),
            last_id: 0,
            last_fetched: None,
            buffer: VecDeque::new(),
            buffers: Arc::default(),
            results: Vec::new(),
            error: None,
            lock_timeout_ms: None,
        }
    }

    /// Returns the duration of acquisition locks that a broker reported last.
    pub fn lock_timeout_ms(&self) -> Option<i32> {
        self.lock_timeout_ms
    }

    /// Returns whether the locks of these records may still be held.
    pub fn is_held(&self, now: Monotonic, acquired: &Acquired) -> bool {
        let Source { node, session, .. } = &acquired.source;
        now < acquired.expires_at && self.sessions.get(node).is_some_and(|open| open.id == *session)
    }

    /// Removes the next buffered records whose locks may still be held.
    pub fn take_acquired(&mut self, now: Monotonic) -> Option<Acquired> {
        loop {
            let acquired = self.buffer.pop_front()?;
            if self.is_held(now, &acquired) {
                return Some(acquired);
            }
        }
    }

    pub fn take_results(&mut self) -> Vec<AcknowledgementResult> {
        std::mem::take(&mut self.results)
    }

    pub fn take_error(&mut self) -> Option<Error> {
        self.error.take()
    }

    /// Queues an acknowledgement for the next request of its session.
    pub fn acknowledge(&mut self, source: &Source, run: Run) {
        let Source { node, session, topic_id, partition } = source;
        match self.sessions.get_mut(node).filter(|open| open.id == *session) {
            Some(open) => {
                let pending = open.pending.entry((*topic_id, partition.partition));
                pending.or_insert_with(|| (partition.clone(), Acknowledgements::default())).1.push(run);
            }
            None => self.results.push(result(partition.clone(), &[run], Err(session_lost(*node)))),
        }
    }

    /// Returns the partitions with acknowledgements that have no result yet.
    pub fn unconfirmed(&self) -> BTreeSet<TopicPartition> {
        let pending = self.sessions.values().flat_map(|session| session.pending.values().map(|(of, _)| of));
        let sent = self.sessions.values().flat_map(|session| session.sent.values().map(|(of, _)| of));
        pending.chain(sent).cloned().collect()
    }

    /// Marks all sessions to be closed by [`Self::flush`].
    pub fn close(&mut self) {
        self.buffer.clear();
        self.error = None;
        self.sessions.values_mut().for_each(|session| session.is_closing = true);
    }

    pub fn is_closed(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Returns when the next backoff ends.
    pub fn next_retry(&self, now: Monotonic) -> Option<Monotonic> {
        self.sessions.values().map(|session| session.retry_at).filter(|at| *at > now).min()
    }

    /// Returns the requests that fetch from `leaders`, and those of [`Self::flush`]. Closes the sessions with other
    /// brokers, so the application must hold no records.
    pub fn fetch(
        &mut self,
        now: Monotonic,
        leaders: &BTreeMap<NodeId, Partitions>,
    ) -> Vec<(NodeId, Request)> {
        if !self.buffer.is_empty() {
            return self.flush();
        }
        for (node, session) in &mut self.sessions {
            session.is_closing |= !leaders.contains_key(node);
        }
        let mut requests = Vec::new();
        let last = self.last_fetched;
        let (earlier, later): (Vec<_>, Vec<_>) = leaders.iter().partition(|(node, _)| Some(**node) <= last);
        for (node, partitions) in later.into_iter().chain(earlier) {
            // Concurrent fetches could together acquire more records than the limit.
            if self.config.acquire_mode == AcquireMode::RecordLimit
                && self.sessions.values().any(|session| session.in_flight == Some(InFlight::Fetch))
            {
                break;
            }
            let session = self.sessions.entry(*node).or_insert_with(|| {
                self.last_id += 1;
                Session { id: self.last_id, ..Default::default() }
            });
            if session.may_fetch(now, partitions) {
                self.last_fetched = Some(*node);
                requests.push((*node, Request::Fetch(session.fetch_request(&self.config, partitions))));
            }
        }
        requests.extend(self.flush());
        requests
    }

    /// Returns the requests that send pending acknowledgements or close sessions.
    pub fn flush(&mut self) -> Vec<(NodeId, Request)> {
        self.sessions.retain(|_, of| !(of.is_closing && of.epoch == INITIAL_EPOCH && of.in_flight.is_none()));
        let due = self.sessions.iter_mut().filter(|(_, session)| {
            session.in_flight.is_none() && (session.is_closing || !session.pending.is_empty())
        });
        due.map(|(node, session)| (*node, Request::Acknowledge(session.acknowledge_request(&self.config))))
            .collect()
    }

    /// Handles the result of the request in flight to `node`. See [`as_fetch_response`] for ShareAcknowledge.
    pub fn on_response(&mut self, now: Monotonic, node: NodeId, response: Result<ShareFetchResponse>) {
        let Some(session) = self.sessions.get_mut(&node) else { return };
        let in_flight = session.in_flight.take();
        let checked =
            response.and_then(|of| Error::check(of.error_code, of.error_message.as_deref()).map(|()| of));
        let response = match checked {
            Ok(response) => response,
            Err(error) => {
                if in_flight == Some(InFlight::Fetch) && !error.is_retriable() {
                    self.error.get_or_insert_with(|| error.clone());
                }
                return self.end_session(now, node, &error);
            }
        };
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        let lock_timeout_ms = Some(response.acquisition_lock_timeout_ms).filter(|timeout| *timeout > 0);
        self.lock_timeout_ms = lock_timeout_ms.or(self.lock_timeout_ms);
        let expires_at = lock_timeout_ms.map_or(Monotonic::MAX, |timeout| now + i64::from(timeout));
        let (mut has_error, mut has_records) = (false, false);
        for ShareFetchableTopicResponse { topic_id, partitions } in response.responses {
            for data in partitions {
                let id = (topic_id, data.partition_index);
                if let Some((partition, runs)) = session.sent.remove(&id) {
                    let outcome =
                        check(&partition, data.acknowledge_error_code, data.acknowledge_error_message);
                    self.results.push(result(partition, &runs, outcome));
                }
                let Some(partition) = session.partitions.get(&id).filter(|_| !session.is_closing) else {
                    continue;
                };
                if let Err(error) = check(partition, data.error_code, data.error_message) {
                    has_error = true;
                    if !error.is_retriable() || error.code() == Some(ErrorCode::CorruptMessage) {
                        self.error.get_or_insert(error);
                    }
                } else if !data.acquired_records.is_empty() {
                    has_records = true;
                    let source = Source { node, session: session.id, topic_id, partition: partition.clone() };
                    let records = data.records.to_bytes().unwrap_or_default();
                    let mut acquired = Acquired::new(
                        source,
                        expires_at,
                        records,
                        data.acquired_records,
                        self.config.check_crcs,
                    );
                    acquired.fetched.use_buffers(&self.buffers);
                    self.buffer.push_back(acquired);
                }
            }
        }
        if has_error && !has_records {
            session.retry_at = now + self.config.retry_backoff_ms;
        }
        for (partition, runs) in std::mem::take(&mut session.sent).into_values() {
            let message = format!("the response of broker {node} has no result for {partition}");
            let missing = Error::broker(ErrorCode::UnknownServerError, Some(message));
            self.results.push(result(partition, &runs, Err(missing)));
        }
        if in_flight == Some(InFlight::Close) {
            self.end_session(Monotonic(0), node, &session_lost(node));
        }
    }

    /// Fails the session's acknowledgements. A new session replaces it after a backoff, unless it was being closed.
    fn end_session(&mut self, now: Monotonic, node: NodeId, error: &Error) {
        let Some(session) = self.sessions.remove(&node) else { return };
        let pending =
            session.pending.into_values().map(|(partition, pending)| (partition, pending.into_runs()));
        for (partition, runs) in session.sent.into_values().chain(pending) {
            self.results.push(result(partition, &runs, Err(error.clone())));
        }
        self.buffer.retain(|acquired| acquired.source.node != node);
        if !session.is_closing {
            self.last_id += 1;
            let retry_at = now + self.config.retry_backoff_ms;
            self.sessions.insert(node, Session { id: self.last_id, retry_at, ..Default::default() });
        }
    }
}

impl Session {
    /// Returns whether a fetch can be sent now and can carry the pending acknowledgements. A request with a renewal
    /// fetches nothing, and listing a partition for its acknowledgements would add it to the session.
    fn may_fetch(&self, now: Monotonic, partitions: &Partitions) -> bool {
        let fits = self.pending.iter().all(|(id, (_, of))| partitions.contains_key(id) && !of.has_renewals());
        fits && self.in_flight.is_none() && !self.is_closing && now >= self.retry_at
    }

    fn begin(&mut self, request: InFlight) {
        self.in_flight = Some(request);
        let pending = std::mem::take(&mut self.pending).into_iter();
        self.sent =
            pending.map(|(id, (partition, pending))| (id, (partition, pending.into_runs()))).collect();
    }

    /// Builds a fetch that lists only the partitions that are new or have acknowledgements.
    fn fetch_request(&mut self, config: &SessionConfig, partitions: &Partitions) -> ShareFetchRequest {
        self.begin(InFlight::Fetch);
        let batch = |run: &Run| AcknowledgementBatch {
            first_offset: run.first,
            last_offset: run.last,
            acknowledge_types: vec![run.kind],
        };
        let listed =
            partitions.keys().filter(|id| !self.partitions.contains_key(id) || self.sent.contains_key(id));
        let topics = by_topic(listed.map(|id| {
            let acknowledgement_batches =
                self.sent.get(id).into_iter().flat_map(|(_, runs)| runs).map(batch).collect();
            (id.0, FetchPartition { partition_index: id.1, acknowledgement_batches, ..Default::default() })
        }));
        let forgotten = by_topic(self.partitions.keys().filter(|id| !partitions.contains_key(id)).copied());
        let request = ShareFetchRequest {
            group_id: Some(config.group_id.clone()),
            member_id: Some(config.member_id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: config.max_wait_ms,
            min_bytes: config.min_bytes,
            max_bytes: config.max_bytes,
            max_records: config.max_records,
            batch_size: config.max_records,
            share_acquire_mode: config.acquire_mode as i8,
            is_renew_ack: false,
            topics: topics.map(|(topic_id, partitions)| FetchTopic { topic_id, partitions }).collect(),
            forgotten_topics_data: forgotten
                .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions })
                .collect(),
        };
        if self.partitions != *partitions {
            self.partitions.clone_from(partitions);
        }
        request
    }

    fn acknowledge_request(&mut self, config: &SessionConfig) -> ShareAcknowledgeRequest {
        let is_renew_ack = self.pending.values().any(|(_, pending)| pending.has_renewals());
        self.begin(if self.is_closing { InFlight::Close } else { InFlight::Acknowledge });
        let batch = |&Run { first, last, kind }: &Run| share_acknowledge::AcknowledgementBatch {
            first_offset: first,
            last_offset: last,
            acknowledge_types: vec![kind],
        };
        let topics = by_topic(self.sent.iter().map(|(&(topic_id, partition_index), (_, runs))| {
            let acknowledgement_batches = runs.iter().map(batch).collect();
            (topic_id, AcknowledgePartition { partition_index, acknowledgement_batches })
        }));
        ShareAcknowledgeRequest {
            group_id: Some(config.group_id.clone()),
            member_id: Some(config.member_id.clone()),
            share_session_epoch: if self.is_closing { FINAL_EPOCH } else { self.epoch },
            is_renew_ack,
            topics: topics.map(|(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions }).collect(),
        }
    }
}

/// Converts the response to a ShareAcknowledge request into that of a fetch without records.
pub fn as_fetch_response(response: ShareAcknowledgeResponse) -> ShareFetchResponse {
    let partition = |data: share_acknowledge::PartitionData| {
        let share_acknowledge::LeaderIdAndEpoch { leader_id, leader_epoch } = data.current_leader;
        PartitionData {
            partition_index: data.partition_index,
            acknowledge_error_code: data.error_code,
            acknowledge_error_message: data.error_message,
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
            ..Default::default()
        }
    };
    let topics = response.responses.into_iter().map(|topic| ShareFetchableTopicResponse {
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    let endpoint = |share_acknowledge::NodeEndpoint { node_id, host, port, rack }| NodeEndpoint {
        node_id,
        host,
        port,
        rack,
    };
    ShareFetchResponse {
        throttle_time_ms: response.throttle_time_ms,
        error_code: response.error_code,
        error_message: response.error_message,
        acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
        responses: topics.collect(),
        node_endpoints: response.node_endpoints.into_iter().map(endpoint).collect(),
    }
}

/// Returns the error of a partition in a response, if it has one.
fn check(partition: &TopicPartition, code: i16, message: Option<Str>) -> Result<()> {
    if code == 0 {
        return Ok(());
    }
    let detail = message.map(|message| format!(": {message}")).unwrap_or_default();
    Error::check(code, Some(format!("{partition}{detail}")))
}

fn result(partition: TopicPartition, runs: &[Run], result: Result<()>) -> AcknowledgementResult {
    let offsets = runs.iter().map(|run| Offset(run.first)..=Offset(run.last)).collect();
    AcknowledgementResult { partition, offsets, result }
}

fn session_lost(node: NodeId) -> Error {
    let message = format!("the share session with broker {node} that acquired the records has ended");
    Error::broker(ErrorCode::ShareSessionNotFound, Some(message))
}
