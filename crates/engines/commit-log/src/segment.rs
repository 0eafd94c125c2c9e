//! One segment: a log file and its three indexes, shared by the log that owns it and any number of readers.
//!
//! Owns how offsets and times are found in one segment. Must not know leader epochs or producers. What readers may see
//! of the active segment ends at `size`, which the owner raises after the bytes are written.

mod damage;
mod lookups;
mod max_timestamp;
mod transactions;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use ottla_model::{Millis, Offset};
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchError, BatchHeader, Record};

use crate::disk::{Disk, DiskFile};
use crate::error::{IoContext, StorageError};
use crate::file_cache::{FileCache, FileHandle};
use crate::index::{AbortedTxn, IndexEntry, OffsetEntry, SparseIndex, TimeEntry};
use crate::names::{self, offset_file};
use crate::scan::{BatchScan, Walk};

use self::damage::Ranges;
use self::lookups::Checks;
pub(crate) use self::transactions::Staleness;
use self::transactions::TxnChecks;
use max_timestamp::MaxTimestamp;

/// A segment.
#[derive(Debug)]
pub struct Segment {
    pub(crate) base_offset: Offset,
    pub(crate) log: Arc<FileHandle>,
    pub(crate) index: SparseIndex<OffsetEntry>,
    pub(crate) time_index: SparseIndex<TimeEntry>,
    pub(crate) txn_index: SparseIndex<AbortedTxn>,
    size: AtomicU64,
    max_timestamp: MaxTimestamp,
    /// Timestamp of the first batch, or `i64::MIN` if it has not been read yet.
    first_timestamp: AtomicI64,
    /// When it was created, or at a restart: when its file was last written.
    pub(crate) created: Millis,
    /// When its first batch was appended, or else `created`.
    pub(crate) first_append: AtomicI64,
    checks: Checks,
    ranges: Ranges,
    /// The offset after the last batch that a cleaning or a repair has written, or 0. A gap may follow it.
    pub(crate) rewritten_end: AtomicI64,
    txn_checks: TxnChecks,
}

/// A place between two batches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Boundary {
    pub position: u64,
    /// All earlier batches are below it, and no later one is.
    pub offset: Offset,
}

/// The location of one batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Located {
    pub position: u64,
    pub size: usize,
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// The format. Below 2, `base_offset` is that of the last record.
    pub magic: i8,
}

/// Sizes of a segment's files as found in the directory; 0 for what is not there.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct SegmentSizes {
    pub log: u64,
    pub index: u64,
    pub time_index: u64,
    pub txn_index: u64,
}

impl Segment {
    /// A segment over files in `dir` named by `base_offset` and `suffix` (empty, or `.cleaned`).
    pub(crate) fn new(
        files: &Arc<FileCache>,
        dir: &Path,
        base_offset: Offset,
        suffix: &str,
        sizes: SegmentSizes,
        created: Millis,
    ) -> Self {
        let handle = |kind: &str| files.handle(dir.join(offset_file(base_offset, kind) + suffix));
        Self {
            base_offset,
            log: handle(names::LOG),
            index: SparseIndex::new(base_offset, handle(names::INDEX), sizes.index),
            time_index: SparseIndex::new(base_offset, handle(names::TIME_INDEX), sizes.time_index),
            txn_index: SparseIndex::new(base_offset, handle(names::TXN_INDEX), sizes.txn_index),
            size: AtomicU64::new(sizes.log),
            max_timestamp: MaxTimestamp::default(),
            first_timestamp: AtomicI64::new(i64::MIN),
            created,
            first_append: AtomicI64::new(created.0),
            checks: Checks::default(),
            ranges: Ranges::default(),
            rewritten_end: AtomicI64::new(0),
            txn_checks: TxnChecks::default(),
        }
    }

