//! Reads a range of a log and checks every batch, whatever its age, for a caller that acts on the records.

use bytes::Bytes;
use ottla_model::Offset;

use crate::error::StorageError;
use crate::integrity::inspection::Step;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::{CheckedScan, Origin};
use crate::segment::holder;
use crate::view::LogView;

/// A reader of the batches in a range of offsets. Reads block.
pub struct CheckedReader {
    view: LogView,
    /// All batches below this offset have been returned.
    next: Offset,
    end: Offset,
    recompactions: u64,
    /// The segment that is being read, and the base offset of the next one or `end`.
    current: Option<(CheckedScan, Offset)>,
}

impl CheckedReader {
    /// Creates a reader of the batches that hold offsets from `start` up to `end`.
    pub fn new(view: LogView, start: Offset, end: Offset) -> Self {
        let end = end.min(view.log_end_offset());
        Self { recompactions: view.recompactions(), view, next: start, end, current: None }
    }

    /// Returns the next complete batches, or `None` at the end. The last batch may take them past `bytes_max`.
    ///
    /// Errors: [`StorageError::Damaged`], with the file and position. After the repair, use a new reader.
    pub fn read(&mut self, bytes_max: usize) -> Result<Option<Bytes>, StorageError> {
        let mut batches = Vec::new();
        while self.next < self.end && batches.len() < bytes_max.max(1) {
            let advanced = self.advance(&mut batches);
            self.view.or_offline(advanced)?;
        }
        if self.view.recompactions() != self.recompactions {
            let (path, reason) =
                (self.view.partition().to_string().into(), "it was repaired while it was read".to_owned());
            return Err(StorageError::Damaged { path, reason, end: self.next, is_lost: false });
        }
        Ok((!batches.is_empty()).then(|| batches.into()))
    }

    /// Opens a segment, or appends its next batch to `batches`.
    fn advance(&mut self, batches: &mut Vec<u8>) -> Result<(), StorageError> {
        let Some((scan, limit)) = &mut self.current else {
            // Compaction may have replaced segments since the previous one was opened.
            let segments = self.view.shared.segments.load_full();
            let at = holder(&segments, self.next);
            let scan = Origin::new(&self.view, &segments[at]).scan_from(self.next, Reads::LONG)?;
            self.current = Some((scan, segments.get(at + 1).map_or(self.end, |next| next.base_offset)));
            return Ok(());
        };
        match scan.next()? {
            Some(Step::Batch(batch)) => {
                if batch.header.last_offset() >= self.next && batch.header.base_offset < self.end {
                    batches.extend_from_slice(batch.bytes);
                }
                self.next = self.next.max(batch.header.next_offset());
            }
            Some(Step::Damaged(damage)) if damage.offsets.end <= self.next => {}
            Some(Step::Damaged(damage)) => return Err(scan.origin.segment.damage_error(&damage)),
            None => (self.next, self.current) = (self.next.max(*limit), None),
        }
        Ok(())
    }
}
