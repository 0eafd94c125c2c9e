//! The contract between a coordinator and the runtime that drives it.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Now, Offset, ProducerEpoch, ProducerId, Uuid};
use ottla_protocol::{AnyMessage, DecodeError, Str};

use crate::batch_limit::BatchLimit;

/// The most bytes that a record's lengths, deltas and attributes take in a batch.
const RECORD_OVERHEAD_BYTES: usize = 23;

/// The state of one partition of an internal topic, and the rules that change it.
///
/// The runtime creates a machine when the broker becomes the partition's leader, replays the log into it, waits until
/// that log is committed, and calls [`on_loaded`](Self::on_loaded). From then on it calls [`step`](Self::step) and
/// [`on_image`](Self::on_image), one call at a time and with a time that never goes back, until [`Event::Unload`].
pub trait StateMachine: Send + Sized + 'static {
    /// The name in log messages, such as "group coordinator".
    const NAME: &'static str;
    /// The base sequence of the machine's batches, which differs between Apache Kafka's coordinators.
    const BASE_SEQUENCE: i32 = 0;

    /// The broker configs that the machine follows.
    type Config: Send + Sync + 'static;
    /// A client's request, or the part of it that belongs to this partition.
    type Request: Send + 'static;
    /// The response to a [`Self::Request`].
    type Response: Send + 'static;

    /// Returns the state of an empty partition. `hash_seed` is a secret random number, because clients choose the keys.
    fn empty(config: &Self::Config, hash_seed: u64) -> Self;

    /// Checks a request before the runtime looks for its coordinator, so that every broker returns the same error.
    fn validate(_config: &Self::Config, _request: &Self::Request) -> Result<(), ErrorCode> {
        Ok(())
    }

    /// Returns whether `request` may be served from the committed prefix of a log whose tail is still waiting for
    /// replicas. Such a request must be read-only and get its response in the same step.
    fn tolerates_stale_state(_request: &Self::Request) -> bool {
        false
    }

    /// Applies one record of the log. `producer` is set for the records of a transactional batch, which take effect
    /// with [`replay_marker`](Self::replay_marker).
    ///
    /// Fails, without changing the state, if a record of a known type cannot be decoded.
    fn replay(
        &mut self,
        offset: Offset,
        producer: Option<ProducerId>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Replayed, DecodeRecordError>;

    /// Applies the marker that ends a producer's transaction, during loading or when the marker is committed.
    fn replay_marker(&mut self, producer: ProducerId, result: TransactionResult);

    /// Receives the partition's leader epoch: before [`on_loaded`](Self::on_loaded), and whenever the broker stays the
    /// leader in the next epoch.
    fn on_leader_epoch(&mut self, _epoch: LeaderEpoch) {}

    /// Receives the topic's current limit, before each call that returns actions. A machine that combines independent
    /// changes in one append must keep to it.
    fn set_batch_limit(&mut self, _limit: BatchLimit) {}

    /// Starts the machine after the whole log was replayed and committed. `image` is the current cluster metadata.
    fn on_loaded(&mut self, now: Now, image: &Arc<MetadataImage>) -> Actions<Self::Response>;

    /// Reacts to new cluster metadata.
    fn on_image(&mut self, now: Now, update: &ImageUpdate<'_>) -> Actions<Self::Response>;

    /// Returns whether the step for `event` may take milliseconds. The runtime then keeps it from delaying the other
    /// connections of its thread.
    fn may_take_long(&self, _now: Now, _event: &Event<Self::Request>) -> bool {
        false
    }

    /// Handles one event.
    fn step(&mut self, now: Now, event: Event<Self::Request>) -> Actions<Self::Response>;

    /// Returns when [`Event::Tick`] is due, unless another event arrives first.
    fn next_deadline(&self) -> Option<Monotonic>;
}

/// A new metadata image, and how it differs from the previous one.
#[derive(Clone, Copy, Debug)]
pub struct ImageUpdate<'a> {
    /// The current cluster metadata.
    pub image: &'a Arc<MetadataImage>,
    /// Empty in the update that follows loading, because `on_loaded` has seen the same image.
    pub changes: &'a MetadataChanges,
    /// Names and ids of the topics deleted since the previous update, or while the machine was loading. The image may
    /// contain a new topic with the same name.
    pub deleted_topics: &'a [(Str, Uuid)],
}