    /// Creates the empty files of a new segment (the transaction index comes with its first entry).
    pub(crate) fn create(
        files: &Arc<FileCache>,
        dir: &Path,
        base_offset: Offset,
        now: Millis,
    ) -> Result<Self, StorageError> {
        let segment = Self::new(files, dir, base_offset, "", SegmentSizes::default(), now);
        // A leftover file would be loaded as a segment that overlaps the previous one.
        segment.create_files().or_else(|error| segment.remove_files().and(Err(error)))?;
        Ok(segment)
    }

    pub(crate) fn create_files(&self) -> Result<(), StorageError> {
        self.log.get_or_create().during("create", || self.log.path())?;
        self.index.create().during("create", || self.index.file().path())?;
        self.time_index.create().during("create", || self.time_index.file().path())?;
        self.set_confirmed_max_timestamp(self.no_timestamp());
        Ok(())
    }

    pub fn base_offset(&self) -> Offset {
        self.base_offset
    }

    pub(crate) fn start(&self) -> Boundary {
        Boundary { position: 0, offset: self.base_offset }
    }

    /// Bytes that readers may see.
    pub fn size_bytes(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(crate) fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    pub(crate) fn file(&self) -> Result<Arc<dyn DiskFile>, StorageError> {
        self.log.get().during("open", || self.log.path())
    }

    /// Returns the log file, unless somebody else has removed it.
    pub(crate) fn file_unless_missing(&self) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        self.log.get_unless_missing().during("open", || self.log.path())
    }

    /// The largest timestamp and the last offset of its batch; timestamp -1 for none.
    pub(crate) fn max_timestamp(&self) -> Result<TimeEntry, StorageError> {
        self.max_timestamp.get_or_read(|| self.read_max_timestamp())
    }

    pub(crate) fn set_max_timestamp(&self, entry: TimeEntry) {
        self.max_timestamp.set(entry);
    }

    /// As [`Self::set_max_timestamp`], for an append to the active segment.
    pub(crate) fn raise_max_timestamp(&self, entry: TimeEntry) {
        self.max_timestamp.raise(entry);
    }

    /// Timestamp of the first batch, -1 if there is none.
    pub(crate) fn first_timestamp(&self) -> Result<Millis, StorageError> {
        let known = self.first_timestamp.load(Ordering::Relaxed);
        if known != i64::MIN {
            return Ok(Millis(known));
        }
        if self.size_bytes() == 0 {
            return Ok(Millis::NONE);
        }
        let mut scan = self.scan(0, Walk::Headers)?.until_damage();
        // As Kafka does it: the largest timestamp of the first batch.
        let first = scan.next()?.map_or(Millis::NONE, |batch| batch.header.max_timestamp);
        self.first_timestamp.store(first.0, Ordering::Relaxed);
        Ok(first)
    }

    pub(crate) fn set_first_timestamp(&self, timestamp: Millis) {
        self.first_timestamp.store(timestamp.0, Ordering::Relaxed);
    }

    pub(crate) fn first_append(&self) -> Millis {
        Millis(self.first_append.load(Ordering::Relaxed))
    }

    pub(crate) fn set_first_append(&self, now: Millis) {
        self.first_append.store(now.0, Ordering::Relaxed);
    }

    /// Returns the youngest record's timestamp. The file's modification time stands in for records that have none or
    /// that damage hides.
    pub(crate) fn largest_timestamp(&self) -> Result<Millis, StorageError> {
        let entry = self.max_timestamp()?;
        if entry.timestamp >= Millis(0) && !self.is_corrupt() {
            return Ok(entry.timestamp);
        }
        Ok(self.modified()?.max(entry.timestamp))
    }

    pub(crate) fn modified(&self) -> Result<Millis, StorageError> {
        let path = self.log.path();
        match self.log.disk().modified_ms(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !self.log.is_removed() => {
                self.log.mark_suspect();
                Ok(self.created)
            }
            modified => modified.map(Millis).during("stat", || path),
        }
    }

    pub(crate) fn scan(&self, position: u64, walk: Walk) -> Result<BatchScan, StorageError> {
        Ok(BatchScan::new(&self.log, position, self.size_bytes(), walk)?.within(self.bounds()))
    }

