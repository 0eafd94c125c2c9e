//! Sync jobs, which make a log durable on another thread.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_model::{Monotonic, Offset, TopicPartition};

use super::Log;
use super::epochs_file::PendingEpochs;
use super::roll_marker::RollMarker;
use crate::dir_shared::DirShared;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::file_cache::{FileCache, FileHandle};
use crate::names;
use crate::segment::{Segment, holder, remove_if_there};

/// What is made durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncKind {
    /// The batches: moves [`Log::synced_offset`], which acknowledgements wait for. Indexes are not touched.
    Commit,
    /// Batches, indexes, leader epochs and producer state. Advances the recovery point, after which a restart following
    /// a crash has to check every batch.
    Checkpoint,
}

/// The number of logs from which the whole file system is synced at once.
const WHOLE_DISK_FROM: usize = 64;
/// How many syncs run at the same time.
const SYNCS_AT_ONCE: usize = 16;

/// How often names in a directory were changed, and up to which change that is on stable storage.
#[derive(Debug)]
pub(super) struct NameChanges {
    made: u64,
    /// The changes that a job has been created for.
    taken: u64,
    synced: u64,
}

impl NameChanges {
    pub fn new(is_changed: bool) -> Self {
        Self { made: is_changed.into(), taken: 0, synced: 0 }
    }

    pub fn changed(&mut self) {
        self.made += 1;
    }

    pub fn are_synced(&self) -> bool {
        self.synced >= self.made
    }

    fn are_new(&self) -> bool {
        self.made > self.taken
    }

    /// Returns the change count that a new job must sync. A job in progress may cover the same changes, but either job
    /// can finish first.
    fn take(&mut self) -> Option<u64> {
        self.taken = self.made;
        (self.made > self.synced).then_some(self.made)
    }

    fn synced(&mut self, up_to: Option<u64>) {
        self.synced = self.synced.max(up_to.unwrap_or_default());
    }
}

/// Everything that has to be synced, with its files. Run it anywhere, hand the outcome to [`Log::complete_sync`].
#[derive(Debug)]
#[must_use]
pub struct SyncJob {
    kind: SyncKind,
    /// Whether this is the last sync of a clean shutdown, after which the next start checks nothing.
    closing: bool,
    generation: u64,
    up_to: Offset,
    bytes: u64,
    segments: Vec<Arc<Segment>>,
    /// The base offset of the active segment, which is the last of `segments` unless the job omits it.
    active_base: Offset,
    files: Arc<FileCache>,
    epochs: Option<PendingEpochs>,
    /// Whether the leader epochs had changed, but the disk had no space for them.
    skipped_epochs: bool,
    snapshot: Option<(PathBuf, Bytes)>,
    /// Snapshots written at a roll.
    snapshots_written: Vec<PathBuf>,
    /// Snapshots that the new one replaces.
    snapshots_replaced: Vec<PathBuf>,
    /// Snapshots that a clean shutdown hides from Apache Kafka.
    snapshots_hidden: Vec<PathBuf>,
    /// The markers of the rolled segments that this job syncs, with their paths.
    roll_markers: Vec<(RollMarker, PathBuf)>,
    dirs: Vec<PathBuf>,
    /// Up to which change of names in the log's directory, and of its own, the directories are synced.
    names: [Option<u64>; 2],
    /// Set if this job makes a new log's directory durable.
    new_log: Option<(Arc<DirShared>, TopicPartition)>,
    visited_at: Monotonic,
}

/// How a [`SyncJob`] ended.
#[derive(Debug)]
#[must_use]
pub struct SyncOutcome {
    kind: SyncKind,
    generation: u64,
    up_to: Offset,
    active_base: Offset,
    bytes: u64,
    snapshot: bool,
    skipped_epochs: bool,
    roll_markers: Vec<(RollMarker, PathBuf)>,
    names: [Option<u64>; 2],
    visited_at: Monotonic,
    /// The segment files that have lost their names.
    replaced: Vec<Arc<FileHandle>>,
    result: Result<(), StorageError>,
}

