//! Compaction, which keeps only the latest record of each key.
//!
//! This module decides when a log needs cleaning, and owns the two passes and the swap of segments. A [`CleanJob`]
//! holds the segments that it reads and runs on any thread; the log applies each part of its outcome. Scheduling is up
//! to the caller.
//!
//! Invariants: nothing at or past the last stable offset, and nothing in the active segment, is changed; offsets never
//! change; a record is removed only if the cleaned part has a later record with the same key.

mod offset_map;
mod rewrite;
mod source;
mod transactions;

use std::path::PathBuf;
use std::sync::Arc;

use foldhash::quality::RandomState;
use hashbrown::HashMap;
use ottla_model::{Millis, Offset, ProducerEpoch, ProducerId};
use ottla_record::Batch;

use crate::config::LogConfig;
use crate::disk::OpenMode;
use crate::error::{IoContext, StorageError, is_missing_or_unreadable};
use crate::log::Log;
use crate::names::{self, offset_file};
use crate::producer_state::decode_snapshot;
use crate::segment::{Segment, holder};
use crate::view::aborted_between;

use offset_map::OffsetMap;
use rewrite::rewrite_group;
use source::Source;

/// What a cleaning may use.
#[derive(Clone, Copy, Debug)]
pub struct CleanerLimits {
    /// Memory for the map of latest offsets (`log.cleaner.dedupe.buffer.size` per thread).
    pub map_bytes: usize,
    /// How full it may get (`log.cleaner.io.buffer.load.factor`).
    pub load_factor: f64,
    /// What a compressed batch may decompress to.
    pub batch_bytes_max: usize,
}

impl Default for CleanerLimits {
    fn default() -> Self {
        Self { map_bytes: 128 << 20, load_factor: 0.9, batch_bytes_max: Batch::MAX_DECOMPRESSED_BYTES }
    }
}

/// What of a log could be cleaned now.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Cleanable {
    /// Where the dirty part begins.
    pub first_dirty: Offset,
    /// Where the part begins that must not be touched.
    pub first_uncleanable: Offset,
    /// Share of dirty bytes.
    pub dirty_ratio: f64,
    /// `max.compaction.lag.ms` has passed for some record.
    pub overdue: bool,
    /// Whether the cleaner checkpoint is outside the log's range and must be rewritten.
    pub checkpoint_invalid: bool,
}

impl Cleanable {
    /// Whether it is worth it, by `min.cleanable.dirty.ratio` and `max.compaction.lag.ms`. Among several logs the one
    /// with the greatest ratio comes first.
    pub fn is_due(&self, config: &LogConfig) -> bool {
        self.first_uncleanable > self.first_dirty
            && (self.overdue || self.dirty_ratio > config.min_cleanable_dirty_ratio)
    }
}

/// The last thing a producer wrote: its batch must survive, or the producer would be forgotten.
#[derive(Clone, Copy, Debug)]
struct LastOfProducer {
    last_data_offset: Option<Offset>,
    /// The producer may retry its batches from this offset on. Their headers must survive for a restart to find them.
    first_retriable: Option<Offset>,
    epoch: ProducerEpoch,
}

/// What a rewrite has to know besides the segments.
#[derive(Debug)]
struct Rules {
    now: Millis,
    delete_retention_ms: i64,
    /// Tombstones and markers of the legacy formats go in segments last written before this.
    legacy_horizon: Millis,
    /// The batch that ends here stays, even empty.
    upper_bound: Offset,
    producers: HashMap<ProducerId, LastOfProducer, RandomState>,
    index_interval_bytes: u32,
    batch_bytes_max: usize,
}

/// One cleaning, ready to run.
#[derive(Debug)]
#[must_use]
pub struct CleanJob {
    source: Source,
    dir: PathBuf,
    config: LogConfig,
    limits: CleanerLimits,
    cleanable: Cleanable,
    segments: Vec<Arc<Segment>>,
    producers: HashMap<ProducerId, LastOfProducer, RandomState>,
    now: Millis,
    generation: u64,
}

/// A cleaning in progress. The dirty part has been read, and the segments are rewritten group by group.
#[derive(Debug)]
pub struct Cleaning {
    source: Source,
    dir: PathBuf,
    /// As they were when it began.
    segments: Vec<Arc<Segment>>,
    groups: std::vec::IntoIter<Vec<Arc<Segment>>>,
    map: OffsetMap,
    rules: Rules,
    transactions: transactions::CleanedTransactions,
    generation: u64,
    stats: CleanStats,
}

