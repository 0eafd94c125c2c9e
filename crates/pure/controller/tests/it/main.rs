//! A controller of several brokers, decision by decision.

mod acls;
mod brokers;
mod cluster;
mod disk_changes;
mod invariants;
mod maintenance;
mod mutation_budget;
mod repeated_partitions;
mod requests;
mod scenario;
mod scram;
mod tier_guard;
mod tiered_topics;
mod tokens;
mod topic_policies;
mod unusual_requests;
mod world;
