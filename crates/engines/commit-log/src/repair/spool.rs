//! The temporary file in which a repair collects batches. A gap can be larger than the memory.

use std::ops::Range;
use std::sync::Arc;

use crate::error::{IoContext, StorageError};
use crate::file_cache::FileHandle;
use crate::names::{self, offset_file};
use crate::scan::{BatchScan, Walk};
use crate::segment::{Segment, remove_if_there};

/// How much collects in memory before it is written.
const BUFFER_BYTES: usize = 1 << 20;

/// A sequence of batches. Dropping it removes the file, and so does the next start.
#[derive(Debug)]
pub(super) struct Spool {
    file: Arc<FileHandle>,
    is_created: bool,
    written: u64,
    buffer: Vec<u8>,
}

impl Spool {
    pub fn beside(segment: &Segment) -> Self {
        let path = segment.log.path().with_file_name(offset_file(segment.base_offset, names::REPAIR_SPOOL));
        Self { file: segment.log.cache().handle(path), is_created: false, written: 0, buffer: Vec::new() }
    }

    pub fn len(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    pub fn append(&mut self, batch: &[u8]) -> Result<(), StorageError> {
        self.buffer.extend_from_slice(batch);
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    pub fn truncate(&mut self, len: u64) {
        self.written = self.written.min(len);
        self.buffer.truncate((len - self.written) as usize);
    }

    pub fn flush(&mut self) -> Result<(), StorageError> {
        self.is_created = true;
        let written =
            self.file.get_or_create().and_then(|file| file.write_all_at(&self.buffer, self.written));
        written.during("write", || self.file.path())?;
        self.written = self.len();
        self.buffer.clear();
        Ok(())
    }

    /// Returns a scan of the batches at `positions`, which have been flushed.
    pub fn scan(&self, positions: Range<u64>) -> Result<BatchScan, StorageError> {
        BatchScan::new(&self.file, positions.start, positions.end, Walk::Bodies)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if self.is_created {
            self.file.forget();
            let _ = remove_if_there(self.file.disk(), &self.file.path());
        }
    }
}