/// A new segment to put in place of old ones.
#[derive(Debug)]
#[must_use]
pub struct CleanedGroup {
    sources: Vec<Arc<Segment>>,
    cleaned: Arc<Segment>,
    /// The base offset of the segment after the sources.
    end: Offset,
    /// Whether the records before `end` are gone, so that the gap would pass for damage.
    ends_with_gap: bool,
    /// Whether the producer snapshot at `end` is durable.
    has_snapshot: bool,
    now: Millis,
    generation: u64,
}

/// What a cleaning did.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct CleanStats {
    pub bytes_read: u64,
    pub bytes_written: u64,
    pub records_read: u64,
    pub records_kept: u64,
    pub segments_before: usize,
    pub segments_after: usize,
}

/// The statistics of a cleaning so far, and the callback that throttles it.
struct Meter<'a> {
    stats: CleanStats,
    pace: &'a mut dyn FnMut(u64),
}

impl Meter<'_> {
    fn wrote(&mut self, bytes: u64) {
        self.stats.bytes_written += bytes;
        (self.pace)(bytes);
    }
}

impl CleanJob {
    /// Reads the dirty part. `pace` is called with the number of bytes read or written, and may block to throttle.
    pub fn start(self, pace: &mut dyn FnMut(u64)) -> Result<Cleaning, StorageError> {
        let dirty = self.cleanable.first_uncleanable - self.cleanable.first_dirty;
        let keys_max = usize::try_from(dirty).unwrap_or(0);
        let mut map = OffsetMap::new(self.limits.map_bytes, self.limits.load_factor, keys_max);
        // A wrong entry would keep aborted records for good.
        self.segments.iter().for_each(|segment| segment.expire_txn_index_check());
        let aborted =
            aborted_between(&self.segments, self.cleanable.first_dirty, self.cleanable.first_uncleanable)?;
        map.build(&self.source, &self.segments, &self.cleanable, aborted, self.limits.batch_bytes_max, pace)?;
        let end_offset = map.end_offset();
        if end_offset <= self.cleanable.first_dirty {
            return Err(StorageError::corrupt(
                &self.dir,
                "a single batch has more keys than the cleaner's map can hold; increase log.cleaner.dedupe.buffer.size",
            ));
        }
        let inputs: Vec<_> =
            self.segments.iter().filter(|segment| segment.base_offset < end_offset).cloned().collect();
        let last_clean =
            self.segments.iter().rev().find(|segment| segment.base_offset < self.cleanable.first_dirty);
        let legacy_horizon = match last_clean {
            Some(segment) => Millis(segment.modified()? - Millis(self.config.delete_retention_ms)),
            None => Millis(0),
        };
        let rules = Rules {
            now: self.now,
            delete_retention_ms: self.config.delete_retention_ms,
            legacy_horizon,
            upper_bound: end_offset,
            producers: self.producers,
            index_interval_bytes: self.config.index_interval_bytes,
            batch_bytes_max: self.limits.batch_bytes_max,
        };
        Ok(Cleaning {
            groups: group_segments(&inputs, &self.config, self.cleanable.first_uncleanable).into_iter(),
            source: self.source,
            dir: self.dir,
            segments: self.segments,
            map,
            rules,
            transactions: transactions::CleanedTransactions::default(),
            generation: self.generation,
            stats: CleanStats { segments_before: inputs.len(), ..CleanStats::default() },
        })
    }
}

impl Cleaning {
    /// Rewrites the next group of segments below the end of the dirty part, or returns `None` when all are done. The
    /// output is durable, under `.cleaned` names. Pass it to [`Log::put_cleaned`] before requesting the next group, so
    /// that at most one group exists twice and a failure does not lose finished work.
    pub fn next_group(&mut self, pace: &mut dyn FnMut(u64)) -> Result<Option<CleanedGroup>, StorageError> {
        let Some(sources) = self.groups.next() else { return Ok(None) };
        let next = &self.segments[holder(&self.segments, sources[sources.len() - 1].base_offset) + 1];
        let end = next.base_offset;
        let has_snapshot = self.sync_snapshot(next)?;
        let mut meter = Meter { stats: self.stats, pace };
        let cleaned = rewrite_group(
            &self.source,
            &self.segments,
            &sources,
            &self.map,
            &self.rules,
            &mut self.transactions,
            &mut meter,
        )?;
        self.stats = CleanStats { segments_after: meter.stats.segments_after + 1, ..meter.stats };
        let ends_with_gap = !cleaned.next_offset().is_ok_and(|next| next == end);
        let (now, generation) = (self.rules.now, self.generation);
        Ok(Some(CleanedGroup { sources, cleaned, end, ends_with_gap, has_snapshot, now, generation }))
    }

