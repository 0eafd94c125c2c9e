//! The delivery state of one share-partition: a share group's progress in one partition, on its leader (KIP-932).
//!
//! [`SharePartition`] decides which records a member acquires, what an acknowledgement does, and what the share
//! coordinator must store. It has no log, sockets or clock. Its caller reads the log, performs the writes that it
//! takes from it, and reports their results.
//!
//! ```text
//!               acquire              accept
//! Available ─────────────> Acquired ────────> Acknowledged
//!     ^                       │ │    gap
//!     └───────────────────────┘ ├───────────────────────────────────────────> Archived
//!      release, lock timeout    │ reject, or release at the delivery limit       ^
//!                               └──> Archiving, if there is a dead-letter topic ─┘
//! ```
//!
//! With a back-off, a failed record is *waiting* before it is available again. So is a record of a scheduled topic
//! until it is due. Both are stored as available. In key order, an available record is *held* while an earlier one with
//! its key is incomplete.
//!
//! Invariants:
//! - An acknowledgement takes effect only when its write has succeeded. Until then its records cannot be acquired.
//! - At most one write is in flight, so the coordinator receives the states of a record in order.
//! - An acquired record always has a lock deadline. Acquisitions are not stored.
//! - The start offset only grows, and passes only records whose delivery is complete.

mod acknowledgement;
mod backoff;
mod config;
mod partition;
mod stored;
mod window;

pub use acknowledgement::{AcknowledgeError, Acknowledgements, Renewals};
pub use backoff::RedeliveryBackoff;
pub use config::{DeliveryConfig, SPANS_MAX};
pub use partition::{
    ACQUIRED_MAX, AcquireMode, Acquired, Acquisition, DeadLetters, Examined, KeyedRecord, NotDue, Pauses,
    Read, SharePartition, Waiting,
};
pub use stored::{StateBatch, StateWrite, StoredState, StoredStatus};
pub use window::{Cause, MemberId, SPAN_BYTES};
