//! The three indexes of a segment. Each is a file with a sorted array of fixed-size entries.
//!
//! Owns one index file. Must not read batches. New entries stay in memory until [`SparseIndex::flush`] (when enough
//! have come together, when the log closes, before a recovery point is taken): an index is rebuilt from its segment
//! after a crash, so that an append rarely pays a system call for it. Lookups search what is in memory, then the file,
//! block by block; nothing is mapped.
//!
//! ```text
//! .index      i32 offset - base, i32 position of the batch whose last offset that is
//! .timeindex  i64 largest timestamp so far, i32 offset - base of the last record of its batch
//! .txnindex   i16 version = 0, i64 producer id, i64 first offset, i64 last offset (the marker), i64 last stable offset
//! ```
//!
//! - Both fields of the offset index increase strictly. A batch gets an entry when more than `index.interval.bytes`
//!   have been appended since the last one. That count restarts when a log is opened, so readers must not depend on
//!   which batches have entries.
//! - Neither field of the time index decreases. It gets an entry with each offset entry if the timestamp has grown, and
//!   when the segment rolls or closes. The last entry of a finished segment therefore has its largest timestamp.
//! - The transaction index has an entry for each abort marker in the segment, and is created with the first. The last
//!   stable offset is that after the abort: the first offset of the oldest other open transaction, or else the offset
//!   after the marker. A search stops at an entry whose last stable offset is past the fetched range.

pub mod rules;

use std::fmt::Debug;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ottla_model::{Millis, Offset, ProducerId};
use ottla_record::BatchHeader;
use ottla_record::crc::crc32c;
use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::file_cache::FileHandle;

/// How many entries collect in memory before they are written: those of 2 MiB of log.
const PENDING_ENTRIES_MAX: usize = 512;
/// How much of a file one step of a search reads.
const BLOCK_BYTES: u64 = 4096;

/// A fixed-size entry.
pub trait IndexEntry: Copy + Debug + PartialEq + Send + Sync {
    const BYTES: usize;
    /// Whether the index keeps a checksum of its file, because no lookup would notice a wrong entry.
    const HAS_CHECKSUM: bool = false;
    fn write_to(&self, base_offset: Offset, bytes: &mut Vec<u8>);
    /// `bytes` are exactly [`Self::BYTES`].
    fn read_from(base_offset: Offset, bytes: &[u8]) -> Self;
    /// Returns whether `next` may follow this entry in an index.
    fn precedes(&self, next: &Self) -> bool;
}

/// `.index`: the batch whose last offset is `offset` begins at `position`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetEntry {
    pub offset: Offset,
    pub position: u32,
}

/// `.timeindex`: no record up to `offset` is younger than `timestamp`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeEntry {
    pub timestamp: Millis,
    pub offset: Offset,
}

impl TimeEntry {
    /// Returns the entry for the largest timestamp so far, after one more batch.
    pub(crate) fn max_with(self, header: &BatchHeader) -> Self {
        match header.max_timestamp > self.timestamp {
            true => Self { timestamp: header.max_timestamp, offset: header.last_offset() },
            false => self,
        }
    }
}

/// `.txnindex`: an aborted transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTxn {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// Offset of the abort marker.
    pub last_offset: Offset,
    pub last_stable_offset: Offset,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes.get(at..at + N).and_then(|field| field.try_into().ok()).unwrap_or([0; N])
}

fn relative(offset: Offset, base_offset: Offset) -> i32 {
    i32::try_from(offset - base_offset).unwrap_or(i32::MAX)
}

impl IndexEntry for OffsetEntry {
    const BYTES: usize = 8;

    fn write_to(&self, base_offset: Offset, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&relative(self.offset, base_offset).to_be_bytes());
        bytes.extend_from_slice(&self.position.to_be_bytes());
    }

    fn read_from(base_offset: Offset, bytes: &[u8]) -> Self {
        Self {
            offset: base_offset + i64::from(i32::from_be_bytes(field(bytes, 0))),
            position: u32::from_be_bytes(field(bytes, 4)),
        }
    }

    fn precedes(&self, next: &Self) -> bool {
        self.offset < next.offset && self.position < next.position
    }
}

impl IndexEntry for TimeEntry {
    const BYTES: usize = 12;

