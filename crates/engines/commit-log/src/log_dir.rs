//! One entry of `log.dirs`: its lock, its marker, its checkpoints, and the logs in it.
//!
//! This module owns the files at the top of a log directory and the names of partition directories. The logs belong to
//! the caller that opened them. Checkpoints read the logs' published state, from any thread.

pub(crate) mod checks;
mod evidence;
pub(crate) mod journal_replay;
pub(crate) mod lost_logs;
mod other_dirs;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_model::{BrokerEpoch, Millis, Offset, TopicPartition, Uuid};
use parking_lot::Mutex;
use thiserror::Error;

use self::journal_replay::{OnDamage, ReplayOutcome, replay};
use crate::backlog::{Backlog, BacklogEntry, BacklogSender};
use crate::checkpoint::{
    self, CLEAN_SHUTDOWN, CLEANER_CHECKPOINT, CheckpointError, LOCK, META_PROPERTIES, MetaProperties,
    OffsetCheckpoint, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT,
};
use crate::claim;
use crate::config::LogConfig;
use crate::dir_shared::{DirShared, LogContext, metadata_partition};
use crate::disk::{Disk, write_file_atomically};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::journal::{self, Journal, JournalConfig};
use crate::listing::format::ListedLog;
use crate::load_progress::LoadProgress;
use crate::log::{LoadOptions, LoadReport, Log, SyncJob};
use crate::names::{self, METADATA_TOPIC, PartitionDir, suffixed_dir};
use crate::reserve::Priority;
use crate::segment::remove_if_there;
use crate::text_file::{read_lossy, read_text, read_topic_id};
use crate::view::LogStatus;

/// Left by tiered storage; not a partition.
const REMOTE_INDEX_CACHE: &str = "remote-log-index-cache";

/// A log directory. Clones are the same directory.
#[derive(Clone, Debug)]
pub struct LogDir {
    pub(crate) shared: Arc<DirShared>,
}

/// A directory that cannot be used.
#[derive(Debug, Error)]
pub enum OpenDirError {
    #[error("{} is locked by another process", .0.display())]
    Locked(PathBuf),
    #[error("{} is invalid, so restore it with the ids of the cluster and of this node: {source}", path.display())]
    MetaProperties { path: PathBuf, source: CheckpointError },
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// What to do with a partition directory that was found.
#[derive(Clone, PartialEq, Debug)]
pub enum Disposition {
    Load(LogConfig),
    /// The replica has synced all records below its high watermark, so a power failure does not explain their loss.
    LoadSynced(LogConfig),
    /// No other replica can restore the end of the log, so a lost end stays as a gap.
    LoadOnlyReplica {
        config: LogConfig,
        is_fsync: bool,
    },
    /// Not assigned to this broker: renamed to `-stray` and left alone.
    Stray,
}

/// All logs of a directory.
#[derive(Debug)]
pub struct LoadedDir {
    pub logs: Vec<Log>,
    /// Targets of unfinished moves between directories.
    pub future_logs: Vec<Log>,
    /// `-delete` directories left from before: to be removed (see [`LogDir::remove_dir`]).
    pub deleted_dirs: Vec<PathBuf>,
    /// The last stop was clean.
    pub clean: bool,
    /// The broker epoch in the marker of a clean stop, else -1.
    pub previous_broker_epoch: BrokerEpoch,
    pub report: LoadReport,
}

impl LogDir {
    /// Takes the directory (creating it if needed) and locks it against every other process.
    pub fn open(context: LogContext, path: impl Into<PathBuf>) -> Result<Self, OpenDirError> {
        let path = path.into();
        let disk = context.files.disk();
        disk.create_dir(&path).during("create", || path.clone())?;
        // The lock file may need a reserved inode.
        let reserve = context.files.reserve_for(&path);
        let lock_path = path.join(LOCK);
        let Some(lock) = disk.lock(&lock_path).during("lock", || lock_path)? else {
            return Err(OpenDirError::Locked(path));
        };
        Ok(Self {
            shared: Arc::new(DirShared {
                reserve,
                progress: Arc::default(),
                journal: OnceLock::new(),
                backlog: OnceLock::new(),
                run: OnceLock::new(),
                checksums: Mutex::default(),
                kept: Mutex::default(),
                deleted_dirs: Mutex::default(),
                path,
                context,
                lock: Mutex::new(Some(lock)),
                logs: Mutex::default(),
                metadata_log: Mutex::default(),
                listing: Mutex::default(),
                recovery_points: Mutex::default(),
                cleaner_offsets: Mutex::default(),
                log_starts: Mutex::default(),
                high_watermarks: Mutex::default(),
                last_number: Mutex::default(),
                stale_cleaner_entries: Mutex::default(),
            }),
        })
    }

    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// Passes the entries for `backlog` to `send` from now on. Appends call it, so it must not block. Only the first
    /// call has an effect.
    pub fn report_backlog(&self, backlog: &Backlog, send: impl Fn(BacklogEntry) + Send + Sync + 'static) {
        self.shared.backlog.get_or_init(|| BacklogSender::new(backlog, send));
    }

