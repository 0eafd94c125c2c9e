//! Compares a leader's log with the newest segments of its tier.
//!
//! Leader epochs decide for the segments that the catalog lists. Others may come from another copy of the cluster,
//! whose epochs repeat, so they also need a batch that both logs have.

use std::sync::Arc;

use ottla_model::{LeaderEpoch, Offset};

use crate::segment::{EpochStart, RemoteSegment};
use crate::tier::LocalLog;

/// What the segments of one source say about a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The source cannot be read.
    Unknown,
    /// It has no segment that counts.
    Empty,
    /// The log has their records, or an election has replaced them.
    Agrees,
    /// They have committed records that the log lacks, and the leader has not appended.
    Ahead,
    /// Neither log can be shown to replace the other.
    Differs,
}

/// The comparison of the batches at [`LeaderLog::last_shared_offset`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastBatch {
    /// They are equal, or the log has no untiered record to compare.
    Same,
    Different,
    /// The store has no such batch, or a repair has removed records from one.
    Incomparable,
}

/// The log of a replica that leads, or is about to.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog<'a> {
    pub log: &'a LocalLog,
    pub epoch: LeaderEpoch,
    /// The log end offset at the start of `epoch`.
    pub epoch_start: Offset,
}

impl LeaderLog<'_> {
    /// Compares the log with the readable segments of the catalog, and returns the one that decides.
    ///
    /// A segment of this epoch or a later one is the leader's own, or shows that it has been replaced. `has_conflict`
    /// means that no election explains an overlap.
    pub fn compare_listed<'a>(
        &self,
        segments: &'a [Arc<RemoteSegment>],
        has_conflict: bool,
    ) -> (Relation, Option<&'a Arc<RemoteSegment>>) {
        let earlier = segments.iter().filter(|it| it.last_epoch() < self.epoch);
        let Some(newest) = earlier.max_by_key(|it| (age(it), it.id)).filter(|it| it.end > self.log.log_start)
        else {
            return (if segments.is_empty() { Relation::Empty } else { Relation::Agrees }, None);
        };
        let before = self.log.epochs.iter().rfind(|(_, start)| *start < self.epoch_start);
        let last_epoch = before.map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch);
        // Records of a later epoch have replaced the tier's, as after an earlier unclean election.
        let was_behind = newest.last_epoch() >= last_epoch && newest.end > self.epoch_start
            || last_epoch.is_some() && newest.last_epoch() > last_epoch;
        let relation = match was_behind {
            true if self.log.log_end == self.epoch_start => Relation::Ahead,
            true => Relation::Differs,
            false if has_conflict && newest.end > self.end_of(newest.last_epoch()) => Relation::Differs,
            false => Relation::Agrees,
        };
        (relation, Some(newest))
    }

    /// Compares the log with a segment that the catalog does not list.
    pub fn compare_unlisted(&self, segment: &RemoteSegment, batch: LastBatch) -> Relation {
        let may_follow = segment.last_epoch() < self.epoch && self.log.log_end == self.epoch_start;
        if batch != LastBatch::Different && segment.end <= self.end_of(segment.last_epoch()) {
            Relation::Agrees
        } else if may_follow && self.is_prefix_of(segment, batch) {
            Relation::Ahead
        } else {
            Relation::Differs
        }
    }

    /// Returns whether the log that ends with `segment` has every record of this one.
    pub fn is_prefix_of(&self, segment: &RemoteSegment, batch: LastBatch) -> bool {
        batch == LastBatch::Same
            && self.end_of(segment.last_epoch()) == self.log.log_end
            && self.log.log_end <= segment.end
    }

    /// Returns the last offset that both this log and the one that ends with `segment` have used.
    pub fn last_shared_offset(&self, segment: &RemoteSegment) -> Offset {
        segment.end.min(self.log.log_end) + -1
    }

    /// Returns the first local offset that the log with these `epochs` and this `end` has in another epoch, or not at
    /// all. The offsets below its first epoch are deleted.
    pub fn divergence(&self, epochs: &[EpochStart], end: Offset) -> Offset {
        let epoch_of =
            |all: &[EpochStart], offset| all.iter().rfind(|(_, start)| *start <= offset).map(|it| it.0);
        let (first, end) = (self.log.local_start(), end.min(self.log.log_end));
        let starts = epochs.iter().chain(&self.log.epochs).map(|(_, start)| first.max(*start));
        let differs = |offset: &Offset| {
            epoch_of(epochs, *offset).is_some_and(|it| Some(it) != epoch_of(&self.log.epochs, *offset))
        };
        starts.filter(differs).fold(end, Offset::min).max(first)
    }

    /// Returns the offset after the log's records of `epoch` and of earlier ones.
    fn end_of(&self, epoch: LeaderEpoch) -> Offset {
        self.log.epochs.iter().find(|(it, _)| *it > epoch).map_or(self.log.log_end, |(_, start)| *start)
    }
}

/// Returns the newest segment in the store, if the catalog does not list it and `log` has not deleted its offsets.
pub fn newest_unlisted<'a>(
    listed: &[Arc<RemoteSegment>],
    unlisted: &'a [Arc<RemoteSegment>],
    log: &LocalLog,
) -> Option<&'a Arc<RemoteSegment>> {
    let newest = unlisted.iter().max_by_key(|it| age(it))?;
    (newest.end > log.log_start && listed.iter().all(|it| age(it) < age(newest))).then_some(newest)
}

fn age(segment: &RemoteSegment) -> (LeaderEpoch, Offset) {
    (segment.last_epoch(), segment.end)
}
