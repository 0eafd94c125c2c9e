//! The requests and responses of the transaction coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::api::{describe_transactions, list_transactions};

use super::metadata::{Partitions, Producer, Protocol, TransactionMetadata, TransactionState};
use crate::machine::{self, TransactionResult};

/// An input of the transaction coordinator.
pub type Event = machine::Event<Request>;
/// The output of one step of the transaction coordinator.
pub type Actions = machine::Actions<Response>;
/// The outcome of a [`Request`]. The caller translates PRODUCER_FENCED for old clients.
pub type Response = Result<Reply, ErrorCode>;

/// An operation on one transactional id.
#[derive(Debug)]
pub struct Request {
    /// Empty for [`Operation::List`].
    pub transactional_id: Str,
    pub operation: Operation,
}

/// What a [`Request`] does.
#[derive(Debug)]
pub enum Operation {
    /// Raises the epoch, which fences earlier producers. `expected` is the client's producer before an error.
    InitProducerId { timeout_ms: i32, expected: Option<Producer> },
    /// Adds partitions to the transaction, and begins it if necessary.
    AddPartitions { producer: Producer, partitions: Partitions, protocol: Protocol },
    /// Checks that partitions belong to the ongoing transaction.
    VerifyPartitions { producer: Producer, partitions: Partitions },
    /// Commits or aborts the transaction.
    EndTxn { producer: Producer, result: TransactionResult, protocol: Protocol },
    /// Returns the state of the id.
    Describe,
    /// Returns all ids that match the filter.
    List(Arc<ListFilter>),
}

/// The result of a successful [`Operation`].
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// The id and epoch for the producer's next transaction, after InitProducerId or EndTxn.
    Producer(Producer),
    /// The requested partitions that are not in the transaction. There are none after AddPartitions.
    Missing(Partitions),
    /// The result of Describe.
    Described(describe_transactions::TransactionState),
    /// The result of List.
    Listed(Vec<list_transactions::TransactionState>),
}

/// The conditions that a listed id must all meet. The caller applies the pattern for the id, outside the coordinator.
#[derive(Debug, Default)]
pub struct ListFilter {
    /// `None` matches every state.
    pub states: Option<BTreeSet<TransactionState>>,
    /// An empty set matches every producer id.
    pub producer_ids: BTreeSet<i64>,
    /// Matches ids whose last transaction began more than this many milliseconds ago, or that have had none.
    pub older_than_ms: Option<i64>,
}

impl ListFilter {
    pub(super) fn matches(&self, metadata: &TransactionMetadata, now: Millis) -> bool {
        self.states.as_ref().is_none_or(|states| states.contains(&metadata.state))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&metadata.producer.id.0))
            && self.older_than_ms.is_none_or(|age| now.0.saturating_sub(metadata.started.0) > age)
    }
}
