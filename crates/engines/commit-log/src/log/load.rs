//! Opening a log: cleaning up after a crash, finding its end, recovering what may not have been synced.
//!
//! After a clean shutdown nothing is scanned. After a crash every batch from the recovery point on is checked. Earlier
//! batches were synced together with their indexes, whose entries are checked only when they are used. The index of the
//! segment that holds the recovery point is checked first, and rebuilt from the whole segment if it is not plausible.
//! Missing indexes, leader epochs and topic ids are rebuilt, and so are damaged ones. `listing` finds missing files.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::{Millis, Offset, TopicPartition};

use super::gaps::Gaps;
use super::loader::{LoadOptions, LoadReport, Loader};
use super::recover::unindexed_bytes_max;
use super::replay::{load_snapshot, replay};
use super::retries::RetryWindow;
use super::roll_marker::RollMarker;
use super::sync::NameChanges;
use super::{Active, Log, StagedBatches, new_view};
use crate::config::LogConfig;
use crate::damage::DamageKind;
use crate::dir_shared::{DirShared, metadata_partition};
use crate::disk::DirEntry;
use crate::epoch_cache::EpochCache;
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::index::{AbortedTxn, IndexEntry, TimeEntry};
use crate::listing::changes::Change;
use crate::listing::format::{ListedLog, ScrubState};
use crate::names::{self, offset_file, parse_offset_file};
use crate::producer_state::ProducerStates;
use crate::segment::{Segment, SegmentSizes, holder, remove_if_there};
use crate::text_file::read_topic_id;

const SEGMENT_KINDS: [&str; 4] = [names::LOG, names::INDEX, names::TIME_INDEX, names::TXN_INDEX];

impl Log {
    /// Opens the log in `path`, which exists (it may be empty).
    pub(crate) fn load(
        dir: Arc<DirShared>,
        path: PathBuf,
        partition: TopicPartition,
        config: LogConfig,
        options: LoadOptions,
        listed: Option<ListedLog>,
    ) -> Result<(Self, LoadReport), StorageError> {
        let mut gaps = listed.as_ref().map(|listed| listed.gaps.clone()).unwrap_or_default();
        gaps.raise_compacted_end(dir.cleaner_offset(&partition).unwrap_or(Offset::ZERO));
        let is_exact = options.trust.is_exact;
        let loader = Loader {
            listed,
            comparison: Default::default(),
            gaps,
            end: None,
            gap_before_last: None,
            last_gap: None,

            dir,
            path,
            config,
            options,
            report: LoadReport::default(),
            segments: Vec::new(),
            snapshots: Vec::new(),
            roll_markers: Vec::new(),
            epochs: EpochCache::default(),
            damaged_epoch: None,
            epochs_on_disk: None,
            producers: None,
            retry_window_start: Offset::ZERO,
        };
        let (log, report) = loader.load(partition)?;
        // The offset is that of a longer log. It would become valid again when this one grows by uncleaned records.
        if log.cleaner_offset() > log.log_end_offset() {
            // Without an exact listing, the remaining segments may be another replica's.
            let cleaned = if is_exact { log.log_end_offset() } else { log.log_start_offset() };
            unless_disk_full(log.dir.lower_cleaner_offset(log.partition(), cleaned))?;
        }
        Ok((log, report))
    }

    /// Writes and syncs everything so that the next start, of Apache Kafka too, finds the log complete. Many logs close
    /// faster together: [`LogDir::close_logs`](crate::LogDir::close_logs).
    pub fn close(&mut self) -> Result<(), StorageError> {
        if let Some(job) = self.close_job()? {
            let outcome = job.run();
            self.complete_sync(outcome)?;
        }
        self.close_files();
        Ok(())
    }

    /// Writes everything that a clean stop leaves; the job makes it durable.
    pub(crate) fn close_job(&mut self) -> Result<Option<super::SyncJob>, StorageError> {
        self.write_staged()?;
        let untouched = self.recovery_point() == self.next_offset
            && self.snapshots.last().copied().unwrap_or(Offset::ZERO) == self.next_offset
            && self.active.segment.is_closed()?;
        let finished = self.finish_files();
        self.or_offline(finished)?;
        Ok(self.new_sync_job(super::SyncKind::Checkpoint, !untouched || self.replay_start().is_some()))
    }

