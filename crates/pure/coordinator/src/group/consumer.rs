//! Consumer groups (KIP-848): the coordinator computes the assignment, and each member converges on it by heartbeats.
//!
//! A change of members, subscriptions or topics raises the group epoch. A heartbeat then computes the target assignment
//! for that epoch. A member reaches the epoch once it has revoked the partitions outside its target, and receives each
//! new partition once its previous owner has revoked it.
//!
//! Invariant: a partition is in the current assignment, or pending revocation, of at most one member.

mod classic_members;
mod describe;
mod downgrade;
mod embedded;
mod group;
mod heartbeat;
mod member;
mod membership;
mod modern;
mod pauses;
mod reconcile;
mod regexes;
mod target;
#[cfg(test)]
mod tests;
mod upgrade;
mod validation;

pub(crate) use classic_members::{classic_heartbeat, classic_join, classic_leave, classic_sync};
pub(crate) use group::{ConsumerGroup, ConsumerWrite};
pub(crate) use heartbeat::{heartbeat, is_routine};
pub(crate) use regexes::store_regexes;
