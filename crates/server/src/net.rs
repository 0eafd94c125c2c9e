//! Listeners and their connections. Authenticates each connection, and passes its requests to the pipeline in
//! [`crate::api`].

mod connection;
pub(crate) mod descriptors;
mod dynamic;
mod gate;
pub(crate) mod limits;
mod listeners;
mod login_failure;
mod revocation;
mod sasl;
mod stopping;
mod throttle;
mod unsent;

pub use descriptors::{DescriptorShares, descriptors_max};
pub use dynamic::DynamicListeners;
pub use limits::{ConnectionQuotas, Peers};
pub use listeners::{ClosedPort, ListenerUsage, Network, OpenPort};
