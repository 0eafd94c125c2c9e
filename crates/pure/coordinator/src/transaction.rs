//! The transaction coordinator: the producer id, epoch and open transaction of each transactional id.
//!
//! One [`TransactionCoordinator`] owns the ids of one partition of `__transaction_state`. A transaction is written as
//! `Ongoing`, then as `PrepareCommit` or `PrepareAbort`, which decides it. The coordinator then writes a marker to each
//! of its partitions, and finally `CompleteCommit` or `CompleteAbort`.
//!
//! Invariants:
//! * The state of an id changes only when its record is committed, and an id has at most one record in flight.
//! * Markers are sent only for a committed decision, and are retried until every partition has one or is deleted.
//! * An append with an unknown outcome results in a retriable error, never in one that means "aborted".
//! * An EndTxn of the original protocol is never delayed, because it could then end the producer's next transaction.
//! * The state holds no slice of a request's frame.

mod config;
mod coordinator;
mod markers;
mod metadata;
mod records;
mod request;
mod rules;

pub use config::TransactionConfig;
pub use coordinator::{TransactionCoordinator, TransactionSummary};
pub use markers::MARKER_PARTITIONS_MAX;
pub use metadata::{Partitions, Producer, Protocol, TransactionState, by_topic};
pub use request::{Actions, Event, ListFilter, Operation, Reply, Request, Response};