impl SyncJob {
    /// Blocks until everything is on stable storage. A failure is final.
    pub fn run(mut self) -> SyncOutcome {
        let mut steps = || {
            self.write_unless_full()?;
            self.sync_files()?;
            self.install()?;
            self.sync_dirs()
        };
        let result = steps();
        if let Some(file) = result.as_ref().ok().and_then(|()| self.confirm_new_log()) {
            let _ = file.sync();
        }
        self.outcome(result)
    }

    /// Runs jobs of several logs in `dir`; many at once by syncing the whole file system. Outcomes in the same order.
    pub(crate) fn run_all(mut jobs: Vec<Self>, disk: &dyn Disk, dir: &Path) -> Vec<SyncOutcome> {
        if jobs.len() < WHOLE_DISK_FROM {
            return Self::run_together(jobs);
        }
        let mut results: Vec<_> = jobs.iter_mut().map(Self::write_unless_full).collect();
        let unsupported = |error: &std::io::Error| error.kind() == std::io::ErrorKind::Unsupported;
        match disk.sync_all(dir) {
            Err(error) if unsupported(&error) => return Self::run_together(jobs),
            Err(error) => {
                let reason = error.to_string();
                let failed = |job: Self| {
                    let source = std::io::Error::other(reason.clone());
                    job.outcome(Err(StorageError::Io { action: "sync", path: dir.to_owned(), source }))
                };
                return jobs.into_iter().map(failed).collect();
            }
            Ok(()) => {}
        }
        for (job, result) in jobs.iter().zip(&mut results) {
            if result.is_ok() {
                *result = job.secure_names().and_then(|()| job.install());
                job.confirm_new_log();
            }
        }
        let names = disk.sync_all(dir).map_err(|error| error.to_string());
        let outcome = |(job, result): (Self, Result<(), StorageError>)| {
            let named = names.clone().map_err(std::io::Error::other).during("sync", || dir.to_owned());
            job.outcome(result.and(named))
        };
        jobs.into_iter().zip(results).map(outcome).collect()
    }

    /// Runs jobs at the same time on threads of their own: a file system puts syncs that meet into one commit of its
    /// journal. Outcomes in the same order.
    pub fn run_together(jobs: Vec<Self>) -> Vec<SyncOutcome> {
        let mut outcomes = Vec::with_capacity(jobs.len());
        let mut jobs = jobs.into_iter();
        while let Some(first) = jobs.next() {
            std::thread::scope(|scope| {
                let others = jobs.by_ref().take(SYNCS_AT_ONCE - 1);
                let others: Vec<_> = others.map(|job| scope.spawn(|| job.run())).collect();
                outcomes.push(first.run());
                outcomes
                    .extend(others.into_iter().map(|other| other.join().expect("a sync thread panicked")));
            });
        }
        outcomes
    }

    /// The log end when the job was made.
    pub fn up_to(&self) -> Offset {
        self.up_to
    }

    fn outcome(self, result: Result<(), StorageError>) -> SyncOutcome {
        SyncOutcome {
            kind: self.kind,
            generation: self.generation,
            up_to: self.up_to,
            active_base: self.active_base,
            bytes: self.bytes,
            snapshot: self.snapshot.is_some(),
            skipped_epochs: self.skipped_epochs,
            roll_markers: self.roll_markers,
            names: self.names,
            visited_at: self.visited_at,
            replaced: self.segments.iter().map(|it| &it.log).filter(|it| it.is_replaced()).cloned().collect(),
            result,
        }
    }

    fn name_changed(&mut self, dir: &Path) {
        if !self.dirs.iter().any(|known| known == dir) {
            self.dirs.push(dir.to_owned());
        }
    }

