//! Checks a segment's indexes and batch offsets against its log file when they are used.
//!
//! Neither has a checksum. An index entry that does not match its batch is ignored, the lookup scans instead, and the
//! index is marked for a rebuild (`log::reindex`). A batch whose offsets are outside its segment is corrupt.
//!
//! An offset entry matches if a batch begins at its position and ends at or before its offset, and a time entry if the
//! batch at its offset has its timestamp. The neighbouring entries must be in order too. No later batch may be younger
//! than the last time entry, or else the largest timestamp is taken from the batches.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use ottla_model::{Millis, Offset};
use ottla_record::BatchHeader;

use super::{Boundary, Segment};
use crate::error::{IoContext, StorageError, is_missing_or_unreadable};
use crate::index::{AbortedTxn, IndexEntry, OffsetEntry, SparseIndex, TimeEntry};
use crate::scan::{BatchScan, OffsetBounds, Walk};

/// How many wrong offset index entries a lookup skips before it scans from the start of the segment.
const WRONG_ENTRIES_MAX: usize = 8;
/// How much of a segment after its last time index entry is checked for younger batches when the entry is first used.
const SPOT_CHECK_BYTES_MAX: u64 = 1 << 20;
/// How much of a segment the log's writer scans to confirm the largest timestamp. A rebuild does longer scans.
const CONFIRM_BYTES_MAX: u64 = 8 << 20;

/// What is known about the integrity of a segment.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The size of the part that was written before the log was loaded, and the offset at which it ends.
    loaded_bytes: AtomicU64,
    loaded_end: AtomicI64,
    /// Whether this process may append to the segment. Index entries then become visible before their batches do.
    is_written: AtomicBool,
    /// Whether the largest timestamp comes from the batches, and not only from the time index.
    is_max_confirmed: AtomicBool,
    /// Whether a rebuild was requested although no index is known to be wrong.
    wants_rebuild: AtomicBool,
    /// Whether damage in the log file has hidden batches from a search for the largest timestamp.
    is_corrupt: AtomicBool,
}

impl Segment {
    /// Records that the batches now in the segment were found on disk, and that they end at or before `end`.
    pub(crate) fn set_loaded(&self, end: Offset) {
        self.checks.loaded_end.store(end.0, Ordering::Relaxed);
        self.checks.loaded_bytes.store(self.size_bytes(), Ordering::Release);
    }

    /// Records that the segment is the active one, possibly after a truncation.
    pub(crate) fn set_active(&self) {
        self.checks.is_written.store(true, Ordering::Relaxed);
        self.checks.loaded_bytes.fetch_min(self.size_bytes(), Ordering::AcqRel);
    }

    pub(crate) fn bounds(&self) -> OffsetBounds {
        let bytes = self.checks.loaded_bytes.load(Ordering::Acquire);
        OffsetBounds {
            bytes,
            offsets: self.base_offset..Offset(self.checks.loaded_end.load(Ordering::Relaxed)),
        }
    }

    /// Returns a boundary shortly before the batch that holds `offset`, on which the index and the log file agree.
    pub(crate) fn boundary_before(&self, offset: Offset) -> Result<Boundary, StorageError> {
        let known = self.boundary_after_damage(offset);
        let mut floor = self.index.floor(|entry| entry.offset <= offset);
        while let Some(entry) =
            found_in(&self.index, floor)?.filter(|it| u64::from(it.position) > known.position)
        {
            let position = u64::from(entry.position);
            // The caller's own read reports a file that cannot be opened.
            let Some(mut scan) = self.scan(position, Walk::Headers).ok().filter(BatchScan::has_file) else {
                break;
            };
            let found = scan
                .peek()?
                .filter(|(it, _)| it.base_offset >= known.offset && it.last_offset() <= entry.offset);
            if let Some((header, magic)) =
                found.filter(|_| self.find_damage(|it| it.bytes.contains(&position)).is_none())
            {
                let is_confirmed = match magic {
                    // Followers of older Apache Kafka versions index several batches at once.
                    2 if header.last_offset() < entry.offset => {
                        let next = self.scan(position + header.size_bytes() as u64, Walk::Headers)?.peek()?;
                        next.is_some_and(|(next, _)| next.base_offset == header.next_offset())
                    }
                    2 => true,
                    _ => header.last_offset() == entry.offset && self.has_valid_crc(position, &header)?,
                };
                if is_confirmed {
                    return Ok(Boundary { position, offset: header.base_offset });
                }
            }
            floor = self.index.floor(|earlier| earlier.offset < entry.offset);
        }
        Ok(known)
    }

