//! Recovery: checks every batch from the recovery point on, since those may not have been synced, and rebuilds the
//! indexes from there.
//!
//! Data below the recovery point is trusted if its segment's index is plausible; otherwise the whole segment is
//! checked. Earlier segments, and all segments after a clean shutdown, are never truncated: readers detect damage
//! there.

use std::ops::ControlFlow;
use std::sync::Arc;

use ottla_model::{Millis, Offset};
use ottla_record::HEADER_BYTES;

use super::loader::Loader;
use super::reindex::IndexBuilder;
use super::replay::{load_snapshot, replay, replay_batch};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::index::{AbortedTxn, IndexEntry, OffsetEntry, SparseIndex, TimeEntry};
use crate::producer_state::ProducerStates;
use crate::scan::{BatchAt, Walk};
use crate::segment::{Segment, holder, remove_if_there};

/// Larger batches only cause a segment to be checked in full when its index has few entries.
const PLAUSIBLE_BATCH_BYTES: u64 = 1 << 20;

impl Loader {
    /// Checks the batches that may not have been synced, and rebuilds missing indexes.
    pub(super) fn recover(&mut self, without_index: &[usize]) -> Result<(), StorageError> {
        let recovery_point = self.options.recovery_point;
        let first = match self.options.clean {
            true => self.segments.len(),
            // The end of a segment that was closed there need not have been synced.
            false => holder(&self.segments, recovery_point + -1),
        };
        // Without a snapshot, a segment's initial producer state is carried over from the previous segment. Otherwise
        // each segment would require reading all earlier ones.
        let mut known = None;
        for at in 0..first {
            let end = self.segments.get(at + 1).map_or(Offset::MAX, |next| next.base_offset);
            if without_index.binary_search(&at).is_err() && self.segments[at].is_txn_index_plausible(end)? {
                continue;
            }
            let base_offset = self.segments[at].base_offset;
            let mut producers = match known.take() {
                Some((next, producers)) if next == at && !self.snapshots.contains(&base_offset) => producers,
                _ => self.producers_at(at, base_offset)?,
            };
            self.rebuild_indexes(at, &mut producers)?;
            known = Some((at + 1, producers));
        }
        let Some(segment) = self.segments.get(first).cloned() else { return Ok(()) };
        let trusted = match without_index.contains(&first) {
            true => None,
            false => trusted_end(&segment, recovery_point, self.config.index_interval_bytes)?,
        };
        let (start_offset, mut kept) = trusted.unwrap_or((segment.base_offset, Kept::default()));
        let mut producers = self.producers_at(first, start_offset)?;
        for at in first..self.segments.len() {
            let segment = self.segments[at].clone();
            let IndexBuilder { position: sound_bytes, next_offset: end, .. } =
                self.recover_segment(&segment, std::mem::take(&mut kept), &mut producers)?;
            let complete = sound_bytes == segment.size_bytes();
            let next_base = self.segments.get(at + 1).map(|next| next.base_offset);
            // A gap is no damage (see `gaps`), but an overlap is: a power failure has undone a truncation.
            let overlaps = next_base.is_some_and(|next_base| next_base < end);
            if overlaps {
                tracing::warn!(path = %segment.log.path().display(), %end, next_base = next_base.map(|base| base.0),
                    "next segment starts before this one ends; deleting the later segments");
            }
            if !complete || overlaps {
                let last = segment.scan(sound_bytes, Walk::Headers)?.peek()?;
                let last_bytes = last.map_or(HEADER_BYTES, |(header, _)| header.size_bytes());
                if next_base.is_some() || segment.size_bytes() - sound_bytes >= last_bytes as u64 {
                    self.report.logs_shortened = 1;
                }
                // Remove the later segments first, so that an interrupted recovery finds the damage again.
                self.remove_segments_from(at + 1)?;
                if !complete {
                    if next_base.is_some() {
                        self.disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
                    }
                    self.truncate_segment(&segment, sound_bytes)?;
                }
                break;
            }
            if next_base.is_some() {
                unless_disk_full(segment.become_inactive())?;
            }
        }
        self.producers = Some(producers);
        Ok(())
    }

    /// The producers as they were at `offset`, up to which segment `at` is indexed.
    fn producers_at(&mut self, at: usize, offset: Offset) -> Result<ProducerStates, StorageError> {
        let disk = self.dir.context.files.disk();
        let (now, expiration_ms) = (self.options.now, self.config.producer_id_expiration_ms);
        let (mut producers, from) =
            load_snapshot(disk, &self.path, &mut self.snapshots, offset, now, expiration_ms)?;
        let from = from.max(self.segments[0].base_offset);
        replay(&self.segments[..=at], from, offset, &mut producers)?;
        Ok(producers)
    }