    /// Calls [`Self::write`]. A checkpoint that finds no space continues as a commit, unless the log is closing.
    fn write_unless_full(&mut self) -> Result<(), StorageError> {
        match self.write() {
            Err(error) if error.is_full() && !self.closing => {}
            written => return written,
        }
        self.kind = SyncKind::Commit;
        self.skipped_epochs = self.epochs.is_some();
        let disk = self.files.disk();
        self.epochs.take().map_or(Ok(()), |epochs| epochs.abandon(disk))?;
        self.snapshot.take().map_or(Ok(()), |(path, _)| remove_if_there(disk, &path))
    }

    /// Writes what is only in memory.
    fn write(&self) -> Result<(), StorageError> {
        if self.kind == SyncKind::Checkpoint {
            for segment in &self.segments {
                segment.flush_indexes()?;
                if segment.base_offset != self.active_base {
                    segment.shrink_indexes();
                }
            }
        }
        if let Some(epochs) = &self.epochs {
            epochs.write(self.files.disk())?;
        }
        if let Some((path, bytes)) = &self.snapshot {
            let file = self.files.disk().open(path, OpenMode::CreateEmpty);
            file.and_then(|file| file.write_all_at(bytes, 0)).during("write", || path.clone())?;
        }
        Ok(())
    }

    fn sync_files(&self) -> Result<(), StorageError> {
        for segment in &self.segments {
            segment.log.sync().during("sync", || segment.log.path())?;
            let is_active = segment.base_offset == self.active_base;
            match self.kind {
                SyncKind::Commit => {}
                // What an active segment's offset index loses in a power failure is noticed, and costs a longer start.
                SyncKind::Checkpoint if is_active && !self.closing => {
                    segment.sync_indexes_for_checkpoint()?
                }
                SyncKind::Checkpoint => segment.sync_indexes()?,
            }
        }
        if let Some(epochs) = &self.epochs {
            self.sync_file(&epochs.temporary())?;
        }
        for path in &self.snapshots_written {
            self.sync_file(path)?;
        }
        match &self.snapshot {
            // In the middle of a segment it only spares a start some work; a damaged one is noticed.
            Some((path, _)) if self.closing => self.sync_file(path),
            _ => Ok(()),
        }
    }

    fn secure_names(&self) -> Result<(), StorageError> {
        self.segments.iter().try_for_each(|it| it.log.secure_name().during("sync", || it.log.path()))
    }

    fn sync_file(&self, path: &Path) -> Result<(), StorageError> {
        match self.files.disk().open(path, OpenMode::ReadWrite) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            file => file.and_then(|file| file.sync()).during("sync", || path.to_owned()),
        }
    }

    /// Puts synced files in place.
    fn install(&self) -> Result<(), StorageError> {
        let disk = self.files.disk();
        if let Some(epochs) = &self.epochs {
            epochs.install(disk)?;
        }
        for path in self.snapshots_replaced.iter().chain(self.roll_markers.iter().map(|(_, path)| path)) {
            remove_if_there(disk, path)?;
        }
        for path in &self.snapshots_hidden {
            let mut hidden = path.clone().into_os_string();
            hidden.push(names::DELETED);
            match disk.rename(path, hidden.as_ref()) {
                // A concurrent job has replaced the snapshot.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                renamed => renamed.during("rename", || path.clone())?,
            }
        }
        Ok(())
    }

    /// Leaves a trace of a new log, by which a start can tell that it is lost. Returns the file that has the trace.
    fn confirm_new_log(&self) -> Option<Arc<dyn DiskFile>> {
        self.new_log.as_ref().and_then(|(dir, partition)| dir.confirm_new_log(partition))
    }

    fn sync_dirs(&self) -> Result<(), StorageError> {
        self.dirs.iter().try_for_each(|dir| self.files.disk().sync_dir(dir).during("sync", || dir.clone()))
    }
}

impl Log {
    /// What has to be synced now; `None` if nothing. Call it after [`Log::write_staged`]; jobs of a log may overlap.
    pub fn sync_job(&mut self, kind: SyncKind) -> Option<SyncJob> {
        // A checkpoint needs space for indexes and a snapshot, and the reserve is better spent on retention.
        let kind = if self.may_create_files() { kind } else { SyncKind::Commit };
        self.new_sync_job(kind, false)
    }