    /// Logs of this directory that are open.
    pub fn log_count(&self) -> usize {
        self.shared.logs.lock().len()
    }

    /// The disk that the directory is on.
    pub fn shared_disk(&self) -> Arc<dyn Disk> {
        self.shared.context.files.shared_disk()
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.shared.context.files.disk()
    }

    /// (total, usable) bytes of the file system.
    pub fn space(&self) -> Result<(u64, u64), StorageError> {
        self.disk().space(self.path()).during("stat", || self.path().to_owned())
    }

    /// Sets disk space aside, so that the node keeps working and can restart when the disk is full.
    pub fn reserve_space(&self) -> Result<(), StorageError> {
        self.shared.reserve.establish().during("write", || self.path().join(names::RESERVE))
    }

    /// Returns whether a write has found no free blocks or inodes, and [`Self::check_space`] has not found any since.
    /// [`Priority`] describes the writes that continue in this state.
    pub fn is_full(&self) -> bool {
        self.shared.reserve.is_full()
    }

    /// Ends the full state if there is enough free space. Call it periodically. It does nothing in any other state.
    pub fn check_space(&self) -> Result<(), StorageError> {
        self.shared.check_space()
    }

    /// Returns the directories of deleted logs that are waiting for [`Self::remove_dir`].
    pub fn deleted_dirs(&self) -> Vec<PathBuf> {
        self.shared.deleted_dirs.lock().iter().cloned().collect()
    }

    /// What `meta.properties` says; `None` if the directory was never formatted.
    pub fn meta_properties(&self) -> Result<Option<MetaProperties>, OpenDirError> {
        read_meta_properties(self.disk(), self.path())
    }

    /// Replaces `meta.properties`, and keeps the mark of a journal.
    pub fn write_meta_properties(&self, meta: &MetaProperties) -> Result<(), StorageError> {
        match journal::is_marked(self.disk(), self.path())? {
            true => {
                self.write_text(META_PROPERTIES, &MetaProperties::with_journal_mark(&meta.format(), None))
            }
            false => self.write_text(META_PROPERTIES, &meta.format()),
        }
    }

    /// Returns the journal that logs may [use](Log::use_journal) after [`Self::load_all`]. `directory_id` must be that
    /// of `meta.properties`, and `new_salt` must return numbers that producers cannot guess.
    pub fn enable_journal(
        &self,
        directory_id: Uuid,
        config: JournalConfig,
        new_salt: fn() -> u64,
    ) -> Arc<Journal> {
        let (dir, disk) =
            ((self.path().to_owned(), directory_id), (self.shared_disk(), self.shared.reserve.clone()));
        self.shared.journal.get_or_init(|| Arc::new(Journal::new(dir, disk, config, new_salt))).clone()
    }

