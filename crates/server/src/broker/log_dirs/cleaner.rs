//! The log cleaner. It compacts logs, dirtiest first, on `log.cleaner.threads` threads.
//!
//! A cleaning job is planned inside the log's shard, runs on a cleaner thread, and is applied inside the shard. A
//! damaged log waits for its repair. One with records that cannot be decoded is skipped until the node restarts. After
//! any other error, such as a full disk, the log is retried in the next pass. The configs are re-read before each log.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use ottla_commit_log::{CleanJob, CleanerLimits, LogDir, StorageError};
use ottla_metadata::broker_key;
use ottla_model::Uuid;
use ottla_runtime::pacer::Pacer;
use ottla_runtime::{clock, loops};
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::moves::LogDirMoves;
use super::states::LogDirs;
use crate::broker::context::BrokerContext;
use crate::broker::partition::PartitionHandle;
use crate::broker::partition::Partitions;

/// The minimum interval between two scans of all logs, regardless of `log.cleaner.backoff.ms`.
const BACKOFF_MS_MIN: i64 = 10;
/// The cleaner pauses once it is this far ahead of `log.cleaner.io.max.bytes.per.second`.
const AHEAD_MAX: Duration = Duration::from_millis(50);
/// How often a throttled cleaner checks whether the node is stopping.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// One cleaner thread.
#[derive(Clone)]
pub struct Cleaner {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    moves: Arc<LogDirMoves>,
    shared: Arc<Mutex<Shared>>,
}

/// The state that all cleaner threads share.
#[derive(Default)]
struct Shared {
    /// Logs to skip, because a thread is cleaning them or has failed to clean them.
    busy: HashSet<LogKey>,
    /// Limits the combined I/O.
    pacer: Pacer,
}

/// A topic id and a partition index. The id ensures that a topic recreated under the same name is not skipped.
type LogKey = (Uuid, i32);

/// A snapshot of the cleaner's configs.
struct Settings {
    threads: usize,
    backoff: Duration,
    limits: CleanerLimits,
    bytes_per_second: f64,
}

/// A log that is due for cleaning.
struct Candidate {
    handle: Arc<PartitionHandle>,
    dir: LogDir,
    dirty_ratio: f64,
}

impl Cleaner {
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        log_dirs: Arc<LogDirs>,
        moves: Arc<LogDirMoves>,
    ) -> Self {
        Self { broker, partitions, log_dirs, moves, shared: Arc::default() }
    }

    /// Cleans until `stop` is signalled or dropped. Also manages the other cleaner threads, which exit with it. Blocks
    /// its thread.
    pub async fn run(self, mut stop: UnboundedReceiver<()>) {
        let mut others: Vec<UnboundedSender<()>> = Vec::new();
        loop {
            let settings = self.settings();
            others.truncate(settings.threads.saturating_sub(1));
            while others.len() + 1 < settings.threads {
                let (stop_other, mut stopped) = mpsc::unbounded_channel();
                let other = self.clone();
                let name = format!("ottla-cleaner-{}", others.len() + 1);
                let spawned = loops::spawn(&name, async move { while other.turn(&mut stopped).await {} });
                if let Err(error) = spawned {
                    error!(%error, "cannot start an additional log cleaner thread");
                    break;
                }
                others.push(stop_other);
            }
            if !self.turn(&mut stop).await {
                return;
            }
        }
    }

    /// Waits for the backoff, then cleans all dirty logs. Returns whether the thread should continue.
    async fn turn(&self, stop: &mut UnboundedReceiver<()>) -> bool {
        if loops::receive(stop, self.settings().backoff).await != Err(RecvTimeoutError::Timeout) {
            return false;
        }
        let mut failed = Vec::new();
        while self.clean_dirtiest(stop, &mut failed).await && !is_stopped(stop) {}
        self.shared.lock().busy.retain(|key| !failed.contains(key));
        !is_stopped(stop)
    }

    fn settings(&self) -> Settings {
        let layers = self.broker.layers();
        let enabled = layers.get(broker_key!("log.cleaner.enable"));
        let threads =
            if enabled { layers.get(broker_key!("log.cleaner.threads")).max(0) as usize } else { 0 };
        let map_bytes = self.broker.config.resources.cleaner_bytes(&layers) as usize / threads.max(1);
        Settings {
            threads,
            backoff: Duration::from_millis(
                layers.get(broker_key!("log.cleaner.backoff.ms")).max(BACKOFF_MS_MIN) as u64,
            ),
            limits: CleanerLimits {
                map_bytes,
                load_factor: layers.get(broker_key!("log.cleaner.io.buffer.load.factor")),
                ..CleanerLimits::default()
            },
            bytes_per_second: layers.get(broker_key!("log.cleaner.io.max.bytes.per.second")),
        }
    }

    /// Cleans the dirtiest log and returns whether there was one. A log that fails stays marked as busy, and is added
    /// to `failed` if it should be retried.
    async fn clean_dirtiest(&self, stop: &UnboundedReceiver<()>, failed: &mut Vec<LogKey>) -> bool {
        let settings = self.settings();
        if settings.threads == 0 {
            return false;
        }
        let Some(candidate) = self.claim_dirtiest() else { return false };
        let rate = (settings.bytes_per_second > 0.0).then_some(settings.bytes_per_second as u64);
        self.shared.lock().pacer.set_rate(rate);
        let mut began = Instant::now();
        let mut pace = |bytes| {
            let shared = self.shared.lock();
            shared.pacer.charge(bytes, began);
            let until = shared.pacer.busy_until(Instant::now() + AHEAD_MAX);
            drop(shared);
            // If the node is stopping, the remaining work runs unthrottled.
            while let Some(left) = until.and_then(|until| until.checked_duration_since(Instant::now()))
                && !left.is_zero()
                && !is_stopped(stop)
            {
                std::thread::park_timeout(left.min(STOP_CHECK_INTERVAL));
            }
            began = Instant::now();
        };
        let cleaned = clean(&candidate, settings.limits, &mut pace).await;
        let key = key(&candidate.handle);
        // The refresh of an outdated log stops its cleaning, which is no fault.
        let has_yielded = |it: &StorageError| {
            matches!(it, StorageError::Damaged { .. }) && candidate.handle.view().outdated().is_some()
        };
        if cleaned.as_ref().is_err_and(has_yielded) {
            failed.push(key);
        } else if let Err(error) = cleaned {
            warn!(partition = %candidate.handle.name, %error, "cannot compact the log");
            if error.is_failed_disk() {
                self.log_dirs.fail(candidate.handle.dir_id, &error);
            }
            if !matches!(error, StorageError::Corrupt { .. }) {
                failed.push(key);
            }
        } else {
            self.shared.lock().busy.remove(&key);
        }
        true
    }

    /// Claims the dirtiest log that no other thread is cleaning.
    fn claim_dirtiest(&self) -> Option<Candidate> {
        let table = self.partitions.table();
        // Skip logs that are being moved: the future log may contain a record whose tombstone has not been copied yet.
        let moving = self.moves.running();
        let is_moving =
            |handle: &PartitionHandle| moving.iter().any(|moving| moving.partition == handle.name);
        let is_free = |shared: &Shared, handle: &PartitionHandle| !shared.busy.contains(&key(handle));
        let compacted =
            table.partitions().filter(|handle| handle.rules.load().compacted && !handle.view().is_offline());
        let candidates =
            compacted.filter(|handle| !is_moving(handle) && is_free(&self.shared.lock(), handle));
        let mut candidates: Vec<Candidate> = candidates.filter_map(|handle| self.candidate(handle)).collect();
        candidates.sort_by(|a, b| b.dirty_ratio.total_cmp(&a.dirty_ratio));
        let mut shared = self.shared.lock();
        let claimed = candidates.into_iter().find(|candidate| is_free(&shared, &candidate.handle))?;
        shared.busy.insert(key(&claimed.handle));
        Some(claimed)
    }

    fn candidate(&self, handle: &Arc<PartitionHandle>) -> Option<Candidate> {
        // Compaction needs free space for its output.
        let dir = self.log_dirs.by_id(handle.dir_id).filter(|dir| !dir.dir.is_full())?.dir.clone();
        let checkpoint = dir.cleaner_offset(&handle.name);
        let dirty_ratio = handle.run_blocking(move |partition| {
            // Otherwise only a write would close the segment, and a quiet topic would never meet the deadline.
            let lag_ms = partition.log.config().max_compaction_lag_ms;
            if lag_ms < i64::MAX {
                partition.log.roll_by_clock(lag_ms, clock::now()).ok()?;
            }
            let cleanable = partition.log.cleanable(checkpoint, clock::now()).ok()??;
            cleanable.is_due(partition.log.config()).then_some(cleanable.dirty_ratio)
        });
        Some(Candidate { handle: Arc::clone(handle), dir, dirty_ratio: dirty_ratio.flatten()? })
    }
}

