//! Writes a new segment under `.cleaned` names, for compaction and for a repair.

use std::sync::Arc;

use ottla_model::{Millis, Offset};
use ottla_record::BatchHeader;

use crate::error::{IoContext, StorageError};
use crate::index::{OffsetEntry, TimeEntry};
use crate::names;
use crate::segment::{Segment, SegmentSizes};

/// How much collects in memory before it is written.
const WRITE_BYTES: usize = 1 << 20;

/// A segment while it is written. Dropping it unfinished removes its files.
pub(crate) struct SegmentWriter {
    segment: Arc<Segment>,
    is_finished: bool,
    buffer: Vec<u8>,
    /// Bytes of the segment, the buffer included.
    size: u64,
    since_entry: u64,
    max: TimeEntry,
    last_indexed: Millis,
    index_interval_bytes: u32,
}

impl SegmentWriter {
    /// Creates the files in the current directory of `other`. Its original path may now belong to a new log.
    pub fn beside(
        other: &Segment,
        base_offset: Offset,
        created: Millis,
        index_interval_bytes: u32,
    ) -> Result<Self, StorageError> {
        let (files, path) = (other.log.cache(), other.log.path());
        let dir = path.parent().unwrap_or(&path);
        let new = || Segment::new(files, dir, base_offset, names::CLEANED, SegmentSizes::default(), created);
        // Remove the files that an interrupted attempt may have left. That needs a separate `Segment`, because the
        // handles of removed files cannot be written.
        new().remove_files()?;
        let segment = Arc::new(new());
        let writer = Self {
            max: segment.no_timestamp(),
            segment,
            is_finished: false,
            buffer: Vec::new(),
            size: 0,
            since_entry: 0,
            last_indexed: Millis::NONE,
            index_interval_bytes,
        };
        writer.segment.create_files()?;
        Ok(writer)
    }

    /// Creates the writer of the next segment.
    pub fn successor(&self, base_offset: Offset) -> Result<Self, StorageError> {
        Self::beside(&self.segment, base_offset, self.segment.created, self.index_interval_bytes)
    }

    pub fn segment(&self) -> &Segment {
        &self.segment
    }

    pub fn size_bytes(&self) -> u64 {
        self.size
    }

    pub fn add(&mut self, bytes: &[u8], header: &BatchHeader) -> Result<(), StorageError> {
        let path = || self.segment.log.path();
        self.max = self.max.max_with(header);
        if self.since_entry > u64::from(self.index_interval_bytes) {
            let entry = OffsetEntry { offset: header.last_offset(), position: self.size as u32 };
            self.segment.index.push(entry).during("write", path)?;
            if self.max.timestamp > self.last_indexed {
                self.last_indexed = self.max.timestamp;
                self.segment.time_index.push(self.max).during("write", path)?;
            }
            self.since_entry = 0;
        }
        self.since_entry += bytes.len() as u64;
        self.size += bytes.len() as u64;
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), StorageError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let position = self.size - self.buffer.len() as u64;
        self.segment
            .file()?
            .write_all_at(&self.buffer, position)
            .during("write", || self.segment.log.path())?;
        self.buffer.clear();
        Ok(())
    }

    /// Makes the segment durable, with the modification time `modified`.
    pub fn finish(mut self, modified: Millis) -> Result<Arc<Segment>, StorageError> {
        self.write()?;
        let segment = self.segment.clone();
        segment.set_size(self.size);
        segment.set_max_timestamp(self.max);
        segment.become_inactive()?;
        segment.file()?.sync().during("sync", || segment.log.path())?;
        segment.sync_indexes()?;
        let path = segment.log.path();
        segment.log.disk().set_modified_ms(&path, modified.0).during("stat", || path)?;
        self.is_finished = true;
        Ok(segment)
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        // The disk may be full. The caller reports the first error, not one from the cleanup.
        if !self.is_finished {
            let _ = self.segment.remove_files();
        }
    }
}
