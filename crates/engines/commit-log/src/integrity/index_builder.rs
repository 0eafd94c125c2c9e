//! Computes the entries of a segment's offset and time indexes from its batches.

use ottla_model::{Millis, Offset};

use crate::damage::Damage;
use crate::index::{OffsetEntry, TimeEntry};
use crate::scan::BatchAt;
use crate::segment::Segment;

/// Computes the index entries of a segment, batch by batch.
#[derive(Debug)]
pub(crate) struct IndexBuilder {
    base_offset: Offset,
    interval_bytes: u32,
    pub bytes_since_entry: u64,
    /// The file position and the offset after the last batch.
    pub position: u64,
    pub next_offset: Offset,
    pub max_timestamp: TimeEntry,
    /// The timestamp of the last time index entry.
    pub last_indexed: Millis,
    pub offsets: Vec<OffsetEntry>,
    pub times: Vec<TimeEntry>,
}

impl IndexBuilder {
    pub fn new(segment: &Segment, interval_bytes: u32) -> Self {
        Self {
            base_offset: segment.base_offset,
            interval_bytes,
            bytes_since_entry: 0,
            position: 0,
            next_offset: segment.base_offset,
            max_timestamp: segment.no_timestamp(),
            last_indexed: Millis::NONE,
            offsets: Vec::new(),
            times: Vec::new(),
        }
    }

    /// Continues after a damaged range. The next batch gets an entry, because no scan would reach it.
    pub fn skip(&mut self, damage: &Damage) {
        (self.position, self.next_offset) = (damage.bytes.end, damage.offsets.end);
        self.bytes_since_entry = u64::from(self.interval_bytes) + 1;
    }

    /// Returns whether `batch` may follow the batches that have been added.
    pub fn is_in_order(&self, batch: &BatchAt<'_>) -> bool {
        let relative_offset = batch.header.last_offset().0.saturating_sub(self.base_offset.0);
        (batch.header.base_offset >= self.next_offset || batch.magic < 2)
            && i32::try_from(relative_offset).is_ok()
    }

    pub fn add(&mut self, batch: &BatchAt<'_>) {
        self.max_timestamp = self.max_timestamp.max_with(&batch.header);
        if self.bytes_since_entry > u64::from(self.interval_bytes) {
            self.offsets
                .push(OffsetEntry { offset: batch.header.last_offset(), position: batch.position as u32 });
            if self.max_timestamp.timestamp > self.last_indexed {
                self.last_indexed = self.max_timestamp.timestamp;
                self.times.push(self.max_timestamp);
            }
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += batch.size() as u64;
        self.next_offset = batch.header.next_offset();
        self.position = batch.position + batch.size() as u64;
    }
}
