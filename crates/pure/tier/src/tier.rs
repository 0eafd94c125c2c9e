//! The remote segments that belong to one replica's log.
//!
//! Two logs that have a record of the same leader epoch at the same offset are equal up to it. A segment therefore
//! belongs to a log if the log has the segment's last epoch at least up to the segment's end. After an unclean
//! election, the store also has segments that fail this test.
//!
//! Offsets from the log start on that neither a segment nor the local log has are a *hole*. Their metadata may be lost,
//! so a hole is never taken for a deletion.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{LeaderEpoch, Offset};

use crate::catalog::{CatalogEntry, DeletedEnd};
use crate::segment::{EpochStart, RemoteSegment};

/// The state of a replica's local log at one moment.
#[derive(Clone, Debug)]
pub struct LocalLog {
    /// The first offset that clients may read.
    pub log_start: Offset,
    /// The base offset and size of each local segment. The last one is active.
    pub segments: Vec<(Offset, u64)>,
    pub log_end: Offset,
    /// Ascending, and normally from `log_start` on.
    pub epochs: Vec<EpochStart>,
}

impl LocalLog {
    /// Returns the first offset that is read from a local segment.
    pub fn local_start(&self) -> Offset {
        self.segments.first().map_or(self.log_end, |(base, _)| *base).max(self.log_start)
    }

    /// Returns whether `segment` is a copy of a part of this log.
    pub fn includes(&self, segment: &RemoteSegment) -> bool {
        let last = segment.last_epoch();
        let later = self.epochs.partition_point(|(epoch, _)| *epoch <= last);
        let has_epoch = !last.is_some() || self.epochs[..later].last().is_some_and(|(it, _)| *it == last);
        has_epoch && segment.end <= self.epochs.get(later).map_or(self.log_end, |(_, start)| *start)
    }
}

/// The readable remote segments of a replica. It exists only for a catalog that has been loaded, so that "unknown" is
/// never mistaken for "nothing is tiered".
#[derive(Debug)]
pub struct Tier {
    /// Both their starts and their ends ascend, and all end after the log start offset.
    segments: Vec<Arc<RemoteSegment>>,
    first_offset: Offset,
    local_start: Offset,
    pending_offset: Offset,
}

impl Tier {
    /// Selects the segments of `log` from those of its partition. The catalog must not be older than `log`.
    pub fn new(catalog: &[CatalogEntry], log: &LocalLog) -> Self {
        let readable = catalog.iter().filter(|it| it.is_readable()).map(|it| &it.segment);
        let mut segments: Vec<_> =
            readable.filter(|it| it.end > log.log_start && log.includes(it)).cloned().collect();
        segments.sort_by_key(|it| (it.start, Reverse(it.end), it.id));
        segments.dedup_by(|next, kept| next.end <= kept.end);
        assert!(
            segments.is_sorted_by(|a, b| a.start < b.start && a.end < b.end),
            "invariant: the starts and the ends of a tier's segments ascend"
        );
        let local_start = log.local_start();
        let extend = |end: Offset, next: &Arc<RemoteSegment>| if next.contains(end) { next.end } else { end };
        let pending_offset = segments.iter().fold(local_start, extend);
        Self { segments, first_offset: log.log_start, local_start, pending_offset }
    }

    /// Raises the first offset past the missing offsets that recorded deletions explain.
    ///
    /// A restart or a leader change can lose the increase of the log start offset that preceded a deletion. And when
    /// tiering is switched off and on, a leader that still has the deleted segments may copy only some of them again.
    #[must_use]
    pub fn after_deletions(mut self, deleted: &[DeletedEnd], log: &LocalLog) -> Self {
        // If a later epoch begins below its end, the deleted segment was a part of another log.
        let is_of_log =
            |it: &&DeletedEnd| !log.epochs.iter().any(|(epoch, start)| *epoch > it.epoch && *start < it.end);
        let Some(deleted_end) = deleted.iter().filter(is_of_log).map(|it| it.end).max() else { return self };
        while let Some(hole) = self.hole().filter(|hole| hole.start < deleted_end) {
            if hole.end > deleted_end && hole.start > self.first_offset {
                break;
            }
            self.first_offset = hole.end.min(deleted_end);
        }
        self
    }

