//! The state machine: turns decisions into records, applies them when they commit, and holds waiting requests.

mod admin;
mod expiry;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::MetadataImage;
use ottla_metadata::features::TRANSACTION_VERSION;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Now, Offset, ProducerId};
use ottla_protocol::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::{AnyMessage, Str};
use tracing::warn;

pub use self::admin::TransactionSummary;
use super::config::TransactionConfig;
use super::markers::Markers;
use super::metadata::{Protocol, TransactionMetadata, TransactionState};
use super::records::{self, Decoded, TOPIC};
use super::request::{Actions, Event, Operation, Request, Response};
use super::rules::{self, Decision, Obstacle, Rules};
use crate::batch_limit::BatchLimit;
use crate::machine::{
    Append, AppendId, DecodeRecordError, ImageUpdate, Outbound, OutboundId, Replayed, StateMachine, Ticket,
    TransactionResult,
};

/// The most requests that wait for the previous change of their id. Further ones get CONCURRENT_TRANSACTIONS at once.
const WAITING_MAX: usize = 256;
/// The shortest time between two warnings about the memory limit.
const LIMIT_WARNING_INTERVAL_MS: i64 = 10_000;

/// The coordinator of the transactional ids in one partition of `__transaction_state`.
pub struct TransactionCoordinator {
    config: TransactionConfig,
    /// The coordinator epoch in markers: the leader epoch of the partition.
    epoch: LeaderEpoch,
    /// Contains every partition that this coordinator has added to a transaction, unless its topic was deleted.
    image: Arc<MetadataImage>,
    /// The `transaction.version` in `image`.
    feature_level: i16,
    /// The largest batch that the partition accepts.
    batch_limit: BatchLimit,

    /// The state of each transactional id. Only committed records change it.
    ids: BTreeMap<Str, TransactionMetadata>,
    /// When each ongoing transaction began. Setting the wall clock does not change its timeout.
    began: BTreeMap<Str, Monotonic>,
    /// The sum of [`TransactionMetadata::memory_bytes`] over `ids`.
    memory_bytes: usize,
    /// This partition's share of [`TransactionConfig::memory_bytes_max`].
    memory_bytes_max: usize,
    /// The earliest time at which reaching the memory limit is logged again.
    next_limit_warning: Monotonic,
    /// The transactions that have completed since loading.
    committed: u64,
    aborted: u64,

    /// The changes of each append in flight.
    appends: BTreeMap<AppendId, Vec<Change>>,
    /// The ids in `appends`. An id has at most one record in flight.
    pending: BTreeSet<Str>,
    /// The responses that wait for an append, with their deadlines, which ascend.
    responses: BTreeMap<AppendId, (Ticket, Response, Monotonic)>,
    /// Requests that are decided again after each change, in the order of arrival, with their deadlines.
    waiting: Vec<(PendingRequest, Monotonic)>,
    /// Requests for a producer id, each with the client's request that needs it. `None` stands for a timeout.
    allocations: BTreeMap<OutboundId, Option<PendingRequest>>,
    /// An allocated producer id that no record has used yet.
    spare_producer_id: Option<ProducerId>,

    /// The markers of prepared transactions. They are sent only after the prepared state is committed.
    markers: Markers,
    /// When to look for transactions that have timed out and ids that have expired; [`Monotonic::MAX`] for never.
    next_scan: Monotonic,
    outbox: Outbox,
}

/// The new state of an id, or `None` to remove it.
type Change = (Str, Option<TransactionMetadata>);

struct PendingRequest {
    ticket: Ticket,
    arrived: Monotonic,
    request: Request,
}

/// The actions of the current step.
#[derive(Default)]
struct Outbox {
    actions: Actions,
    /// Numbers the appends and the outbound requests.
    last_id: u64,
}

impl Outbox {
    fn respond(&mut self, ticket: Ticket, response: Response) {
        self.actions.replies.push((ticket, response));
    }

