//! The state of a share-partition as the share coordinator stores it.

use std::ops::Range;

use ottla_model::{LeaderEpoch, Offset};

/// The result of ReadShareGroupState, with a start offset that is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredState {
    /// Grows when an administrator resets the group's offsets. It fences writes that are based on the old ones.
    pub state_epoch: i32,
    pub start_offset: Offset,
    /// In ascending order. Offsets that no batch covers are available.
    pub batches: Vec<StateBatch>,
}

/// The content of one WriteShareGroupState. For each offset, the coordinator keeps the higher delivery count, and then
/// the higher status, so a write that arrives late undoes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    pub start_offset: Offset,
    /// The acknowledged and archived offsets from the start offset on, after this write. They are not part of the lag.
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

/// Consecutive offsets with the same stored state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub offsets: Range<Offset>,
    pub status: StoredStatus,
    pub delivery_count: i16,
}

/// The record states that are stored, with Kafka's ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredStatus {
    Available = 0,
    Acknowledged = 2,
    Archiving = 3,
    Archived = 4,
}

impl StoredStatus {
    /// Converts a `DeliveryState`. A record in an unknown state is available, because skipping it would lose it.
    pub fn from_id(id: i8) -> Self {
        match id {
            2 => Self::Acknowledged,
            3 => Self::Archiving,
            4 => Self::Archived,
            _ => Self::Available,
        }
    }

    /// Returns whether the delivery of the record is complete.
    pub fn is_complete(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}