    /// Rebuilds the indexes of a segment whose batches are trusted.
    fn rebuild_indexes(&mut self, at: usize, producers: &mut ProducerStates) -> Result<(), StorageError> {
        let segment = self.segments[at].clone();
        tracing::warn!(path = %segment.log.path().display(), "rebuilding a missing or damaged index of the segment");
        let path = segment.index.file().path();
        // The offset index stays missing until the others are durable, so that a crash in between repeats the rebuild.
        remove_if_there(self.disk(), &path)?;
        self.disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
        let interval = self.config.index_interval_bytes;
        let indexed = index_batches(&segment, Kept::default(), interval, producers, |_| true)?;
        self.report.segments_recovered += 1;
        self.report.bytes_scanned += segment.size_bytes();
        if indexed.position < segment.size_bytes() {
            segment.set_corrupt();
        }
        let others = create_index(&segment.time_index).and_then(|()| segment.become_inactive());
        let others = others.and_then(|()| segment.sync_indexes());
        segment.index.extend(indexed.offsets);
        unless_disk_full(others.and_then(|()| {
            create_index(&segment.index)?;
            segment.become_inactive()?;
            segment.sync_indexes()
        }))
    }

    /// Rebuilds the indexes of a segment up to its first invalid batch.
    fn recover_segment(
        &mut self,
        segment: &Arc<Segment>,
        kept: Kept,
        producers: &mut ProducerStates,
    ) -> Result<IndexBuilder, StorageError> {
        let interval = self.config.index_interval_bytes;
        let mut indexed = index_batches(segment, kept, interval, producers, |batch| {
            let is_good = batch.crc_matches();
            if is_good {
                self.epochs.observe(batch.header.leader_epoch, batch.header.base_offset);
            }
            is_good
        })?;
        segment.index.extend(std::mem::take(&mut indexed.offsets));
        let created = create_index(&segment.time_index).and_then(|()| create_index(&segment.index));
        unless_disk_full(created.and_then(|()| segment.flush_indexes()))?;
        self.report.segments_recovered += 1;
        self.report.bytes_scanned += segment.size_bytes() - kept.position;
        if indexed.position == segment.size_bytes() {
            segment.file()?.release().during("truncate", || segment.log.path())?;
        }
        Ok(indexed)
    }

    fn truncate_segment(&mut self, segment: &Segment, end: u64) -> Result<(), StorageError> {
        let bytes = segment.size_bytes() - end;
        tracing::warn!(path = %segment.log.path().display(), from = end, bytes,
            "truncating segment at an incomplete or corrupt batch");
        self.report.bytes_truncated += bytes;
        segment.set_size(end);
        segment.file()?.set_len(end).during("truncate", || segment.log.path())
    }
}

