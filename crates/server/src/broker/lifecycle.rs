//! Starts and stops the broker role, and keeps its registration with the controller alive.

mod background;
mod claims;
mod heartbeat;
mod log_reports;
mod role;

pub use heartbeat::{BrokerLifecycle, LifecycleError, Registration};
pub use role::{BrokerRole, StartError};