    fn write_to(&self, base_offset: Offset, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.timestamp.0.to_be_bytes());
        bytes.extend_from_slice(&relative(self.offset, base_offset).to_be_bytes());
    }

    fn read_from(base_offset: Offset, bytes: &[u8]) -> Self {
        Self {
            timestamp: Millis(i64::from_be_bytes(field(bytes, 0))),
            offset: base_offset + i64::from(i32::from_be_bytes(field(bytes, 8))),
        }
    }

    fn precedes(&self, next: &Self) -> bool {
        self.timestamp <= next.timestamp && self.offset <= next.offset
    }
}

impl IndexEntry for AbortedTxn {
    const BYTES: usize = 34;
    const HAS_CHECKSUM: bool = true;

    fn write_to(&self, _base_offset: Offset, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&0i16.to_be_bytes());
        bytes.extend_from_slice(&self.producer_id.0.to_be_bytes());
        bytes.extend_from_slice(&self.first_offset.0.to_be_bytes());
        bytes.extend_from_slice(&self.last_offset.0.to_be_bytes());
        bytes.extend_from_slice(&self.last_stable_offset.0.to_be_bytes());
    }

    fn read_from(_base_offset: Offset, bytes: &[u8]) -> Self {
        Self {
            producer_id: ProducerId(i64::from_be_bytes(field(bytes, 2))),
            first_offset: Offset(i64::from_be_bytes(field(bytes, 10))),
            last_offset: Offset(i64::from_be_bytes(field(bytes, 18))),
            last_stable_offset: Offset(i64::from_be_bytes(field(bytes, 26))),
        }
    }

    fn precedes(&self, next: &Self) -> bool {
        self.last_offset < next.last_offset
    }
}

/// The number of entries in an index file, and the sum of their checksums. The sum is 0 for an index without one.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Digest {
    pub entries: usize,
    pub sum: u32,
}

impl Digest {
    pub fn of<E: IndexEntry>(bytes: &[u8]) -> Self {
        let summed = if E::HAS_CHECKSUM { bytes } else { &[] };
        Self {
            entries: bytes.len() / E::BYTES,
            sum: summed.chunks_exact(E::BYTES).map(crc32c).fold(0, u32::wrapping_add),
        }
    }
}

/// The state of an index at one moment, for a caller that reads the file itself.
pub(crate) struct IndexSnapshot<E> {
    pub digest: Digest,
    /// The entries that are not in the file yet.
    pub pending: Vec<E>,
    /// Changes whenever entries are removed.
    pub rewrites: u64,
}

/// One index file with its entries in memory that are not written yet.
#[derive(Debug)]
pub struct SparseIndex<E> {
    base_offset: Offset,
    file: Arc<FileHandle>,
    /// Held while the file changes, and locked before `state`. A write can wait for the disk, so it leaves `state`
    /// free for appends and lookups.
    writing: Mutex<()>,
    state: RwLock<State<E>>,
    is_damaged: AtomicBool,
    /// The entry that the last search in the file found. It is only a hint, and may be past the end.
    last_found: AtomicUsize,
}

#[derive(Debug)]
struct State<E> {
    /// Entries that are in the file.
    flushed: usize,
    /// The [`Digest::sum`] of those entries.
    sum: u32,
    rewrites: u64,
    /// Later entries, which are not yet written.
    pending: Vec<E>,
    /// The last entry in the file, cached on first use.
    last_flushed: Option<E>,
    /// Whether the file was written or truncated since the last sync.
    unsynced: bool,
    /// Whether the file was truncated since the last sync. Truncated entries must not reappear after a crash.
    truncated: bool,
}

impl<E> State<E> {
    fn digest(&self) -> Digest {
        Digest { entries: self.flushed, sum: self.sum }
    }
}

impl<E: IndexEntry> SparseIndex<E> {
    /// An index whose file holds `file_bytes` (0 also if it is not there).
    pub(crate) fn new(base_offset: Offset, file: Arc<FileHandle>, file_bytes: u64) -> Self {
        let flushed = (file_bytes / E::BYTES as u64) as usize;
        let state = State {
            flushed,
            sum: 0,
            rewrites: 0,
            pending: Vec::new(),
            last_flushed: None,
            unsynced: false,
            truncated: false,
        };
        Self {
            base_offset,
            file,
            writing: Mutex::default(),
            state: RwLock::new(state),
            is_damaged: AtomicBool::new(false),
            last_found: 0.into(),
        }
    }

    pub(crate) fn file(&self) -> &Arc<FileHandle> {
        &self.file
    }