    /// Writes the journal that a crash has left to the segments, and removes it and its mark. No log may be open.
    ///
    /// Errors: [`StorageError::Corrupt`] for a damaged journal, [`StorageError::Foreign`] for an unknown version,
    /// and faults. The mark then stays.
    pub fn replay_journal(&self, on_damage: OnDamage) -> Result<ReplayOutcome, StorageError> {
        if on_damage == OnDamage::Discard {
            claim::remove(self.disk(), self.path())?;
        }
        replay(&self.shared, on_damage)
    }

    fn write_text(&self, name: &str, text: &str) -> Result<(), StorageError> {
        let path = self.path().join(name);
        write_file_atomically(self.disk(), &path, text.as_bytes()).during("write", || path)
    }

    /// Returns the progress of [`Self::load_all`]. It does not keep the directory locked.
    pub fn load_progress(&self) -> Arc<LoadProgress> {
        Arc::clone(&self.shared.progress)
    }

    /// Loads all logs, in parallel on `threads` threads, which also call `choose`. Call it once, after taking the lock.
    /// It removes the clean shutdown marker and replays the journal first.
    ///
    /// Directories that hold no partition, such as `lost+found`, are left alone.
    pub fn load_all(
        &self,
        threads: usize,
        choose: &(dyn Fn(&TopicPartition, Option<Uuid>) -> Disposition + Sync),
        now: Millis,
    ) -> Result<LoadedDir, StorageError> {
        self.shared.progress.begin();
        let entries = self.disk().list(self.path()).during("list", || self.path().to_owned())?;
        self.shared.find_kept_files(self.path(), &entries);
        let evidence = self.gather_evidence(&entries)?;
        let is_unused =
            self.shared.run.get().is_some() && entries.iter().all(|it| it.name != REPLICATION_CHECKPOINT);
        let mut loaded = LoadedDir {
            logs: Vec::new(),
            future_logs: Vec::new(),
            deleted_dirs: Vec::new(),
            clean: evidence.clean_marker.is_some(),
            previous_broker_epoch: evidence.clean_marker.unwrap_or(BrokerEpoch::NONE),
            report: LoadReport {
                logs_shortened: evidence.is_journal_damaged.into(),
                ..LoadReport::default()
            },
        };
        let mut found = Vec::new();
        for entry in entries.into_iter().filter(|entry| entry.is_dir && entry.name != REMOTE_INDEX_CACHE) {
            let path = self.path().join(&entry.name);
            if let Some(number) = names::number_of(&entry.name) {
                let mut last = self.shared.last_number.lock();
                *last = number.max(*last);
            }
            match PartitionDir::parse(&entry.name) {
                None => {
                    tracing::warn!(path = %path.display(), "ignoring a directory that is not a partition")
                }
                Some(PartitionDir::Live(partition)) if &*partition.topic == METADATA_TOPIC => {}
                Some(PartitionDir::Delete(_)) if names::number_of(&entry.name).is_none() => {}
                Some(PartitionDir::Delete(_)) => loaded.deleted_dirs.push(path),
                Some(PartitionDir::Stray(_)) => {}
                Some(PartitionDir::Live(partition)) => found.push((partition, path, false)),
                Some(PartitionDir::Future(partition)) => found.push((partition, path, true)),
            }
        }
        let (next, remaining) = (AtomicUsize::new(0), self.shared.progress.add_logs(found.len()));
        let results = Mutex::new(Vec::new());
        let worker = || {
            while let Some((partition, path, is_future)) = found.get(next.fetch_add(1, Ordering::Relaxed)) {
                let (options, listed) = evidence.of(partition, now);
                let result = self.load_or_stray(partition, path, options, listed, choose);
                results.lock().push((*is_future, result));
                remaining.finish_one();
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..threads.min(found.len()) {
                scope.spawn(worker);
            }
            worker();
        });
        for (is_future, result) in results.into_inner() {
            let Some((log, report)) = result? else { continue };
            loaded.report.segments_recovered += report.segments_recovered;
            loaded.report.bytes_scanned += report.bytes_scanned;
            loaded.report.bytes_truncated += report.bytes_truncated;
            loaded.report.logs_shortened += report.logs_shortened;
            if is_future {
                loaded.future_logs.push(log);
            } else {
                self.register(&log);
                loaded.logs.push(log);
            }
        }
        loaded.logs.sort_unstable_by(|a, b| a.partition().cmp(b.partition()));
        // These offsets would pass for evidence of a loss after the next crash.
        let is_shorter = |log: &Log| {
            evidence.high_watermarks.get(log.partition()).is_some_and(|it| log.log_end_offset() < *it)
        };
        // The file also shows that a broker has used the directory.
        if is_unused || loaded.logs.iter().any(is_shorter) {
            // For a log that has lost its end, keep the old high watermark in the checkpoint. It is the only evidence
            // of the loss until the listing records it.
            let committed = |log: &LogStatus| log.lost_end().map_or(log.high_watermark(), |lost| lost.end);
            unless_disk_full(self.write_high_watermarks(committed))?;
        }
        let is_outdated = self.shared.with_stored_checks(|file| {
            file.logs.retain(|partition, _| *partition == metadata_partition());
            file.run = self.shared.run.get().map(|run| run.id);
            file.shutdown.take().is_some() || file.run.is_some()
        });
        let is_lowered = |log: &Log| {
            evidence.log_starts.get(log.partition()).is_some_and(|it| log.log_start_offset() < *it)
        };
        if loaded.logs.iter().any(is_lowered) {
            unless_disk_full(self.checkpoint_log_starts())?;
        } else if is_outdated || !self.findings().is_empty() {
            self.checkpoint_checks()?;
        }
        Ok(loaded)
    }

