//! Recovery: checks every batch from the recovery point on, since those may not have been synced, and rebuilds the
//! indexes from there.
//!
//! Data below the recovery point is trusted if its segment's index is plausible; otherwise the whole segment is
//! checked. Damage below the recovery point is recorded for a repair, and is never truncated.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use ottla_model::{Millis, Offset};
use ottla_record::HEADER_BYTES;

use super::loader::Loader;
use super::replay::{Replayed, load_snapshot, replay, replay_batch};
use super::synced_part::SyncedPart;
use crate::damage::known_gaps::lacks_records;
use crate::damage::{DamageKind, Flaw};
use crate::error::{IoContext, StorageError, is_missing_or_unreadable, unless_disk_full};
use crate::index::{AbortedTxn, IndexEntry, OffsetEntry, SparseIndex, TimeEntry};
use crate::integrity::index_builder::IndexBuilder;
use crate::integrity::inspection::window::Reads;
use crate::integrity::inspection::{Expected, Inspection, Step};
use crate::producer_state::ProducerStates;
use crate::scan::{BatchAt, Walk};
use crate::segment::{Boundary, Segment, Staleness, holder};

/// Larger batches only cause a segment to be checked in full when its index has few entries.
const PLAUSIBLE_BATCH_BYTES: u64 = 1 << 20;
const REWRITE_BYTES: u64 = 256 << 10;

/// What the batches of a segment have added up to.
struct Recovered<'a> {
    indexed: IndexBuilder,
    producers: &'a mut ProducerStates,
    aborted: Vec<AbortedTxn>,
    /// Whether no offset has been missing so far.
    is_dense: bool,
}