    /// Returns a scan that starts shortly before the batch that holds `offset`, and after any damage before that.
    pub(crate) fn scan_from(&self, offset: Offset, walk: Walk) -> Result<BatchScan, StorageError> {
        // The last entry is cached, which spares a search when it is the one that is wanted.
        let floor = match offset {
            Offset::MAX => self.index.last(),
            _ => self.index.floor(|entry| entry.offset <= offset),
        };
        self.scan_from_entry(floor, self.boundary_after_damage(offset).position, walk)
    }

    /// Returns a scan of headers that starts shortly before the batch that holds `offset`, and before `position`.
    pub(crate) fn scan_near(&self, offset: Offset, position: u64) -> Result<BatchScan, StorageError> {
        let floor = self.index.floor(|entry| entry.offset <= offset && u64::from(entry.position) < position);
        self.scan_from_entry(floor, 0, Walk::Headers)
    }

    /// Returns a scan from the index entry `floor`, or from an earlier one if that is wrong, but not before `start`.
    fn scan_from_entry(
        &self,
        mut floor: io::Result<Option<OffsetEntry>>,
        start: u64,
        walk: Walk,
    ) -> Result<BatchScan, StorageError> {
        for _ in 0..WRONG_ENTRIES_MAX {
            let Some(entry) = found_in(&self.index, floor)?.filter(|it| u64::from(it.position) >= start)
            else {
                break;
            };
            if let Some(scan) = self.scan_at(entry, walk)? {
                return Ok(scan);
            }
            floor = self.index.floor(|earlier| earlier.offset < entry.offset);
        }
        self.scan(start, walk)
    }

    /// Returns a scan from the position of `entry`, or `None` if the entry does not match the batch there.
    fn scan_at(&self, entry: OffsetEntry, walk: Walk) -> Result<Option<BatchScan>, StorageError> {
        let is_past_end = u64::from(entry.position) >= self.size_bytes();
        let mut scan = self.scan(entry.position.into(), walk)?;
        let matches = match scan.peek()? {
            // Followers of older Apache Kafka versions index several batches at once, by the last offset of all.
            Some((header, 2)) => (self.base_offset..=entry.offset).contains(&header.last_offset()),
            // Zeros inside a batch can look like the header of a legacy message.
            Some((header, _)) => {
                header.last_offset() == entry.offset && self.has_valid_crc(entry.position.into(), &header)?
            }
            None => false,
        };
        // The first batch has no entry, so position 0 comes from zeros.
        let matches = matches && entry.position > 0;
        let is_in_flight = is_past_end && self.checks.is_written.load(Ordering::Relaxed);
        if !matches && !is_in_flight {
            self.index.mark_damaged();
        }
        Ok(matches.then_some(scan))
    }

    #[cold]
    fn has_valid_crc(&self, position: u64, header: &BatchHeader) -> Result<bool, StorageError> {
        let end = self.size_bytes().min(position + header.size_bytes() as u64);
        let mut scan = BatchScan::new(&self.log, position, end, Walk::Bodies)?.until_damage();
        Ok(scan.next()?.is_some_and(|batch| batch.crc_matches()))
    }

    /// Returns an offset that no batch before `position` reaches, if the offset index has one.
    pub(crate) fn offset_after(&self, position: u64) -> Result<Option<Offset>, StorageError> {
        let beyond = self.index.partition_point(|entry| u64::from(entry.position) < position);
        let entry = found_in(&self.index, beyond.and_then(|at| self.index.get(at)))?;
        let Some(entry) = entry.filter(|entry| u64::from(entry.position) >= position) else {
            return Ok(None);
        };
        Ok(self.scan_at(entry, Walk::Headers)?.map(|_| entry.offset))
    }