    /// Closes the file descriptors.
    pub(crate) fn close_files(&self) {
        for segment in &self.segments {
            segment.handles().into_iter().for_each(|handle| handle.close());
        }
    }

    fn finish_files(&mut self) -> Result<(), StorageError> {
        if let Some(topic_id) = self.topic_id.filter(|_| self.topic_id_dirty) {
            unless_disk_full(self.write_topic_id(topic_id))?;
        }
        let active = &self.active.segment;
        active.become_inactive()?;
        if self.allocated_to > 0 {
            active.file()?.release().during("truncate", || active.log.path())?;
            self.allocated_to = 0;
        }
        self.write_snapshot()?;
        if let Some(start) = self.replay_start() {
            self.ensure_snapshot_below(start)?;
        }
        self.remove_stray_snapshots()
    }

    /// Rebuilds the producer states up to the log end, from the newest usable snapshot and the batches after it.
    pub(super) fn rebuild_producers(&mut self, now: Millis) -> Result<(), StorageError> {
        let disk = self.dir.context.files.disk();
        let end = self.log_end_offset();
        let expiration_ms = self.config.producer_id_expiration_ms;
        let (states, from) = load_snapshot(disk, &self.path, &mut self.snapshots, end, now, expiration_ms)?;
        let from = from.max(self.segments.first().map_or(end, |first| first.base_offset));
        self.producers = replay(&self.segments, from..end, states)?.adopt();
        self.may_lack_batches = true;
        Ok(())
    }
}

impl Loader {
    /// Lists the files that are named after an offset. Anything else is read by name or is left alone.
    fn list(&self) -> Result<Vec<DirEntry>, StorageError> {
        let mut entries = self.disk().list(&self.path).during("list", || self.path.clone())?;
        let is_offset = |(digits, _): (&str, &str)| parse_offset_file(digits, "").is_some();
        entries.retain(|entry| !entry.is_dir && entry.name.split_once('.').is_some_and(is_offset));
        Ok(entries)
    }

    fn load(mut self, partition: TopicPartition) -> Result<(Log, LoadReport), StorageError> {
        let mut entries = self.list()?;
        self.dir.find_kept_files(&self.path, &entries);
        let markers: Vec<_> = entries.iter().filter_map(|entry| Change::parse(&entry.name)).collect();
        self.weigh_listing(&entries, &markers);
        if self.restore_snapshots(&entries)? {
            entries = self.list()?;
        }
        entries = self.finish_swaps(entries)?;
        if self.set_aside_stranded_segments(&entries)? {
            entries = self.list()?;
        }
        self.check_log_start();
        if self.replace_missing_start(&entries)? | self.keep_lost_aborts(&entries)? {
            entries = self.list()?;
        }
        self.read_epochs()?;
        let without_index = self.open_segments(&entries)?;
        if partition == metadata_partition() {
            // Only a clean shutdown leaves a snapshot inside a segment of this log, and it syncs the batches first.
            let closed = self
                .snapshots
                .iter()
                .filter(|it| self.segments.iter().all(|segment| segment.base_offset != **it));
            self.options.synced_end = closed.copied().fold(self.options.synced_end, Offset::max);
        }
        self.rejoin_stranded_segments()?;
        self.reopen_restored_end()?;
        self.set_aside_extra_segments()?;
        self.replace_uncleaned_copies()?;
        self.check_txn_indexes()?;
        if self.options.clean {
            self.end = self.find_clean_end()?;
        }
        self.recover(&without_index)?;
        let mut end = self.check_end(&partition, self.end.unwrap_or(self.options.log_start))?;
        if end < self.options.log_start && self.options.clean && self.options.recovery_point == end {
            // The log ends where the clean shutdown left it, so the checkpoint is wrong.
            tracing::warn!(%partition, log_end = %end, log_start = %self.options.log_start,
                "ignoring a checkpointed log start offset that is past the log end offset");
            self.options.log_start = Offset::ZERO;
        }
        if end < self.options.log_start {
            tracing::warn!(%partition, log_end = %end, log_start = %self.options.log_start,
                "log end offset is below the log start offset; restarting the log empty");
            self.remove_segments_from(0)?;
            self.epochs.clear();
            end = self.options.log_start;
        }
        if self.segments.is_empty() {
            let segment = Segment::create(&self.dir.context.files, &self.path, end, self.options.now)?;
            self.segments.push(Arc::new(segment));
            self.remove_snapshots(|_| true)?;
            self.producers = None;
        }
        let first_base = self.segments[0].base_offset;
        // The first segment says nothing about the start of a tiered log. If the checkpoint is too low, the owner
        // corrects it with evidence from the tier.
        let floor = if self.config.tiering.is_some() { Offset::ZERO } else { first_base };
        let log_start = self.options.log_start.max(floor);
        self.epochs.truncate_from_end(end);
        self.epochs.truncate_from_start(log_start);
        let ends = self.segments.iter().skip(1).map(|next| next.base_offset).chain([end]);
        for (segment, end) in self.segments.iter().zip(ends) {
            segment.set_loaded(end);
            let is_large = segment.size_bytes() > unindexed_bytes_max(self.config.index_interval_bytes);
            if is_large && segment.index.is_empty() {
                segment.request_rebuild();
            }
        }
        self.check_epochs(log_start, end)?;
        let mut gaps = self.find_gaps(&partition, log_start)?;
        if self.has_lost_cleaned_end(end) {
            (gaps.unconfirmed, gaps.unexplained) = (Some(log_start), Some(log_start));
        }
        if gaps.lost_tail.or(self.gap_before_last).is_some() {
            self.report.logs_shortened = 1;
        }
        // A snapshot after a lost tail would report the lost batches as duplicates.
        let intact_end = gaps.lost_tail.unwrap_or(end);
        self.remove_snapshots(|offset| offset > intact_end)?;
        let replacement = self.find_replacement_marker(&entries)?;
        let (mut log, report) = self.into_log(partition, log_start, end, gaps)?;
        if entries.iter().any(|entry| entry.name == crate::names::OUTDATED) {
            log.set_outdated();
        }
        replacement.into_iter().for_each(|marker| log.set_replacement(marker));
        log.integrity.state.lock().markers.all = markers;
        log.complete_changes();
        Ok((log, report))
    }

