//! One module per API key. A handler maps a decoded request to the broker or controller and back, and keeps no state.
//!
//! Its first parameter is the part of the node that it needs; see [`Role`](super::listener::Role). Requests that go to
//! the controller unchanged share the module [`decisions`].

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_replica_log_dirs;
pub mod api_versions;
pub mod broker_heartbeat;
pub mod config_access;
pub mod create_partitions;
pub mod create_topics;
pub mod decisions;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod end_txn;
pub mod fetch;
mod fetch_reads;
pub mod find_coordinator;
mod groups;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
mod leaders;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod quorum;
mod repeats;
mod replica_fetch;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod sync_group;
mod transactions;
pub mod txn_offset_commit;
pub mod write_txn_markers;
