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
//! Invariants:
//! - An acknowledgement takes effect only when its write has succeeded. Until then its records cannot be acquired.
//! - At most one write is in flight, so the coordinator receives the states of a record in order.
//! - An acquired record always has a lock deadline. Acquisitions are not stored.
//! - The start offset only grows, and passes only records whose delivery is complete.

mod acknowledgement;
mod config;
mod partition;
mod stored;
mod window;

pub use acknowledgement::{AcknowledgeError, Acknowledgements, Renewals};
pub use config::DeliveryConfig;
pub use partition::{ACQUIRED_MAX, AcquireMode, Acquired, Acquisition, DeadLetters, Read, SharePartition};
pub use stored::{StateBatch, StateWrite, StoredState, StoredStatus};
pub use window::{Cause, MemberId};