    pub fn len(&self) -> usize {
        let state = self.state.read();
        state.flushed + state.pending.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds an entry; the caller keeps the order. The entry is in the file when enough have come together.
    pub(crate) fn push(&self, entry: E) -> io::Result<()> {
        let mut state = self.state.write();
        state.pending.push(entry);
        if state.pending.len() < PENDING_ENTRIES_MAX {
            return Ok(());
        }
        drop(state);
        // If a checkpoint is writing, a later entry tries again.
        let Some(writing) = self.writing.try_lock() else { return Ok(()) };
        match self.write_pending(&writing) {
            // The entries stay in memory until the next attempt.
            Err(error) if crate::error::is_out_of_space(&error) => Ok(()),
            written => written,
        }
    }

    /// Adds entries without writing them.
    pub(crate) fn extend(&self, entries: Vec<E>) {
        self.state.write().pending.extend(entries);
    }

    /// Returns whether a wrong entry was found since the index was last emptied.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_damaged(&self) {
        self.file.request_rebuild(&self.is_damaged);
    }

    /// Writes what is pending, unless the log has removed the file.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let writing = self.writing.lock();
        if self.file.is_removed() { Ok(()) } else { self.write_pending(&writing) }
    }

    /// As [`Self::flush`], but only if the file is empty. Extending a file waits for a read of its last page, unless
    /// that page is cached.
    pub(crate) fn flush_into_empty_file(&self) -> io::Result<()> {
        let is_empty = self.state.read().flushed == 0;
        if is_empty { self.flush() } else { Ok(()) }
    }

    /// Writes the entries that are pending now. Those that are added in the meantime stay pending.
    fn write_pending(&self, _writing: &MutexGuard<'_, ()>) -> io::Result<()> {
        let state = self.state.read();
        let count = state.pending.len();
        if count == 0 {
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(count * E::BYTES);
        state.pending.iter().for_each(|entry| entry.write_to(self.base_offset, &mut bytes));
        let position = (state.flushed * E::BYTES) as u64;
        drop(state);
        self.file.get_or_create()?.write_all_at(&bytes, position)?;
        let mut state = self.state.write();
        state.flushed += count;
        state.sum = state.sum.wrapping_add(Digest::of::<E>(&bytes).sum);
        state.last_flushed = Some(state.pending[count - 1]);
        state.pending.drain(..count);
        state.unsynced = true;
        Ok(())
    }

    /// Writes the file's last entry again, so that the next sync stores it even if an earlier one has failed.
    pub(crate) fn write_last_again(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut state = self.state.write();
        let Some(last) = state.flushed.checked_sub(1) else { return Ok(()) };
        state.unsynced = true;
        self.file.get()?.write_all_at(&self.read_bytes(last, 1)?, (last * E::BYTES) as u64)
    }

    /// Whether all entries are in the file, durably.
    pub(crate) fn is_flushed(&self) -> bool {
        let state = self.state.read();
        state.pending.is_empty() && !state.unsynced
    }

    /// Makes the file durable, if it changed since the last time.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let mut state = self.state.write();
        state.truncated = false;
        let is_unsynced = std::mem::take(&mut state.unsynced);
        drop(state);
        if is_unsynced { self.file.sync().map(drop) } else { Ok(()) }
    }

    /// Syncs the file if it was truncated since the last sync. A crash may lose added entries, which recovery detects,
    /// but truncated entries must not reappear.
    pub(crate) fn sync_if_truncated(&self) -> io::Result<()> {
        if self.state.read().truncated { self.sync() } else { Ok(()) }
    }

    /// Gives back the memory of an index that will not grow.
    pub(crate) fn shrink(&self) {
        self.state.write().pending.shrink_to_fit();
    }

    /// Creates the file if there is none, so that the segment is complete.
    pub(crate) fn create(&self) -> io::Result<()> {
        self.file.get_or_create().map(drop)
    }

    /// Keeps the first `count` entries, and truncates the file to those of them that it holds.
    pub(crate) fn truncate(&self, count: usize) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut state = self.state.write();
        self.is_damaged.fetch_and(count > 0, Ordering::Relaxed);
        state.rewrites += 1;
        if count >= state.flushed {
            let pending = count - state.flushed;
            state.pending.truncate(pending);
        } else {
            // If the removed entries are damaged, the sum stays wrong, and the index is rebuilt.
            let removed = (E::HAS_CHECKSUM && count > 0)
                .then(|| self.read_bytes(count, state.flushed - count).unwrap_or_default());
            state.sum = removed.map_or(0, |removed| state.sum.wrapping_sub(Digest::of::<E>(&removed).sum));
            state.pending.clear();
            state.flushed = count;
            state.last_flushed = None;
        }
        match self.file.get() {
            Ok(file) => {
                let len = (state.flushed * E::BYTES) as u64;
                // Recovery keeps entries that the killed process may not have synced.
                state.unsynced |= len > 0;
                if file.len()? != len {
                    (state.unsynced, state.truncated) = (true, true);
                    file.set_len(len)?;
                }
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && state.flushed == 0 => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Replaces all entries without writing them. The file is removed, because it may be unreadable or have lost its
    /// name.
    pub(crate) fn replace(&self, entries: Vec<E>) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut state = self.state.write();
        match self.file.disk().remove_file(&self.file.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.file.close(),
        }
        let rewrites = state.rewrites + 1;
        *state = State {
            flushed: 0,
            sum: 0,
            rewrites,
            pending: entries,
            last_flushed: None,
            unsynced: false,
            truncated: false,
        };
        self.is_damaged.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns what the file should have.
    pub(crate) fn digest(&self) -> Digest {
        self.state.read().digest()
    }

    pub(crate) fn snapshot(&self) -> IndexSnapshot<E> {
        let state = self.state.read();
        IndexSnapshot { digest: state.digest(), pending: state.pending.clone(), rewrites: state.rewrites }
    }

    /// Computes the checksum of a file that was found on disk. Returns whether its first entries have `listed`.
    pub(crate) fn load_digest(&self, listed: Digest) -> io::Result<bool> {
        let mut state = self.state.write();
        let bytes = self.read_bytes(0, state.flushed)?;
        state.sum = Digest::of::<E>(&bytes).sum;
        Ok(bytes
            .get(..listed.entries.saturating_mul(E::BYTES))
            .is_some_and(|first| Digest::of::<E>(first) == listed))
    }

    /// Reads the file, and returns whether it has its checksum.
    pub(crate) fn matches_digest(&self) -> io::Result<bool> {
        let state = self.state.read();
        Ok(Digest::of::<E>(&self.read_bytes(0, state.flushed)?) == state.digest())
    }

    /// The last entry.
    pub fn last(&self) -> io::Result<Option<E>> {
        let state = self.state.read();
        if let Some(entry) = state.pending.last().or(state.last_flushed.as_ref()) {
            return Ok(Some(*entry));
        }
        if state.flushed == 0 {
            return Ok(None);
        }
        let entry = self.read_entries(state.flushed - 1, 1)?.first().copied();
        drop(state);
        let mut state = self.state.write();
        if state.pending.is_empty() && state.flushed > 0 && state.last_flushed.is_none() {
            state.last_flushed = entry;
        }
        Ok(entry)
    }

    /// How many entries satisfy `before`, which must hold for a prefix.
    pub fn partition_point(&self, before: impl Fn(&E) -> bool) -> io::Result<usize> {
        self.search(before).map(|(point, _)| point)
    }

    /// The last entry of the prefix that satisfies `before`.
    pub fn floor(&self, before: impl Fn(&E) -> bool) -> io::Result<Option<E>> {
        self.search(before).map(|(_, floor)| floor)
    }

    fn search(&self, before: impl Fn(&E) -> bool) -> io::Result<(usize, Option<E>)> {
        let state = self.state.read();
        if state.pending.first().is_some_and(&before) {
            let point = state.pending.partition_point(before);
            return Ok((state.flushed + point, Some(state.pending[point - 1])));
        }
        if state.last_flushed.as_ref().is_some_and(&before) {
            return Ok((state.flushed, state.last_flushed));
        }
        let per_block = BLOCK_BYTES as usize / E::BYTES;
        let (mut low, mut high) = (0, state.flushed);
        // The reads may wait for the disk, and must not block an append. After a truncation they fail.
        drop(state);
        // A consumer's next offset is usually less than a block after its previous one, which spares the bisection.
        let hint = self.last_found.load(Ordering::Relaxed);
        if high > per_block && hint < high {
            let end = high.min(hint + per_block);
            let (point, floor) = self.search_block(hint..end, &before)?;
            if floor.is_some() && (point < end || end == high) {
                return Ok((point, floor));
            }
        }
        while high - low > per_block {
            let middle = low + (high - low) / 2;
            match self.read_entries(middle, 1)?.first() {
                Some(entry) if before(entry) => low = middle,
                _ => high = middle,
            }
        }
        self.search_block(low..high, before)
    }

    /// As [`Self::search`], among `entries` of the file, with one read.
    fn search_block(
        &self,
        entries: Range<usize>,
        before: impl Fn(&E) -> bool,
    ) -> io::Result<(usize, Option<E>)> {
        let (low, block) = (entries.start, self.read_entries(entries.start, entries.len())?);
        if !block.is_sorted_by(E::precedes) {
            self.mark_damaged();
        }
        let point = block.partition_point(before);
        self.last_found.store(low + point.saturating_sub(1), Ordering::Relaxed);
        Ok((low + point, point.checked_sub(1).and_then(|at| block.get(at)).copied()))
    }

    /// Visits the entries from number `first` on until the visitor breaks.
    pub fn visit(&self, first: usize, mut visitor: impl FnMut(E) -> ControlFlow<()>) -> io::Result<()> {
        let state = self.state.read();
        let per_block = BLOCK_BYTES as usize / E::BYTES;
        let mut at = first;
        while at < state.flushed {
            let block = self.read_entries(at, per_block.min(state.flushed - at))?;
            at += block.len();
            for entry in block {
                if visitor(entry).is_break() {
                    return Ok(());
                }
            }
        }
        for entry in state.pending.iter().skip(at - state.flushed.min(at)) {
            if visitor(*entry).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Entry number `at`, counted from 0.
    pub fn get(&self, at: usize) -> io::Result<Option<E>> {
        let mut found = None;
        self.visit(at, |entry| {
            found = Some(entry);
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// All entries.
    pub fn entries(&self) -> io::Result<Vec<E>> {
        let mut entries = Vec::new();
        self.visit(0, |entry| {
            entries.push(entry);
            ControlFlow::Continue(())
        })?;
        Ok(entries)
    }

    fn read_bytes(&self, first: usize, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count * E::BYTES];
        if count > 0 {
            self.file.get()?.read_exact_at(&mut bytes, (first * E::BYTES) as u64)?;
        }
        Ok(bytes)
    }

    fn read_entries(&self, first: usize, count: usize) -> io::Result<Vec<E>> {
        let bytes = self.read_bytes(first, count)?;
        Ok(bytes.chunks_exact(E::BYTES).map(|entry| E::read_from(self.base_offset, entry)).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;
    use crate::disk::{Disk, SimDisk};
    use crate::file_cache::FileCache;

    fn index() -> SparseIndex<OffsetEntry> {
        let disk = SimDisk::new();
        disk.create_dir(Path::new("/d")).unwrap();
        let cache = FileCache::new(Arc::new(disk), 8);
        SparseIndex::new(Offset(100), cache.handle(PathBuf::from("/d/x.index")), 0)
    }

    #[test]
    fn lookups_find_entries_in_file_and_memory() {
        let index = index();
        for n in 0..2000u32 {
            index.push(OffsetEntry { offset: Offset(100 + i64::from(n) * 10), position: n * 7 }).unwrap();
        }
        // Steps of every size lead forwards and back, into and out of the block after the last result.
        let steps = (0..3_000).map(|n| n * n % 20_200);
        for target in [0, 99, 100, 101, 109, 110, 5000, 10_335, 10_340, 15_355, 20_090, 20_099, 1 << 40]
            .into_iter()
            .chain(steps)
        {
            let floor = index.floor(|entry| entry.offset <= Offset(target)).unwrap();
            let expected = (target >= 100).then(|| ((target - 100) / 10).min(1999));
            assert_eq!(floor.map(|entry| i64::from(entry.position)), expected.map(|n| n * 7), "{target}");
            let point = index.partition_point(|entry| entry.offset <= Offset(target)).unwrap();
            assert_eq!(point as i64, expected.map_or(0, |n| n + 1), "{target}");
        }
        assert_eq!(index.entries().unwrap().len(), 2000);
        index.truncate(1990).unwrap();
        index.flush().unwrap();
        assert_eq!(index.last().unwrap().unwrap().position, 1989 * 7);
        index.truncate(3).unwrap();
        assert_eq!(index.file().get().unwrap().len().unwrap(), 24);
        assert_eq!(index.last().unwrap().unwrap().position, 14);
    }
}