    fn load_or_stray(
        &self,
        partition: &TopicPartition,
        path: &Path,
        options: LoadOptions,
        listed: Option<&ListedLog>,
        choose: &(dyn Fn(&TopicPartition, Option<Uuid>) -> Disposition + Sync),
    ) -> Result<Option<(Log, LoadReport)>, StorageError> {
        let mut topic_id = read_topic_id(self.disk(), path)?;
        let is_future = path.to_string_lossy().ends_with("-future");
        if topic_id.is_none() && !is_future && !self.has_log_files(path)? {
            // Only the name is a partition's, as with `backup-2024`.
            tracing::warn!(path = %path.display(), "ignoring a directory that holds no log");
            return Ok(None);
        }
        let mut listed = listed.filter(|_| !is_future);
        let displaced = listed.filter(|it| options.trust.is_exact && Some(it.topic_id) != topic_id);
        if let Some(other) = listed.take_if(|listed| topic_id.is_some_and(|id| id != listed.topic_id))
            && !self.is_listed_topic(topic_id)
            && self.restore_topic_id(
                (partition, path),
                (other, topic_id.unwrap_or(Uuid::ZERO)),
                options.clean,
                choose,
            )?
        {
            (topic_id, listed) = (Some(other.topic_id), Some(other));
        }
        let (config, options) = match choose(partition, topic_id) {
            Disposition::Load(config) => (config, options),
            Disposition::LoadSynced(config) => (config, LoadOptions { is_fsync: !is_future, ..options }),
            Disposition::LoadOnlyReplica { config, is_fsync } => {
                (config, LoadOptions { is_only_replica: !is_future, is_fsync, ..options })
            }
            Disposition::Stray => {
                self.shared
                    .find_kept_files(path, &self.disk().list(path).during("list", || path.to_owned())?);
                self.detach_kept_files(partition)?;
                self.rename_dir(path, partition, "-stray")?;
                self.sync()?;
                // A directory of another topic has taken the place of the listed log.
                let is_wanted = |it: &&ListedLog| {
                    it.synced_end > Offset::ZERO
                        && matches!(choose(partition, Some(it.topic_id)), Disposition::LoadOnlyReplica { .. })
                };
                let Some(lost) = displaced.filter(is_wanted) else { return Ok(None) };
                self.replace_listed_log(partition, lost.topic_id)?;
                return self.load_or_stray(partition, path, options, Some(lost), choose);
            }
        };
        Log::load(self.shared.clone(), path.to_owned(), partition.clone(), config, options, listed.cloned())
            .map(Some)
    }

