//! Recognises the retries of idempotent producers after producer state was loaded from a snapshot.
//!
//! A producer can have five batches in the log that it has no response for. A snapshot stores the last one, and the
//! others while they are in the retry window. Any that it lacks are read from the log when a retry needs them, so it
//! does not matter which broker wrote the snapshot.
//!
//! Apache Kafka knows only the batches that it replays after the newest snapshot. A clean shutdown therefore hides the
//! snapshots after the first batch that may be retried, under the suffix `.deleted`. Apache Kafka removes those files
//! at startup; Ottla restores them.

use std::collections::VecDeque;

use ottla_model::{Monotonic, Offset};
use ottla_record::BatchHeader;

use super::Log;
use super::loader::Loader;
use super::replay::visit_batches;
use crate::disk::{DirEntry, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::names::{self, offset_file, parse_offset_file};
use crate::producer_state::{BATCHES_REMEMBERED, BatchMetadata, encode_snapshot};

/// How long a producer is assumed to retry a batch. This is librdkafka's default delivery timeout; Java's is shorter.
const RETRY_MS: i64 = 300_000;
/// How much of the log one retry may search for a producer's earlier batches.
const SEARCH_BYTES_MAX: usize = 256 << 20;
/// How many offsets the first step of that search covers. Each further step covers twice as many.
const SEARCH_OFFSETS_MIN: i64 = 64;
/// How far Apache Kafka is made to replay after a rollback, rounded up to a segment.
const REPLAY_BYTES_MAX: u64 = 1 << 30;

/// The end of the log in which batches may still be retried: those that are uncommitted or younger than [`RETRY_MS`].
/// Age is measured with the broker's clock, because producers choose their own timestamps.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetryWindow {
    start: Offset,
    /// The log end offset at `sampled_at`. It becomes `start` when it is old enough.
    sampled_end: Offset,
    /// [`Monotonic::MAX`] until the first visit.
    sampled_at: Monotonic,
}

impl RetryWindow {
    /// Returns when the window next advances.
    pub(super) fn next_sample(&self) -> Monotonic {
        self.sampled_at + RETRY_MS
    }

    pub fn new(start: Offset, log_end: Offset) -> Self {
        Self { start, sampled_end: log_end, sampled_at: Monotonic::MAX }
    }

    pub fn truncate_to(&mut self, offset: Offset) {
        self.start = self.start.min(offset);
        self.sampled_end = self.sampled_end.min(offset);
    }
}

impl Log {
    pub(super) fn advance_retry_window(&mut self, now: Monotonic) {
        let (high_watermark, sampled_end) = (self.high_watermark(), self.log_end_offset());
        let window = &mut self.retry_window;
        window.sampled_at = window.sampled_at.min(now);
        if now >= window.next_sample() {
            let start = window.start.max(window.sampled_end.min(high_watermark));
            *window = RetryWindow { start, sampled_end, sampled_at: now };
        }
    }

    /// Returns the offset below which no batch is expected to be retried.
    pub(crate) fn retry_window_start(&self) -> Offset {
        self.retry_window.start
    }

    /// Returns the batch in the log that `header` repeats, if it is one of its producer's last five.
    pub(super) fn find_duplicate(
        &mut self,
        header: &BatchHeader,
    ) -> Result<Option<BatchMetadata>, StorageError> {
        let Some(state) = self.producers.get(header.producer_id) else { return Ok(None) };
        let Some(before) = state.unknown_before(header) else { return Ok(state.duplicate_of(header)) };
        let searched = self.recall_batches(header, before);
        self.view.or_offline(searched)?;
        Ok(self.producers.duplicate_of(header))
    }

