//! The scrub of a node's log directories, including the metadata log.
//!
//! A directory has a thread only while one of its logs is due. The thread reads 1 MiB at a time, within
//! `log.scrub.bytes.per.second`, and rests four times as long as each read took, so that it yields to a busy disk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use ottla_commit_log::{LogDir, LogStatus, LogView, StorageError};
use ottla_metadata::broker_key;
use ottla_model::random::Random;
use ottla_model::{ConfigResourceType, Millis, TopicPartition};
use ottla_runtime::clock;
use ottla_runtime::loops::{self, Loop};
use ottla_runtime::pacer::Pacer;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::broker::context::BrokerContext;
use crate::broker::leadership::{LeadershipListener, ReplicaRole};
use crate::broker::partition::PartitionHandle;
use ottla_coordinator::ImageUpdate;

const REST_FACTOR: u32 = 4;
/// The shortest and the longest time between two searches for logs that are due.
const CHECK_INTERVALS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(60)];
/// How soon a resting thread notices another rate.
const RATE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a round in which a log could not be read.
const ERROR_PAUSE: Duration = Duration::from_secs(10);

/// The scrubs of one node.
pub struct Scrubs {
    broker: Arc<BrokerContext>,
    /// Empty unless the node is running, because each keeps its directory locked.
    dirs: Mutex<Vec<ScrubbedDir>>,
    /// Makes the task search for logs that are due.
    changed: Notify,
    /// The logs whose last job has failed for another reason than damage.
    failed: Mutex<BTreeSet<TopicPartition>>,
    pub bytes_read: AtomicU64,
}

struct ScrubbedDir {
    dir: LogDir,
    /// A message makes the thread choose its next log again, and closing the channel stops it.
    thread: Option<(UnboundedSender<()>, Loop)>,
}

/// The running scrubs. Dropping it stops them.
pub struct RunningScrubs {
    scrubs: Arc<Scrubs>,
    task: JoinHandle<()>,
    metadata_dir: LogDir,
}

/// The state of one directory's scrub.
#[derive(Default)]
pub struct DirProgress {
    pub bytes_left: u64,
    pub oldest_pass: Option<Millis>,
    pub overdue_ms: i64,
}

/// Why a thread has left a pass.
enum Interruption {
    Stopped,
    /// Another log may be more urgent.
    Replan,
    Failed(StorageError),
}

