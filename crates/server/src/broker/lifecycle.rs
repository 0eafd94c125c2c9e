//! Starts, registers and stops the broker role.

pub mod heartbeat;
pub mod role;
