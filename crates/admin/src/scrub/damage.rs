//! A damaged range of one replica, and the state of its repair.

use std::ops::RangeInclusive;

use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::scrub::{
    CAUSE_LOST_END, CAUSE_LOST_LOG, STATE_LOST, STATE_REPAIRING, STATE_WAITING, ScrubDamage,
};

use crate::utc::Timestamp;

/// A damaged range of one replica.
#[derive(Clone, Debug, PartialEq)]
pub struct Damage {
    /// The node that stores the replica.
    pub node: NodeId,
    /// The replica's partition.
    pub partition: TopicPartition,
    /// The offsets. A lost range has only those that no source has.
    pub offsets: RangeInclusive<i64>,
    /// `batch`, `unreadable` or `gap`.
    pub kind: String,
    /// The state of the repair.
    pub state: State,
    /// The absolute path of the segment.
    pub file: String,
    /// When the node found the damage.
    pub since: Timestamp,
    /// The sources that have not responded, or are behind.
    pub waiting_for: Vec<NodeId>,
    /// Why the last attempt did not repair the range.
    pub cause: Option<String>,
    /// Whether deleted keys can return if the range is given up.
    pub is_compacted: bool,
}

/// The state of a repair, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The first attempt is running.
    Repairing,
    /// A source has not responded or is behind, or the disk is full.
    Waiting,
    /// Every source has responded, and none has the offsets.
    Lost,
}

impl State {
    /// Returns the state as a word in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Repairing => STATE_REPAIRING,
            Self::Waiting => STATE_WAITING,
            Self::Lost => STATE_LOST,
        }
    }
}

impl Damage {
    pub(super) fn new(node: NodeId, reported: &ScrubDamage) -> Self {
        Self {
            node,
            partition: TopicPartition::new(reported.topic.as_str(), reported.partition_index),
            offsets: reported.first_offset..=reported.last_offset,
            kind: reported.kind.as_str().to_owned(),
            state: match reported.state.as_str() {
                STATE_REPAIRING => State::Repairing,
                STATE_LOST => State::Lost,
                // A state of a later version is neither harmless nor evidence of a loss.
                _ => State::Waiting,
            },
            file: reported.file.as_str().to_owned(),
            since: Timestamp(reported.since_ms),
            waiting_for: reported.waiting_for.iter().copied().map(NodeId).collect(),
            cause: reported.cause.as_deref().map(str::to_owned),
            is_compacted: reported.is_compacted,
        }
    }

    /// Returns whether the range is in the metadata log, which only an operator repairs.
    pub fn is_in_metadata_log(&self) -> bool {
        &*self.partition.topic == "__cluster_metadata"
    }

    /// Returns whether the replica has lost its whole log, of which the end is unknown, and awaits an election.
    pub fn is_lost_log(&self) -> bool {
        self.cause.as_deref() == Some(CAUSE_LOST_LOG)
    }

    /// Returns whether the replica has lost its whole log or its end, and awaits an election.
    pub fn awaits_election(&self) -> bool {
        self.is_lost_log() || self.cause.as_deref() == Some(CAUSE_LOST_END)
    }

    /// Returns the command that gives up the lost offsets of this partition.
    pub fn accept_loss_command(&self) -> String {
        format!("ottla scrub accept-loss {}:{}", self.partition.topic, self.partition.partition)
    }
}

/// Formats offsets, such as `offset 4` or `offsets 4 to 7, 12`.
pub fn describe_offsets(ranges: &[RangeInclusive<i64>]) -> String {
    let parts = ranges.iter().map(|range| match (range.start(), range.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first} to {last}"),
    });
    let noun = if matches!(ranges, [only] if only.start() == only.end()) { "offset" } else { "offsets" };
    format!("{noun} {}", parts.collect::<Vec<_>>().join(", "))
}
