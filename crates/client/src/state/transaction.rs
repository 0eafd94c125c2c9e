//! The transactions of one producer, as a state machine (KIP-98, KIP-360, KIP-890).
//!
//! It has three users. The application's calls are polled until they are ready. The sender asks which batches it may
//! send, and reports those that fail. A task sends each [`Request`] to its coordinator, one at a time, and passes the
//! result back. Only that task ends a transaction, so abandoning a call changes nothing: its operation continues,
//! and its result is kept until the call is repeated.
//!
//! Invariants:
//! - EndTxn is sent only when the producer has no incomplete batch, and commits only if no batch has failed.
//! - Once a commit request may have taken effect, the transaction is never aborted or reported as abortable.
//! - In version 1, a request that may still arrive at a broker is fenced by an epoch bump before the next transaction
//!   begins, if the coordinator supports that. In version 2, every EndTxn bumps the epoch.

mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Poll;

use ottla_model::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::txn_offset_commit::TxnOffsetCommitRequest;
use ottla_record::control::TransactionResult::{self, Abort, Commit};

pub use self::requests::{Capabilities, Protocol, Request};
use crate::error::{Error, Result};

/// The most calls for offsets that may be pending. There is more than one only after a timeout or a dropped call.
const PENDING_OFFSETS_MAX: usize = 16;

/// A producer id with its epoch.
pub type ProducerIdAndEpoch = (ProducerId, ProducerEpoch);

/// The state of a transactional producer; see the module documentation.
#[derive(Debug)]
pub struct Transactions {
    id: Str,
    timeout_ms: i32,
    phase: Phase,
    /// The error that every later call returns.
    fatal: Option<Error>,
    producer: ProducerIdAndEpoch,
    /// The protocol of the current transaction. It changes only between transactions.
    protocol: Protocol,
    capabilities: Capabilities,
    /// The number of transactions that have begun.
    number: u64,
    current: Current,
    /// The last error of the request that is being retried.
    last_failure: Option<Error>,
}

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    Uninitialized,
    Initializing,
    /// The next call of `init` reports success.
    Initialized,
    Ready,
    Open,
    /// The transaction can only be aborted. Contains the [`Error::Abortable`].
    Failed(Error),
    Ending(TransactionResult),
    /// The transaction has ended, and the next one needs a new epoch.
    Bumping(TransactionResult),
    /// The next call of `end` with this result reports success.
    Ended(TransactionResult),
}

/// The state that is reset for each transaction.
#[derive(Debug, Default)]
struct Current {
    /// The partitions that have batches in version 1, each with whether the coordinator has added it.
    partitions: BTreeMap<TopicPartition, bool>,
    offsets: VecDeque<PendingOffsets>,
    started: Started,
    needs_bump: bool,
    /// Whether a commit request has failed in a way that leaves its outcome unknown.
    may_be_committed: bool,
}

#[derive(Debug)]
struct PendingOffsets {
    request: TxnOffsetCommitRequest,
    /// Whether the group's partition of `__consumer_offsets` needs no AddOffsetsToTxn any more.
    is_added: bool,
}

/// Whether the coordinator needs an EndTxn for the transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Started {
    #[default]
    No,
    /// A request that starts it was sent, but none has succeeded.
    Maybe,
    Yes,
}

/// What the sender does with the producer's batches.
#[derive(Debug, PartialEq)]
pub enum Batches {
    Send,
    /// Fails the batches that have no sequence numbers yet. The others are retried until their outcome is known.
    FailUnsent(Error),
    FailAll(Error),
}

impl Transactions {
    /// Creates the state for a `transactional.id` and its `transaction.timeout.ms`.
    pub fn new(id: Str, timeout_ms: i32) -> Self {
        Self {
            id,
            timeout_ms,
            phase: Phase::Uninitialized,
            fatal: None,
            producer: (ProducerId::NONE, ProducerEpoch::NONE),
            protocol: Protocol::V1,
            capabilities: Capabilities::default(),
            number: 0,
            current: Current::default(),
            last_failure: None,
        }
    }

