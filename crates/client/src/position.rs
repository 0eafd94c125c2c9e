//! A consumer's position in a partition.

use ottla_model::{LeaderEpoch, Offset};

/// A consumer's position in a partition: an offset, and the leader epoch that is used to detect log truncation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The offset of the next record to be consumed.
    pub offset: Offset,
    /// The leader epoch of the preceding record, or [`LeaderEpoch::NONE`] if it is unknown.
    pub epoch: LeaderEpoch,
}

impl From<Offset> for Position {
    fn from(offset: Offset) -> Self {
        Self { offset, epoch: LeaderEpoch::NONE }
    }
}