    /// Returns the first batch whose last offset is at or after `offset`.
    pub(crate) fn locate(&self, offset: Offset) -> Result<Option<Located>, StorageError> {
        let mut scan = self.scan_from(offset, Walk::Headers)?;
        while let Some(batch) = scan.next()? {
            if batch.header.last_offset() >= offset {
                return Ok(Some(Located {
                    position: batch.position,
                    size: batch.size(),
                    base_offset: batch.header.base_offset,
                    last_offset: batch.header.last_offset(),
                    magic: batch.magic,
                }));
            }
        }
        Ok(None)
    }

    /// Returns the offset after the last batch.
    pub(crate) fn next_offset(&self) -> Result<Offset, StorageError> {
        let mut scan = self.scan_from(Offset::MAX, Walk::Headers)?;
        let mut next = self.base_offset;
        while let Some(batch) = scan.next()? {
            next = batch.header.next_offset();
        }
        Ok(next)
    }

    /// Returns the header of the last batch, or of the last one before any damage near the end.
    pub(crate) fn last_header(&self) -> Result<Option<BatchHeader>, StorageError> {
        let mut scan = self.scan_from(Offset::MAX, Walk::Headers)?.until_damage();
        let mut last = None;
        while let Some(batch) = scan.next()? {
            last = Some(batch.header);
        }
        Ok(last)
    }

    /// Adds the largest timestamp as the last time-index entry, as Kafka does when a segment is done.
    pub(crate) fn close_time_index(&self) -> Result<(), StorageError> {
        let max = self.max_timestamp()?;
        let last = self.last_time_entry()?;
        if max.timestamp > last.map_or(Millis::NONE, |last| last.timestamp) {
            self.time_index.push(max).during("write", || self.time_index.file().path())?;
        }
        Ok(())
    }

    /// Writes the indexes as they will stay.
    pub(crate) fn flush_indexes(&self) -> Result<(), StorageError> {
        self.index.flush().during("write", || self.index.file().path())?;
        self.time_index.flush().during("write", || self.time_index.file().path())?;
        self.txn_index.flush().during("write", || self.txn_index.file().path())
    }

    /// Makes the indexes durable, as far as they are written.
    pub(crate) fn sync_indexes(&self) -> Result<(), StorageError> {
        self.index.sync().during("sync", || self.index.file().path())?;
        self.time_index.sync().during("sync", || self.time_index.file().path())?;
        self.txn_index.sync().during("sync", || self.txn_index.file().path())
    }

    /// Syncs the index changes whose loss recovery could not detect: everything except entries added to the offset
    /// index. Truncated entries must not reappear.
    pub(crate) fn sync_indexes_for_checkpoint(&self) -> Result<(), StorageError> {
        self.index.sync_if_truncated().during("sync", || self.index.file().path())?;
        self.time_index.sync().during("sync", || self.time_index.file().path())?;
        self.txn_index.sync().during("sync", || self.txn_index.file().path())
    }

    /// Returns whether the files of an inactive segment are complete.
    pub(crate) fn is_closed(&self) -> Result<bool, StorageError> {
        let last = self.last_time_entry()?;
        let complete = self.max_timestamp()?.timestamp <= last.map_or(Millis::NONE, |last| last.timestamp);
        Ok(complete && self.index.is_flushed() && self.time_index.is_flushed() && self.txn_index.is_flushed())
    }

    /// Completes the indexes of a segment that will not grow, but leaves the writes that may wait for the disk to the
    /// next checkpoint. The transaction index is always written, because the listing has the checksum of its file.
    pub(crate) fn close_indexes(&self) -> Result<(), StorageError> {
        self.close_time_index()?;
        self.index.flush_into_empty_file().during("write", || self.index.file().path())?;
        self.time_index.flush_into_empty_file().during("write", || self.time_index.file().path())?;
        self.txn_index.flush().during("write", || self.txn_index.file().path())
    }