    /// Returns the header of the first batch whose last offset is at or after `offset`, unless damage hides it.
    pub(crate) fn header_at(&self, offset: Offset) -> Result<Option<BatchHeader>, StorageError> {
        let mut scan = self.scan_from(offset, Walk::Headers)?.until_damage();
        while let Some(batch) = scan.next()? {
            if batch.header.last_offset() >= offset {
                return Ok(Some(batch.header));
            }
        }
        Ok(None)
    }

    /// Returns whether a time index entry has the timestamp of the batch that it points to.
    pub(crate) fn has_batch_of(&self, entry: TimeEntry) -> Result<bool, StorageError> {
        let header = self.header_at(entry.offset)?;
        let matches = entry.offset >= self.base_offset
            && header.is_some_and(|header| header.max_timestamp == entry.timestamp);
        let is_in_flight = header.is_none() && self.checks.is_written.load(Ordering::Relaxed);
        if !matches && !is_in_flight {
            self.time_index.mark_damaged();
        }
        Ok(matches)
    }

    pub(crate) fn last_time_entry(&self) -> Result<Option<TimeEntry>, StorageError> {
        found_in(&self.time_index, self.time_index.last())
    }

    /// Returns an offset up to which every record is older than `timestamp`.
    pub(crate) fn offset_before(&self, timestamp: Millis) -> Result<Offset, StorageError> {
        match found_in(&self.time_index, self.time_index.floor(|entry| entry.timestamp < timestamp))? {
            Some(entry) if self.has_batch_of(entry)? => Ok(entry.offset),
            _ => Ok(self.base_offset),
        }
    }

    /// Returns the largest timestamp of a closed segment. It is the last time index entry, if that matches its batch
    /// and none of the nearby or last batches is younger.
    pub(crate) fn read_max_timestamp(&self) -> Result<TimeEntry, StorageError> {
        let last = found_in(&self.time_index, self.time_index.last())?;
        let indexed = last.unwrap_or(self.no_timestamp());
        let matches = last.is_none() || self.has_batch_of(indexed)?;
        if matches {
            let mut scan = self.scan_from(indexed.offset, Walk::Headers)?;
            if self.size_bytes().saturating_sub(scan.position()) > SPOT_CHECK_BYTES_MAX {
                scan = self.scan_from(Offset::MAX, Walk::Headers)?;
            }
            if self.max_timestamp_in(scan, indexed)? == indexed {
                return Ok(indexed);
            }
        }
        self.time_index.mark_damaged();
        let found = self.scan_max_timestamp()?;
        // If the log file is damaged, the index may be right about batches that the scan did not reach.
        Ok(if self.is_corrupt() && indexed.timestamp > found.timestamp { indexed } else { found })
    }

    /// Returns the largest timestamp, from the last time index entry if it is right and from the batches after it.
    pub(crate) fn scan_max_timestamp(&self) -> Result<TimeEntry, StorageError> {
        let known = match found_in(&self.time_index, self.time_index.last())? {
            Some(last) if self.has_batch_of(last)? => last,
            _ => self.no_timestamp(),
        };
        self.max_timestamp_in(self.scan_from(known.offset, Walk::Headers)?, known)
    }