fn is_stopped(stop: &UnboundedReceiver<()>) -> bool {
    stop.is_closed() || !stop.is_empty()
}

fn key(handle: &PartitionHandle) -> LogKey {
    (handle.topic_id, handle.name.partition)
}

async fn clean(
    candidate: &Candidate,
    limits: CleanerLimits,
    pace: &mut (dyn FnMut(u64) + Send),
) -> Result<(), StorageError> {
    let Some(job) = job(candidate, limits)? else { return Ok(()) };
    loops::interleave().await;
    let mut cleaning = job.start(pace)?;
    loops::interleave().await;
    let handle = &candidate.handle;
    while let Some(group) = cleaning.next_group(pace)? {
        loops::interleave().await;
        let continues = handle.run_blocking(|partition| partition.log.put_cleaned(group));
        if !continues.unwrap_or(Ok(false))? {
            return Ok(());
        }
    }
    loops::interleave().await;
    let dir = candidate.dir.clone();
    let completed = handle.run_blocking(move |partition| {
        let (clean_to, stats) = partition.log.complete_clean(cleaning)?;
        // Runs inside the shard, so that it cannot happen after the directory's final checkpoint.
        let noted = dir.set_cleaner_offset(&partition.handle.name, clean_to);
        Some(noted.map(|()| (clean_to, stats)))
    });
    if let Some((clean_to, stats)) = completed.flatten().transpose()? {
        let (partition, read, kept) = (&handle.name, stats.records_read, stats.records_kept);
        match kept < read {
            true => {
                info!(%partition, %clean_to, read, kept, "deleted records, because of cleanup.policy=compact")
            }
            false => debug!(%partition, %clean_to, read, "compacted the log"),
        }
    }
    Ok(())
}

fn job(candidate: &Candidate, limits: CleanerLimits) -> Result<Option<CleanJob>, StorageError> {
    let checkpoint = candidate.dir.cleaner_offset(&candidate.handle.name);
    let job = candidate.handle.run_blocking(move |partition| {
        let (log, now) = (&partition.log, clock::now());
        // Another thread may have cleaned the log since it was selected.
        let due = log.cleanable(checkpoint, now)?.filter(|cleanable| cleanable.is_due(log.config()));
        Ok(due.map(|cleanable| log.clean_job(cleanable, limits, now)))
    });
    job.unwrap_or(Ok(None))
}