    pub(crate) fn has_log_files(&self, path: &Path) -> Result<bool, StorageError> {
        let entries = self.disk().list(path).during("list", || path.to_owned())?;
        let is_segment =
            |name: &str| names::parse_offset_file(name.trim_end_matches(names::SWAP), names::LOG).is_some();
        Ok(entries.iter().any(|entry| entry.name == names::PARTITION_METADATA || is_segment(&entry.name)))
    }

    /// The broker epoch in the marker of a clean stop, which stays; `None` without a marker.
    pub fn clean_marker(&self) -> Result<Option<BrokerEpoch>, StorageError> {
        let text = read_lossy(self.disk(), &self.path().join(CLEAN_SHUTDOWN))?;
        Ok(text.map(|text| checkpoint::parse_clean_shutdown(&text)))
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.disk().sync_dir(self.path()).during("sync", || self.path().to_owned())
    }

    fn register(&self, log: &Log) {
        if &*log.partition().topic != METADATA_TOPIC {
            log.integrity.state.lock().dir = Some(Arc::<DirShared>::downgrade(&self.shared));
            self.shared.logs.lock().insert(log.partition().clone(), log.shared.clone());
            self.shared.outdate_listing(log.partition());
        }
    }

    /// Creates the log of a new partition, or opens one that is there and was not loaded before. The directory is
    /// durable with the log's first sync. Touches the disk, so not for a shard's thread.
    pub fn create_log(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
        config: LogConfig,
        now: Millis,
    ) -> Result<Log, StorageError> {
        self.create_registered(partition, Some(topic_id), config, now)
    }

    /// Like [`Self::create_log`], but saves the sync of the topic id. The caller must store the id before it uses the
    /// log, with [`Self::set_topic_ids`] or [`Log::set_topic_id`].
    pub fn create_log_without_id(
        &self,
        partition: &TopicPartition,
        config: LogConfig,
        now: Millis,
    ) -> Result<Log, StorageError> {
        self.create_registered(partition, None, config, now)
    }

    /// Stores the topic ids of many new logs with two syncs of the file system. After an error, which includes a system
    /// without such a sync, [`Log::set_topic_id`] stores those that are missing.
    pub fn set_topic_ids(&self, logs: &mut [(Log, Uuid)]) -> Result<(), StorageError> {
        Log::set_topic_ids(logs, self.disk(), self.path()).during("write", || self.path().to_owned())
    }

    fn create_registered(
        &self,
        partition: &TopicPartition,
        topic_id: Option<Uuid>,
        config: LogConfig,
        now: Millis,
    ) -> Result<Log, StorageError> {
        if !self.shared.reserve.admits_new_files(Priority::Coordinator) {
            return Err(StorageError::Full(self.path().to_owned()));
        }
        let path = self.path().join(partition.to_string());
        let log = self.open_log(path, partition, topic_id, config, now)?;
        self.register(&log);
        self.shared.record_new_log(partition).map(|()| log)
    }

    /// Creates a future log (`-future`), the target of a partition's move into this directory. It has no readers and is
    /// in no checkpoint until [`Self::promote_future_log`].
    pub fn create_future_log(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
        config: LogConfig,
        now: Millis,
    ) -> Result<Log, StorageError> {
        let path = self.path().join(suffixed_dir(partition, self.next_number(), "-future"));
        // Remove the directory on failure: Apache Kafka does not start if a partition has several future logs.
        self.open_log(path.clone(), partition, Some(topic_id), config, now)
            .inspect_err(|_| drop(self.remove_dir(&path)))
    }

    /// A caught-up future log becomes the partition's log: its directory takes the plain name. The caller has taken the
    /// former one out of service in its own directory ([`Self::delete_log`]), if there was one.
    pub fn promote_future_log(&self, log: &mut Log) -> Result<(), StorageError> {
        self.shared.check_journal()?;
        let path = self.path().join(log.partition().to_string());
        self.disk().rename(log.path(), &path).during("rename", || log.path().to_owned())?;
        self.sync()?;
        self.shared.move_kept_files(log.path(), &path);
        log.moved_to(path);
        self.register(log);
        self.shared.record_new_log(log.partition())?;
        if let Some(file) = self.shared.confirm_new_log(log.partition()) {
            let _ = file.sync();
        }
        Ok(())
    }