/// Rebuilds the indexes of a segment in memory, after the `kept` part and up to the first batch that is not `sound`.
/// The caller adds the entries of the offset index, once that file may exist.
fn index_batches(
    segment: &Segment,
    kept: Kept,
    interval_bytes: u32,
    producers: &mut ProducerStates,
    mut sound: impl FnMut(&BatchAt<'_>) -> bool,
) -> Result<IndexBuilder, StorageError> {
    let context = || segment.log.path();
    let reset = || {
        segment.index.truncate(kept.index)?;
        segment.time_index.truncate(kept.time_index)?;
        segment.txn_index.truncate(kept.txn_index)
    };
    reset().during("reset indexes of", context)?;
    let last_indexed = segment.time_index.last().during("read", context)?;
    let mut builder = IndexBuilder::new(segment, interval_bytes);
    builder.position = kept.position;
    builder.next_offset = kept.next_offset.unwrap_or(segment.base_offset);
    builder.max_timestamp = kept.max_timestamp.unwrap_or(segment.no_timestamp());
    builder.last_indexed = last_indexed.map_or(Millis::NONE, |entry| entry.timestamp);
    let mut aborted = Vec::new();
    builder.scan(segment, Walk::Bodies, |batch| {
        let is_sound = sound(batch);
        if is_sound {
            aborted.extend(replay_batch(batch, producers));
        }
        is_sound
    })?;
    segment.txn_index.extend(aborted);
    segment.time_index.extend(std::mem::take(&mut builder.times));
    match kept.position {
        0 => segment.set_confirmed_max_timestamp(builder.max_timestamp),
        _ => segment.set_max_timestamp(builder.max_timestamp),
    }
    Ok(builder)
}

fn create_index<E: IndexEntry>(index: &SparseIndex<E>) -> Result<(), StorageError> {
    index.create().during("create", || index.file().path())
}

/// Returns how many bytes of a segment may plausibly have no index entry. The index interval restarts with the process,
/// and a batch may be large.
pub(super) fn unindexed_bytes_max(index_interval_bytes: u32) -> u64 {
    2 * u64::from(index_interval_bytes) + 2 * PLAUSIBLE_BATCH_BYTES
}

/// What of a segment is trusted when the rest is recovered.
#[derive(Default, Clone, Copy, Debug)]
struct Kept {
    position: u64,
    next_offset: Option<Offset>,
    index: usize,
    time_index: usize,
    txn_index: usize,
    max_timestamp: Option<TimeEntry>,
}

/// The batch boundary at the recovery point and the index entries below it, if the segment holds it and its index is
/// plausible.
fn trusted_end(
    segment: &Segment,
    recovery_point: Offset,
    index_interval_bytes: u32,
) -> Result<Option<(Offset, Kept)>, StorageError> {
    let size = segment.size_bytes();
    let context = || segment.log.path();
    if recovery_point <= segment.base_offset || size == 0 || !segment.is_txn_index_plausible(Offset::MAX)? {
        return Ok(None);
    }
    let mut last: Option<OffsetEntry> = None;
    let index = count_while(&segment.index, |entry: OffsetEntry| {
        let ascending = last.is_none_or(|last| entry.offset > last.offset && entry.position > last.position);
        let plausible = entry.offset >= segment.base_offset
            && entry.offset < recovery_point
            && u64::from(entry.position) < size
            && (entry.position > 0);
        if ascending && plausible {
            last = Some(entry);
        }
        ascending && plausible
    });
    let index = index.during("read", context)?;
    let mut last_time: Option<TimeEntry> = None;
    let time_index = count_while(&segment.time_index, |entry: TimeEntry| {
        let ascending =
            last_time.is_none_or(|last| entry.timestamp > last.timestamp && entry.offset >= last.offset);
        let plausible = entry.timestamp >= Millis(0)
            && entry.offset >= segment.base_offset
            && entry.offset < recovery_point;
        if ascending && plausible {
            last_time = Some(entry);
        }
        ascending && plausible
    });
    let time_index = time_index.during("read", context)?;
    let txn_index = count_while(&segment.txn_index, |txn: AbortedTxn| {
        txn.last_offset >= segment.base_offset && txn.last_offset < recovery_point
    });
    let txn_index = txn_index.during("read", context)?;
    // The later entries are rebuilt in any case, and must not mislead the check of the time index.
    segment.index.truncate(index).during("truncate", context)?;
    if let Some(entry) = last_time
        && !segment.has_batch_of(entry)?
    {
        return Ok(None);
    }
    // Walk from the last entry to the recovery point; the entry must name the batch that is there. (A time entry comes
    // with every offset entry unless it would say nothing new, so the last one covers all up to here.)
    let start = last.map_or(0, |entry| u64::from(entry.position));
    let mut scan = segment.scan(start, Walk::Headers)?.until_damage();
    let mut position = scan.position();
    let walked_from = position;
    let gap_max = unindexed_bytes_max(index_interval_bytes);
    let mut max = last_time.unwrap_or(segment.no_timestamp());
    let mut next_offset = None;
    let mut check = last;
    while let Some(batch) = scan.next()? {
        if check.take().is_some_and(|entry| entry.offset != batch.header.last_offset()) {
            return Ok(None);
        }
        if batch.header.last_offset() >= recovery_point {
            break;
        }
        if batch.position - walked_from > gap_max {
            return Ok(None); // Entries are missing: a power failure took them.
        }
        next_offset = Some(batch.header.next_offset());
        position = batch.position + batch.size() as u64;
        max = max.max_with(&batch.header);
    }
    if check.is_some() || next_offset.is_none() {
        return Ok(None);
    }
    // An index lacks entries that the batches before the recovery point call for.
    let lacks_entries = match last {
        Some(_) => segment.has_younger_batch(last_time.unwrap_or(segment.no_timestamp()), start)?,
        None => position > 2 * u64::from(index_interval_bytes),
    };
    if lacks_entries {
        return Ok(None);
    }
    let kept = Kept { position, next_offset, index, time_index, txn_index, max_timestamp: Some(max) };
    Ok(next_offset.map(|next_offset| (next_offset.max(recovery_point), kept)))
}

fn count_while<E: IndexEntry>(
    index: &SparseIndex<E>,
    mut good: impl FnMut(E) -> bool,
) -> std::io::Result<usize> {
    let mut count = 0;
    index.visit(0, |entry| {
        if good(entry) {
            count += 1;
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(count)
}
