//! Moves of partitions between this broker's log directories (AlterReplicaLogDirs).
//!
//! A future log is filled from the partition's log while that goes on being written; when it has caught up it takes the
//! other's place. Owns which moves run, on `num.replica.alter.log.dirs.threads` threads; the change of places is the
//! reconciler's, as it owns who serves a partition.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::{AppendError, Log, LogView, ReadError, StorageError, SyncKind};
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

/// What is copied at once.
const CHUNK_BYTES: usize = 1 << 20;

/// What is left to sync when the logs change places, while nobody can use the partition, is less.
const UNSYNCED_BYTES_MAX: usize = 16 << 20;

/// The setting that limits all moves together, and what the names begin with of those for the time that it looks at.
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const RATE_WINDOW: &str = "alter.log.dirs.replication.quota.window";

/// How often a thread that the limit holds looks whether it still does.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// After a change of places that came too late.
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

/// The moves that are under way, and the threads that work on them.
pub struct LogDirMoves {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    running: watch::Sender<Vec<Arc<Move>>>,
    queue: Mutex<Queue>,
    /// A move is to end.
    told: Condvar,
    copied: Meter,
}

/// What no thread has in hand. The first is worked on until it is done: the sooner the less is written to it meanwhile.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<Task>,
    threads: usize,
}

/// A move under way.
pub struct Move {
    pub partition: TopicPartition,
    pub to: Uuid,
    end: AtomicI64,
    size: AtomicU64,
    end_wanted: OnceLock<MoveEnd>,
}

/// A move as a thread works on it.
struct Task {
    moving: Arc<Move>,
    handle: Arc<PartitionHandle>,
    /// Made first of all, so that a stop or a crash does not make the broker forget the move.
    future: Option<Log>,
    unsynced: usize,
}

/// How a move ends before it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MoveEnd {
    /// Its target is removed.
    Cancelled,
    /// The broker stops: what is there is closed, and the next start goes on.
    Stopped,
}

impl Move {
    /// How far the future log goes.
    pub fn log_end_offset(&self) -> Offset {
        Offset(self.end.load(Ordering::Relaxed))
    }

    pub fn size_bytes(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }
}

impl Task {
    /// Whether there is something to do that copies nothing.
    fn is_urgent(&self) -> bool {
        self.future.is_none() || self.moving.end_wanted.get().is_some()
    }
}

