//! The APIs about nodes, their log directories and stores, the quorum, and the metrics of clients.

pub mod adopt_store;
pub mod alter_replica_log_dirs;
pub mod api_versions;
pub mod broker_heartbeat;
pub mod decisions;
pub mod describe_backup;
pub mod describe_cluster;
pub mod describe_log_dirs;
pub mod describe_quorum;
pub mod describe_tiering;
pub mod diagnose;
pub mod find_coordinator;
pub mod mirrors;
pub mod quorum;
pub mod rebuild_tier;
pub mod report_logs;
pub mod scrub;
pub mod telemetry;
pub mod watch_broker;