    /// Returns whether a batch after `entry` and up to the one at `position` is younger, which means that the time
    /// index has lost entries. Distant batches are not checked.
    pub(crate) fn has_younger_batch(&self, entry: TimeEntry, position: u64) -> Result<bool, StorageError> {
        let mut scan = self.scan_from(entry.offset, Walk::Headers)?.until_damage();
        if position.saturating_sub(scan.position()) > SPOT_CHECK_BYTES_MAX {
            scan = self.scan(position, Walk::Headers)?.until_damage();
        }
        while let Some(batch) = scan.next()?.filter(|batch| batch.position <= position) {
            if batch.header.max_timestamp > entry.timestamp {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the larger of `max` and the timestamps of the batches in `scan`.
    fn max_timestamp_in(&self, scan: BatchScan, mut max: TimeEntry) -> Result<TimeEntry, StorageError> {
        let (size, mut scan) = (self.size_bytes(), scan.until_damage());
        while let Some(batch) = scan.next()? {
            max = max.max_with(&batch.header);
        }
        if scan.position() < size {
            self.checks.is_corrupt.store(true, Ordering::Relaxed);
        }
        Ok(max)
    }

    pub(crate) fn no_timestamp(&self) -> TimeEntry {
        TimeEntry { timestamp: Millis::NONE, offset: self.base_offset }
    }

    /// Returns whether no batch is younger than [`Self::largest_timestamp`], as retention must know before it deletes
    /// the segment. If that takes a long scan or turns out false, a rebuild is requested, after which it is true.
    pub(crate) fn confirm_max_timestamp(&self) -> Result<bool, StorageError> {
        if self.checks.is_max_confirmed.load(Ordering::Relaxed) || self.is_corrupt() {
            return Ok(true);
        }
        let max = self.max_timestamp()?;
        // Only a checksum can tell whether the index or the batch has the wrong timestamp.
        if self.time_index.is_damaged() {
            return Ok(false);
        }
        let scan = self.scan_from(max.offset, Walk::Headers)?;
        if self.size_bytes().saturating_sub(scan.position()) > CONFIRM_BYTES_MAX {
            self.request_rebuild();
            return Ok(false);
        }
        let is_confirmed = self.max_timestamp_in(scan, max)? == max;
        if !is_confirmed {
            self.time_index.mark_damaged();
        }
        self.checks.is_max_confirmed.store(is_confirmed, Ordering::Relaxed);
        Ok(is_confirmed)
    }

    /// Sets the largest timestamp to one that was computed from the batches.
    pub(crate) fn set_confirmed_max_timestamp(&self, max: TimeEntry) {
        self.set_max_timestamp(max);
        self.checks.is_max_confirmed.store(true, Ordering::Relaxed);
        self.checks.wants_rebuild.store(false, Ordering::Relaxed);
        self.checks.is_corrupt.store(false, Ordering::Relaxed);
    }

    /// Returns whether the entries of the transaction index are in order, and their markers below `end`.
    pub(crate) fn is_txn_index_plausible(&self, end: Offset) -> Result<bool, StorageError> {
        if self.txn_index.is_damaged() {
            return Ok(false);
        }
        let entries = self.txn_index.entries().during("read", || self.txn_index.file().path())?;
        let is_plausible = |txn: &AbortedTxn| {
            txn.producer_id.0 >= 0
                && (self.base_offset..end).contains(&txn.last_offset)
                && (Offset::ZERO..txn.last_offset).contains(&txn.first_offset)
                && (Offset::ZERO..=txn.last_offset + 1).contains(&txn.last_stable_offset)
        };
        Ok(entries.iter().all(is_plausible) && entries.is_sorted_by(AbortedTxn::precedes))
    }

    pub(crate) fn request_rebuild(&self) {
        self.time_index.file().request_rebuild(&self.checks.wants_rebuild);
    }

    /// Returns whether the segment should be inspected, and its indexes rebuilt. A repair does that for a damaged one.
    pub(crate) fn needs_rebuild(&self) -> bool {
        let is_requested = self.checks.wants_rebuild.load(Ordering::Relaxed) || self.log.is_suspect();
        (is_requested || self.index.is_damaged() || self.time_index.is_damaged() || self.needs_replay())
            && !self.has_damage()
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.checks.is_corrupt.load(Ordering::Relaxed) || self.has_damage()
    }
}

/// Returns the result of a lookup in `index`. A file that has lost entries counts as empty, and needs a rebuild.
fn found_in<E: IndexEntry>(
    index: &SparseIndex<E>,
    found: io::Result<Option<E>>,
) -> Result<Option<E>, StorageError> {
    match found {
        Err(error) if is_missing_or_unreadable(&error) => {
            index.mark_damaged();
            Ok(None)
        }
        found => found.during("search", || index.file().path()),
    }
}