    /// Syncs the producer snapshot at the base of `next`, and returns whether there is a valid one. A recovery from an
    /// earlier snapshot would miss the markers that the cleaner removes, and their transactions would stay open.
    fn sync_snapshot(&self, next: &Segment) -> Result<bool, StorageError> {
        let disk = next.log.cache().disk();
        let path = self.dir.join(offset_file(next.base_offset, names::SNAPSHOT));
        let read = disk.open(&path, OpenMode::ReadWrite).and_then(|file| {
            let mut bytes = vec![0; file.len()? as usize];
            file.read_exact_at(&mut bytes, 0).map(|()| (file, bytes))
        });
        let (file, bytes) = match read {
            Err(error) if is_missing_or_unreadable(&error) => return Ok(false),
            read => read.during("read", || path.clone())?,
        };
        if decode_snapshot(&bytes).is_err() {
            return Ok(false);
        }
        // After a failed sync of an earlier process, the pages would count as written.
        file.write_all_at(&bytes, 0).and_then(|()| file.sync()).during("sync", || path)?;
        disk.sync_dir(&self.dir).during("sync", || self.dir.clone()).map(|()| true)
    }
}

/// Neighbours that fit into one segment together.
fn group_segments(
    segments: &[Arc<Segment>],
    config: &LogConfig,
    end_offset: Offset,
) -> Vec<Vec<Arc<Segment>>> {
    let mut groups: Vec<Vec<Arc<Segment>>> = Vec::new();
    let mut sizes = (0, 0, 0);
    for (at, segment) in segments.iter().enumerate() {
        let (size, index, time_index) =
            (segment.size_bytes(), 8 * segment.index.len() as u64, 12 * segment.time_index.len() as u64);
        let next_base = segments.get(at + 1).map_or(end_offset, |next| next.base_offset);
        let index_max = u64::from(config.segment_index_bytes);
        let fits = |group: &Vec<Arc<Segment>>| {
            sizes.0 + size <= u64::from(config.segment_bytes)
                && sizes.1 + index <= index_max
                && sizes.2 + time_index <= index_max
                && (size == 0 || next_base - group[0].base_offset <= i64::from(i32::MAX))
        };
        match groups.last_mut().filter(|group| fits(group)) {
            Some(group) => {
                group.push(segment.clone());
                sizes = (sizes.0 + size, sizes.1 + index, sizes.2 + time_index);
            }
            None => {
                groups.push(vec![segment.clone()]);
                sizes = (size, index, time_index);
            }
        }
    }
    groups
}

impl Log {
    /// What of the log could be cleaned, given its entry in the cleaner checkpoint; `None` if it is not compacted,
    /// or waits for a repair.
    pub fn cleanable(
        &self,
        checkpoint: Option<Offset>,
        now: Millis,
    ) -> Result<Option<Cleanable>, StorageError> {
        let config = self.config();
        if !config.cleanup_compact || self.is_in_repair() {
            return Ok(None);
        }
        let log_start = self.log_start_offset();
        let known = checkpoint.unwrap_or(log_start);
        let checkpoint_invalid = known < log_start || known > self.log_end_offset();
        let first_dirty = if checkpoint_invalid { log_start } else { known };
        let segments = self.segments();
        let inactive = &segments[..segments.len() - 1];
        let dirty = holder(inactive, first_dirty);
        let dirty = &inactive[dirty.min(inactive.len())..];
        let mut limit = self.last_stable_offset().min(segments[inactive.len()].base_offset);
        // Replay would write the journal's entries into the cleaned file, which has the same name.
        limit = limit.min(self.first_journalled_segment().unwrap_or(Offset::MAX));
        if config.min_compaction_lag_ms > 0 {
            for segment in dirty {
                if segment.largest_timestamp()? > now + -config.min_compaction_lag_ms {
                    limit = limit.min(segment.base_offset);
                    break;
                }
            }
        }
        let limit = limit.max(first_dirty);
        // Whole segments only: the one that holds the limit is left alone.
        let first_uncleanable = segments[holder(segments, limit)].base_offset;
        let bytes = |from: Offset, to: Offset| -> u64 {
            let range =
                segments.iter().filter(|segment| segment.base_offset >= from && segment.base_offset < to);
            range.map(|segment| segment.size_bytes()).sum()
        };
        let dirty_base = dirty.first().map_or(first_uncleanable, |segment| segment.base_offset);
        let clean = bytes(Offset::ZERO, first_dirty.min(first_uncleanable));
        let dirty_bytes = bytes(dirty_base.min(first_uncleanable), first_uncleanable);
        let mut overdue = false;
        if config.max_compaction_lag_ms < i64::MAX && dirty_bytes > 0 {
            for segment in dirty {
                let first = segment.first_timestamp()?;
                overdue |= first.0 > 0 && first < now + -config.max_compaction_lag_ms.max(0);
            }
        }
        let total = clean + dirty_bytes;
        let dirty_ratio = if total == 0 { 0.0 } else { dirty_bytes as f64 / total as f64 };
        Ok(Some(Cleanable { first_dirty, first_uncleanable, dirty_ratio, overdue, checkpoint_invalid }))
    }

