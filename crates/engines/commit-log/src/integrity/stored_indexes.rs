//! Checks a segment's three indexes, as they are on the disk, during a walk over its batches.

use ottla_model::Millis;

use crate::error::StorageError;
use crate::index::rules::{IndexCheck, WrongEntry};
use crate::index::{AbortedTxn, Digest, IndexEntry, IndexSnapshot, OffsetEntry, SparseIndex, TimeEntry};
use crate::integrity::inspection::window::{Reads, Window};
use crate::integrity::reporting_scan::CheckedScan;
use crate::scan::BatchAt;
use crate::segment::Segment;

/// The indexes of a segment, and what its batches have said about them so far.
#[derive(Debug)]
pub(crate) struct StoredIndexes {
    offsets: Stored<OffsetEntry>,
    times: Stored<TimeEntry>,
    aborts: Stored<AbortedTxn>,
    check: IndexCheck,
}

#[derive(Debug)]
struct Stored<E> {
    entries: Vec<E>,
    /// Whether the file has all its entries, with the right checksum if the index has one.
    is_intact: bool,
    rewrites: u64,
}

impl StoredIndexes {
    pub fn read(segment: &Segment) -> Result<Self, StorageError> {
        let (offsets, times) =
            (Stored::read(segment, &segment.index)?, Stored::read(segment, &segment.time_index)?);
        let check = IndexCheck::new(&offsets.entries, &times.entries);
        Ok(Self { offsets, times, aborts: Stored::read(segment, &segment.txn_index)?, check })
    }

    pub fn add(&mut self, batch: &BatchAt<'_>) {
        self.check.add(batch.position, &batch.header, batch.marker().is_some_and(|marker| marker.aborted));
    }

    /// Marks the wrong indexes for a rebuild, after `scan` has added its batches. Returns whether the offset index
    /// and the time index are among them.
    pub fn mark_wrong(&self, scan: &CheckedScan) -> [bool; 2] {
        let (at, check) = (scan.at(), &self.check);
        let is_whole = scan.is_closed && scan.inspection.is_at_end();
        let is_unread =
            |it: &OffsetEntry| !is_whole && u64::from(it.position) >= at.position && it.offset >= at.offset;
        let wrong = self.offsets.wrong(|before, it| check.offset_entry(before, it), is_unread);
        // Followers of older Apache Kafka versions index several batches at once, by the last offset of all.
        let is_late = |(it, wrong): &(OffsetEntry, _)| matches!(wrong, WrongEntry::LastOffset(last) if *last < it.offset);
        let are_offsets_right = wrong.len() != 1 && wrong.iter().all(is_late);
        let is_unread =
            |it: &TimeEntry| !is_whole && it.offset >= at.offset && it.timestamp > check.largest_timestamp();
        let wrong = self.times.wrong(|before, it| check.time_entry(before, it), is_unread);
        let are_times_right = wrong.iter().all(|(_, wrong)| matches!(wrong, WrongEntry::InsideBatch(_)));
        let gaps = &scan.inspection.expected.gaps;
        let is_unread = |it: &AbortedTxn| {
            it.last_offset >= at.offset || gaps.covers(&(it.last_offset..it.last_offset + 1))
        };
        let are_aborts_right =
            self.aborts.wrong(|before, it| check.aborted_txn(before, it), is_unread).is_empty()
                && check.are_aborts_indexed(&self.aborts.entries);
        let last_time =
            scan.origin.segment.time_index.last().ok().flatten().map_or(Millis::NONE, |it| it.timestamp);
        let lacks_time = is_whole && last_time < check.largest_timestamp();
        let mut are_wrong = [false; 2];
        scan.origin.record(|segment| {
            // The repair of a damaged segment replaces its indexes.
            let is_excused = segment.has_damage();
            if self.offsets.is_damaged(&segment.index, are_offsets_right || is_excused) {
                segment.index.mark_damaged();
                are_wrong[0] = true;
            }
            if self.times.is_damaged(&segment.time_index, are_times_right && !lacks_time || is_excused) {
                segment.time_index.mark_damaged();
                are_wrong[1] = true;
            }
            if self
                .aborts
                .is_damaged(&segment.txn_index, are_aborts_right || is_excused || segment.needs_replay())
            {
                segment.reject_txn_index("does not match its segment");
            }
        });
        are_wrong
    }
}

impl<E: IndexEntry> Stored<E> {
    fn read(segment: &Segment, index: &SparseIndex<E>) -> Result<Self, StorageError> {
        let IndexSnapshot { digest, pending, rewrites } = index.snapshot();
        let (len, mut entries, mut is_intact) = (digest.entries * E::BYTES, Vec::new(), true);
        if len > 0 {
            let mut window = Window::open(index.file(), len as u64, Reads::Direct)?;
            let bytes = window.get(0, len)?.unwrap_or_default();
            is_intact = Digest::of::<E>(bytes) == digest;
            entries
                .extend(bytes.chunks_exact(E::BYTES).map(|entry| E::read_from(segment.base_offset, entry)));
        }
        entries.extend(pending);
        Ok(Self { entries, is_intact, rewrites })
    }

    /// Returns the entries that fail `check`, except those for batches that have not been read.
    fn wrong(
        &self,
        check: impl Fn(Option<&E>, &E) -> Result<(), WrongEntry>,
        is_unread: impl Fn(&E) -> bool,
    ) -> Vec<(E, WrongEntry)> {
        let pairs = [None].into_iter().chain(self.entries.iter().map(Some)).zip(&self.entries);
        let wrong = pairs.filter_map(|(before, entry)| Some((*entry, check(before, entry).err()?)));
        wrong.filter(|(entry, wrong)| *wrong == WrongEntry::Order || !is_unread(entry)).collect()
    }

    /// Returns whether `index` is damaged, and has not been rewritten since it was read.
    fn is_damaged(&self, index: &SparseIndex<E>, matches_batches: bool) -> bool {
        !(self.is_intact && matches_batches) && index.snapshot().rewrites == self.rewrites
    }
}
