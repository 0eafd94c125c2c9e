//! Runs a coordinator's [`StateMachine`](ottla_coordinator::StateMachine) on each partition of an internal topic that
//! this broker leads.
//!
//! The runtime owns loading, leader epochs, appends, waiting for the high watermark, timers and outbound requests. It
//! knows nothing about groups or transactions. A machine appends in one leader epoch only, and serves requests once
//! everything that it loaded is committed. While replicas are missing for that, it serves listings and descriptions
//! from the committed prefix.
//!
//! The calling thread runs each step, under a lock that is never held across a wait. Appends enter the queue of the
//! partition's shard while that lock is held, so the log has them in the order of the steps. The shard reports each
//! commit as another step. Lock order: the shard first, then the coordinator. A thread that runs a long step, or waits
//! for one, first hands its other connections to another thread.

mod config;
mod host;
pub(crate) mod load;
mod runtime;

pub use config::RuntimeConfig;
pub use host::{MarkerTarget, OutboundResponse, OutboundSender};
pub use runtime::CoordinatorRuntime;
