//! Which leader epoch wrote which offsets.
//!
//! This module owns the entries of `leader-epoch-checkpoint`, ascending in both epoch and start offset. It does no I/O:
//! the log writes the file when it is due. After a crash the file may be out of date, and the missing entries are
//! recovered from the batches after the recovery point.

use std::ops::Range;

use ottla_model::{LeaderEpoch, Offset};
use ottla_record::BatchHeader;
use ottla_record::crc::crc32c;

use crate::checkpoint::EpochEntry;

/// The leader epochs of one log.
#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub struct EpochCache {
    entries: Vec<EpochEntry>,
}

impl EpochCache {
    /// From a file; entries out of order are dropped from the first one on that is.
    pub fn new(entries: Vec<EpochEntry>) -> Self {
        let mut cache = Self::default();
        for entry in entries {
            if cache
                .latest()
                .is_none_or(|latest| latest.epoch < entry.epoch && latest.start_offset <= entry.start_offset)
            {
                cache.entries.push(entry);
            }
        }
        cache
    }

    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    pub fn latest(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    pub fn earliest(&self) -> Option<EpochEntry> {
        self.entries.first().copied()
    }

    /// Records that `epoch` begins at `start_offset` and removes conflicting entries. Returns whether anything changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        if !epoch.is_some() || (start_offset < Offset::ZERO) {
            return false;
        }
        if self.latest().is_some_and(|latest| latest.epoch == epoch && latest.start_offset <= start_offset) {
            return false;
        }
        while self.latest().is_some_and(|latest| latest.epoch >= epoch || latest.start_offset >= start_offset)
        {
            self.entries.pop();
        }
        self.entries.push(EpochEntry { epoch, start_offset });
        true
    }

    /// Corrects entries by a batch that is known to be in the log (recovery: the file may lag behind the log, and may
    /// still have entries that a truncation took away).
    pub fn observe(&mut self, epoch: LeaderEpoch, base_offset: Offset) {
        if !epoch.is_some() || self.epoch_of(base_offset) == Some(epoch) {
            return;
        }
        if self.epoch_of(base_offset).is_some_and(|known| known > epoch) {
            self.entries.retain(|entry| entry.epoch <= epoch);
        }
        if self.epoch_of(base_offset) != Some(epoch) {
            self.assign(epoch, base_offset);
        }
    }

    /// Removes the epochs that begin at or after `end_offset`.
    pub fn truncate_from_end(&mut self, end_offset: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.start_offset < end_offset);
        self.entries.len() != before
    }

    /// Removes the epochs that end below the log start. The epoch of `log_start` then begins there.
    pub fn truncate_from_start(&mut self, log_start: Offset) -> bool {
        let covering = self.entries.iter().rposition(|entry| entry.start_offset <= log_start);
        match covering {
            Some(index) if index > 0 || self.entries[0].start_offset < log_start => {
                self.entries.drain(..index);
                self.entries[0].start_offset = log_start;
                true
            }
            _ => false,
        }
    }

    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// The epoch that wrote `offset`, if known.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let begun = self.entries.partition_point(|entry| entry.start_offset <= offset);
        self.entries[..begun].last().map(|entry| entry.epoch)
    }

    /// Returns whether another replica's batch belongs to this log's history.
    ///
    /// It also does if its epoch is the next one to begin here, because a leader writes each offset once. An entry
    /// begins too late if it was recovered while the epoch's first batch was damaged.
    pub fn is_own(&self, header: &BatchHeader) -> bool {
        let (epoch, offset) = (header.leader_epoch, header.last_offset());
        self.epoch_of(offset).unwrap_or(LeaderEpoch::NONE) == epoch
            || self.entries.iter().find(|it| it.start_offset > offset).is_some_and(|it| it.epoch == epoch)
    }

    /// Returns whether a batch has another leader epoch than the one recorded for its offsets.
    pub fn contradicts(&self, header: &BatchHeader) -> bool {
        header.leader_epoch != LeaderEpoch::NONE
            && self.epoch_of(header.last_offset()).is_some_and(|epoch| epoch != header.leader_epoch)
    }

    /// Returns the entries with the least change after which `epoch` has written `offsets`.
    pub(crate) fn with_epoch_at(&self, epoch: LeaderEpoch, offsets: &Range<Offset>) -> Self {
        let moved = |entry: &EpochEntry| match entry.epoch <= epoch {
            true => EpochEntry { start_offset: entry.start_offset.min(offsets.start), ..*entry },
            false => EpochEntry { start_offset: entry.start_offset.max(offsets.end), ..*entry },
        };
        let mut entries: Vec<_> = self.entries.iter().map(moved).collect();
        if let Err(at) = entries.binary_search_by_key(&epoch, |entry| entry.epoch) {
            entries.insert(at, EpochEntry { epoch, start_offset: offsets.start });
        }
        Self { entries }
    }

    /// Returns the checksum of the entries for `.ottla-checks`.
    pub(crate) fn checksum(&self) -> u32 {
        let fields = self.entries.iter().flat_map(|entry| [entry.epoch.0.into(), entry.start_offset.0]);
        crc32c(&fields.flat_map(i64::to_be_bytes).collect::<Vec<_>>())
    }

    /// Returns where `epoch` ends in this log (OffsetForLeaderEpoch): the largest known epoch not above it, and the
    /// offset after its last record. `None` means undefined, which is (-1, -1) on the wire.
    pub fn end_offset_for(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        let latest = self.latest()?;
        if !epoch.is_some() {
            return None;
        }
        if epoch == latest.epoch {
            return Some((epoch, log_end));
        }
        let higher = self.entries.iter().find(|entry| entry.epoch > epoch)?;
        // The tier records -1 for a segment without epochs. No follower could truncate to the end of that.
        match self.entries.iter().rev().find(|entry| entry.epoch.is_some() && entry.epoch <= epoch) {
            Some(floor) => Some((floor.epoch, higher.start_offset)),
            None => Some((epoch, higher.start_offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cache(entries: &[(i32, i64)]) -> EpochCache {
        EpochCache {
            entries: entries
                .iter()
                .map(|(epoch, start)| EpochEntry { epoch: LeaderEpoch(*epoch), start_offset: Offset(*start) })
                .collect(),
        }
    }

    #[test]
    fn ends_of_epochs() {
        let epochs = cache(&[(2, 10), (5, 20)]);
        let end = |epoch| epochs.end_offset_for(LeaderEpoch(epoch), Offset(30)).map(|(e, o)| (e.0, o.0));
        assert_eq!(end(-1), None);
        assert_eq!(end(1), Some((1, 10)));
        assert_eq!(end(2), Some((2, 20)));
        assert_eq!(end(4), Some((2, 20)));
        assert_eq!(end(5), Some((5, 30)));
        assert_eq!(end(6), None);
        assert_eq!(EpochCache::default().end_offset_for(LeaderEpoch(0), Offset(3)), None);
    }

    #[test]
    fn offsets_without_an_epoch_end_no_earlier_epoch() {
        let end = cache(&[(-1, 0), (6, 80)]).end_offset_for(LeaderEpoch(5), Offset(90));
        assert_eq!(end, Some((LeaderEpoch(5), Offset(80))));
    }

    #[test]
    fn batch_is_own_unless_its_epoch_is_unknown_or_has_ended() {
        let is_own = |(epoch, offset)| {
            let builder = ottla_record::BatchBuilder::default().base_offset(Offset(offset));
            let mut builder = builder.leader_epoch(LeaderEpoch(epoch));
            builder.append(ottla_model::Millis(1), None, None);
            cache(&[(0, 1), (2, 10)]).is_own(&BatchHeader::parse(&builder.build()).unwrap())
        };
        assert_eq!([(0, 0), (0, 9), (2, 9), (2, 10)].map(is_own), [true; 4]);
        assert_eq!([(0, 10), (1, 9), (2, 0), (3, 10)].map(is_own), [false; 4]);
    }

    #[test]
    fn epochs_are_truncated_from_both_ends() {
        let mut epochs = cache(&[(0, 0), (2, 10), (5, 20)]);
        assert!(!epochs.truncate_from_end(Offset(21)));
        assert!(epochs.truncate_from_end(Offset(20)));
        assert!(epochs.truncate_from_start(Offset(12)));
        assert_eq!(epochs, cache(&[(2, 12)]));
        assert!(!epochs.truncate_from_start(Offset(12)));
    }

    #[test]
    fn batches_correct_stale_entries() {
        let mut epochs = cache(&[(0, 0), (6, 100)]);
        epochs.observe(LeaderEpoch(0), Offset(50));
        assert_eq!(epochs, cache(&[(0, 0), (6, 100)]));
        epochs.observe(LeaderEpoch(5), Offset(90));
        epochs.observe(LeaderEpoch(5), Offset(105));
        epochs.observe(LeaderEpoch(7), Offset(110));
        assert_eq!(epochs, cache(&[(0, 0), (5, 90), (7, 110)]));
        let mut epochs = cache(&[(0, 0), (6, 100)]);
        epochs.observe(LeaderEpoch(0), Offset(105));
        assert_eq!(epochs, cache(&[(0, 0)]));
    }

    #[test]
    fn the_same_epoch_again_changes_nothing() {
        let mut epochs = cache(&[(0, 0), (2, 10)]);
        assert!(!epochs.assign(LeaderEpoch(2), Offset(15)));
        assert!(epochs.assign(LeaderEpoch(3), Offset(10)));
        assert_eq!(epochs, cache(&[(0, 0), (3, 10)]));
    }

    proptest! {
        #[test]
        fn entries_stay_ascending(steps in proptest::collection::vec((0..3u8, 0..20i32, 0..100i64), 0..40)) {
            let mut epochs = EpochCache::default();
            for (step, epoch, offset) in steps {
                match step {
                    0 => { epochs.assign(LeaderEpoch(epoch), Offset(offset)); }
                    1 => { epochs.truncate_from_end(Offset(offset)); }
                    _ => { epochs.truncate_from_start(Offset(offset)); }
                }
                prop_assert!(epochs.entries().windows(2).all(|pair| pair[0].epoch < pair[1].epoch
                    && pair[0].start_offset < pair[1].start_offset));
            }
        }
    }
}