impl Loader {
    /// Checks the batches that may not have been synced, and rebuilds missing indexes.
    pub(super) fn recover(&mut self, without_index: &[Offset]) -> Result<(), StorageError> {
        let recovery_point = self.options.recovery_point;
        let first = match self.options.clean {
            true => self.segments.len(),
            // The end of a segment that was closed there need not have been synced.
            false => holder(&self.segments, recovery_point + -1),
        };
        let progress = self.dir.progress.clone();
        let remaining = progress.add_segments(self.segments.len().saturating_sub(first));
        // Without a snapshot, a segment's initial producer state is carried over from the previous segment. Otherwise
        // each segment would require reading all earlier ones.
        let mut known = None;
        for at in 0..first {
            let end = self.segments.get(at + 1).map_or(Offset::MAX, |next| next.base_offset);
            let segment = &self.segments[at];
            if !segment.is_txn_index_plausible(end)? {
                segment.txn_index.mark_damaged();
            } else if without_index.binary_search(&segment.base_offset).is_err() {
                continue;
            } else if self.exactly_listed().is_some_and(|it| it.segment(segment.base_offset).is_some()) {
                self.findings().add_rebuilt(DamageKind::Index, &segment.log.path(), "an index is missing");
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
        let trusted = match without_index.contains(&segment.base_offset) {
            true => None,
            false => {
                trusted_end(&segment, self.expected(&segment, Offset::MAX), self.config.index_interval_bytes)?
            }
        };
        let mut kept = trusted.map_or_else(|| self.rebuild_synced(first), Ok)?;
        let mut producers =
            self.producers_at(first, kept.next_offset.unwrap_or(segment.base_offset))?.adopt();
        for at in first..self.segments.len() {
            let (segment, ends_in_damage) = (self.segments[at].clone(), kept.ends_in_damage);
            let IndexBuilder { position: sound_bytes, next_offset: end, .. } =
                self.recover_segment(at, std::mem::take(&mut kept), &mut producers)?;
            remaining.finish_one();
            self.end = Some(end);
            self.comparison
                .in_transaction
                .extend((!producers.open_transactions().is_empty()).then_some(segment.base_offset));
            let complete = sound_bytes == segment.size_bytes() && !ends_in_damage;
            let next_base = self.segments.get(at + 1).map(|next| next.base_offset);
            // A gap is no damage (see `gaps`), but an overlap is: a power failure has undone a truncation.
            let overlaps = next_base.is_some_and(|next_base| next_base < end);
            if overlaps {
                tracing::warn!(path = %segment.log.path().display(), %end, next_base = next_base.map(|base| base.0),
                    "next segment starts before this one ends; deleting the later segments");
            }
            if !complete || overlaps {
                let rest = Boundary { position: sound_bytes, offset: end };
                let may_have_batches =
                    next_base.is_some() || ends_in_damage || !is_incomplete_batch(&segment, rest)?;
                if may_have_batches {
                    self.report.logs_shortened = 1;
                    // If a damaged base offset has moved the last batch ahead, what follows it seems out of order.
                    self.gap_before_last = self.last_gap;
                    self.keep_rest(at, rest)?;
                }
                // Remove the later segments first, so that an interrupted recovery finds the damage again.
                self.remove_segments_from(at + 1)?;
                if !complete {
                    if next_base.is_some() {
                        self.disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
                    }
                    self.truncate_segment(&segment, sound_bytes)?;
                    if may_have_batches {
                        // After another power failure they could follow new batches, with fitting offsets.
                        segment.log.sync().during("sync", || segment.log.path())?;
                    }
                }
                break;
            }
            if let Some(next_base) = next_base {
                unless_disk_full(segment.become_inactive())?;
                // The cleaner may have removed the marker of a transaction that was open before this segment.
                if self.gaps.compacted_end > segment.base_offset
                    && !producers.open_transactions().is_empty()
                    && self.snapshots.contains(&next_base)
                {
                    producers = self.producers_at(at + 1, next_base)?.adopt();
                }
            }
        }
        self.producers = Some(producers);
        Ok(())
    }

    /// Rebuilds the indexes of the segment `at` up to the recovery point.
    fn rebuild_synced(&mut self, at: usize) -> Result<Kept, StorageError> {
        let (segment, recovery_point) = (self.segments[at].clone(), self.options.recovery_point);
        if recovery_point <= segment.base_offset {
            return Ok(Kept::default());
        }
        let mut replayed = self.producers_at(at, segment.base_offset)?;
        let SyncedPart { builder, ends_in_damage } = self.index_synced(at, recovery_point, &mut replayed)?;
        segment.index.extend(builder.offsets);
        Ok(Kept {
            position: builder.position,
            next_offset: Some(builder.next_offset),
            index: segment.index.len(),
            time_index: segment.time_index.len(),
            txn_index: segment.txn_index.len(),
            max_timestamp: Some(builder.max_timestamp),
            bytes_since_entry: builder.bytes_since_entry,
            ends_in_damage,
        })
    }

    /// The producers as they were at `offset`, up to which segment `at` is indexed.
    fn producers_at(&mut self, at: usize, offset: Offset) -> Result<Replayed, StorageError> {
        let disk = self.dir.context.files.disk();
        let (now, expiration_ms) = (self.options.now, self.config.producer_id_expiration_ms);
        let (producers, from) =
            load_snapshot(disk, &self.path, &mut self.snapshots, offset, now, expiration_ms)?;
        let from = from.max(self.segments[0].base_offset);
        replay(&self.segments[..=at], from..offset, producers)
    }

    /// Rebuilds the indexes of a segment whose batches are trusted.
    fn rebuild_indexes(&mut self, at: usize, producers: &mut Replayed) -> Result<(), StorageError> {
        let segment = self.segments[at].clone();
        tracing::warn!(path = %segment.log.path().display(), "rebuilding a missing or damaged index of the segment");
        // The offset index stays missing until the others are durable, so that a crash in between repeats the rebuild.
        // Its entries help to find the end of a damaged range.
        let (index, path) = (&segment.index, segment.index.file().path());
        index.replace(index.entries().unwrap_or_default()).during("remove", || path)?;
        self.disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
        let indexed = self.index_synced(at, Offset::MAX, producers)?.builder;
        self.report.segments_recovered += 1;
        let others = create_index(&segment.time_index).and_then(|()| segment.become_inactive());
        let others = others.and_then(|()| segment.sync_indexes());
        segment.index.extend(indexed.offsets);
        unless_disk_full(others.and_then(|()| {
            create_index(&segment.index)?;
            segment.become_inactive()?;
            segment.sync_indexes()
        }))
    }

    /// Keeps what follows `rest` in the segment `at` and the later ones, as far as it may have acknowledged records.
    fn keep_rest(&self, at: usize, rest: Boundary) -> Result<(), StorageError> {
        for (index, segment) in self.segments.iter().enumerate().skip(at).rev() {
            let from = if index == at { rest } else { segment.start() };
            let mut inspection =
                Inspection::new(segment, from, Expected::of(segment, Offset::MAX), Reads::LONG)?;
            let mut end =
                if index == at && self.options.is_only_replica { self.known_end() } else { from.offset };
            while let Some(step) = inspection.next()? {
                if let Step::Batch(batch) = step {
                    end = batch.header.next_offset();
                }
            }
            if end > from.offset {
                match self.dir.keep(segment, (index == at).then_some(from.position), from.offset..end) {
                    // A node must start on a full disk, and these bytes follow a write that a crash has torn.
                    Err(error) if error.is_full() => {
                        self.dir.note_missing(&self.path, &(from.offset..end))?
                    }
                    kept => kept?,
                }
            }
        }
        Ok(())
    }

    /// Adds the batches of a segment up to the first invalid one.
    fn add_until_flaw(
        &mut self,
        segment: &Segment,
        recovered: &mut Recovered<'_>,
    ) -> Result<(), StorageError> {
        let mut scan = segment.scan(recovered.indexed.position, Walk::Bodies)?.until_damage();
        while let Some(batch) =
            scan.next()?.filter(|batch| recovered.indexed.is_in_order(batch) && batch.crc_matches())
        {
            self.add_batch(&batch, recovered);
        }
        // The error may be transient, and proves no torn write.
        if scan.is_unreadable { Err(unreadable(segment)) } else { Ok(()) }
    }

    /// Adds the batches of the segment `at`, and records the damage that begins below `untorn_end` for a repair.
    fn add_past_damage(
        &mut self,
        at: usize,
        untorn_end: Offset,
        recovered: &mut Recovered<'_>,
    ) -> Result<(), StorageError> {
        let (segment, end) = (
            self.segments[at].clone(),
            self.segments.get(at + 1).map_or(Offset::MAX, |next| next.base_offset),
        );
        let expected = Expected { batch_end: self.known_end(), ..self.expected(&segment, end) };
        let from = Boundary { position: recovered.indexed.position, offset: recovered.indexed.next_offset };
        let mut inspection = Inspection::new(&segment, from, expected, Reads::LONG)?;
        while let Some(step) = inspection.next()? {
            match step {
                Step::Batch(batch) if recovered.indexed.is_in_order(&batch) => {
                    self.add_batch(&batch, recovered)
                }
                Step::Damaged(damage) if damage.flaw == Flaw::Unreadable => return Err(unreadable(&segment)),
                Step::Damaged(damage)
                    if damage.offsets.start < untorn_end && damage.offsets.end < Offset::MAX =>
                {
                    self.read_damaged_epochs(&segment, &damage)?;
                    recovered.indexed.skip(&damage);
                    let mut replayed =
                        Replayed { producers: std::mem::take(recovered.producers), skipped: Vec::new() };
                    replayed.skip(&segment, damage);
                    *recovered.producers = replayed.adopt();
                    if segment.staleness() == Staleness::LacksMarker {
                        segment.txn_index.mark_damaged();
                    }
                }
                // The exit of a process can cut a batch short, but cannot change one.
                Step::Damaged(damage)
                    if damage.offsets.start < untorn_end && damage.flaw == Flaw::Checksum =>
                {
                    self.comparison.reached = self.comparison.reached.max(damage.offsets.start + 1);
                    break;
                }
                _ => break,
            }
        }
        Ok(())
    }

    fn add_batch(
        &mut self,
        batch: &BatchAt<'_>,
        Recovered { indexed, producers, aborted, is_dense }: &mut Recovered<'_>,
    ) {
        let header = &batch.header;
        (self.gap_before_last, self.last_gap) = (None, None);
        if batch.magic == 2 && (header.base_offset > indexed.next_offset || lacks_records(header)) {
            let gap = indexed.next_offset..header.base_offset;
            let is_lone = std::mem::take(is_dense) && !lacks_records(header);
            self.gap_before_last = (is_lone && !self.gaps.explains(&gap)).then_some(gap.start);
            self.last_gap = (!gap.is_empty()).then_some(gap.start);
            self.gaps.add_copied(indexed.next_offset, header, self.config.cleanup_compact);
        }
        self.observe_epoch(header);
        aborted.extend(replay_batch(batch, producers));
        indexed.add(batch);
    }

    /// Writes the recovered `bytes` of a segment again. After a failed sync the page cache has pages that count as
    /// written, so no later sync would store them.
    fn write_again(&self, segment: &Segment, bytes: Range<u64>) -> Result<(), StorageError> {
        let start = if self.options.synced_end > segment.base_offset {
            segment.boundary_before(self.options.synced_end)?.position
        } else {
            bytes.start
        };
        let (file, path) = (segment.file()?, segment.log.path());
        let mut buffer = vec![0; bytes.end.saturating_sub(start).min(REWRITE_BYTES) as usize];
        for position in (start..bytes.end).step_by(REWRITE_BYTES as usize) {
            let part = &mut buffer[..(bytes.end - position).min(REWRITE_BYTES) as usize];
            file.read_exact_at(part, position)
                .and_then(|()| file.write_all_at(part, position))
                .during("write", || path.clone())?;
        }
        // Only the file's owner may set the time, which matters only for batches without timestamps.
        let _ = self.disk().set_modified_ms(&path, segment.created.0);
        Ok(())
    }

    /// Rebuilds the indexes of the segment `at` up to its first torn write.
    fn recover_segment(
        &mut self,
        at: usize,
        kept: Kept,
        producers: &mut ProducerStates,
    ) -> Result<IndexBuilder, StorageError> {
        let segment = &self.segments[at].clone();
        let indexed = kept.reset(segment, self.config.index_interval_bytes)?;
        if !self.options.trust.is_cache_kept {
            // One kept entry can be younger than the last checkpoint, because it names the batch with the greatest
            // timestamp so far.
            let index = &segment.time_index;
            unless_disk_full(index.write_last_again().during("write", || index.file().path()))?;
        }
        let mut recovered = Recovered { indexed, producers, aborted: Vec::new(), is_dense: true };
        (self.gap_before_last, self.last_gap) = (None, None);
        match self.untorn_end(at) {
            _ if kept.ends_in_damage => {}
            end if end > recovered.indexed.next_offset => self.add_past_damage(at, end, &mut recovered)?,
            _ => self.add_until_flaw(segment, &mut recovered)?,
        }
        let Recovered { mut indexed, aborted, .. } = recovered;
        segment.log.clear_suspicion();
        segment.txn_index.extend(aborted);
        segment.time_index.extend(std::mem::take(&mut indexed.times));
        match kept.position {
            0 => segment.set_confirmed_max_timestamp(indexed.max_timestamp),
            _ => segment.set_max_timestamp(indexed.max_timestamp),
        }
        segment.index.extend(std::mem::take(&mut indexed.offsets));
        let created = create_index(&segment.time_index).and_then(|()| create_index(&segment.index));
        unless_disk_full(created.and_then(|()| segment.flush_indexes()))?;
        self.report.segments_recovered += 1;
        self.report.bytes_scanned += segment.size_bytes() - kept.position;
        if !self.options.trust.is_cache_kept
            && indexed.position > kept.position
            && indexed.next_offset > self.options.synced_end
        {
            unless_disk_full(self.write_again(segment, kept.position..indexed.position))?;
        }
        if indexed.position == segment.size_bytes() {
            segment.file()?.release().during("truncate", || segment.log.path())?;
        }
        Ok(indexed)
    }

    fn truncate_segment(&mut self, segment: &Segment, end: u64) -> Result<(), StorageError> {
        if end < segment.size_bytes() {
            self.count_truncation(segment, end);
        }
        segment.set_size(end);
        segment.file()?.set_len(end).during("truncate", || segment.log.path())
    }
}

/// Returns whether the segment ends with a part of one batch. A damaged length also points past the end of the file.
fn is_incomplete_batch(segment: &Arc<Segment>, rest: Boundary) -> Result<bool, StorageError> {
    let header = segment.scan(rest.position, Walk::Headers)?.peek()?;
    let declared_bytes = header.map_or(HEADER_BYTES, |(header, _)| header.size_bytes());
    let mut inspection = Inspection::new(segment, rest, Expected::of(segment, Offset::MAX), Reads::LONG)?;
    Ok(segment.size_bytes() - rest.position < declared_bytes as u64
        && matches!(inspection.next()?, Some(Step::Damaged(damage)) if damage.flaw == Flaw::Incomplete))
}

fn unreadable(segment: &Segment) -> StorageError {
    StorageError::Io { action: "read", path: segment.log.path(), source: rustix::io::Errno::IO.into() }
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
    bytes_since_entry: u64,
    /// Whether the part ends with a damaged range that may reach past the recovery point.
    ends_in_damage: bool,
}

impl Kept {
    /// Truncates the indexes of `segment` to this part, and returns a builder that continues after it.
    fn reset(&self, segment: &Segment, interval_bytes: u32) -> Result<IndexBuilder, StorageError> {
        let stays_damaged = self.position > 0 && segment.txn_index.is_damaged();
        let reset = || {
            segment.index.truncate(self.index)?;
            segment.time_index.truncate(self.time_index)?;
            segment.txn_index.truncate(self.txn_index)
        };
        reset().during("reset indexes of", || segment.log.path())?;
        if stays_damaged {
            segment.txn_index.mark_damaged();
        }
        let mut builder = IndexBuilder::new(segment, interval_bytes);
        (builder.position, builder.bytes_since_entry) = (self.position, self.bytes_since_entry);
        builder.next_offset = self.next_offset.unwrap_or(segment.base_offset);
        builder.max_timestamp = self.max_timestamp.unwrap_or(segment.no_timestamp());
        builder.last_indexed = segment.last_time_entry()?.map_or(Millis::NONE, |entry| entry.timestamp);
        Ok(builder)
    }
}

/// The batch boundary at the recovery point and the index entries below it, if the segment holds it, its index is
/// plausible, and the batches after the last entry are good.
fn trusted_end(
    segment: &Arc<Segment>,
    expected: Expected,
    index_interval_bytes: u32,
) -> Result<Option<Kept>, StorageError> {
    let (size, recovery_point) = (segment.size_bytes(), expected.batch_end);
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
    let at = segment.boundary_before(Offset::MAX)?;
    if at.position != start {
        return Ok(None);
    }
    let mut inspection = Inspection::new(segment, at, expected, Reads::SHORT)?;
    let (mut position, walked_from) = (start, start);
    let gap_max = unindexed_bytes_max(index_interval_bytes);
    let mut max = last_time.unwrap_or(segment.no_timestamp());
    let mut next_offset = None;
    let mut check = last;
    while next_offset != Some(recovery_point)
        && let Some(step) = inspection.next()?
    {
        let Step::Batch(batch) = step else { return Ok(None) };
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
    Ok(Some(Kept {
        position,
        next_offset,
        index,
        time_index,
        txn_index,
        max_timestamp: Some(max),
        ..Kept::default()
    }))
}

fn count_while<E: IndexEntry>(
    index: &SparseIndex<E>,
    mut good: impl FnMut(E) -> bool,
) -> std::io::Result<usize> {
    let mut count = 0;
    let visited = index.visit(0, |entry| {
        if good(entry) {
            count += 1;
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    match visited {
        // Missing entries are noticed, and rebuilt.
        Err(error) if is_missing_or_unreadable(&error) && !E::HAS_CHECKSUM => Ok(0),
        visited => visited.map(|()| count),
    }
}
