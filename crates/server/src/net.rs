//! Listeners and their connections. Passes each request to the pipeline in [`crate::api`].

mod connection;
mod descriptors;
mod dynamic;
mod limits;
mod listeners;
mod stopping;
mod unsent;

pub use descriptors::{DescriptorShares, descriptors_max};
pub use dynamic::DynamicListeners;
pub use limits::{ConnectionQuotas, Peers};
pub use listeners::{ClosedPort, Network, OpenPort};