    /// Returns a checkpoint of only the closed segments, unless those up to `end` have had one. It does not wait for
    /// the active segment, so appends do not wait for it either.
    pub fn closed_sync_job(&mut self, end: Offset) -> Option<SyncJob> {
        let active_base = self.active.segment.base_offset;
        if self.recovery_point() > end.min(active_base) || self.closed_synced_offset >= end.min(active_base) {
            return None;
        } else if !self.may_create_files() {
            return self.sync_job(SyncKind::Commit);
        }
        self.sync_job_up_to(SyncKind::Checkpoint, false, Some(active_base))
    }

    pub(super) fn new_sync_job(&mut self, kind: SyncKind, closing: bool) -> Option<SyncJob> {
        self.sync_job_up_to(kind, closing, None)
    }

    /// Returns a job for the whole log, or for the segments below `closed_end`.
    fn sync_job_up_to(
        &mut self,
        kind: SyncKind,
        closing: bool,
        closed_end: Option<Offset>,
    ) -> Option<SyncJob> {
        if self.is_offline() {
            return None;
        }
        let up_to = closed_end.unwrap_or(self.log_end_offset());
        let from = match kind {
            SyncKind::Commit => self.synced_offset,
            SyncKind::Checkpoint => self.recovery_point(),
        };
        let dirty = match kind {
            SyncKind::Commit => from < up_to || self.names.are_new(),
            SyncKind::Checkpoint => closing || from < up_to || self.epochs_dirty || self.names.are_new(),
        };
        if !dirty && closed_end.is_none() {
            return None;
        }
        // The segment that ends at `from` may have been truncated or received its closing index entry since.
        let first = holder(&self.segments, from + -1);
        let (count, omitted_bytes) = match closed_end {
            Some(_) => (self.segments.len() - 1, self.active.segment.size_bytes()),
            None => (self.segments.len(), 0),
        };
        let markers = self.removable_markers().into_iter();
        let mut job = SyncJob {
            kind,
            closing,
            generation: self.generation,
            up_to,
            bytes: self.shared.dirty_bytes.load(Ordering::Relaxed).saturating_sub(omitted_bytes),
            segments: self.segments[first..count].to_vec(),
            active_base: self.active.segment.base_offset,
            files: self.dir.context.files.clone(),
            epochs: None,
            skipped_epochs: false,
            snapshot: None,
            snapshots_written: Vec::new(),
            snapshots_replaced: Vec::new(),
            snapshots_hidden: Vec::new(),
            roll_markers: markers.map(|marker| (marker, marker.path(&self.path))).collect(),
            dirs: Vec::new(),
            new_log: (!self.own_name.are_synced()).then(|| (Arc::clone(&self.dir), self.partition().clone())),
            names: [self.names.take(), self.own_name.take()],
            visited_at: self.visits.last,
        };
        for (changed, dir) in job.names.iter().zip([&self.path, &self.dir.path]) {
            job.dirs.extend(changed.map(|_| dir.clone()));
        }
        if closing && !job.roll_markers.is_empty() {
            job.name_changed(&self.path);
        }
        if kind == SyncKind::Checkpoint {
            self.checkpoint_end = self.checkpoint_end.max(up_to);
            if std::mem::take(&mut self.epochs_dirty) {
                job.epochs = Some(self.epochs_file.pending(&self.path, self.epochs.entries()));
                job.name_changed(&self.path);
            }
            self.checkpoint_snapshot(&mut job, from);
        }
        if closing && let Some(start) = self.replay_start() {
            self.hide_snapshots(&mut job, start);
        }
        Some(job)
    }

    /// Makes `job` hide the snapshots after `start`, and sync the one that Apache Kafka loads instead.
    fn hide_snapshots(&mut self, job: &mut SyncJob, start: Offset) {
        let hidden = self.snapshots.split_off(self.snapshots.partition_point(|offset| *offset <= start));
        let path = |offset: &Offset| self.path.join(names::offset_file(*offset, names::SNAPSHOT));
        job.snapshots_hidden = hidden.iter().map(path).collect();
        job.snapshots_written.extend(self.snapshots.last().map(path));
        job.name_changed(&self.path);
    }