#[derive(Debug, thiserror::Error)]
enum MoveError {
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
            told: Condvar::new(),
            copied: Meter::default(),
        })
    }

    pub fn running(&self) -> Vec<Arc<Move>> {
        self.running.borrow().clone()
    }

    /// Ends all moves, so that the next start can go on with them.
    pub async fn stop(&self) {
        self.end(&self.running(), MoveEnd::Stopped);
        let _ = self.running.subscribe().wait_for(Vec::is_empty).await;
    }

    /// Gives a move of the partition up, if there is one.
    pub fn cancel(&self, partition: &TopicPartition) {
        let mut ours = Vec::new();
        self.running.send_modify(|running| {
            ours.extend(running.extract_if(.., |known| known.partition == *partition));
        });
        self.end(&ours, MoveEnd::Cancelled);
    }

    fn end(&self, moves: &[Arc<Move>], how: MoveEnd) {
        for known in moves {
            // The first word counts.
            let _ = known.end_wanted.set(how);
        }
        self.told.notify_all();
    }

    /// Moves a partition to the directory `to`, from where an earlier attempt had come if there was one. A move to
    /// elsewhere is given up. Called inside a runtime.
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
        let threads = self.broker.layers().broker("num.replica.alter.log.dirs.threads");
        let threads = threads.and_then(|value| value.as_i64());
        let threads = threads.map_or(self.log_dirs.opened().len(), |count| count.max(1) as usize);
        let mut queue = self.queue.lock();
        queue.waiting.push_back(Task { moving, handle: Arc::clone(handle), future: begun, unsynced: 0 });
        if queue.threads < threads {
            queue.threads += 1;
            let moves = Arc::clone(self);
            let work = async move { moves.work(&*replacer) };
            loops::spawn("ottla-move", work).expect("start a thread for moves");
        }
    }

    /// Works on moves until there are none.
    fn work(&self, replacer: &dyn LogReplacer) {
        while let Some(mut task) = self.next() {
            task.future = self.go_on(replacer, &mut task).unwrap_or_else(|error| {
                let (moving, handle) = (&task.moving, &task.handle);
                warn!(partition = %handle.name, %error, "cannot move the partition");
                if let MoveError::Storage(error) | MoveError::Append(AppendError::Storage(error)) = error
                    && error.is_disk_fault()
                {
                    self.log_dirs.fail(moving.to, &error);
                }
                None
            });
            if task.future.is_some() {
                self.queue.lock().waiting.push_front(task);
            } else {
                self.running.send_modify(|running| running.retain(|known| !Arc::ptr_eq(known, &task.moving)));
            }
        }
    }

    /// What to go on with as soon as the limit lets it; `None` if there is nothing, and the thread ends.
    fn next(&self) -> Option<Task> {
        let mut queue = self.queue.lock();
        loop {
            let urgent = queue.waiting.iter().position(Task::is_urgent);
            let is_held = || self.copied.is_exceeded(&self.broker, RATE, RATE_WINDOW, clock::steady());
            if urgent.is_some() || queue.waiting.is_empty() || !is_held() {
                let task = queue.waiting.remove(urgent.unwrap_or(0));
                queue.threads -= usize::from(task.is_none());
                return task;
            }
            self.told.wait_for(&mut queue, LOOK_EVERY);
        }
    }

    /// Makes a move's next step. Gives the future log back unless the move has ended.
    fn go_on(&self, replacer: &dyn LogReplacer, task: &mut Task) -> Result<Option<Log>, MoveError> {
        let (moving, handle) = (&task.moving, &task.handle);
        let Some(index) = self.log_dirs.opened().iter().position(|dir| dir.id == moving.to) else {
            return Ok(None);
        };
        let dir = &self.log_dirs.opened()[index].dir;
        let Some(future) = task.future.take() else {
            let config = {
                let image = self.broker.image();
                TopicSettings::resolve(&self.broker.layers(), &image.configs.topic(&handle.name.topic)).log
            };
            return Ok(Some(dir.create_future_log(&handle.name, handle.topic_id, config, clock::now())?));
        };
        let path = future.path().to_owned();
        self.fill(replacer, task, future, index).inspect_err(|_| {
            // Apache Kafka does not start where several are left of one partition.
            if let Err(error) = dir.remove_dir(&path) {
                warn!(path = %path.display(), %error, "cannot remove what was copied");
            }
        })
    }

    /// Copies what comes next. When that is nothing, `future` takes the partition's place.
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
            warn!(partition = %moving.partition, dir = %dir.path().display(), "not moved: the log directory has failed");
            return Ok(None);
        }
        if end == Some(&MoveEnd::Stopped) {
            dir.close_logs(vec![future])?;
            return Ok(None);
        }
        // A move that ended while this one was asked for has given the partition another log.
        let current = self.partitions.table().by_id(task.handle.topic_id, moving.partition.partition).ok();
        let current = current.filter(|handle| handle.dir_id != moving.to && !handle.view().is_offline());
        let Some(handle) = current.filter(|_| end != Some(&MoveEnd::Cancelled)) else {
            let path = future.path().to_owned();
            drop(future);
            dir.remove_dir(&path)?;
            return Ok(None);
        };
        let copied = copy(&handle, &mut future)?;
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
        match behind {
            None => info!(partition = %handle.name, dir = %dir.path().display(), "moved"),
            // Written to, or cut, in the meantime: there is nothing else to wait for (tidy: thread::sleep).
            Some(_) => std::thread::sleep(BEHIND_PAUSE),
        }
        Ok(behind)
    }
}

/// Makes everything durable; blocks.
pub fn sync(log: &mut Log) -> Result<(), StorageError> {
    log.sync_job(SyncKind::Checkpoint).map_or(Ok(()), |job| log.complete_sync(job.run()))
}

