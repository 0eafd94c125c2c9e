//! A controller of several brokers, decision by decision.

mod brokers;
mod cluster;
mod disk_changes;
mod invariants;
mod repeated_partitions;
mod requests;
mod scenario;
mod tiered_topics;
mod unusual_requests;
mod world;
