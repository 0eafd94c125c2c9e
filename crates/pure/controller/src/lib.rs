//! The controller's decisions: a request and the metadata give records and a response.
//!
//! This crate owns the rules by which topics, partitions, brokers, configs, features, producer ids, ACLs, SCRAM
//! credentials and delegation tokens change, and the state that is not in the metadata log, such as the brokers'
//! sessions. It knows nothing of sockets or the quorum, and receives time and randomness as arguments.
//!
//! Invariants:
//! - A decision reads the image and returns records; it changes nothing. The records change the image when replayed,
//!   here and on every other node, the same way.
//! - The records of one decision are one atomic batch.
//! - A partition change keeps the ISR within the replicas and the leader within the ISR.
//! - Error codes and messages are Apache Kafka's.

mod acls;
mod admitted_configs;
mod balancer_configs;
mod bootstrap;
mod client_quotas;
mod cluster;
mod configs;
mod controller;
mod delivery_guard;
mod directories;
mod exits;
mod features;
mod full_disks;
mod heartbeats;
mod log_reports;
mod maintenance;
mod mirror_configs;
mod mutation_budget;
mod outcome;
mod partition_change;
mod placement;
mod policies;
mod producer_ids;
mod random;
mod reassignment;
mod replication;
mod scram;
mod state;
mod tier_guard;
mod tokens;
mod topic_names;
mod topics;
mod unclean_recovery;

pub use acls::{acl_binding, deleted_acls, requested_acl};
pub use balancer_configs::{BrokerList, check_balancer_config, check_balancer_list, is_balancer_config};
pub use bootstrap::bootstrap_or_default;
pub use controller::{Controller, ELECTIONS_PER_ROUND};
pub use exits::{ExitDetector, ProbeOutcome, ProbeTicket, Watch, WatchEvent};
pub use features::{FeatureOutcome, kraft_version_rejected};
pub use heartbeats::LOST_SESSION_PART;
pub use log_reports::REPLACEMENT_EPOCH;
pub use mutation_budget::MutationBudget;
pub use outcome::{Outcome, Rejection};
pub use placement::{PlacementError, UsableBroker, place};
pub use producer_ids::BLOCK_LEN as PRODUCER_ID_BLOCK_LEN;
pub use random::Random;
pub use state::{ControllerConfig, TokenConfig, second_incarnation};
pub use tier_guard::lists_tiered_segments;
pub use tokens::{
    REQUESTER_TOKEN_BYTES_MAX, REQUESTER_TOKENS_MAX, TOKEN_BYTES_MAX, TOKENS_MAX, TOKENS_PER_SWEEP,
    token_bytes, token_owner,
};
pub use topic_names::invalid_reason as invalid_topic_name;

pub(crate) use state::State;