    fn into_log(
        mut self,
        partition: TopicPartition,
        log_start: Offset,
        end: Offset,
        gaps: Gaps,
    ) -> Result<(Log, LoadReport), StorageError> {
        let report = self.report;
        let options = self.options;
        let recovery_point = if self.options.clean {
            end
        } else {
            self.options.recovery_point.min(end).max(self.segments[0].base_offset)
        };
        let topic_id = read_topic_id(self.disk(), &self.path)?;
        let active = self.segments[self.segments.len() - 1].clone();
        let producers = self.producers.take();
        let unsynced = &self.segments[holder(&self.segments, recovery_point)..];
        let abort_end = if unsynced.iter().all(|it| it.txn_index.is_empty()) { Offset::ZERO } else { end };
        let view =
            new_view(partition, self.segments.clone(), &self.dir.context.tails, &active, log_start, end);
        let mut log = Log {
            view,
            path: self.path,
            topic_id,
            topic_id_dirty: false,
            config: self.config,
            segments: self.segments,
            epochs_dirty: self.epochs_on_disk.as_ref() != Some(&self.epochs),
            epochs_file: Default::default(),
            epochs: self.epochs,
            leader_epoch: None,
            producers: ProducerStates::default(),
            retry_window: RetryWindow::new(self.retry_window_start.min(end), end),
            active: Active {
                segment: active.clone(),
                file: Default::default(),
                size: 0,
                bytes_since_index_entry: 0,
                max_timestamp: TimeEntry { timestamp: Millis::NONE, offset: Offset::ZERO },
                last_indexed_timestamp: Millis::NONE,
                first_timestamp: Millis::NONE,
                roll_jitter_ms: 0,
            },
            staged: StagedBatches::default(),
            next_offset: end,
            synced_offset: recovery_point,
            // A killed process may have left its truncation unsynced.
            truncated_to: if self.comparison.changes.contains(&Change::End(end)) {
                end
            } else {
                Offset::ZERO
            },
            abort_end,
            journalling: None,
            tiered_offset: Offset::ZERO,
            closed_synced_offset: Offset::ZERO,
            loaded_at: options.now,
            snapshots: self.snapshots,
            roll_markers: self.roll_markers,

            lost_tail: None,
            has_unknown_end: false,
            may_lack_batches: true,
            is_outdated: false,
            names: NameChanges::new(!self.options.clean),
            own_name: NameChanges::new(options.is_new),
            visits: super::maintenance::Visits::NONE,
            generation: 0,
            checkpoint_end: Offset::ZERO,
            deleted: Vec::new(),
            last_append: self.options.now,
            allocated_to: 0,
            dir: self.dir,
        };
        log.activate(active, end)?;
        log.apply_tiering();
        let is_assumed = !options.has_log_start && log_start < log.local_start_offset();
        log.shared.is_start_assumed.store(is_assumed, Ordering::Release);
        log.shared.dirty_bytes.store(report.bytes_scanned, Ordering::Relaxed);
        log.shared.epochs.store(Arc::new(log.epochs.clone()));
        log.set_gaps(gaps);
        log.set_verify_age(log.config.verify_age_ms);
        self.gaps.restrict_to(log_start..end);
        let scrub = self.listed.as_ref().map(|listed| listed.scrub.clone());
        let mut state = log.integrity.state.lock();
        state.lost_end = self.comparison.lost_end;
        (state.topic_id, state.gaps) = (topic_id, self.gaps);
        state.scrub = scrub.unwrap_or(ScrubState { known_since: options.now, ..ScrubState::default() });
        drop(state);
        if let Some(listed) = &self.listed {
            log.find_listed_damage(listed, &self.comparison)?;
            log.has_unknown_end = log.check_end_is_known().is_err();
        }
        if options.clean
            && self.listed.as_ref().is_some_and(|it| it.synced_end == end)
            && log.snapshots.is_empty()
            && log.size_bytes() > 0
        {
            log.findings().add_rebuilt(
                DamageKind::Checkpoint,
                &log.path,
                "the producer snapshots are missing; rebuilding the state from the log",
            );
        }
        match producers {
            Some(producers) => log.producers = producers,
            None => log.rebuild_producers(self.options.now)?,
        }
        log.remove_stray_snapshots()?;
        log.shared.recovery_point.store(recovery_point.0, Ordering::Release);
        let high_watermark =
            self.options.high_watermark.min(gaps.unconfirmed.unwrap_or(end)).max(log.local_start_offset());
        log.shared.high_watermark.store(high_watermark.0, Ordering::Release);
        log.update_last_stable_offset();
        // Appends extend the indexes of the active segment, so those are rebuilt at once.
        if log.active.segment.needs_rebuild()
            && let Some(job) = log.reindex_job()
        {
            match log.complete_reindex(job.run()) {
                Err(StorageError::Damaged { .. }) => {}
                completed => completed?,
            }
        }
        Ok((log, report))
    }

