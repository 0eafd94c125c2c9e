//! The state of one transactional id.

use std::collections::BTreeSet;

use ottla_model::{Millis, ProducerEpoch, ProducerId};
use ottla_protocol::Str;

use crate::machine::TransactionResult;

/// The memory of a transactional id without its name and partitions, including its share of the table.
const ID_BYTES: usize = 320;
/// The memory of one partition of a transaction, including its copies while the markers are written.
const PARTITION_BYTES: usize = 160;

/// The committed state of a transactional id: its last record in `__transaction_state`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TransactionMetadata {
    /// The current producer id and epoch, which fence earlier ones.
    pub producer: Producer,
    /// The producer id before the last change. It differs from the current one only after the epoch was exhausted.
    pub previous_producer_id: ProducerId,
    /// The producer id that replaces an exhausted one when the prepared transaction completes, or -1.
    pub next_producer_id: ProducerId,
    /// The epoch with which the producer may repeat its InitProducerId, or -1. It is not stored in the log.
    pub last_epoch: ProducerEpoch,
    /// How long after `started` an ongoing transaction is aborted.
    pub timeout_ms: i32,
    pub state: TransactionState,
    /// Empty unless the transaction is ongoing or prepared.
    pub partitions: Partitions,
    /// When the last transaction began; -1 in [`TransactionState::Empty`].
    pub started: Millis,
    /// The time of the last change, from which `transactional.id.expiration.ms` counts.
    pub updated: Millis,
    /// The protocol of the request that last added partitions or ended a transaction.
    pub protocol: Protocol,
}

impl TransactionMetadata {
    /// Returns an estimate of the memory that the state of `transactional_id` occupies.
    pub fn memory_bytes(&self, transactional_id: &Str) -> usize {
        ID_BYTES + transactional_id.len() + self.partitions.len() * PARTITION_BYTES
    }
}

/// A producer id and its epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The highest epoch that a client receives. The one above it is reserved for the markers that fence that client.
    pub const CLIENT_EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

    /// Returns the producer with the id and epoch of a request.
    pub fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    /// Returns whether the next epoch cannot be given to a client, which then needs a new producer id.
    pub(super) fn is_exhausted(self) -> bool {
        self.epoch >= Self::CLIENT_EPOCH_MAX
    }

    pub(super) fn with_next_epoch(self) -> Self {
        Self { epoch: ProducerEpoch(self.epoch.0.saturating_add(1)), ..self }
    }
}

/// A transaction protocol. The client chooses it by the versions of its requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// The protocol of `transaction.version` 0 and 1: the epoch changes only when a producer is initialized or fenced.
    Original,
    /// The protocol of `transaction.version` 2 (KIP-890): the end of each transaction raises the epoch.
    V2,
}

impl Protocol {
    /// Returns the newest protocol of a `transaction.version`.
    pub(super) fn of_version(version: i16) -> Self {
        if version >= 2 { Self::V2 } else { Self::Original }
    }

    /// Returns the `transaction.version` that stands for the protocol in records and markers.
    pub(super) fn version(self) -> i8 {
        match self {
            Self::Original => 0,
            Self::V2 => 2,
        }
    }
}

/// The state of an id's last transaction. The numbers are those in the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TransactionState {
    /// The producer was initialized and has not begun a transaction.
    Empty = 0,
    Ongoing = 1,
    /// The transaction is committed, and its markers are being written.
    PrepareCommit = 2,
    /// The transaction is aborted, and its markers are being written.
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionState {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Returns the name in DescribeTransactions and ListTransactions.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Returns the result of a transaction whose markers are being written.
    pub(super) fn prepared(self) -> Option<TransactionResult> {
        match self {
            Self::PrepareCommit => Some(TransactionResult::Commit),
            Self::PrepareAbort => Some(TransactionResult::Abort),
            _ => None,
        }
    }

    /// Returns the result of a transaction whose markers are all written.
    pub(super) fn completed(self) -> Option<TransactionResult> {
        match self {
            Self::CompleteCommit => Some(TransactionResult::Commit),
            Self::CompleteAbort => Some(TransactionResult::Abort),
            _ => None,
        }
    }
}

/// A set of partitions, each a topic name and an index.
pub type Partitions = BTreeSet<(Str, i32)>;

/// Groups sorted partitions by topic.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a (Str, i32)>,
) -> impl Iterator<Item = (Str, Vec<i32>)> {
    let mut partitions = partitions.into_iter().peekable();
    std::iter::from_fn(move || {
        let (topic, first) = partitions.next()?;
        let mut indexes = vec![*first];
        while let Some((_, index)) = partitions.next_if(|(next, _)| next == topic) {
            indexes.push(*index);
        }
        Some((topic.clone(), indexes))
    })
}

/// Adds the partitions of one topic to a set, with a copy of the name that keeps no frame or log buffer alive.
pub(super) fn add_detached(partitions: &mut Partitions, topic: &Str, indexes: Vec<i32>) {
    let topic = topic.detached();
    partitions.extend(indexes.into_iter().map(|index| (topic.clone(), index)));
}
