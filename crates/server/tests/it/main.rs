//! The server crate from outside, on real files.

mod cleaner;
mod cluster;
mod cluster_apis;
mod configs;
mod connections;
mod coordinator_runtime;
mod disk_changes;
mod golden_metadata;
mod listeners;
mod log_dir_moves;
mod log_dirs;
mod node;
mod pipeline;
mod quorum;
mod quorum_crash;
mod quorum_damage;
mod reconcile;
mod replicas;
mod replication;
mod request_limits;
mod rpc;
mod storage;
mod tiered_topics;
mod transaction_coordinator;
mod unusual_requests;
