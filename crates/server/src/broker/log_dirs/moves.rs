//! Moves of partitions between this broker's log directories (AlterReplicaLogDirs).
//!
//! A future log is copied from the current log, which continues to accept writes. Once the future log has caught up, it
//! replaces the current log. This module owns the running moves, which use `num.replica.alter.log.dirs.threads`
//! threads. The reconciler performs the replacement, because it owns the partition table.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_commit_log::{AppendError, Log, LogStatus, ReadError, StorageError, SyncKind};
use ottla_metadata::broker_key;
use ottla_metadata::configs::BrokerKey;
use ottla_model::{LeaderEpoch, Millis, Offset, TopicPartition, Uuid};
use ottla_record::{BatchError, Batches};
use ottla_replication::{EpochEnd, truncation_offset};
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;
use tracing::{info, warn};

use super::states::LogDirs;
use crate::broker::context::BrokerContext;
use crate::broker::partition::PartitionHandle;
use crate::broker::partition::Partitions;
use crate::broker::partition::TopicSettings;
use crate::broker::replication::Meter;
use ottla_runtime::clock;
use ottla_runtime::loops;

/// The maximum number of bytes copied in one step.
const CHUNK_BYTES: usize = 1 << 20;

/// Bounds the data that remains to be synced during the replacement, while the partition is unavailable.
const UNSYNCED_BYTES_MAX: usize = 16 << 20;

/// The config that limits the combined rate of all moves, and the prefix of the configs that define its window.
const RATE: BrokerKey<i64> = broker_key!("replica.alter.log.dirs.io.max.bytes.per.second");
const RATE_WINDOW: [BrokerKey<i32>; 2] = [
    broker_key!("alter.log.dirs.replication.quota.window.num"),
    broker_key!("alter.log.dirs.replication.quota.window.size.seconds"),
];

/// How often a throttled thread re-checks the rate limit.
const THROTTLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The delay after a replacement attempt that found the future log behind.
const BEHIND_PAUSE: Duration = Duration::from_millis(1);

/// Completes a move by making the future log the partition's log.
pub trait LogReplacer: Send + Sync {
    /// Replaces the partition's log with `future`, which is stored in the opened directory with index `to`.
    ///
    /// Returns `future` unchanged if it has fallen behind, or if `is_wanted` returns false once no metadata change can
    /// intervene. After an error the partition keeps its log.
    fn replace_log(
        &self,
        handle: &Arc<PartitionHandle>,
        future: Log,
        to: usize,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<Log>, StorageError>;
}

/// The moves in progress, and the threads that run them.
pub struct LogDirMoves {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    running: watch::Sender<Vec<Arc<Move>>>,
    queue: Mutex<Queue>,
    /// Notified when a move is cancelled or stopped.
    end_requested: Condvar,
    copied: Meter,
    /// Whether the broker is stopping. A move that starts then is left to the next process.
    is_stopping: AtomicBool,
}

/// The moves that no thread is currently running. The first one is run to completion, because a shorter move has fewer
/// concurrent writes to copy.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<Task>,
    threads: usize,
}

/// A move in progress.
pub struct Move {
    pub partition: TopicPartition,
    pub to: Uuid,
    end: AtomicI64,
    size: AtomicU64,
    end_wanted: OnceLock<MoveEnd>,
}

/// A worker thread's state for one move.
struct Task {
    moving: Arc<Move>,
    handle: Arc<PartitionHandle>,
    /// Created before any copying, so that the move survives a shutdown or a crash.
    future: Option<Log>,
    unsynced: usize,
    /// The log's [`LogStatus::recompactions`] when the copy began.
    recompactions: u64,
    /// Whether the last step has met damage. The move then occupies no thread until that is repaired.
    awaits_repair: bool,
    /// Whether the future log is from an earlier process. No listing shows that its files are complete.
    is_unproven: bool,
    /// Whether the future log has replaced the partition's log.
    has_replaced: bool,
}

/// Why a move ends before it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MoveEnd {
    /// The move was cancelled. The future log is deleted.
    Cancelled,
    /// As [`Self::Cancelled`], but the partition must end up in this directory, even if the move still completes.
    Reverted(Uuid),
    /// The broker is stopping. The future log is closed, and the next start resumes the move.
    Stopped,
}