    fn is_in_repair(&self) -> bool {
        self.needs_repair() || self.integrity.rewrites.is_repairing()
    }

    /// A cleaning of what [`Self::cleanable`] found. One at a time per log.
    pub fn clean_job(&self, cleanable: Cleanable, limits: CleanerLimits, now: Millis) -> CleanJob {
        let window_start = self.retry_window_start();
        let last = |state: &crate::producer_state::ProducerState| LastOfProducer {
            last_data_offset: state.last_batch().map(|batch| Offset(batch.last_offset)),
            first_retriable: state.batches().first().map(|oldest| oldest.first_offset().max(window_start)),
            epoch: state.epoch,
        };
        CleanJob {
            source: Source::new(self.view()),
            dir: self.path().to_owned(),
            config: self.config().clone(),
            limits,
            cleanable,
            segments: self.segments().to_vec(),
            producers: self.active_producers().map(|state| (state.producer_id, last(state))).collect(),
            now,
            generation: self.generation(),
        }
    }

    /// Replaces the source segments with the cleaned one. Returns false, changing nothing, if the log was truncated
    /// since the cleaning began, is no longer compacted, or lost some of the sources to retention (their records must
    /// not reappear). The caller then abandons the cleaning; groups that were swapped in earlier stay.
    pub fn put_cleaned(&mut self, group: CleanedGroup) -> Result<bool, StorageError> {
        let CleanedGroup { sources, cleaned, end, ends_with_gap, has_snapshot, now, generation } = group;
        let is_there = |source| self.segments().iter().any(|segment| Arc::ptr_eq(segment, source));
        let left = sources.iter().filter(|source| is_there(source)).count();
        let is_wanted =
            generation == self.generation() && self.config().cleanup_compact && !self.is_in_repair();
        let journalled_from = self.first_journalled_segment().unwrap_or(Offset::MAX);
        let is_replaceable = sources.iter().all(|source| source.base_offset < journalled_from);
        let is_valid = is_wanted && is_replaceable && (left == 0 || left == sources.len());
        if is_valid && left > 0 {
            if !has_snapshot {
                self.keep_snapshot(end, now).inspect_err(|_| _ = cleaned.remove_files())?;
            }
            self.integrity.state.lock().gaps.raise_compacted_end(end);
            // The cleaner offset is stored only after the last group.
            if ends_with_gap && self.cleaner_offset() < end {
                self.checkpoint_checks().inspect_err(|_| _ = cleaned.remove_files())?;
            }
            self.replace_segments(sources, vec![cleaned])?;
        } else {
            cleaned.remove_files()?;
        }
        Ok(is_valid)
    }

    /// Finishes a cleaning whose groups are all swapped in. Returns the offset up to which the log is clean, for the
    /// cleaner checkpoint ([`LogDir::set_cleaner_offset`](crate::LogDir::set_cleaner_offset)), or `None` if the log was
    /// truncated in the meantime.
    pub fn complete_clean(&self, cleaning: Cleaning) -> Option<(Offset, CleanStats)> {
        let is_valid = cleaning.generation == self.generation();
        is_valid.then_some((cleaning.rules.upper_bound, cleaning.stats))
    }
}
