//! Rebuilds the offset and time indexes of a segment from its batches.
//!
//! Recovery does this while it loads a log. When a reader finds a wrong entry later, a [`ReindexJob`] scans the segment
//! on another thread; until it completes, lookups ignore the wrong entries.

use std::sync::Arc;

use ottla_model::{Millis, Offset};

use super::Log;
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::index::{OffsetEntry, TimeEntry};
use crate::scan::{BatchAt, Walk};
use crate::segment::Segment;

/// Computes the index entries of a segment, batch by batch.
#[derive(Debug)]
pub(super) struct IndexBuilder {
    base_offset: Offset,
    interval_bytes: u32,
    bytes_since_entry: u64,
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

    /// Adds the batches of `segment` from `position` on, up to the first that is out of order or that `accept` rejects.
    pub fn scan(
        &mut self,
        segment: &Segment,
        walk: Walk,
        mut accept: impl FnMut(&BatchAt<'_>) -> bool,
    ) -> Result<(), StorageError> {
        let mut scan = segment.scan(self.position, walk)?.until_damage();
        while let Some(batch) = scan.next()? {
            if !self.is_in_order(&batch) || !accept(&batch) {
                break;
            }
            self.add(&batch);
        }
        Ok(())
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

/// The scan of a segment whose indexes need a rebuild. Run it on any thread, and pass the outcome to
/// [`Log::complete_reindex`].
#[derive(Debug)]
#[must_use]
pub struct ReindexJob {
    segment: Arc<Segment>,
    generation: u64,
    builder: IndexBuilder,
}

/// The result of a [`ReindexJob`].
#[derive(Debug)]
#[must_use]
pub struct ReindexOutcome {
    job: ReindexJob,
    result: Result<(), StorageError>,
}

impl ReindexJob {
    /// Reads every batch header of the segment. Blocks.
    pub fn run(mut self) -> ReindexOutcome {
        let result = self.builder.scan(&self.segment, Walk::Headers, |_| true);
        ReindexOutcome { job: self, result }
    }
}

impl Log {
    /// Returns a job for the newest segment whose indexes need a rebuild. Only one job per log may run at a time.
    pub fn reindex_job(&self) -> Option<ReindexJob> {
        let segment =
            self.segments.iter().rev().find(|segment| segment.needs_rebuild() && !self.is_offline())?;
        let builder = IndexBuilder::new(segment, self.config.index_interval_bytes);
        Some(ReindexJob { segment: segment.clone(), generation: self.generation, builder })
    }

    /// Replaces the segment's indexes, unless the segment was deleted or truncated in the meantime. On a full disk the
    /// new entries stay in memory.
    pub fn complete_reindex(&mut self, outcome: ReindexOutcome) -> Result<(), StorageError> {
        let ReindexJob { segment, generation, mut builder } = outcome.job;
        if generation != self.generation || !self.segments.iter().any(|known| Arc::ptr_eq(known, &segment)) {
            return Ok(());
        }
        self.write_staged()?;
        // The segment may have grown since the job scanned it.
        let scanned = outcome.result.and_then(|()| builder.scan(&segment, Walk::Headers, |_| true));
        self.view.or_offline(scanned)?;
        if builder.position < segment.size_bytes() {
            // The old entries may still lead to the batches after the damage.
            segment.set_corrupt();
            return Ok(());
        }
        let damaged = [
            segment.index.is_damaged().then(|| segment.index.file()),
            segment.time_index.is_damaged().then(|| segment.time_index.file()),
        ];
        for file in damaged.into_iter().flatten() {
            tracing::warn!(path = %file.path().display(), "rebuilding an index that does not match its segment");
        }
        let replaced = self.replace_indexes(segment, builder);
        self.view.or_offline(replaced)
    }

    fn replace_indexes(&mut self, segment: Arc<Segment>, builder: IndexBuilder) -> Result<(), StorageError> {
        let emptied = segment.index.truncate(0).and_then(|()| segment.time_index.truncate(0));
        emptied.during("reset indexes of", || segment.log.path())?;
        segment.index.extend(builder.offsets);
        segment.time_index.extend(builder.times);
        segment.set_confirmed_max_timestamp(builder.max_timestamp);
        if Arc::ptr_eq(&segment, &self.active.segment) {
            self.active.max_timestamp = builder.max_timestamp;
            self.active.last_indexed_timestamp = builder.last_indexed;
            self.active.bytes_since_index_entry = builder.bytes_since_entry;
            return unless_disk_full(segment.flush_indexes());
        }
        // The files are not synced: if a power failure damages them, they are rebuilt again.
        unless_disk_full(segment.become_inactive())
    }
}