    /// Starts or polls the initialization.
    pub fn init(&mut self) -> Poll<Result<()>> {
        self.check_fatal()?;
        match self.phase {
            Phase::Uninitialized | Phase::Initializing => self.phase = Phase::Initializing,
            Phase::Initialized => {
                self.phase = Phase::Ready;
                return Poll::Ready(Ok(()));
            }
            _ => return Poll::Ready(Err(Error::invalid("transactions are already initialized"))),
        }
        Poll::Pending
    }

    /// Begins a transaction. The coordinator learns of it with the first partition or offset.
    pub fn begin(&mut self) -> Result<()> {
        self.check_fatal()?;
        if self.phase != Phase::Ready {
            return Err(self.rejection("begin a transaction"));
        }
        (self.phase, self.current) = (Phase::Open, Current::default());
        self.number += 1;
        Ok(())
    }

    /// Returns whether a transaction is open and accepts records.
    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open && self.fatal.is_none()
    }

    /// Fails unless a transaction is open. `action` names the call in the error.
    pub fn check_open(&self, action: &str) -> Result<()> {
        self.check_fatal()?;
        if self.is_open() { Ok(()) } else { Err(self.rejection(action)) }
    }

    /// Takes `request`, if there is one, and polls until no offsets are pending.
    pub fn send_offsets(&mut self, request: &mut Option<TxnOffsetCommitRequest>) -> Poll<Result<()>> {
        self.check_open("send offsets")?;
        let pending = &mut self.current.offsets;
        // A call that is repeated after a timeout adds nothing.
        if let Some(request) =
            request.take().filter(|new| pending.back().is_none_or(|last| last.request != *new))
        {
            if pending.len() == PENDING_OFFSETS_MAX {
                let reason =
                    format!("cannot send offsets: {PENDING_OFFSETS_MAX} earlier calls are still pending");
                return Poll::Ready(Err(Error::invalid(reason)));
            }
            pending.push_back(PendingOffsets { request, is_added: self.protocol == Protocol::V2 });
        }
        if pending.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Starts or polls a commit or an abort.
    pub fn end(&mut self, result: TransactionResult) -> Poll<Result<()>> {
        // A later fatal error does not undo the result.
        if self.phase == Phase::Ended(result) {
            self.phase = Phase::Ready;
            return Poll::Ready(Ok(()));
        }
        self.check_fatal()?;
        match (&self.phase, result) {
            (Phase::Open, Commit) => self.phase = Phase::Ending(Commit),
            (Phase::Open | Phase::Failed(_), Abort) => self.stop_adding(Phase::Ending(Abort)),
            (Phase::Ending(pending) | Phase::Bumping(pending), _) if *pending == result => {}
            (_, Commit) => return Poll::Ready(Err(self.rejection("commit"))),
            (_, Abort) => return Poll::Ready(Err(self.rejection("abort"))),
        }
        Poll::Pending
    }

    /// Aborts the transaction unless it is being committed, and polls until it has ended.
    pub fn wind_down(&mut self) -> Poll<()> {
        match self.phase {
            _ if self.fatal.is_some() => return Poll::Ready(()),
            Phase::Open | Phase::Failed(_) => self.stop_adding(Phase::Ending(Abort)),
            Phase::Ending(_) | Phase::Bumping(_) => {}
            _ => return Poll::Ready(()),
        }
        Poll::Pending
    }

    /// Makes all later calls fail with [`Error::Closed`].
    pub fn close(&mut self) {
        self.set_fatal(Error::Closed);
    }

    /// Returns whether the producer is closed or has had a fatal error. No more requests follow.
    pub fn is_over(&self) -> bool {
        self.fatal.is_some()
    }

    /// Returns whether polling a call is pointless, because its operation is still in progress.
    pub fn is_busy(&self) -> bool {
        let is_busy = match self.phase {
            Phase::Initializing | Phase::Ending(_) | Phase::Bumping(_) => true,
            _ => !self.current.offsets.is_empty(),
        };
        is_busy && self.fatal.is_none()
    }

    /// Returns the last error of the request that is being retried.
    pub fn last_failure(&self) -> Option<&Error> {
        self.last_failure.as_ref()
    }

    /// Removes and returns that error if it is an [`Error::Authentication`], which the waiting call reports.
    pub fn take_authentication_failure(&mut self) -> Option<Error> {
        self.last_failure.take_if(|error| error.is_authentication())
    }

    fn check_fatal(&self) -> Result<()> {
        self.fatal.clone().map_or(Ok(()), Err)
    }

    /// Returns why `action` is not allowed in the current phase.
    fn rejection(&self, action: &str) -> Error {
        let unfinished = |call| format!("{call} has not returned its result yet; call it again");
        let reason = match &self.phase {
            Phase::Failed(error) => return error.clone(),
            Phase::Uninitialized => "call init_transactions first".to_owned(),
            Phase::Initializing | Phase::Initialized => unfinished("init_transactions"),
            Phase::Ready => "no transaction is open; call begin_transaction first".to_owned(),
            Phase::Open => "a transaction is already open".to_owned(),
            Phase::Ending(result) | Phase::Bumping(result) | Phase::Ended(result) => {
                unfinished(if *result == Commit { "commit_transaction" } else { "abort_transaction" })
            }
        };
        Error::invalid(format!("cannot {action}: {reason}"))
    }

    /// Returns the number of the transaction that is in progress, if any.
    pub fn number(&self) -> Option<u64> {
        matches!(self.phase, Phase::Open | Phase::Failed(_) | Phase::Ending(_)).then_some(self.number)
    }

    pub fn producer(&self) -> ProducerIdAndEpoch {
        self.producer
    }

    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Returns what the sender does with the producer's batches.
    pub fn batches(&self) -> Batches {
        match (&self.fatal, &self.phase) {
            (Some(error), _) => Batches::FailAll(error.clone()),
            (None, Phase::Failed(error)) => Batches::FailUnsent(error.clone()),
            (None, Phase::Ending(Abort)) => {
                Batches::FailUnsent(abortable(Error::invalid("the record was dropped by an abort")))
            }
            (None, _) => Batches::Send,
        }
    }

    /// Adds a partition that has a batch. Returns whether the batch may be sent; if not, the sender asks again.
    pub fn add_partition(&mut self, partition: TopicPartition) -> bool {
        match (&self.phase, self.protocol) {
            (Phase::Open | Phase::Ending(Commit), Protocol::V1) => {
                *self.current.partitions.entry(partition).or_default()
            }
            // The partition's leader adds it.
            (Phase::Open | Phase::Ending(Commit), Protocol::V2) => {
                self.current.started = Started::Yes;
                true
            }
            _ => false,
        }
    }

    /// Records that a batch has failed for good. Returns the error for its records.
    pub fn batch_failed(&mut self, cause: Error) -> Error {
        use ErrorCode::*;
        self.current.needs_bump = true;
        // Without an epoch bump the producer must know which sequence number the partition expects next.
        let loses_sequence = match cause.code() {
            Some(OutOfOrderSequenceNumber) => matches!(self.phase, Phase::Open | Phase::Ending(Commit)),
            Some(UnknownServerError) | Option::None => true,
            Some(code) => code.is_retriable(),
        };
        let is_denied = matches!(
            cause.code(),
            Some(
                ProducerFenced
                    | InvalidProducerIdMapping
                    | TransactionalIdAuthorizationFailed
                    | ClusterAuthorizationFailed
            )
        );
        if is_denied || cause.is_unsupported() || (loses_sequence && !self.capabilities.bumps_epoch) {
            self.fail_fatally(cause)
        } else {
            self.fail_abortably(cause)
        }
    }

    /// Records what the coordinator supports. A different protocol applies from the next transaction on.
    pub fn set_capabilities(&mut self, capabilities: Capabilities) {
        // A broker that lags behind reports an earlier feature level.
        if capabilities.features_epoch >= self.capabilities.features_epoch {
            self.capabilities = capabilities;
        } else {
            self.capabilities.bumps_epoch = capabilities.bumps_epoch;
        }
    }

    /// Returns the request to send now, if any. `is_drained` says whether the producer has no incomplete batch. The
    /// caller passes the result to [`Self::on_response`] before it asks for the next request.
    pub fn next_request(&mut self, is_drained: bool) -> Option<Request> {
        match self.phase {
            _ if self.fatal.is_some() => None,
            Phase::Initializing => Some(self.init_request(None)),
            Phase::Bumping(_) => Some(self.init_request(Some(self.producer))),
            Phase::Open => self.next_addition(),
            Phase::Ending(result) => match self.next_addition() {
                Some(request) => Some(request),
                None if !is_drained => None,
                None if self.current.started == Started::No => {
                    self.phase = Phase::Ended(result);
                    None
                }
                None => Some(self.end_request(result)),
            },
            _ => None,
        }
    }

    /// Returns the next request that adds partitions or offsets to the transaction.
    fn next_addition(&mut self) -> Option<Request> {
        let request = self.add_partitions_request().or_else(|| self.offsets_request())?;
        let started = if self.protocol == Protocol::V2 { Started::Yes } else { Started::Maybe };
        self.current.started = self.current.started.max(started);
        Some(request)
    }

    /// Handles the result of `request`. A successful one contains the new producer id and epoch, if the response has
    /// them. After a retriable error, [`Self::next_request`] returns the request again if it is still needed.
    pub fn on_response(&mut self, request: &Request, result: Result<Option<ProducerIdAndEpoch>>) {
        self.last_failure = None;
        match result {
            Ok(producer) => {
                self.producer = producer.unwrap_or(self.producer);
                self.on_success(request);
            }
            // The credentials may become valid again, and these two requests cannot be replaced by an abort.
            Err(error @ Error::Authentication { .. })
                if matches!(request, Request::InitProducerId(_) | Request::End(_)) =>
            {
                self.last_failure = Some(error);
            }
            Err(error @ Error::Authentication { .. }) => drop(self.fail_abortably(error)),
            Err(error) if error.is_retriable() => {
                // A request without a response may still arrive, and would then act on the next transaction.
                self.current.needs_bump |= error.code().is_none();
                self.current.may_be_committed |= matches!(request, Request::End(end) if end.committed);
                self.last_failure = Some(error);
            }
            Err(error) => self.on_error(request, error),
        }
    }

    fn on_success(&mut self, request: &Request) {
        let current = &mut self.current;
        match (request, &self.phase) {
            (Request::InitProducerId(_), phase) => {
                self.protocol = self.capabilities.protocol;
                self.phase = match phase {
                    Phase::Bumping(result) => Phase::Ended(*result),
                    Phase::Initializing => Phase::Initialized,
                    _ => return,
                };
            }
            (Request::AddPartitions(request), _) => {
                current.started = Started::Yes;
                current.partitions.extend(requests::partitions(request).map(|partition| (partition, true)));
            }
            (Request::AddOffsets(_), _) => {
                current.started = Started::Yes;
                current.offsets.iter_mut().take(1).for_each(|offsets| offsets.is_added = true);
            }
            (Request::CommitOffsets(_), _) => drop(current.offsets.pop_front()),
            (Request::End(_), Phase::Ending(result)) => self.ended(*result),
            (Request::End(_), _) => {}
        }
    }

    /// Handles an error that is not retriable.
    fn on_error(&mut self, request: &Request, error: Error) {
        use ErrorCode::*;
        let is_abortable = match (request, error.code()) {
            // The request that would have started the transaction has not taken effect.
            (Request::End(end), Some(InvalidTxnState))
                if !end.committed && self.current.started == Started::Maybe =>
            {
                return self.ended(Abort);
            }
            (Request::InitProducerId(_), _) | (_, Option::None) => false,
            (Request::End(end), _) if !end.committed || self.current.may_be_committed => false,
            (_, Some(UnknownProducerId)) => self.capabilities.bumps_epoch,
            (_, Some(TransactionAbortable)) => true,
            // The transaction has timed out. In version 2, the abort returns the new epoch.
            (Request::End(_), Some(code)) => code == InvalidTxnState && self.protocol == Protocol::V2,
            (Request::AddPartitions(_), Some(code)) => !matches!(
                code,
                InvalidProducerEpoch
                    | ProducerFenced
                    | InvalidTxnState
                    | InvalidProducerIdMapping
                    | TransactionalIdAuthorizationFailed
            ),
            (Request::AddOffsets(_), Some(code)) => code == GroupAuthorizationFailed,
            // As for a batch, the abort shows whether an old epoch means a timeout or a newer producer.
            (Request::CommitOffsets(_), Some(code)) => matches!(
                code,
                UnknownMemberId
                    | IllegalGeneration
                    | RebalanceInProgress
                    | StaleMemberEpoch
                    | FencedInstanceId
                    | GroupIdNotFound
                    | GroupAuthorizationFailed
                    | InvalidProducerEpoch
                    | InvalidTxnState
            ),
        };
        self.current.needs_bump |= error.code() == Some(UnknownProducerId);
        match error.code() {
            Some(InvalidTxnState) if is_abortable => {
                let message = "the coordinator has aborted it, usually after transaction.timeout.ms";
                self.fail_abortably(Error::broker(InvalidTxnState, Some(message)))
            }
            _ if is_abortable => self.fail_abortably(error),
            // Coordinators before Apache Kafka 2.7 report fencing with this code.
            Some(InvalidProducerEpoch) => self.fail_fatally(ProducerFenced.into()),
            _ => self.fail_fatally(error),
        };
    }

    /// Continues after the coordinator has ended the transaction.
    fn ended(&mut self, result: TransactionResult) {
        let Capabilities { protocol, bumps_epoch, .. } = self.capabilities;
        // Version 2 relies on each transaction having an epoch of its own, also the first one.
        let needs_bump = self.current.needs_bump || protocol == Protocol::V2;
        if self.protocol == Protocol::V1 && needs_bump && bumps_epoch {
            self.phase = Phase::Bumping(result);
        } else {
            (self.phase, self.protocol) = (Phase::Ended(result), protocol);
        }
    }

    /// Enters a phase in which nothing more is added to the transaction.
    fn stop_adding(&mut self, phase: Phase) {
        self.phase = phase;
        self.current.partitions.clear();
        self.current.offsets.clear();
    }

    fn fail_abortably(&mut self, cause: Error) -> Error {
        let error = abortable(cause);
        if matches!(self.phase, Phase::Open | Phase::Ending(Commit)) {
            self.stop_adding(Phase::Failed(error.clone()));
        }
        error
    }

    fn fail_fatally(&mut self, cause: Error) -> Error {
        let Self { id, timeout_ms, .. } = &*self;
        let explained = |code, message: String| Error::broker(code, Some(message));
        let cause = match cause.code() {
            Some(code @ ErrorCode::ProducerFenced) => explained(
                code,
                format!("a newer producer has transactional.id {id}, or the transaction has timed out"),
            ),
            Some(code @ ErrorCode::InvalidTransactionTimeout) => explained(
                code,
                format!(
                    "transaction.timeout.ms={timeout_ms} exceeds the broker's transaction.max.timeout.ms"
                ),
            ),
            _ => cause,
        };
        self.set_fatal(if cause == Error::Closed { cause } else { Error::Fatal(Arc::new(cause)) })
    }

    /// Keeps the first fatal error, and returns it.
    fn set_fatal(&mut self, error: Error) -> Error {
        if let Phase::Bumping(result) = self.phase {
            self.phase = Phase::Ended(result);
        }
        self.fatal.get_or_insert(error).clone()
    }
}

fn abortable(cause: Error) -> Error {
    Error::Abortable(Arc::new(cause))
}

#[cfg(test)]
mod tests;
