//! Facts that follow from a partition's past changes, and that its present state does not show.
//!
//! Metadata snapshots do not store these facts, so each node knows only those from the records that it has replayed.
//! Each method documents its result when a fact is unknown. All values compare as equal, so that images stay
//! comparable.

use std::ops::RangeInclusive;

use ottla_model::{LeaderEpoch, Millis, NodeId};

/// The latest leader epochs, in which every election is known to have kept all committed records.
#[derive(Clone, Copy, Debug, Eq)]
pub struct CleanElections {
    /// The epoch after which they begin.
    after: LeaderEpoch,
    /// The first epoch of the latest leader.
    leader_since: LeaderEpoch,
    /// The first and the last epoch in which a leader led before an outage, if the same replica led again afterwards.
    /// It wrote the records of these epochs itself, but may have lost some during the outage.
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
    /// Whether the replica was among the last ones that had all committed records. It becomes false once one of those
    /// replicas leads again.
    pub was_last: bool,
}

impl Departures {
    /// Returns when a replica left the ISR and the ELR, or was added to the partition outside of them, if that is
    /// known.
    pub fn time(&self, replica: NodeId) -> Option<Millis> {
        self.0.iter().find(|it| it.replica == replica).map(|it| it.time)
    }

    /// Returns whether a replica is known to have been among the last ones that had all committed records. It is false
    /// once one of those replicas has led again.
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