    /// Writes the indexes for the last time and gives back their memory.
    pub(crate) fn become_inactive(&self) -> Result<(), StorageError> {
        self.close_time_index()?;
        self.flush_indexes()?;
        self.shrink_indexes();
        Ok(())
    }

    /// Gives back the memory of the entries that have been written.
    pub(crate) fn shrink_indexes(&self) {
        self.index.shrink();
        self.time_index.shrink();
        self.txn_index.shrink();
    }

    /// Whether an index has no room for another entry (the time index keeps room for its closing entry).
    pub(crate) fn is_index_full(&self, index_bytes_max: u32) -> bool {
        let entries = |bytes: usize| index_bytes_max as usize / bytes;
        self.index.len() >= entries(OffsetEntry::BYTES)
            || self.time_index.len() + 1 >= entries(TimeEntry::BYTES)
    }

    /// All four files.
    pub(crate) fn handles(&self) -> [&Arc<FileHandle>; 4] {
        [&self.log, self.index.file(), self.time_index.file(), self.txn_index.file()]
    }

    /// Renames the files from one suffix to another; a file that is not there stays so.
    pub(crate) fn change_suffix(&self, from: &str, to: &str) -> Result<(), StorageError> {
        for handle in self.handles() {
            let path = handle.path();
            let name = path.to_string_lossy();
            let renamed = format!("{}{to}", name.strip_suffix(from).unwrap_or(&name));
            handle.rename(Path::new(&renamed)).during("rename", || path)?;
        }
        Ok(())
    }

    /// Removes the files.
    pub(crate) fn remove_files(&self) -> Result<(), StorageError> {
        for handle in self.handles() {
            let path = handle.path();
            handle.forget();
            remove_if_there(handle.disk(), &path)?;
        }
        Ok(())
    }
}

/// Which of a log's segments holds `offset`, or would; the first for all that is below.
pub(crate) fn holder(segments: &[Arc<Segment>], offset: Offset) -> usize {
    segments.partition_point(|segment| segment.base_offset <= offset).max(1) - 1
}

/// Removes a file that need not be there.
pub(crate) fn remove_if_there(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    match disk.remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).during("remove", || path.to_owned())
        }
        _ => Ok(()),
    }
}

/// Returns the timestamp and offset of the first record in a batch that is at or after both `timestamp` and `from`.
pub fn first_record_at(
    magic: i8,
    bytes: &[u8],
    timestamp: Millis,
    from: Offset,
) -> Result<Option<(Millis, Offset)>, BatchError> {
    let bytes = Bytes::copy_from_slice(bytes);
    let found = |record: &Record| {
        (record.timestamp >= timestamp && record.offset >= from).then_some((record.timestamp, record.offset))
    };
    if magic < 2 {
        // A compressed entry has the offset of its last record.
        let Some((entry, _)) = LegacyEntry::split_first(&bytes)? else { return Ok(None) };
        return Ok(entry.records(Batch::MAX_DECOMPRESSED_BYTES)?.iter().find_map(found));
    }
    for record in Batch::parse(&bytes)?.records()? {
        if let Some(found) = found(&record?) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Returns the largest timestamp of a batch's records from the offset `from` on, or [`Millis::NONE`].
pub(crate) fn max_timestamp_from(magic: i8, bytes: &[u8], from: Offset) -> Result<Millis, BatchError> {
    let bytes = Bytes::copy_from_slice(bytes);
    let larger =
        |max: Millis, record: &Record| if record.offset >= from { max.max(record.timestamp) } else { max };
    if magic < 2 {
        let Some((entry, _)) = LegacyEntry::split_first(&bytes)? else { return Ok(Millis::NONE) };
        return Ok(entry.records(Batch::MAX_DECOMPRESSED_BYTES)?.iter().fold(Millis::NONE, larger));
    }
    Batch::parse(&bytes)?.records()?.try_fold(Millis::NONE, |max, record| Ok(larger(max, &record?)))
}
