//! The requests and responses of the share coordinator.

use std::sync::Arc;

use ottla_protocol::api::write_share_group_state::PartitionData;

use super::key::SharePartitionKey;
use super::state::PartitionState;
use crate::group::GroupError;
use crate::machine;

/// An input of the share coordinator.
pub type Event = machine::Event<Request>;
/// The output of one step of the share coordinator.
pub type Actions = machine::Actions<Response>;
/// The outcome of a [`Request`]. Only the two reads return a state, and only if the share-partition has one.
pub type Response = Result<Option<Arc<PartitionState>>, GroupError>;

/// An operation on one share-partition.
#[derive(Debug)]
pub struct Request {
    pub key: SharePartitionKey,
    pub operation: Operation,
}

/// What a [`Request`] does.
#[derive(Debug)]
pub enum Operation {
    /// Creates or resets the state. A `start_offset` of -1 lets the partition leader apply `share.auto.offset.reset`.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    /// Returns the state to a partition leader, and fences the leaders of earlier epochs.
    Read {
        leader_epoch: i32,
    },
    /// Merges changed delivery states and a new start offset into the state.
    Write(PartitionData),
    Delete,
    /// Returns the state without fencing.
    ReadSummary,
}