    /// Opens (or creates) `__cluster_metadata-0`: every batch is checked, as Kafka does.
    pub fn open_metadata_log(&self, config: LogConfig, now: Millis) -> Result<Log, StorageError> {
        let partition = metadata_partition();
        let log =
            self.open_log(self.path().join(partition.to_string()), &partition, Some(Uuid::ONE), config, now)?;
        if let Some(scrub) =
            self.shared.with_stored_checks(|file| file.logs.get(&partition).map(|it| it.scrub.clone()))
        {
            log.integrity.state.lock().scrub = scrub;
        }
        *self.shared.metadata_log.lock() = Arc::downgrade(&log.shared);
        Ok(log)
    }

    fn open_log(
        &self,
        path: PathBuf,
        partition: &TopicPartition,
        topic_id: Option<Uuid>,
        config: LogConfig,
        now: Millis,
    ) -> Result<Log, StorageError> {
        self.shared.check_journal()?;
        self.remove_checkpoint_entries(partition)?;
        self.disk().create_dir(&path).during("create", || path.clone())?;
        let synced_end =
            self.listed_metadata_end().filter(|_| *partition == metadata_partition()).unwrap_or(Offset::ZERO);
        let options = LoadOptions { is_new: true, synced_end, ..LoadOptions::unknown(now) };
        let (mut log, _) = Log::load(self.shared.clone(), path, partition.clone(), config, options, None)?;
        if let Some(topic_id) = topic_id {
            log.set_topic_id(topic_id)?;
        }
        // A cleaner offset left by an earlier log of this name does not apply to this one.
        self.shared.lower_cleaner_offset(partition, log.log_start_offset())?;
        Ok(log)
    }

    /// Takes logs out of service: their directories are renamed to `-delete`. Readers that have them open finish.
    /// Remove the returned directories with [`Self::remove_dir`] after `file.delete.delay.ms`.
    pub fn delete_logs(&self, logs: Vec<Log>) -> Result<Vec<PathBuf>, StorageError> {
        self.retire_logs(logs, "-delete")
    }

    /// [`Self::delete_logs`] of one.
    pub fn delete_log(&self, log: Log) -> Result<PathBuf, StorageError> {
        let path = log.path().to_owned();
        Ok(self.retire_logs(vec![log], "-delete")?.pop().unwrap_or(path))
    }

    /// Like [`Self::delete_log`], for a log that is not assigned to this broker: it is kept as `-stray`.
    pub fn stray_log(&self, mut log: Log) -> Result<PathBuf, StorageError> {
        log.void_journal_entries()?;
        let path = log.path().to_owned();
        Ok(self.retire_logs(vec![log], "-stray")?.pop().unwrap_or(path))
    }

    /// Renames the logs' directories, and cancels their journal entries. A topic id would not keep those from the next
    /// log with the name, because a replica can leave and return.
    fn retire_logs(&self, logs: Vec<Log>, suffix: &str) -> Result<Vec<PathBuf>, StorageError> {
        let numbers: Vec<_> = logs.iter().filter_map(Log::live_journal_number).collect();
        let renamed = self.rename_logs(logs, suffix);
        let Some(journal) = self.shared.journal.get().filter(|_| !numbers.is_empty()) else { return renamed };
        let paths = renamed.inspect_err(|error| journal.fail(error))?;
        journal.void(&numbers).map(|()| paths)
    }