    /// Searches the log backwards from `before` for the batches of the producer of `retry`, until its state covers the
    /// sequence of `retry`. A search that fails is not repeated.
    #[cold]
    fn recall_batches(&mut self, retry: &BatchHeader, mut before: Offset) -> Result<(), StorageError> {
        let first_base = self.segments[0].base_offset;
        let (mut span, mut searched_bytes) = (SEARCH_OFFSETS_MIN, 0);
        while let Some(state) = self.producers.get_mut(retry.producer_id)
            && state.unknown_before(retry).is_some()
        {
            if before <= first_base || searched_bytes > SEARCH_BYTES_MAX {
                state.end_recall();
                break;
            }
            let from = Offset(before.0.saturating_sub(span)).max(first_base);
            let mut found = VecDeque::new();
            visit_batches(&self.segments, from, before, |_, batch| {
                searched_bytes += batch.size();
                if batch.header.producer_id == retry.producer_id && !batch.header.is_control() {
                    if found.len() == BATCHES_REMEMBERED {
                        found.pop_front();
                    }
                    found.push_back(batch.header);
                }
                Ok(())
            })?;
            found.iter().rev().for_each(|header| state.recall(header));
            (before, span) = (from, span.saturating_mul(2));
        }
        Ok(())
    }

    /// Returns the offset from which Apache Kafka must replay the log to recognise every retry. Returns `None` if a
    /// snapshot at the log end is sufficient.
    pub(super) fn replay_start(&self) -> Option<Offset> {
        let window_start = self.retry_window.start;
        let first = self.producers.iter().filter_map(|state| state.replay_start(window_start)).min()?;
        let mut bytes = 0;
        let earliest = self.segments.iter().rev().find(|segment| {
            bytes += segment.size_bytes();
            bytes >= REPLAY_BYTES_MAX
        });
        Some(first.max(earliest.unwrap_or(&self.segments[0]).base_offset))
    }

    /// Returns the snapshot from which Apache Kafka would replay after a rollback. It is kept even if it is in the
    /// middle of a segment, to shorten that replay.
    pub(super) fn rollback_snapshot(&self) -> Option<Offset> {
        let start = self.replay_start()?;
        self.snapshots.iter().rev().copied().find(|offset| *offset <= start)
    }

    /// Ensures that Apache Kafka finds a snapshot at or below `start`; without any, it replays nothing after a clean
    /// shutdown. It ignores a snapshot in the middle of an inactive segment.
    pub(super) fn ensure_snapshot_below(&mut self, start: Offset) -> Result<(), StorageError> {
        if self.snapshots.iter().any(|offset| *offset <= start && self.is_base_offset(*offset)) {
            return Ok(());
        }
        // A replay without a snapshot also starts with no producers at the first segment.
        let offset = self.segments[0].base_offset;
        let path = self.path.join(offset_file(offset, names::SNAPSHOT));
        let file = self.files().disk().open(&path, OpenMode::CreateEmpty);
        file.and_then(|file| file.write_all_at(&encode_snapshot(&[]), 0)).during("write", || path)?;
        self.snapshots.insert(self.snapshots.partition_point(|known| *known < offset), offset);
        self.names.changed();
        Ok(())
    }
}

impl Loader {
    /// Restores the snapshots that a clean shutdown has hidden, and sets the start of the retry window. Returns whether
    /// any file was renamed.
    ///
    /// Apache Kafka uses the same suffix for snapshots that it is about to delete. After its clean shutdown those are
    /// either older than a visible snapshot or past the log end, so none of them is loaded.
    pub(super) fn restore_snapshots(&mut self, entries: &[DirEntry]) -> Result<bool, StorageError> {
        let visible =
            entries.iter().filter_map(|entry| parse_offset_file(&entry.name, names::SNAPSHOT)).max();
        let Some(visible) = visible.filter(|_| self.options.clean) else { return Ok(false) };
        self.retry_window_start = visible;
        let mut restored = false;
        for entry in entries {
            let Some(name) = entry.name.strip_suffix(names::DELETED) else { continue };
            if parse_offset_file(name, names::SNAPSHOT).is_some_and(|offset| offset > visible) {
                let from = self.path.join(&entry.name);
                self.disk().rename(&from, &self.path.join(name)).during("rename", || from.clone())?;
                restored = true;
            }
        }
        Ok(restored)
    }
}
