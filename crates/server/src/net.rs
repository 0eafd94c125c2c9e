//! Listeners and client connections.

pub mod connection;
pub mod listeners;