/// Copies what comes next; how many bytes.
fn copy(handle: &PartitionHandle, future: &mut Log) -> Result<usize, MoveError> {
    let (view, now) = (handle.view(), clock::now());
    let generation = || handle.run_blocking(|partition| partition.log.generation());
    let (from, bytes) = loop {
        let known = generation();
        if future.log_end_offset() < view.log_start_offset() {
            future.truncate_fully_and_start_at(view.log_start_offset(), now)?;
        }
        cut(view, future, now)?;
        let from = future.log_end_offset();
        let read = read(view, from);
        // What was read while the log was cut may be neither what was there nor what came instead.
        if generation() == known && from >= view.log_start_offset() {
            break (from, read?);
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

fn read(view: &LogView, from: Offset) -> Result<Bytes, MoveError> {
    Ok(view.read_bytes(from, view.log_end_offset(), CHUNK_BYTES)?)
}

/// Cuts the future log, as a follower's is cut, to where it is the same as the partition's: that may have been cut
/// itself, and written anew in another epoch.
fn cut(view: &LogView, future: &mut Log, now: Millis) -> Result<(), StorageError> {
    let last_epoch = |view: &LogView| view.epochs().latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch);
    let end_of =
        |view: &LogView, epoch| view.end_offset_for_epoch(epoch).map(|(epoch, end)| EpochEnd { epoch, end });
    loop {
        let (copied, log_end, end) = (future.view(), future.log_end_offset(), view.log_end_offset());
        // The partition may have given its last epoch up altogether, and know of none so late.
        let offset = match end_of(view, last_epoch(&copied).min(last_epoch(view))) {
            Some(known) => truncation_offset(known, end_of(&copied, known.epoch), log_end).min(end),
            None => end,
        };
        if offset >= log_end {
            return Ok(());
        }
        let start = view.log_start_offset();
        if offset <= start {
            // It may lie within a batch, whose rest would be passed over.
            future.truncate_fully_and_start_at(start, now)?;
        } else {
            future.truncate_to(offset, now)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use ottla_commit_log::{FirstBatch, LogConfig, SimDisk};
    use ottla_model::NodeId;
    use ottla_replication::Registration;

    use super::*;
    use crate::broker::partition::tests::{durable_partition, log_dir, name, registration, stamped};
    use crate::broker::partition::{Correction, Partition, Replicated};

    /// Has a follower take records from a leader in `epoch`.
    fn replicate(partition: &mut Partition, epoch: i32, offsets: Range<i64>, high_watermark: i64) {
        let replicated = Replicated {
            epoch: LeaderEpoch(epoch),
            batches: offsets.map(|offset| stamped(offset, epoch)).collect(),
            high_watermark: Offset(high_watermark),
            log_start: Offset::ZERO,
        };
        partition.replicate(replicated, Millis(1)).unwrap();
    }

    fn bytes_of(view: &LogView) -> Bytes {
        let plan = view.read(Offset::ZERO, view.log_end_offset(), usize::MAX, FirstBatch::Whole).unwrap();
        plan.to_bytes().unwrap()
    }

    /// While a follower moves, a new leader has it cut off what was copied already, and what comes instead is committed
    /// before the move goes on. The former records have the same offsets, and would take the place of the others.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn what_a_partition_gives_up_while_it_moves_does_not_move() {
        let (shard, slot) = durable_partition(&SimDisk::new()).await;
        let mut future = log_dir(&SimDisk::new())
            .create_future_log(&name(), Uuid::ONE, LogConfig::default(), Millis(1))
            .unwrap();
        let follow = |epoch| Registration { leader_epoch: LeaderEpoch(epoch), ..registration(NodeId(2)) };
        let (third, fifth) = (follow(3), follow(5));
        let handle = shard
            .run(move |state| {
                let partition = state.partition(slot).unwrap();
                partition.apply(&third, Millis(1));
                replicate(partition, 3, 0..100, 80);
                Arc::clone(&partition.handle)
            })
            .await;
        while copy(&handle, &mut future).unwrap() > 0 {}
        assert_eq!(future.log_end_offset(), Offset(100));
        shard
            .run(move |state| {
                let partition = state.partition(slot).unwrap();
                partition.apply(&fifth, Millis(1));
                let end = EpochEnd { epoch: LeaderEpoch(3), end: Offset(90) };
                let diverged = Correction::Diverged(end, Offset::ZERO);
                partition.correct(LeaderEpoch(5), diverged, Millis(1)).unwrap();
                replicate(partition, 5, 90..150, 150);
            })
            .await;
        while copy(&handle, &mut future).unwrap() > 0 {}
        assert_eq!(future.log_end_offset(), Offset(150));
        assert!(bytes_of(&future.view()) == bytes_of(handle.view()));
    }
}