/// An input of a state machine whose requests are of type `R`.
#[derive(Debug)]
pub enum Event<R> {
    /// A client request. The machine responds exactly once under `ticket`, in this step or a later one.
    Request { ticket: Ticket, context: ClientContext, request: R },
    /// The append and all earlier ones are committed. Its first record has `base_offset`.
    Committed { append: AppendId, base_offset: Offset },
    /// The append failed.
    AppendFailed { append: AppendId, error: ErrorCode },
    /// The outcome of an [`Outbound`] request. The runtime does not retry, and a failed request may have taken effect.
    ///
    /// Errors: BROKER_NOT_AVAILABLE (the image has no address for the broker), NETWORK_EXCEPTION, REQUEST_TIMED_OUT,
    /// UNSUPPORTED_VERSION.
    Response { request: OutboundId, result: Result<AnyMessage, ErrorCode> },
    /// The time of [`StateMachine::next_deadline`] has come.
    Tick,
    /// The broker no longer leads the partition. The machine fails all pending requests with NOT_COORDINATOR.
    Unload,
}

/// The output of one step of a state machine whose responses are of type `R`.
#[derive(Debug)]
pub struct Actions<R> {
    /// Batches to append, in order. Each results in [`Event::Committed`] or [`Event::AppendFailed`]. Commits arrive in
    /// the order of the appends; a failure may overtake them.
    pub appends: Vec<Append>,
    /// Responses to pending requests.
    pub replies: Vec<(Ticket, R)>,
    /// Requests to brokers. Each results in [`Event::Response`], in any order.
    pub requests: Vec<Outbound>,
    /// Deletes the records below this committed offset, in the background. A failure is only logged.
    pub delete_below: Option<Offset>,
}

impl<R> Default for Actions<R> {
    fn default() -> Self {
        Self { appends: Vec::new(), replies: Vec::new(), requests: Vec::new(), delete_below: None }
    }
}

/// Identifies a pending client request. The runtime chooses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// The sender of a request.
#[derive(Clone, Debug, Default)]
pub struct ClientContext {
    /// The API version of the request; some responses depend on it.
    pub version: i16,
    /// The client id of the request header; empty if absent.
    pub client_id: Str,
    /// The peer's address in Java's form, such as `/127.0.0.1`.
    pub client_host: Str,
}

/// Identifies an append until it is committed or has failed. The machine assigns ids in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct AppendId(pub u64);

/// One atomic batch for the coordinator's partition. Every record gets the time of the step as its timestamp.
#[derive(Debug)]
pub struct Append {
    pub id: AppendId,
    /// Makes the batch transactional. Without it the producer id is -1.
    pub producer: Option<TransactionalProducer>,
    pub records: Vec<Record>,
}

/// The producer in whose transaction a batch is appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionalProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    /// The log's verification guard, if the transaction had to be verified. A machine passes it on unchanged.
    pub verification: Option<u64>,
}

/// A record of an internal topic. A record without a value is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl Record {
    /// Returns an upper bound of the record's size in an uncompressed batch.
    pub(crate) fn batch_bytes(&self) -> usize {
        RECORD_OVERHEAD_BYTES + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// Identifies an outbound request until its outcome is known. The machine chooses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OutboundId(pub u64);

/// A request to the inter-broker listener of a broker, which may be this one.
#[derive(Debug)]
pub struct Outbound {
    pub id: OutboundId,
    pub broker: NodeId,
    /// Any request of the Kafka protocol. It is sent in the highest version that both brokers support.
    pub request: AnyMessage,
}

/// The outcome of replaying a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replayed {
    Applied,
    /// The record has a type from a later version of Kafka, and was skipped.
    UnknownType(i16),
    /// The record's value has a version from a later version of Kafka, and the record was skipped.
    UnknownVersion(i16),
}

/// The outcome of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionResult {
    Commit,
    Abort,
}

/// A key or value of a known record type that cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeRecordError {
    #[error("the record key has {0} bytes, too few for a record type")]
    ShortKey(usize),
    #[error("cannot decode a record of type {record_type}: {source}")]
    Body { record_type: i16, source: DecodeError },
    #[error("the record has the unknown transaction state {0}")]
    TransactionState(i8),
}