    /// Returns the first hole.
    pub fn hole(&self) -> Option<Range<Offset>> {
        let start = self.covered_end(self.first_offset);
        Some(start..self.hole_at(start)?)
    }

    /// Returns the first offset from `offset` on that no segment has.
    pub fn covered_end(&self, offset: Offset) -> Offset {
        let segments = self.segments_from(offset).iter();
        segments.fold(offset, |end, next| if next.contains(end) { next.end } else { end })
    }

    /// Returns the segments that end after `offset`, in order.
    pub fn segments_from(&self, offset: Offset) -> &[Arc<RemoteSegment>] {
        &self.segments[self.segments.partition_point(|it| it.end <= offset)..]
    }

    pub fn find(&self, offset: Offset) -> Option<&Arc<RemoteSegment>> {
        self.segments_from(offset).first().filter(|it| it.contains(offset))
    }

    /// Returns the log start offset, or a higher one below which there is evidence that no records are left.
    pub fn first_offset(&self) -> Offset {
        self.first_offset
    }

    /// Returns the first local offset that is not in the store. Local segments below it may be deleted.
    pub fn pending_offset(&self) -> Offset {
        self.pending_offset
    }

    /// Returns the last tiered offset.
    pub fn last_offset(&self) -> Option<Offset> {
        self.segments.last().map(|it| it.end + -1)
    }

    /// Returns the end of the missing offsets, if `offset` should be in the store and no segment has it.
    pub fn hole_at(&self, offset: Offset) -> Option<Offset> {
        let next = self.segments_from(offset).first().map_or(Offset::MAX, |it| it.start);
        Some(next.min(self.local_start)).filter(|end| (self.first_offset..*end).contains(&offset))
    }

    /// Returns each segment with the bytes that it adds to those before it. The share of an overlap is estimated from
    /// its offsets.
    pub fn sizes(&self) -> impl Iterator<Item = (&Arc<RemoteSegment>, u64)> {
        self.segments.iter().scan(Offset::ZERO, |covered, it| {
            let added = it.end - std::mem::replace(covered, it.end).max(it.start);
            Some((it, (u128::from(it.size_bytes) * added as u128 / (it.end - it.start) as u128) as u64))
        })
    }

    pub fn size_bytes(&self) -> u64 {
        self.sizes().map(|(_, bytes)| bytes).sum()
    }
}

/// Restores the leader epochs of a log's tiered records from the catalog. A log that has lost its epoch checkpoint
/// knows only the epochs of its local records. Returns all epochs, or `None` if the catalog adds none.
pub fn complete_epochs(catalog: &[CatalogEntry], log: &LocalLog) -> Option<Vec<EpochStart>> {
    let mut epochs = log.epochs.clone();
    loop {
        let (bound, from) = epochs.first().copied().unwrap_or((LeaderEpoch(i32::MAX), log.log_end));
        if from <= log.log_start || from > log.local_start() {
            break;
        }
        let before = catalog.iter().filter(|it| it.is_readable() && it.segment.contains(from + -1));
        // Offsets that an operator has given up can lack an epoch. Other segments with those offsets are of a lost log.
        if before.clone().any(|it| !it.segment.last_epoch().is_some() && log.includes(&it.segment)) {
            break;
        }
        let before = before.filter_map(|it| Some((it.segment.epoch_of(from + -1)?, &it.segment)));
        let Some((last, segment)) =
            before.filter(|(epoch, _)| *epoch <= bound).max_by_key(|(epoch, it)| (*epoch, it.id))
        else {
            break;
        };
        let earlier =
            segment.epochs.iter().copied().take_while(|(epoch, start)| *epoch <= last && *start < from);
        let earlier: Vec<_> = earlier.collect();
        if earlier.is_empty() {
            break;
        }
        epochs.splice(..0, earlier);
        epochs.dedup_by_key(|(epoch, _)| *epoch);
    }
    (epochs != log.epochs).then_some(epochs)
}