    fn send(&mut self, broker: NodeId, request: AnyMessage) -> OutboundId {
        let id = OutboundId(self.next_id());
        self.actions.requests.push(Outbound { id, broker, request });
        id
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl StateMachine for TransactionCoordinator {
    const NAME: &'static str = "transaction coordinator";
    const BASE_SEQUENCE: i32 = -1;

    type Config = TransactionConfig;
    type Request = Request;
    type Response = Response;

    fn empty(config: &TransactionConfig, _: u64) -> Self {
        Self {
            config: *config,
            epoch: LeaderEpoch::NONE,
            image: Arc::default(),
            feature_level: 0,
            batch_limit: BatchLimit::NONE,
            ids: BTreeMap::new(),
            began: BTreeMap::new(),
            memory_bytes: 0,
            committed: 0,
            aborted: 0,
            memory_bytes_max: config.memory_bytes_max,
            next_limit_warning: Monotonic::NONE,
            appends: BTreeMap::new(),
            pending: BTreeSet::new(),
            responses: BTreeMap::new(),
            waiting: Vec::new(),
            allocations: BTreeMap::new(),
            spare_producer_id: None,
            markers: Markers::default(),
            next_scan: Monotonic::MAX,
            outbox: Outbox::default(),
        }
    }

    /// Errors: INVALID_REQUEST for an empty id, INVALID_TRANSACTION_TIMEOUT.
    fn validate(config: &TransactionConfig, request: &Request) -> Result<(), ErrorCode> {
        match request.operation {
            Operation::List(_) => Ok(()),
            _ if request.transactional_id.is_empty() => Err(ErrorCode::InvalidRequest),
            Operation::InitProducerId { timeout_ms, .. }
                if !(1..=config.timeout_ms_max).contains(&timeout_ms) =>
            {
                Err(ErrorCode::InvalidTransactionTimeout)
            }
            _ => Ok(()),
        }
    }

    fn tolerates_stale_state(request: &Request) -> bool {
        matches!(request.operation, Operation::Describe | Operation::List(_))
    }

    fn replay(
        &mut self,
        _: Offset,
        _: Option<ProducerId>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Replayed, DecodeRecordError> {
        match records::decode(key, value)? {
            Decoded::Change(id, metadata) => self.apply(id, metadata),
            Decoded::Skipped(reason) => return Ok(reason),
        }
        Ok(Replayed::Applied)
    }

    /// No transaction writes to `__transaction_state`.
    fn replay_marker(&mut self, _: ProducerId, _: TransactionResult) {}

    fn on_leader_epoch(&mut self, epoch: LeaderEpoch) {
        self.epoch = epoch;
    }

    fn set_batch_limit(&mut self, limit: BatchLimit) {
        self.batch_limit = limit;
    }

    fn on_loaded(&mut self, now: Now, image: &Arc<MetadataImage>) -> Actions {
        self.set_image(image);
        for (id, metadata) in &self.ids {
            if metadata.state.prepared().is_some() {
                self.markers.start(now.steady, id, metadata);
            } else if metadata.state == TransactionState::Ongoing {
                self.began.insert(id.clone(), now.timer_start(metadata.started));
            }
            self.next_scan = self.next_scan.min(self.scan_time(now, id, metadata));
        }
        self.finish_step(now)
    }

    fn on_image(&mut self, now: Now, update: &ImageUpdate<'_>) -> Actions {
        // The image of `on_loaded` may be ahead of the updates that follow it.
        if update.image.provenance.offset >= self.image.provenance.offset {
            self.set_image(update.image);
        }
        if !update.changes.topics.is_empty() || !update.changes.brokers.is_empty() {
            self.markers.leaders_changed(now.steady);
            self.resume_waiting(now);
        }
        self.finish_step(now)
    }

    fn step(&mut self, now: Now, event: Event) -> Actions {
        match event {
            Event::Request { ticket, request, .. } => {
                self.serve(now, PendingRequest { ticket, arrived: now.steady, request });
            }
            Event::Committed { append, .. } => self.on_committed(now, append),
            Event::AppendFailed { append, error } => self.on_append_failed(now, append, error),
            Event::Response { request, result } => match self.allocations.remove(&request) {
                Some(waiting) => self.on_producer_id(now, waiting, result),
                None => self.markers.on_response(now.steady, request, result),
            },
            Event::Tick => self.on_tick(now),
            Event::Unload => return self.unload(),
        }
        self.finish_step(now)
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        let response = self.responses.first_key_value().map(|(_, (_, _, deadline))| *deadline);
        let waiting = self.waiting.iter().map(|(_, deadline)| *deadline).min();
        let scan = Some(self.next_scan).filter(|scan| *scan < Monotonic::MAX);
        [response, waiting, scan, self.markers.next_deadline()].into_iter().flatten().min()
    }
}

/// Requests.
impl TransactionCoordinator {
    /// Responds to a request, appends its change, or lets it wait.
    fn serve(&mut self, now: Now, pending: PendingRequest) {
        let PendingRequest { ticket, request, .. } = &pending;
        let id = &request.transactional_id;
        let decision = self.decide(now, request).and_then(|decision| {
            self.check_memory(now, id, &decision)?;
            Ok(decision)
        });
        match decision {
            Ok(Decision::Respond(reply)) => self.outbox.respond(*ticket, Ok(reply)),
            Ok(Decision::Write(metadata, response)) => {
                let id = self.ids.get_key_value(id).map_or_else(|| id.detached(), |(known, _)| known.clone());
                let is_ongoing = |it: &TransactionMetadata| it.state == TransactionState::Ongoing;
                if is_ongoing(&metadata) && !self.ids.get(&id).is_some_and(is_ongoing) {
                    self.began.insert(id.clone(), now.steady);
                }
                let append = self.append(vec![(id, Some(metadata))]);
                self.responses.insert(append, (*ticket, response, now + TransactionConfig::WRITE_TIMEOUT_MS));
            }
            Err(Obstacle::Rejected(error)) => self.outbox.respond(*ticket, Err(error)),
            Err(Obstacle::Busy) => {
                // In the original protocol these requests belong to the transaction that is ending. After a delay
                // they could be taken for requests of the next one, which has the same epoch.
                let must_not_wait = matches!(
                    request.operation,
                    Operation::EndTxn { protocol: Protocol::Original, .. }
                        | Operation::VerifyPartitions { .. }
                );
                self.wait(now, pending, if must_not_wait { 0 } else { self.config.concurrent_wait_ms });
            }
            Err(Obstacle::UnknownPartition) => self.wait(now, pending, TransactionConfig::WRITE_TIMEOUT_MS),
            Err(Obstacle::NoProducerId) => self.allocate_producer_id(Some(pending)),
        }
    }

    fn decide(&mut self, now: Now, request: &Request) -> Result<Decision, Obstacle> {
        let id = &request.transactional_id;
        let mut rules = Rules {
            now: now.wall,
            current: self.ids.get(id),
            is_pending: self.pending.contains(id),
            cluster_protocol: Protocol::of_version(self.feature_level),
            spare_producer_id: &mut self.spare_producer_id,
        };
        match &request.operation {
            // A rejected id must not use up a producer id.
            Operation::InitProducerId { .. }
                if rules.current.is_none() && self.memory_bytes >= self.memory_bytes_max =>
            {
                Err(self.memory_limit_reached(now, id).into())
            }
            Operation::InitProducerId { timeout_ms, expected } => {
                rules.init_producer_id(*timeout_ms, *expected)
            }
            Operation::AddPartitions { producer, partitions, protocol } => {
                rules.add_partitions(*producer, partitions, *protocol, &self.image)
            }
            Operation::VerifyPartitions { producer, partitions } => {
                rules.verify_partitions(*producer, partitions)
            }
            Operation::EndTxn { producer, result, protocol } => rules.end(*producer, *result, *protocol),
            Operation::Describe => Ok(Decision::Respond(self.describe(id)?)),
            Operation::List(filter) => Ok(Decision::Respond(self.list(now.wall, filter))),
        }
    }

    /// Rejects additional partitions at twice the memory limit, so that idle ids do not stop the running producers.
    fn check_memory(&mut self, now: Now, id: &Str, decision: &Decision) -> Result<(), ErrorCode> {
        if let Decision::Write(metadata, _) = decision
            && self.memory_bytes / 2 >= self.memory_bytes_max
            && self.ids.get(id).is_some_and(|current| metadata.partitions.len() > current.partitions.len())
        {
            return Err(self.memory_limit_reached(now, id));
        }
        Ok(())
    }

    /// Logs a warning, and returns the error for the client.
    fn memory_limit_reached(&mut self, now: Now, id: &Str) -> ErrorCode {
        if now.steady >= self.next_limit_warning {
            self.next_limit_warning = now + LIMIT_WARNING_INTERVAL_MS;
            warn!(
                transactional_id = id.as_str(),
                "rejecting a request: the {} transactional ids of its coordinator use {} bytes, and the limit is {}; \
                 lower transactional.id.expiration.ms or raise memory.limit.bytes",
                self.ids.len(),
                self.memory_bytes,
                self.memory_bytes_max
            );
        }
        ErrorCode::PolicyViolation
    }

    /// Keeps a request until `wait_ms` after its arrival, and then fails it with CONCURRENT_TRANSACTIONS.
    fn wait(&mut self, now: Now, pending: PendingRequest, wait_ms: i64) {
        let deadline = pending.arrived + wait_ms;
        if now.steady < deadline && self.waiting.len() < WAITING_MAX {
            self.waiting.push((pending, deadline));
        } else {
            self.outbox.respond(pending.ticket, Err(ErrorCode::ConcurrentTransactions));
        }
    }

    fn resume_waiting(&mut self, now: Now) {
        for (pending, _) in std::mem::take(&mut self.waiting) {
            self.serve(now, pending);
        }
    }

    /// Requests a producer id from this broker, as an idempotent producer would.
    fn allocate_producer_id(&mut self, waiting: Option<PendingRequest>) {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let id = self.outbox.send(self.config.node_id, AnyMessage::new(request));
        self.allocations.insert(id, waiting);
    }

    fn on_producer_id(
        &mut self,
        now: Now,
        waiting: Option<PendingRequest>,
        result: Result<AnyMessage, ErrorCode>,
    ) {
        let response = result.as_ref().ok().and_then(AnyMessage::downcast_ref::<InitProducerIdResponse>);
        let Some(response) = response.filter(|response| response.error_code == 0) else {
            // A timeout is retried by the next scan.
            if let Some(pending) = waiting {
                self.outbox.respond(pending.ticket, Err(ErrorCode::CoordinatorLoadInProgress));
            }
            return;
        };
        self.spare_producer_id = Some(ProducerId(response.producer_id));
        match waiting {
            Some(pending) => self.serve(now, pending),
            None => self.scan(now),
        }
    }
}

/// Appends, and the other events.
impl TransactionCoordinator {
    /// Appends changes as one batch. Their ids are pending until its outcome is known.
    fn append(&mut self, changes: Vec<Change>) -> AppendId {
        let records = changes.iter().map(|(id, metadata)| {
            assert!(self.pending.insert(id.clone()), "transactional id {id:?} has two records in flight");
            records::encode(id, metadata.as_ref(), self.feature_level)
        });
        let (records, id) = (records.collect(), AppendId(self.outbox.next_id()));
        self.outbox.actions.appends.push(Append { id, producer: None, records });
        self.appends.insert(id, changes);
        id
    }

    /// Applies a committed record. This is the only function that changes the state of an id.
    fn apply(&mut self, id: Str, metadata: Option<TransactionMetadata>) {
        if metadata.as_ref().is_none_or(|it| it.state != TransactionState::Ongoing) {
            self.began.remove(&id);
        }
        let replaced = match metadata {
            Some(metadata) => {
                self.memory_bytes += metadata.memory_bytes(&id);
                self.ids.insert(id.clone(), metadata)
            }
            None => self.ids.remove(&id),
        };
        self.memory_bytes -= replaced.map_or(0, |replaced| replaced.memory_bytes(&id));
    }

    fn on_committed(&mut self, now: Now, append: AppendId) {
        for (id, metadata) in self.appends.remove(&append).unwrap_or_default() {
            self.pending.remove(&id);
            if let Some(metadata) = &metadata {
                if metadata.state.prepared().is_some() {
                    self.markers.start(now.steady, &id, metadata);
                } else if let Some(result) = metadata.state.completed() {
                    if self.ids.get(&id).is_some_and(|before| before.state.prepared().is_some()) {
                        match result {
                            TransactionResult::Commit => self.committed += 1,
                            TransactionResult::Abort => self.aborted += 1,
                        }
                    }
                    self.markers.finish(&id);
                }
                self.next_scan = self.next_scan.min(self.scan_time(now, &id, metadata));
            }
            self.apply(id, metadata);
        }
        if let Some((ticket, response, _)) = self.responses.remove(&append) {
            self.outbox.respond(ticket, response);
        }
        self.resume_waiting(now);
    }

    fn on_append_failed(&mut self, now: Now, append: AppendId, error: ErrorCode) {
        let changes = self.appends.remove(&append).unwrap_or_default();
        if let [(_, None), ..] = changes[..] {
            warn!(
                ids = changes.len(),
                "cannot remove expired transactional ids: the append failed with {}",
                error.name()
            );
        }
        for (id, _) in changes {
            self.pending.remove(&id);
            match self.ids.get(&id) {
                Some(current) if current.state.prepared().is_some() => {
                    self.markers.retry_completion(now.steady, id, error)
                }
                Some(current) => self.next_scan = self.next_scan.min(self.scan_time(now, &id, current)),
                None => {}
            }
        }
        if let Some((ticket, ..)) = self.responses.remove(&append) {
            // The next leader may still commit the record, so the client must retry unless it was never written.
            let error = match error {
                ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
                // The runtime has logged the id and the limit.
                ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => ErrorCode::UnknownServerError,
                _ => ErrorCode::CoordinatorNotAvailable,
            };
            self.outbox.respond(ticket, Err(error));
        }
        self.resume_waiting(now);
    }

    fn on_tick(&mut self, now: Now) {
        // The id stays pending, so that no later decision overlooks the record.
        while let Some(first) = self.responses.first_entry().filter(|first| first.get().2 <= now.steady) {
            self.outbox.respond(first.remove().0, Err(ErrorCode::CoordinatorNotAvailable));
        }
        self.resume_waiting(now);
        if self.next_scan <= now.steady {
            self.scan(now);
        }
    }

    fn unload(&mut self) -> Actions {
        let responses = std::mem::take(&mut self.responses).into_values().map(|(ticket, ..)| ticket);
        let waiting = std::mem::take(&mut self.waiting).into_iter().map(|(pending, _)| pending);
        let allocating = std::mem::take(&mut self.allocations).into_values().flatten();
        let tickets = responses.chain(waiting.chain(allocating).map(|pending| pending.ticket));
        let replies = tickets.map(|ticket| (ticket, Err(ErrorCode::NotCoordinator))).collect();
        Actions { replies, ..Default::default() }
    }

    fn set_image(&mut self, image: &Arc<MetadataImage>) {
        let partitions = image.topics.by_name(TOPIC).map_or(1, |topic| topic.partitions.len());
        self.memory_bytes_max = self.config.memory_bytes_max / partitions.max(1);
        self.feature_level = image.features.level(TRANSACTION_VERSION);
        self.image = Arc::clone(image);
    }

    /// Sends the markers that are due, completes the transactions that have all of theirs, and returns the actions.
    fn finish_step(&mut self, now: Now) -> Actions {
        let send = |broker, request| self.outbox.send(broker, request);
        for id in self.markers.poll(now.steady, &self.image, self.epoch, send) {
            let completed = rules::complete(&self.ids[&id], now.wall);
            self.append(vec![(id, Some(completed))]);
        }
        std::mem::take(&mut self.outbox.actions)
    }
}
