//! The controller role: the thread that owns the quorum and the controller, and the paths by which requests reach it.

pub mod client;
mod event_loop;
pub(crate) mod events;
mod full_disk;
mod handle;
pub(crate) mod known_controllers;
mod leadership;
mod probe;
pub mod registration;
mod start;
mod status;
mod stepped;
mod syncer;
mod watches;

pub use client::ControllerClient;
pub use event_loop::Fault;
pub use events::{Event, EventLog};
pub use handle::{ControllerError, ControllerHandle, QuorumInfo, QuorumLeader};
pub use probe::probe;
pub use start::{Options, Running, StartError, start};
pub use status::{QuorumStatus, QuorumTotals};
pub use stepped::Stepped;