impl Move {
    /// Returns the log end offset of the future log.
    pub fn log_end_offset(&self) -> Offset {
        Offset(self.end.load(Ordering::Relaxed))
    }

    pub fn size_bytes(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }
}

impl Task {
    /// Returns whether the next step copies no data, and so is exempt from the rate limit.
    fn is_urgent(&self) -> bool {
        self.future.is_none() || self.moving.end_wanted.get().is_some()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Batch(#[from] BatchError),
}

impl LogDirMoves {
    pub fn new(broker: Arc<BrokerContext>, partitions: Arc<Partitions>, log_dirs: Arc<LogDirs>) -> Arc<Self> {
        Arc::new(Self {
            broker,
            partitions,
            log_dirs,
            running: watch::Sender::default(),
            queue: Mutex::default(),
            end_requested: Condvar::new(),
            copied: Meter::default(),
            is_stopping: AtomicBool::new(false),
        })
    }

    pub fn running(&self) -> Vec<Arc<Move>> {
        self.running.borrow().clone()
    }

    /// Stops all moves so that the next start can resume them.
    pub async fn stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        self.end(&self.running(), MoveEnd::Stopped);
        let _ = self.running.subscribe().wait_for(Vec::is_empty).await;
    }

    /// Cancels the partition's move, if there is one.
    pub fn cancel(&self, partition: &TopicPartition) {
        self.remove(partition, MoveEnd::Cancelled);
    }

    /// Keeps a partition in the directory of `handle`. If it is too late to cancel its move, it is moved back. Must be
    /// called inside a runtime.
    pub fn revert(self: &Arc<Self>, handle: &PartitionHandle, replacer: Arc<dyn LogReplacer>) {
        self.remove(&handle.name, MoveEnd::Reverted(handle.dir_id));
        self.move_back(handle, handle.dir_id, replacer);
    }

    /// Starts a move to `dir` if the partition has left it, unless a later request has started another move.
    fn move_back(self: &Arc<Self>, former: &PartitionHandle, dir: Uuid, replacer: Arc<dyn LogReplacer>) {
        let is_moving = self.running.borrow().iter().any(|known| known.partition == former.name);
        if let Ok(current) = self.partitions.by_id(former.topic_id, former.name.partition)
            && current.dir_id != dir
            && !is_moving
        {
            self.start(&current, dir, None, replacer);
        }
    }

    fn remove(&self, partition: &TopicPartition, how: MoveEnd) {
        let mut ours = Vec::new();
        self.running.send_modify(|running| {
            ours.extend(running.extract_if(.., |known| known.partition == *partition));
        });
        self.end(&ours, how);
    }

    fn end(&self, moves: &[Arc<Move>], how: MoveEnd) {
        for known in moves {
            // The first reason wins.
            let _ = known.end_wanted.set(how);
        }
        self.end_requested.notify_all();
    }

    /// Starts to move a partition to the directory `to`, into the future log `begun` if there is one. Cancels any move
    /// of the partition to another directory. Must be called inside a runtime.
    pub fn start(
        self: &Arc<Self>,
        handle: &Arc<PartitionHandle>,
        to: Uuid,
        begun: Option<Log>,
        replacer: Arc<dyn LogReplacer>,
    ) {
        if self.running.borrow().iter().any(|known| known.partition == handle.name && known.to == to) {
            return;
        }
        self.cancel(&handle.name);
        let moving = Arc::new(Move {
            partition: handle.name.clone(),
            to,
            end: AtomicI64::new(0),
            size: AtomicU64::new(0),
            end_wanted: OnceLock::new(),
        });
        self.running.send_modify(|running| running.push(Arc::clone(&moving)));
        if self.is_stopping.load(Ordering::SeqCst) {
            self.end(std::slice::from_ref(&moving), MoveEnd::Stopped);
        }
        self.enqueue(
            Task {
                moving,
                handle: Arc::clone(handle),
                is_unproven: begun.is_some(),
                future: begun,
                unsynced: 0,
                recompactions: handle.view().recompactions(),
                awaits_repair: false,
                has_replaced: false,
            },
            replacer,
        );
    }

    fn enqueue(self: &Arc<Self>, task: Task, replacer: Arc<dyn LogReplacer>) {
        let threads = self.broker.layers().get(broker_key!("num.replica.alter.log.dirs.threads"));
        let threads = threads.map_or(self.log_dirs.opened().len(), |count| count.max(1) as usize);
        let mut queue = self.queue.lock();
        queue.waiting.push_back(task);
        if queue.threads < threads {
            queue.threads += 1;
            let moves = Arc::clone(self);
            let work = async move { moves.work(&replacer).await };
            loops::spawn("ottla-move", work).expect("start a log directory move thread");
        }
    }

    /// Runs moves until the queue is empty.
    async fn work(self: &Arc<Self>, replacer: &Arc<dyn LogReplacer>) {
        while let Some(mut task) = self.next().await {
            loops::interleave().await;
            task.future = self.step(&**replacer, &mut task).unwrap_or_else(|error| {
                let (moving, handle) = (&task.moving, &task.handle);
                warn!(partition = %handle.name, %error, "cannot move the partition to another log directory");
                if let MoveError::Storage(error) | MoveError::Append(AppendError::Storage(error)) = error
                    && error.is_disk_fault()
                {
                    self.log_dirs.fail(moving.to, &error);
                }
                None
            });
            if std::mem::take(&mut task.awaits_repair) {
                let (moves, replacer) = (Arc::clone(self), Arc::clone(replacer));
                tokio::spawn(async move {
                    let Task { handle, moving, .. } = &task;
                    let is_current =
                        || moves.partitions.by_id(handle.topic_id, handle.name.partition).is_ok();
                    handle.await_repair(|| moving.end_wanted.get().is_none() && is_current()).await;
                    moves.enqueue(task, replacer);
                });
            } else if task.future.is_some() {
                self.queue.lock().waiting.push_front(task);
                // The replacement may be waiting for other tasks.
                loops::pause_if_inline(BEHIND_PAUSE).await;
            } else {
                self.running.send_modify(|running| running.retain(|known| !Arc::ptr_eq(known, &task.moving)));
                if task.has_replaced
                    && let Some(MoveEnd::Reverted(dir)) = task.moving.end_wanted.get()
                {
                    self.move_back(&task.handle, *dir, Arc::clone(replacer));
                }
            }
        }
    }

    /// Returns the next task once the rate limit allows it. Returns `None` if the queue is empty; the thread must then
    /// exit.
    async fn next(&self) -> Option<Task> {
        loop {
            if let ControlFlow::Break(task) = self.try_next() {
                return task;
            }
            loops::pause_if_inline(THROTTLE_CHECK_INTERVAL).await;
        }
    }

    /// Continues if the rate limit holds back all tasks, after a wait on a thread of its own.
    fn try_next(&self) -> ControlFlow<Option<Task>> {
        let mut queue = self.queue.lock();
        let urgent = queue.waiting.iter().position(Task::is_urgent);
        let is_throttled = || self.copied.is_exceeded(&self.broker, RATE, RATE_WINDOW, clock::steady());
        if urgent.is_some() || queue.waiting.is_empty() || !is_throttled() {
            let task = queue.waiting.remove(urgent.unwrap_or(0));
            queue.threads -= usize::from(task.is_none());
            return ControlFlow::Break(task);
        }
        if !loops::is_inline() {
            self.end_requested.wait_for(&mut queue, THROTTLE_CHECK_INTERVAL);
        }
        ControlFlow::Continue(())
    }

    /// Runs the next step of a move. Returns the future log unless the move has ended.
    fn step(&self, replacer: &dyn LogReplacer, task: &mut Task) -> Result<Option<Log>, MoveError> {
        let (moving, handle) = (&task.moving, &task.handle);
        let Some(index) = self.log_dirs.opened().iter().position(|dir| dir.id == moving.to) else {
            return Ok(None);
        };
        let dir = &self.log_dirs.opened()[index].dir;
        let Some(future) = task.future.take() else {
            let config = {
                let image = self.broker.image();
                TopicSettings::resolve(&self.broker.layers(), &image, &handle.name.topic).log
            };
            return Ok(Some(dir.create_future_log(&handle.name, handle.topic_id, config, clock::now())?));
        };
        let path = future.path().to_owned();
        self.fill(replacer, task, future, index).inspect_err(|_| {
            // Apache Kafka fails to start if a partition has several leftover future logs.
            if let Err(error) = dir.remove_dir(&path) {
                warn!(path = %path.display(), %error, "cannot delete the future replica directory");
            }
        })
    }

    /// Copies the next chunk. If nothing is left to copy, replaces the partition's log with `future`.
    fn fill(
        &self,
        replacer: &dyn LogReplacer,
        task: &mut Task,
        mut future: Log,
        index: usize,
    ) -> Result<Option<Log>, MoveError> {
        let (moving, dir) = (&task.moving, &self.log_dirs.opened()[index].dir);
        let end = moving.end_wanted.get();
        if self.log_dirs.has_failed(moving.to) {
            warn!(partition = %moving.partition, dir = %dir.path().display(), "move aborted: log directory failed");
            return Ok(None);
        }
        if end == Some(&MoveEnd::Stopped) {
            dir.close_logs(vec![future])?;
            return Ok(None);
        }
        // An earlier move may have replaced the partition's log while this move was being requested.
        let current = self.partitions.table().by_id(task.handle.topic_id, moving.partition.partition).ok();
        let current = current.filter(|handle| handle.dir_id != moving.to && !handle.view().is_offline());
        let Some(handle) = current.filter(|_| end.is_none()) else {
            let path = future.path().to_owned();
            drop(future);
            dir.remove_dir(&path)?;
            return Ok(None);
        };
        if task.is_unproven {
            match is_intact_copy(&mut future, handle.view(), || moving.end_wanted.get().is_none())? {
                None => return Ok(Some(future)),
                Some(true) => {}
                Some(false) => future.truncate_fully_and_start_at(handle.log_start_offset(), clock::now())?,
            }
            task.is_unproven = false;
        }
        let copied = match copy(&handle, &mut future) {
            Err(
                MoveError::Read(ReadError::Storage(error @ StorageError::Damaged { .. }))
                | MoveError::Storage(error @ StorageError::Damaged { .. }),
            ) => {
                warn!(partition = %handle.name, %error, "the log directory move waits for a repair");
                (task.handle, task.awaits_repair) = (handle, true);
                return Ok(Some(future));
            }
            copied => copied?,
        };
        let recompactions = handle.view().recompactions();
        if std::mem::replace(&mut task.recompactions, recompactions) != recompactions {
            future.truncate_fully_and_start_at(handle.log_start_offset(), clock::now())?;
            return Ok(Some(future));
        }
        self.copied.record(copied as u64, clock::steady());
        task.unsynced += copied;
        if task.unsynced >= UNSYNCED_BYTES_MAX {
            sync(&mut future)?;
            task.unsynced = 0;
        }
        moving.end.store(future.log_end_offset().0, Ordering::Relaxed);
        moving.size.store(future.size_bytes(), Ordering::Relaxed);
        if copied > 0 {
            return Ok(Some(future));
        }
        // The move may be cancelled while the replacer is busy with a metadata change.
        let is_wanted = || moving.end_wanted.get().is_none();
        let behind = replacer.replace_log(&handle, future, index, &is_wanted)?;
        task.has_replaced = behind.is_none();
        match behind {
            None => {
                info!(partition = %handle.name, dir = %dir.path().display(), "log directory move completed")
            }
            // The log was appended to or truncated in the meantime. There is no event to wait for
            // (tidy: thread::sleep).
            Some(_) => std::thread::sleep(BEHIND_PAUSE),
        }
        Ok(behind)
    }
}

/// Syncs the whole log. Blocks.
pub fn sync(log: &mut Log) -> Result<(), StorageError> {
    log.sync_job(SyncKind::Checkpoint).map_or(Ok(()), |job| log.complete_sync(job.run()))
}

/// Reads a future log back, and returns whether it lacks nothing before its end, or `None` once `is_wanted` is false.
fn is_intact_copy(
    future: &mut Log,
    source: &LogStatus,
    is_wanted: impl Fn() -> bool,
) -> Result<Option<bool>, StorageError> {
    let start = source.log_start_offset();
    // A missing segment of a compacted log looks like a cleaned one.
    if future.config().cleanup_compact
        || future.log_start_offset() > start
        || future.local_start_offset() > source.local_start_offset().max(start)
    {
        return Ok(Some(false));
    }
    sync(future)?;
    while let Some(mut job) = future.scrub_job(clock::now())? {
        while job.step()?.is_some() {
            if !is_wanted() {
                return Ok(None);
            }
        }
    }
    Ok(Some(future.damage().is_empty() && future.reindex_job().is_none()))
}

/// Copies the next chunk to the future log. Returns the number of bytes copied.
pub fn copy(handle: &PartitionHandle, future: &mut Log) -> Result<usize, MoveError> {
    let (view, now) = (handle.view(), clock::now());
    let generation = || handle.run_blocking(|partition| partition.log.generation());
    if let Some(gap) = future.unconfirmed_gap() {
        future.truncate_to(gap, now)?;
    }
    let (from, bytes) = loop {
        let known = generation();
        if future.log_end_offset() < view.log_start_offset() {
            future.truncate_fully_and_start_at(view.log_start_offset(), now)?;
        }
        truncate_diverged(view, future, now)?;
        if future.log_end_offset() < view.local_start_offset() && view.is_tiered() {
            let state = handle.run_blocking(move |it| (it.log.config().clone(), it.log.local_start(now)));
            let Some((config, start)) = state else { return Ok(0) };
            future.set_config(config);
            future.restart_after_tier(&start?, now)?;
        }
        let from = future.log_end_offset();
        // A follower has yet to fetch the records of such a gap, and its copy would not know that.
        let end = view.unconfirmed_gap().unwrap_or(Offset::MAX);
        if from >= end {
            return Ok(0);
        }
        let read = handle.read_checked(from..end).read(CHUNK_BYTES).map_err(ReadError::from);
        // A read that overlaps a truncation may return a mix of old and new data.
        if generation() == known && from >= view.local_start_offset() {
            let bytes = match read?.filter(|bytes| !bytes.is_empty()) {
                None if end == Offset::MAX => handle.batch_for_trailing_gap(from)?,
                bytes => bytes,
            };
            break (from, bytes.unwrap_or_default());
        }
    };
    let mut batches = Vec::new();
    let mut copied = 0;
    for batch in Batches::new(bytes) {
        let batch = batch?;
        if batch.header.base_offset >= from || future.size_bytes() == 0 {
            copied += batch.bytes.len();
            batches.push(batch);
        }
    }
    future.append_as_follower(batches, now)?;
    future.set_high_watermark(view.high_watermark());
    future.increment_log_start(view.log_start_offset());
    Ok(copied)
}

/// Truncates the future log to where it diverges from the current log, as a follower would. The current log may have
/// been truncated and rewritten in another epoch.
fn truncate_diverged(view: &LogStatus, future: &mut Log, now: Millis) -> Result<(), StorageError> {
    let last_epoch =
        |view: &LogStatus| view.epochs().latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch);
    let end_of = |view: &LogStatus, epoch| {
        view.end_offset_for_epoch(epoch).map(|(epoch, end)| EpochEnd { epoch, end })
    };
    loop {
        let (copied, log_end, end) = (future.view(), future.log_end_offset(), view.log_end_offset());
        // The current log may have lost its last epoch entirely, so its latest epoch can be the older one.
        let offset = match end_of(view, last_epoch(&copied).min(last_epoch(view))) {
            Some(known) => truncation_offset(known, end_of(&copied, known.epoch), log_end).min(end),
            None => end,
        };
        if offset >= log_end {
            return Ok(());
        }
        let start = view.log_start_offset();
        if offset <= start {
            // The log start offset may be inside a batch, whose remaining records would then be skipped.
            future.truncate_fully_and_start_at(start, now)?;
        } else {
            future.truncate_to(offset, now)?;
        }
    }
}
