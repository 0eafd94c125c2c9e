//! Replication between brokers.

pub mod fetchers;
pub mod isr_changes;
pub mod quota;
pub mod sessions;
