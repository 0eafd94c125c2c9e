//! What the changes of a partition have shown, beyond its present state.
//!
//! No snapshot has this knowledge, so it differs between the nodes. Each method says what holds without it, and all
//! values compare as equal.

use std::ops::RangeInclusive;

use ottla_model::{LeaderEpoch, Millis, NodeId};

/// The latest leader epochs, in which every election is known to have kept all committed records.
#[derive(Clone, Copy, Debug, Eq)]
pub struct CleanElections {
    /// The epoch after which they begin.
    after: LeaderEpoch,
    /// The first epoch of the latest leader.
    leader_since: LeaderEpoch,
    /// The first and the last epoch of a leader that has since led again after an outage. It has written the records
    /// of these epochs, so it lacks one only if it has lost it.
    doubted: (LeaderEpoch, LeaderEpoch),
}

impl CleanElections {
    pub const NONE: Self = Self::after(LeaderEpoch(i32::MAX));

    pub(super) const fn after(epoch: LeaderEpoch) -> Self {
        Self { after: epoch, leader_since: epoch, doubted: (LeaderEpoch::NONE, LeaderEpoch::NONE) }
    }

    /// Returns whether the present leader has every committed record that was written in `epochs`.
    pub fn cover(self, epochs: RangeInclusive<LeaderEpoch>) -> bool {
        let (first, last) = self.doubted;
        *epochs.start() >= self.after && (*epochs.end() < first || *epochs.start() > last)
    }

    /// Records that another replica has begun to lead in `epoch`, and that it has all committed records.
    pub(super) fn hand_over(&mut self, epoch: LeaderEpoch) {
        self.leader_since = epoch;
    }

    /// Records that the last leader leads again in `epoch`, after a time without a leader.
    pub(super) fn resume(&mut self, epoch: LeaderEpoch) {
        self.after = self.after.max(LeaderEpoch(self.doubted.1.0.saturating_add(1)));
        self.doubted = (self.leader_since, LeaderEpoch(epoch.0.saturating_sub(1)));
        self.leader_since = epoch;
    }
}

impl PartialEq for CleanElections {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The replicas that have left the ISR and the ELR.
#[derive(Clone, Debug, Default, Eq)]
pub struct Departures(Vec<Departure>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Departure {
    pub replica: NodeId,
    pub time: Millis,
    /// Whether it was one of the last replicas with all committed records, of which none has led since.
    pub was_last: bool,
}

impl Departures {
    /// Returns when a replica has left, or was added, if that is known.
    pub fn time(&self, replica: NodeId) -> Option<Millis> {
        self.0.iter().find(|it| it.replica == replica).map(|it| it.time)
    }

    /// Returns whether a replica is known to have been among the last ones with all committed records, of which none
    /// has led since.
    pub fn was_last(&self, replica: NodeId) -> bool {
        self.0.iter().any(|it| it.replica == replica && it.was_last)
    }

    pub(super) fn all_mut(&mut self) -> &mut Vec<Departure> {
        &mut self.0
    }
}

impl PartialEq for Departures {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