    /// Removes what an interrupted deletion or compaction left, completes a finished compaction.
    fn finish_swaps(&self, entries: Vec<DirEntry>) -> Result<Vec<DirEntry>, StorageError> {
        let is_left_over = |name: &str| {
            [names::DELETED, names::CLEANED, names::SWAP].iter().any(|suffix| name.ends_with(suffix))
                && !name.contains(".checkpoint")
        };
        if !entries.iter().any(|entry| is_left_over(&entry.name)) {
            return Ok(entries);
        }
        let base_of =
            |name: &str| name.split_once('.').and_then(|(digits, _)| digits.parse().ok()).map(Offset);
        let ends_with = |suffix: &'static str| {
            entries
                .iter()
                .filter(move |entry| entry.name.ends_with(suffix) && !entry.name.contains(".checkpoint"))
        };
        for entry in ends_with(names::DELETED) {
            remove_if_there(self.disk(), &self.path.join(&entry.name))?;
        }
        // Output of a split that was not finished: its inputs are still there.
        let first_cleaned = ends_with(names::CLEANED).filter_map(|entry| base_of(&entry.name)).min();
        let mut swaps = Vec::new();
        for entry in ends_with(names::SWAP) {
            match (base_of(&entry.name), first_cleaned) {
                (Some(base), Some(first_cleaned)) if base >= first_cleaned => {
                    remove_if_there(self.disk(), &self.path.join(&entry.name))?;
                }
                (Some(base), _) => swaps.push((base, entry)),
                (None, _) => {}
            }
        }
        // These go last, because they are the evidence that the swap is incomplete.
        for entry in ends_with(names::CLEANED) {
            remove_if_there(self.disk(), &self.path.join(&entry.name))?;
        }
        let mut replaced: Option<(Offset, Offset)> = None;
        for (base, entry) in &swaps {
            if !entry.name.ends_with(".log.swap") {
                continue;
            }
            let sizes = SegmentSizes { log: entry.len, ..SegmentSizes::default() };
            let files = &self.dir.context.files;
            let segment = Segment::new(files, &self.path, *base, names::SWAP, sizes, self.options.now);
            let end = segment.next_offset()?;
            segment.log.close();
            let (first, last) = replaced.unwrap_or((*base, end));
            replaced = Some((first.min(*base), last.max(end)));
        }
        if let Some((first, end)) = replaced {
            for entry in &entries {
                let kind = SEGMENT_KINDS.iter().find_map(|kind| parse_offset_file(&entry.name, kind));
                if kind.is_some_and(|base| base >= first && base < end) {
                    remove_if_there(self.disk(), &self.path.join(&entry.name))?;
                }
            }
        }
        for (_, entry) in &swaps {
            let from = self.path.join(&entry.name);
            let to = self.path.join(entry.name.trim_end_matches(names::SWAP));
            self.disk().rename(&from, &to).during("rename", || from.clone())?;
        }
        self.list()
    }

    /// Opens the existing segments. Returns the base offsets of those with a missing or incomplete index.
    fn open_segments(&mut self, entries: &[DirEntry]) -> Result<Vec<Offset>, StorageError> {
        let mut without_index = Vec::new();
        let size_of = |name: &str| {
            entries.binary_search_by(|entry| entry.name.as_str().cmp(name)).ok().map(|at| entries[at].len)
        };
        for entry in entries {
            if let Some(offset) = parse_offset_file(&entry.name, names::SNAPSHOT) {
                self.snapshots.push(offset);
            }
            self.roll_markers.extend(RollMarker::parse(&entry.name));

            for kind in &SEGMENT_KINDS[1..] {
                let base = parse_offset_file(&entry.name, kind);
                if let Some(base) = base.filter(|base| size_of(&offset_file(*base, names::LOG)).is_none()) {
                    self.note_missing_segment(base);
                    remove_if_there(self.disk(), &self.path.join(&entry.name))?;
                }
            }
            let Some(base) = parse_offset_file(&entry.name, names::LOG) else { continue };
            let sizes = SegmentSizes {
                log: entry.len,
                index: size_of(&offset_file(base, names::INDEX)).unwrap_or(0),
                time_index: size_of(&offset_file(base, names::TIME_INDEX)).unwrap_or(0),
                txn_index: size_of(&offset_file(base, names::TXN_INDEX)).unwrap_or(0),
            };
            let has_index = [names::INDEX, names::TIME_INDEX]
                .iter()
                .all(|kind| size_of(&offset_file(base, kind)).is_some());
            if !has_index || !sizes.txn_index.is_multiple_of(AbortedTxn::BYTES as u64) {
                without_index.push(base);
            }
            let path = self.path.join(&entry.name);
            let created = match self.disk().modified_ms(&path) {
                Ok(ms) => Millis(ms),
                Err(source) => return Err(StorageError::Io { action: "stat", path, source }),
            };
            let files = &self.dir.context.files;
            self.segments.push(Arc::new(Segment::new(files, &self.path, base, "", sizes, created)));
        }
        self.snapshots.sort_unstable();
        Ok(without_index)
    }

    pub(super) fn remove_snapshots(
        &mut self,
        should_remove: impl Fn(Offset) -> bool,
    ) -> Result<(), StorageError> {
        for offset in self.snapshots.iter().filter(|offset| should_remove(**offset)) {
            remove_if_there(self.disk(), &self.path.join(offset_file(*offset, names::SNAPSHOT)))?;
        }
        self.snapshots.retain(|offset| !should_remove(*offset));
        Ok(())
    }
}

impl Log {
    /// Removes the snapshots at which no segment begins, except the newest and the one for a rollback.
    fn remove_stray_snapshots(&mut self) -> Result<(), StorageError> {
        let Some(newest) = self.snapshots.last().copied() else { return Ok(()) };
        let bases: Vec<Offset> = self.segments.iter().map(|segment| segment.base_offset).collect();
        let kept = [Some(newest), self.rollback_snapshot()];
        let is_stray =
            |offset: Offset| !kept.contains(&Some(offset)) && bases.binary_search(&offset).is_err();
        if self.snapshots.iter().any(|offset| is_stray(*offset)) {
            self.drop_snapshots(is_stray)?;
        }
        Ok(())
    }
}