    /// A producer snapshot at the new recovery point, so that a restart replays nothing below it.
    fn checkpoint_snapshot(&mut self, job: &mut SyncJob, from: Offset) {
        let path = |offset: &Offset| self.path.join(names::offset_file(*offset, names::SNAPSHOT));
        job.snapshots_written = self
            .snapshots
            .iter()
            .filter(|offset| **offset >= from && **offset <= job.up_to)
            .map(path)
            .collect();
        if self.next_offset != job.up_to
            || !self.staged.batches.is_empty()
            || self.snapshots.last() == Some(&job.up_to)
            || job.up_to == Offset::ZERO
        {
            return;
        }
        job.snapshot = Some(self.snapshot_file(job.up_to));
        if job.closing {
            job.name_changed(&self.path);
        }
        let rollback = self.rollback_snapshot();
        let is_kept = |offset: &Offset| Some(*offset) == rollback || self.is_base_offset(*offset);
        let (kept, replaced): (Vec<Offset>, Vec<Offset>) = self.snapshots.iter().copied().partition(is_kept);
        job.snapshots_replaced = replaced.iter().map(path).collect();
        self.snapshots = kept;
    }

    /// Applies the outcome of a sync job. After an error the log is offline: unsynced data may be lost, and a retry
    /// would hide the loss.
    pub fn complete_sync(&mut self, outcome: SyncOutcome) -> Result<(), StorageError> {
        self.or_offline(outcome.result)?;
        for file in &outcome.replaced {
            self.or_offline(file.reopen_if_replaced().during("sync", || file.path()))?;
        }
        self.epochs_dirty |= outcome.skipped_epochs;
        let [names, own_name] = outcome.names;
        self.names.synced(names);
        self.own_name.synced(own_name);
        self.roll_markers.retain(|marker| outcome.roll_markers.iter().all(|(removed, _)| removed != marker));
        if outcome.generation != self.generation {
            // The job may have written a snapshot of producers whose batches were truncated.
            let stale = outcome.snapshot && !self.snapshots.contains(&outcome.up_to);
            let path = self.path.join(names::offset_file(outcome.up_to, names::SNAPSHOT));
            let removed = if stale { remove_if_there(self.dir.context.files.disk(), &path) } else { Ok(()) };
            return self.or_offline(removed);
        }
        self.synced_offset = self.synced_offset.max(outcome.up_to);
        self.integrity.synced.store(self.synced_offset.0, Ordering::Release);
        self.raise_durable_offset();
        if outcome.kind == SyncKind::Checkpoint {
            if outcome.snapshot && self.snapshots.last().is_none_or(|last| *last < outcome.up_to) {
                self.snapshots.push(outcome.up_to);
            } else if outcome.snapshot && !self.snapshots.contains(&outcome.up_to) {
                // The log has rolled in the meantime and has a later snapshot.
                let path = self.path.join(names::offset_file(outcome.up_to, names::SNAPSHOT));
                let removed = remove_if_there(self.dir.context.files.disk(), &path);
                self.or_offline(removed)?;
            }
            if outcome.up_to > outcome.active_base || outcome.up_to == self.log_end_offset() {
                self.visits.checkpoint = outcome.visited_at.min(self.visits.last);
            }
            self.closed_synced_offset = self.closed_synced_offset.max(outcome.active_base);
            let dirty = &self.shared.dirty_bytes;
            dirty.store(dirty.load(Ordering::Relaxed).saturating_sub(outcome.bytes), Ordering::Relaxed);
            if outcome.up_to > self.recovery_point() {
                self.shared.recovery_point.store(outcome.up_to.0, Ordering::Release);
            }
        }
        self.assert_offsets();
        Ok(())
    }
}
