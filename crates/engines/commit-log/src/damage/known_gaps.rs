//! The offsets that a log is known to lack, and that are therefore no damage.

use std::ops::Range;

use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_record::{BatchBuilder, BatchHeader};

/// Once `confirmed` has this many ranges, a further gap in copied batches raises `compacted_end` instead of adding a
/// range.
const COPIED_GAPS_MAX: usize = 64;

/// The missing offsets of one log that need no repair, because compaction removed them or no replica has them.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct KnownGaps {
    /// Compaction may have removed any record below this offset, either on this replica or on the replica from which
    /// the log was copied.
    pub compacted_end: Offset,
    /// Offsets that no replica has. Ascending and disjoint.
    pub confirmed: Vec<Range<Offset>>,
    /// Below this offset, the leader epochs of the batches are out of order, so the log cannot record those epochs.
    pub unordered_epochs_end: Offset,
}

impl KnownGaps {
    /// Returns whether all of `offsets` are confirmed.
    pub fn covers(&self, offsets: &Range<Offset>) -> bool {
        offsets.is_empty()
            || self.confirmed.iter().any(|it| it.start <= offsets.start && offsets.end <= it.end)
    }

    /// Returns whether a gap is confirmed or compacted.
    pub(crate) fn explains(&self, gap: &Range<Offset>) -> bool {
        self.covers(&(gap.start.max(self.compacted_end)..gap.end))
    }

    pub(crate) fn confirm(&mut self, mut offsets: Range<Offset>) {
        if offsets.is_empty() {
            return;
        }
        self.confirmed.retain(|known| {
            let is_apart = known.end < offsets.start || offsets.end < known.start;
            if !is_apart {
                offsets = offsets.start.min(known.start)..offsets.end.max(known.end);
            }
            is_apart
        });
        let at = self.confirmed.partition_point(|known| known.start < offsets.start);
        self.confirmed.insert(at, offsets);
    }

    pub(crate) fn raise_compacted_end(&mut self, offset: Offset) {
        self.compacted_end = self.compacted_end.max(offset);
    }

    /// Records the offsets that are missing within a batch copied from another log, and those between `log_end` and
    /// that batch.
    pub(crate) fn add_copied(&mut self, log_end: Offset, header: &BatchHeader, is_compacted_topic: bool) {
        if header.base_offset > log_end && (is_compacted_topic || self.confirmed.len() >= COPIED_GAPS_MAX) {
            self.raise_compacted_end(header.base_offset);
        } else {
            self.confirm(log_end..header.base_offset);
        }
        if covers_loss(header) {
            self.confirm(header.base_offset..header.next_offset());
        } else if lacks_records(header) {
            self.raise_compacted_end(header.next_offset());
        }
    }

    /// Forgets all that is outside of `offsets`.
    pub(crate) fn restrict_to(&mut self, offsets: Range<Offset>) {
        self.compacted_end = self.compacted_end.min(offsets.end);
        self.unordered_epochs_end = self.unordered_epochs_end.min(offsets.end);
        self.confirmed.retain_mut(|known| {
            known.end = known.end.min(offsets.end);
            known.start.max(offsets.start) < known.end
        });
    }
}

/// Returns whether a batch has fewer records than offsets.
pub(crate) fn lacks_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
}

/// Returns whether a batch stands for offsets that an operator has given up. Compaction keeps a batch's timestamp.
pub(crate) fn covers_loss(header: &BatchHeader) -> bool {
    header.record_count == 0 && !header.has_producer_id() && header.max_timestamp == Millis::NONE
}

/// Returns a batch without records for at most `i32::MAX` offsets.
pub(crate) fn empty_batch(
    offsets: Range<Offset>,
    leader_epoch: LeaderEpoch,
    max_timestamp: Millis,
) -> bytes::Bytes {
    let (base_offset, last_offset_delta) = (offsets.start, (offsets.end - offsets.start - 1) as i32);
    BatchBuilder::like(&BatchHeader {
        base_offset,
        last_offset_delta,
        leader_epoch,
        max_timestamp,
        ..BatchHeader::default()
    })
    .build()
}