    /// Renames the logs' directories with one sync. The checkpoints list the logs until they are next written, so a
    /// deletion does not take longer with more logs.
    fn rename_logs(&self, logs: Vec<Log>, suffix: &str) -> Result<Vec<PathBuf>, StorageError> {
        let mut paths = Vec::with_capacity(logs.len());
        for mut log in logs {
            let partition = log.partition().clone();
            log.set_deleted();
            let to = self.rename_dir(log.path(), &partition, suffix)?;
            log.moved_to(to.clone());
            self.shared.logs.lock().remove(&partition);
            self.shared.outdate_listing(&partition);
            if self.shared.cleaner_offsets.lock().remove(&partition).is_some() {
                self.shared.stale_cleaner_entries.lock().insert(partition);
            }
            paths.push(to);
        }
        self.sync()?;
        Ok(paths)
    }

    /// Rewrites the checkpoints that still have an offset of an earlier log with this name. After a crash, that offset
    /// would be applied to the new log.
    fn remove_checkpoint_entries(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let is_listed = |on_disk: &Mutex<OffsetCheckpoint>| {
            on_disk.lock().get(partition).is_some_and(|offset| *offset != Offset::ZERO)
        };
        if is_listed(&self.shared.recovery_points) {
            self.checkpoint_recovery_points()?;
        }
        if is_listed(&self.shared.log_starts) {
            self.checkpoint_log_starts()?;
        }
        if is_listed(&self.shared.high_watermarks) {
            self.checkpoint_high_watermarks()?;
        }
        if self.shared.listing.lock().outdated.contains(partition) {
            self.checkpoint_checks()?;
        }
        if self.shared.stale_cleaner_entries.lock().contains(partition) {
            self.remove_stale_cleaner_entries()?;
        }
        Ok(())
    }

    /// Rewrites the cleaner's checkpoint if it may still list deleted logs.
    fn remove_stale_cleaner_entries(&self) -> Result<(), StorageError> {
        let offsets = self.shared.cleaner_offsets.lock();
        let mut stale = self.shared.stale_cleaner_entries.lock();
        if !stale.is_empty() {
            self.shared.write_offsets(CLEANER_CHECKPOINT, &offsets)?;
            stale.clear();
        }
        Ok(())
    }

    /// Returns a number that no other directory here has. It is a counter, not random, so that simulations repeat.
    fn next_number(&self) -> u128 {
        let mut last = self.shared.last_number.lock();
        *last = last.wrapping_add(1);
        *last
    }

    /// The new name is durable with the next [`Self::sync`].
    fn rename_dir(
        &self,
        from: &Path,
        partition: &TopicPartition,
        suffix: &str,
    ) -> Result<PathBuf, StorageError> {
        let to = self.path().join(suffixed_dir(partition, self.next_number(), suffix));
        self.disk().rename(from, &to).during("rename", || from.to_owned())?;
        if suffix == "-delete" {
            self.shared.deleted_dirs.lock().insert(to.clone());
        }
        Ok(to)
    }

    /// Removes a directory that [`Self::delete_log`] or [`Self::load_all`] returned. Takes long: run it anywhere.
    pub fn remove_dir(&self, path: &Path) -> Result<(), StorageError> {
        self.shared.deleted_dirs.lock().remove(path);
        self.shared.context.files.forget_dir(path);
        match self.disk().remove_dir(path) {
            // A full disk has it removed before its delay is over.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.during("remove", || path.to_owned()),
        }
    }

    /// Writes the recovery points of all logs. Every `log.flush.offset.checkpoint.interval.ms`, on any thread.
    pub fn checkpoint_recovery_points(&self) -> Result<(), StorageError> {
        // From before the points are read, so that a checkpoint never overtakes a lowering.
        let mut on_disk = self.shared.recovery_points.lock();
        let offsets = self.shared.published(|log| Some(log.get(&log.recovery_point)));
        self.checkpoint_checks()?;
        self.shared.write_offsets(RECOVERY_POINT_CHECKPOINT, &offsets)?;
        *on_disk = offsets;
        drop(on_disk);
        self.remove_stale_cleaner_entries()
    }

    /// Writes the log start offsets that the first segment does not imply.
    pub fn checkpoint_log_starts(&self) -> Result<(), StorageError> {
        self.shared.write_log_starts(&mut self.shared.log_starts.lock())
    }

