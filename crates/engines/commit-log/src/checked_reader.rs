//! Reads a log from start to end and checks every batch, for a caller that acts on the records.
//!
//! The reader follows file positions and uses no index. A series of reads by offset would silently skip batches after
//! one whose base offset is damaged, because no checksum covers that field.

use std::sync::Arc;

use bytes::Bytes;
use ottla_model::Offset;

use crate::error::StorageError;
use crate::scan::{BatchScan, Walk};
use crate::segment::{Segment, holder};
use crate::view::LogView;

/// A reader of the batches in a range of offsets. Reads block.
pub struct CheckedReader {
    view: LogView,
    /// All batches below this offset have been returned.
    next: Offset,
    end: Offset,
    /// The segment that is being read. It stays open past `end` until the offsets before that are confirmed.
    current: Option<OpenSegment>,
}

struct OpenSegment {
    segment: Arc<Segment>,
    scan: BatchScan,
    /// The lowest offset that the next batch may have.
    floor: Offset,
    /// The base offset of the next segment, or the log end offset.
    limit: Offset,
}

impl CheckedReader {
    /// Creates a reader of the batches that hold offsets from `start` up to `end`.
    pub fn new(view: LogView, start: Offset, end: Offset) -> Self {
        let end = end.min(view.log_end_offset());
        Self { view, next: start, end, current: None }
    }

    /// Returns the next complete batches, or `None` at the end. The last batch may take them past `bytes_max`.
    ///
    /// Errors: [`StorageError::Corrupt`], with the file and position, for a batch that is incomplete, has a wrong
    /// checksum, or has offsets that are out of order or outside its segment.
    pub fn read(&mut self, bytes_max: usize) -> Result<Option<Bytes>, StorageError> {
        let mut batches = Vec::new();
        while (self.next < self.end || self.current.is_some()) && batches.len() < bytes_max.max(1) {
            if let Err(error) = self.advance(&mut batches) {
                if error.is_failed_disk() {
                    self.view.shared.go_offline(&error);
                }
                return Err(error);
            }
        }
        Ok((!batches.is_empty()).then(|| batches.into()))
    }

    /// Opens a segment, or appends its next batch to `batches`.
    fn advance(&mut self, batches: &mut Vec<u8>) -> Result<(), StorageError> {
        let Some(OpenSegment { segment, scan, floor, limit }) = &mut self.current else {
            // Compaction may have replaced segments since the previous one was opened.
            let segments = self.view.shared.segments.load_full();
            let at = holder(&segments, self.next);
            let segment = segments[at].clone();
            let scan = segment.scan(0, Walk::Bodies)?;
            let limit = segments.get(at + 1).map_or(self.view.log_end_offset(), |next| next.base_offset);
            if limit <= self.next {
                // The log has been truncated.
                self.next = self.end;
            }
            self.current = Some(OpenSegment { floor: segment.base_offset, segment, scan, limit });
            return Ok(());
        };
        let Some(batch) = scan.next()? else {
            self.next = self.next.max(*limit);
            self.current = None;
            return Ok(());
        };
        let (first, last) = (batch.header.base_offset, batch.header.last_offset());
        // Reaching `end` is not enough to stop, because a damaged base offset may have led there too early.
        if first >= self.end && first == *floor {
            self.next = self.next.max(first);
            self.current = None;
            return Ok(());
        }
        batch.verify_crc(&segment.log)?;
        if first < *floor || last >= *limit {
            let reason = format!(
                "the batch at position {} has offsets {first} to {last}, but must be at or after offset {floor} and \
                 before offset {limit}",
                batch.position
            );
            return Err(StorageError::corrupt(segment.log.path(), reason));
        }
        *floor = batch.header.next_offset();
        if last >= self.next && first < self.end {
            batches.extend_from_slice(batch.bytes);
        }
        self.next = self.next.max(*floor);
        Ok(())
    }
}
