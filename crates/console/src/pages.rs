//! The handlers of all pages except those about records: one file per section.

pub mod acls;
pub mod balancer;
pub mod broker_changes;
pub mod brokers;
mod busiest;
pub mod clients;
mod configs;
pub mod elections;
pub mod events;
pub mod group;
pub mod group_changes;
pub mod groups;
mod lag;
mod load_notes;
pub mod overview;
mod propagation;
pub mod quotas;
pub mod reassignments;
pub mod record_deletion;
pub mod schemas;
mod selection;
pub mod spread;
pub mod topic;
pub mod topic_changes;
pub mod topics;
pub mod transactions;
pub mod users;
