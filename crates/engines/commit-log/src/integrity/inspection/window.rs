//! A buffered part of a file, in which unreadable bytes are a result and not an error.

use std::io;
use std::sync::Arc;

use crate::damage::Flaw;
use crate::disk::{DIRECT_ALIGNMENT, DiskFile};
use crate::error::{IoContext, StorageError, is_unreadable};
use crate::file_cache::FileHandle;

/// The most bytes of one read.
const READ_BYTES_MAX: usize = 1 << 20;
/// The unit in which a disk's errors are located.
pub(crate) const PAGE_BYTES: u64 = DIRECT_ALIGNMENT as u64;

/// How a file is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reads {
    /// Through the page cache, with at least this many bytes at a time.
    Cached(usize),
    /// From the disk, with a descriptor that is outside the file cache.
    Direct,
}

impl Reads {
    /// For a few batches.
    pub const SHORT: Self = Self::Cached(16 << 10);
    /// For many batches. The buffer stays in the CPU's cache.
    pub const LONG: Self = Self::Cached(128 << 10);
}

/// A reader of the first `size` bytes of a file.
#[derive(Debug)]
pub(crate) struct Window {
    handle: Arc<FileHandle>,
    /// `None` if the file is missing.
    file: Option<Arc<dyn DiskFile>>,
    reads: Reads,
    size: u64,
    buffer: Vec<u8>,
    /// The index of the first aligned byte of `buffer`, which has the file position `start`.
    skew: usize,
    start: u64,
    filled: usize,
    /// Up to this position the file is read page by page, because a longer read has failed.
    failed_end: u64,
    pub bytes_read: u64,
}

impl Window {
    /// Opens the file. Errors: `NotFound` if its log has deleted it.
    pub fn open(handle: &Arc<FileHandle>, size: u64, reads: Reads) -> Result<Self, StorageError> {
        let file = match if reads == Reads::Direct { handle.open_direct() } else { handle.get() } {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !handle.is_removed() => None,
            opened => Some(opened.during("open", || handle.path())?),
        };
        let (handle, buffer) = (handle.clone(), Vec::new());
        Ok(Self {
            handle,
            file,
            reads,
            size,
            buffer,
            skew: 0,
            start: 0,
            filled: 0,
            failed_end: 0,
            bytes_read: 0,
        })
    }

    /// Returns at least `len` bytes from `position` on, or the reason why the file does not have them.
    #[inline]
    pub fn get(&mut self, position: u64, len: usize) -> Result<Result<&[u8], Flaw>, StorageError> {
        let end = position + len as u64;
        if end > self.size {
            return Ok(Err(Flaw::Incomplete));
        } else if (position < self.start || end > self.start + self.filled as u64)
            && let Err(flaw) = self.fill(position, end)?
        {
            return Ok(Err(flaw));
        }
        Ok(Ok(self.buffered(position)))
    }

    /// Returns the result of the last [`Self::get`], which was for `position` and has succeeded.
    pub fn buffered(&self, position: u64) -> &[u8] {
        let filled = self.filled.min((self.size - self.start) as usize);
        &self.buffer[self.skew..][(position - self.start) as usize..filled]
    }

    fn fill(&mut self, position: u64, end: u64) -> Result<Result<(), Flaw>, StorageError> {
        let Some(mut file) = self.file.clone() else { return Ok(Err(Flaw::MissingFile)) };
        let (ahead, alignment) = match self.reads {
            Reads::Cached(bytes) => (bytes, 1),
            Reads::Direct => (READ_BYTES_MAX, DIRECT_ALIGNMENT),
        };
        self.move_to(position - position % alignment as u64, alignment);
        let needed = (end - self.start) as usize;
        let wanted = needed.max(self.filled + ahead).min((self.size - self.start) as usize);
        let wanted = wanted.next_multiple_of(alignment);
        self.reserve(wanted, alignment);
        while self.filled < needed {
            let at = self.start + self.filled as u64;
            let is_one_page = at < self.failed_end;
            let len = if is_one_page { (PAGE_BYTES - at % PAGE_BYTES) as usize } else { READ_BYTES_MAX };
            let len = len.min(wanted - self.filled);
            match file.read_at(&mut self.buffer[self.skew + self.filled..][..len], at) {
                Ok(0) => return Ok(Err(Flaw::Incomplete)),
                Ok(count) => {
                    self.filled += count;
                    self.bytes_read += count as u64;
                }
                Err(error) if is_unreadable(&error) && is_one_page => return Ok(Err(Flaw::Unreadable)),
                Err(error) if is_unreadable(&error) => self.failed_end = at + len as u64,
                // The file system needs another alignment, or the file has ended inside a page.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput && self.reads == Reads::Direct => {
                    file = self.handle.get().during("open", || self.handle.path())?;
                    (self.file, self.reads) = (Some(file.clone()), Reads::Cached(READ_BYTES_MAX));
                }
                Err(error) => return Err(error).during("read", || self.handle.path()),
            }
        }
        Ok(Ok(()))
    }

    /// Moves the start of the buffer, and keeps the bytes that have been read from there on.
    fn move_to(&mut self, start: u64, alignment: usize) {
        let skipped = start.checked_sub(self.start).map_or(self.filled, |it| self.filled.min(it as usize));
        let kept = (self.filled - skipped) / alignment * alignment;
        self.buffer[self.skew..].copy_within(skipped..skipped + kept, 0);
        (self.start, self.filled) = (start, kept);
    }

    fn reserve(&mut self, len: usize, alignment: usize) {
        if self.buffer.len() - self.skew < len {
            // The spare room is for the batch that the next read continues.
            let mut buffer = vec![0; len + len / 4 + alignment];
            let skew = buffer.as_ptr().addr().wrapping_neg() % alignment;
            buffer[skew..][..self.filled].copy_from_slice(&self.buffer[self.skew..][..self.filled]);
            (self.buffer, self.skew) = (buffer, skew);
        }
    }
}
