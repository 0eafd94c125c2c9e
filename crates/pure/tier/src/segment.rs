//! The description of a segment in the object store.

use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, NodeId, Offset, Uuid};

/// A partition of one incarnation of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionId {
    pub topic_id: Uuid,
    pub index: i32,
}

/// A leader epoch and its first offset.
pub type EpochStart = (LeaderEpoch, Offset);

/// One attempt to copy a segment. Replicas roll at different offsets, so the segments of different leaders overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    /// Random, and part of the keys of the segment's objects.
    pub id: Uuid,
    pub topic: Arc<str>,
    pub partition: PartitionId,
    /// The base offset.
    pub start: Offset,
    /// The base offset of the next segment, which is above `start`. Kafka stores the offset before it.
    pub end: Offset,
    /// The leader that made the copy.
    pub broker: NodeId,
    pub max_timestamp: Millis,
    /// When the copy began.
    pub copied_at: Millis,
    /// The leader epochs of the segment, ascending. None starts below `start`.
    pub epochs: Vec<EpochStart>,
    /// The size of the segment file before any compression.
    pub size_bytes: u32,
    /// Whether the segment is known to have no abort marker.
    pub is_txn_index_empty: bool,
    /// The plug-in's fields, which may override the keys of the objects.
    pub custom_metadata: Option<Bytes>,
}

impl RemoteSegment {
    pub fn contains(&self, offset: Offset) -> bool {
        (self.start..self.end).contains(&offset)
    }

    /// Returns the leader epoch that wrote `offset`.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.iter().rev().find(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch)
    }

    /// Returns the leader epoch of the last offset, or -1 for records from before Kafka had epochs.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epoch_of(self.end + -1).unwrap_or(LeaderEpoch::NONE)
    }
}

/// The states of a segment, in the order in which they follow each other. Any of them may be skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    CopyStarted = 0,
    /// The only state in which the objects may be read.
    CopyFinished = 1,
    DeleteStarted = 2,
    DeleteFinished = 3,
}

impl SegmentState {
    pub(crate) fn from_wire(state: i8) -> Option<Self> {
        let all = [Self::CopyStarted, Self::CopyFinished, Self::DeleteStarted, Self::DeleteFinished];
        all.get(usize::try_from(state).ok()?).copied()
    }
}
