//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams topology to its stream threads.
//!
//! The first member supplies the topology. The coordinator derives the partition counts of its internal topics, and
//! assigns no tasks until all topics exist with those counts. Epochs and reconciliation then work as in a consumer
//! group.
//!
//! Invariants, counting tasks that are pending revocation:
//! * A task is active on at most one member.
//! * A member receives no task that another member of its process has, because they share a state directory.

mod config;
mod configured;
mod describe;
mod endpoints;
mod group;
mod heartbeat;
mod member;
mod membership;
mod modern;
mod reconcile;
mod target;
mod task;
#[cfg(test)]
mod tests;
mod topology;
mod validation;

pub(crate) use group::StreamsGroup;
pub(crate) use heartbeat::{heartbeat, is_routine};
pub use validation::validate_streams_heartbeat;