impl Scrubs {
    pub fn new(broker: Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            broker,
            dirs: Mutex::default(),
            changed: Notify::new(),
            failed: Mutex::default(),
            bytes_read: 0.into(),
        })
    }

    /// Starts to scrub the loaded directories of a broker, and that of the metadata log.
    pub fn start(self: &Arc<Self>, data_dirs: Vec<LogDir>, metadata_dir: LogDir) -> RunningScrubs {
        let own_dir =
            data_dirs.iter().all(|dir| dir.path() != metadata_dir.path()).then(|| metadata_dir.clone());
        *self.dirs.lock() = data_dirs
            .into_iter()
            .chain(own_dir.clone())
            .map(|dir| ScrubbedDir { dir, thread: None })
            .collect();
        RunningScrubs {
            scrubs: self.clone(),
            task: tokio::spawn(self.clone().supervise(own_dir)),
            metadata_dir,
        }
    }

    pub fn dirs(&self) -> Vec<LogDir> {
        self.dirs.lock().iter().map(|it| it.dir.clone()).collect()
    }

    /// Returns `log.scrub.interval.ms`.
    pub fn interval_ms(&self) -> i64 {
        self.broker.layers().get(broker_key!("log.scrub.interval.ms"))
    }

    /// Makes a pass of each log due, before all routine ones.
    pub fn request(&self, logs: &[LogView]) {
        for log in logs {
            self.failed.lock().remove(log.partition());
            log.request_scrub();
        }
        self.replan();
    }

    fn replan(&self) {
        self.dirs.lock().iter().flat_map(|it| &it.thread).for_each(|(inbox, _)| _ = inbox.send(()));
        self.changed.notify_one();
    }

    /// Returns whether the log's pass cannot continue, for example because a file cannot be opened.
    pub fn has_failed(&self, log: &LogStatus) -> bool {
        self.failed.lock().contains(log.partition())
    }

    pub fn progress(&self, logs: &[LogView]) -> DirProgress {
        let (mut progress, interval_ms, now) = (DirProgress::default(), self.interval_ms(), clock::now());
        for log in logs {
            progress.oldest_pass = progress.oldest_pass.into_iter().chain(log.scrub_state().last_pass).min();
            progress.overdue_ms = progress.overdue_ms.max(now - self.due_at(log, interval_ms));
            progress.bytes_left += if self.is_due(log, interval_ms) { log.scrub_bytes_left() } else { 0 };
        }
        progress
    }

    /// Returns when a routine pass is due. The first one depends on the broker, so that replicas are not read in step.
    fn due_at(&self, log: &LogStatus, interval_ms: i64) -> Millis {
        let (state, name) = (log.scrub_state(), log.partition());
        let parts = name.topic.bytes().map(i32::from).chain([name.partition, self.broker.node_id.0]);
        let seed = || parts.fold(0, |hash: u64, part| hash.wrapping_mul(0x0100_0000_01b3) ^ part as u64);
        let now = clock::now();
        match state.last_pass {
            _ if interval_ms < 0 => Millis::MAX,
            // The clock has been set back, so the time since then is unknown.
            last_pass if last_pass.unwrap_or(state.known_since) > now => now,
            Some(began) => began + interval_ms,
            None => state.known_since + Random::new(seed()).below(interval_ms.max(1) as u64) as i64,
        }
    }

    fn is_due(&self, log: &LogStatus, interval_ms: i64) -> bool {
        log.scrub_state().is_requested || self.due_at(log, interval_ms) <= clock::now()
    }

    /// Returns the logs that are due: requested ones first, then one whose pass has begun, then by their last passes.
    fn due_logs(&self, dir: &LogDir) -> Vec<LogView> {
        let (mut logs, interval_ms) = (dir.views(), self.interval_ms());
        logs.retain(|log| self.is_due(log, interval_ms));
        logs.sort_by_cached_key(|log| {
            let state = log.scrub_state();
            (!state.is_requested, state.pass.is_none(), state.last_pass)
        });
        logs
    }

    /// Starts the threads. No other task writes the listing of `own_dir`, which has only the metadata log.
    async fn supervise(self: Arc<Self>, own_dir: Option<LogDir>) {
        let ([shortest, longest], mut listed_at) = (CHECK_INTERVALS, Instant::now());
        loop {
            for ScrubbedDir { dir, thread } in self.dirs.lock().iter_mut() {
                if thread.as_ref().is_none_or(|(inbox, _)| inbox.is_closed())
                    && !self.due_logs(dir).is_empty()
                {
                    let (sender, inbox) = mpsc::unbounded_channel();
                    let spawned = loops::spawn("ottla-scrub", self.clone().scrub(dir.clone(), inbox));
                    let spawned =
                        spawned.inspect_err(|error| warn!(%error, "cannot start the thread of a scrub"));
                    *thread = spawned.ok().map(|running| (sender, running));
                }
            }
            if let Some(dir) = own_dir.as_ref().filter(|_| listed_at.elapsed() >= longest) {
                loops::run_long_here(|| write_listing(dir));
                listed_at = Instant::now();
            }
            let interval =
                u64::try_from(self.interval_ms()).map_or(longest, |ms| Duration::from_millis(ms / 10));
            let _ = timeout(interval.clamp(shortest, longest), self.changed.notified()).await;
        }
    }

    /// Scrubs the logs of `dir` for as long as one is due. Blocks its thread.
    async fn scrub(self: Arc<Self>, dir: LogDir, mut inbox: UnboundedReceiver<()>) {
        let pacer = Pacer::default();
        while let logs @ [_, ..] = &self.due_logs(&dir)[..] {
            let mut pause = CHECK_INTERVALS[0];
            for log in logs {
                match self.pass(log, &pacer, &mut inbox).await {
                    Ok(()) => _ = self.failed.lock().remove(log.partition()),
                    Err(Interruption::Stopped) => return,
                    Err(Interruption::Replan) => break,
                    Err(Interruption::Failed(error)) => {
                        pause = ERROR_PAUSE;
                        if self.failed.lock().insert(log.partition().clone()) {
                            warn!(partition = %log.partition(), %error, "cannot scrub the log");
                        }
                    }
                }
            }
            if loops::receive(&mut inbox, pause).await == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
        // A request may have arrived since the last check.
        inbox.close();
        self.changed.notify_one();
    }

    async fn pass(
        &self,
        log: &LogView,
        pacer: &Pacer,
        inbox: &mut UnboundedReceiver<()>,
    ) -> Result<(), Interruption> {
        let (mut began, mut is_outdated) = (Instant::now(), false);
        while let Some(mut job) = log.scrub_job(clock::now()).map_err(Interruption::Failed)? {
            while let Some(bytes) = job.step().map_err(Interruption::Failed)? {
                self.bytes_read.fetch_add(bytes, Ordering::Relaxed);
                let rested_at = Instant::now() + REST_FACTOR * began.elapsed();
                let set_rate = || {
                    pacer.set_rate(Some(
                        self.broker.layers().get(broker_key!("log.scrub.bytes.per.second")) as u64
                    ))
                };
                set_rate();
                pacer.charge(bytes, began);
                while let Some(left) =
                    pacer.busy_until(rested_at).unwrap_or(rested_at).checked_duration_since(Instant::now())
                    && !left.is_zero()
                {
                    match loops::receive(inbox, left.min(RATE_CHECK_INTERVAL)).await {
                        Ok(()) if log.scrub_state().is_requested => is_outdated = true,
                        Ok(()) => return Err(Interruption::Replan),
                        Err(RecvTimeoutError::Timeout) => set_rate(),
                        Err(RecvTimeoutError::Disconnected) => return Err(Interruption::Stopped),
                    }
                }
                began = Instant::now();
            }
        }
        if is_outdated { Err(Interruption::Replan) } else { Ok(()) }
    }
}

impl LeadershipListener for Scrubs {
    fn on_role(self: Arc<Self>, _: &Arc<PartitionHandle>, _: ReplicaRole) {}

    fn on_image(&self, update: &ImageUpdate<'_>) {
        if update.changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            // Other configs change often, and a new plan loses the progress in a segment.
            if self.interval_ms() < 0 { self.replan() } else { self.changed.notify_one() }
        }
    }
}

impl RunningScrubs {
    /// Stops the threads, and records the end of the metadata log while that is still open.
    pub async fn stop(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
        let dirs = std::mem::take(&mut *self.scrubs.dirs.lock());
        for (_, running) in
            dirs.into_iter().flat_map(|it| it.thread).map(|(inbox, running)| (drop(inbox), running))
        {
            running.ended().await;
        }
        loops::run_long_here(|| write_listing(&self.metadata_dir));
    }
}

impl Drop for RunningScrubs {
    fn drop(&mut self) {
        self.task.abort();
        self.scrubs.dirs.lock().clear();
    }
}

fn write_listing(dir: &LogDir) {
    if let Err(error) = dir.checkpoint_checks() {
        warn!(dir = %dir.path().display(), %error, "cannot write a checkpoint");
    }
}