    /// Returns a number that changes when a log of this node gets a [job to rebuild an index](Log::reindex_job).
    pub fn rebuilds_requested(&self) -> u64 {
        self.shared.context.files.rebuilds_requested.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Writes the high watermarks. Every `replica.high.watermark.checkpoint.interval.ms`, on any thread.
    pub fn checkpoint_high_watermarks(&self) -> Result<(), StorageError> {
        self.write_high_watermarks(LogStatus::high_watermark)
    }

    fn write_high_watermarks(&self, committed: impl Fn(&LogStatus) -> Offset) -> Result<(), StorageError> {
        let mut on_disk = self.shared.high_watermarks.lock();
        let offsets = self.shared.published(|log| Some(committed(log)));
        self.shared.write_offsets(REPLICATION_CHECKPOINT, &offsets)?;
        *on_disk = offsets;
        Ok(())
    }

    /// Up to where a compacted log is clean; `None` if it never was.
    pub fn cleaner_offset(&self, partition: &TopicPartition) -> Option<Offset> {
        self.shared.cleaner_offset(partition)
    }

    /// Notes up to where a log is clean now and writes the checkpoint.
    pub fn set_cleaner_offset(&self, partition: &TopicPartition, offset: Offset) -> Result<(), StorageError> {
        let mut offsets = self.shared.cleaner_offsets.lock();
        offsets.insert(partition.clone(), offset);
        self.shared.write_offsets(CLEANER_CHECKPOINT, &offsets)
    }

    /// Closes logs of this directory ([`Log::close`]), many with one sync of the whole file system.
    pub fn close_logs(&self, logs: Vec<Log>) -> Result<(), StorageError> {
        let (mut jobs, mut closing) = (Vec::new(), Vec::new());
        for mut log in logs {
            match log.close_job()? {
                Some(job) => {
                    jobs.push(job);
                    closing.push(log);
                }
                None => log.close_files(),
            }
        }
        let outcomes = SyncJob::run_all(jobs, self.disk(), self.path());
        for (mut log, outcome) in closing.into_iter().zip(outcomes) {
            log.complete_sync(outcome)?;
            log.close_files();
        }
        Ok(())
    }

    /// The last step of a clean stop: all logs of the directory were closed ([`Log::close`]) without error. Removes the
    /// journal, writes the checkpoints, then the marker, then lets the lock go.
    pub fn close_clean(&self, broker_epoch: BrokerEpoch) -> Result<(), StorageError> {
        self.shared.journal.get().map_or(Ok(()), |journal| journal.close())?;
        self.checkpoint_high_watermarks()?;
        self.shared.write_checks(&self.shared.log_starts.lock(), Some(broker_epoch))?;
        self.checkpoint_recovery_points()?;
        self.checkpoint_log_starts()?;
        claim::remove(self.disk(), self.path())?;
        self.write_text(CLEAN_SHUTDOWN, &checkpoint::format_clean_shutdown(broker_epoch))?;
        self.unlock()
    }

    /// Returns whether `meta.properties` has the mark of a journal, for which other programs reject the directory.
    pub fn has_open_journal(&self) -> bool {
        journal::is_marked(self.disk(), self.path()).unwrap_or(false)
    }

    /// Lets the lock go without a marker: the next start recovers.
    pub fn unlock(&self) -> Result<(), StorageError> {
        self.shared.stop_journal();
        self.shared.listing.lock().is_closed = true;
        // Remove the file first, so that no other process locks a file that is about to be deleted.
        remove_if_there(self.disk(), &self.path().join(LOCK))?;
        self.shared.lock.lock().take();
        Ok(())
    }
}

/// Reads `meta.properties` of a directory without opening it.
pub fn read_meta_properties(disk: &dyn Disk, dir: &Path) -> Result<Option<MetaProperties>, OpenDirError> {
    let path = dir.join(META_PROPERTIES);
    match read_text(disk, &path)? {
        None => Ok(None),
        Some(text) => match MetaProperties::parse(&text) {
            Ok(meta) => Ok(Some(meta)),
            Err(source) => Err(OpenDirError::MetaProperties { path, source }),
        },
    }
}
