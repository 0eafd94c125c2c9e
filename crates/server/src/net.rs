//! Listeners and their connections. Passes each request to the pipeline in [`crate::api`].

mod connection;
mod limits;
mod listeners;
mod stopping;

pub use limits::{LimitsPublisher, accept_limits, descriptors_max};
pub use listeners::{ClosedPort, Network, OpenPort, Peers};
