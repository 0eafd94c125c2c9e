//! The sync loop. It copies everything but the records, which the partition leaders fetch.
//!
//! A round reads the source and then the destination into snapshots, compares them in the pure function
//! [`ottla_mirroring::plan()`], and applies the changes as a client. Every change is safe to repeat, because two
//! brokers can briefly both run the loop. A late change is not safe, so it needs a session that has been unbroken since
//! the round began.

mod apply;
mod check;
mod groups;
mod late_writes;
mod node;
mod read;
mod round;
mod service;
mod steps;

pub use node::{Node, has_mirrors};
pub use round::SyncStatus;
pub use service::{Statuses, run};
