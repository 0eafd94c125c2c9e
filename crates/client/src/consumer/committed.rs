//! A partition's committed offset, with its leader epoch and metadata.

use ottla_model::{LeaderEpoch, Offset};

use crate::position::Position;

/// A committed offset with its leader epoch and metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    /// The offset of the next record to be consumed.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or [`LeaderEpoch::NONE`] if it is unknown.
    pub leader_epoch: LeaderEpoch,
    /// Application-defined metadata, stored with the offset.
    pub metadata: String,
}

impl From<Offset> for Committed {
    /// Creates a commit without a leader epoch or metadata.
    fn from(offset: Offset) -> Self {
        Self { offset, leader_epoch: LeaderEpoch::NONE, metadata: String::new() }
    }
}

impl From<Position> for Committed {
    fn from(position: Position) -> Self {
        Self { offset: position.offset, leader_epoch: position.epoch, metadata: String::new() }
    }
}
