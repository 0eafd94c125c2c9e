//! What happens to logs from time to time: retention, deletion of files, checkpoints, syncs of what lies dirty.
//!
//! One thread per broker takes turns, and another looks after what must not wait for disks; nothing here is on a
//! request's way. A fault is logged and left to the log, which is offline then.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use ottla_commit_log::{SyncJob, SyncKind};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::warn;

use super::states::LogDirs;
use crate::broker::partition::PartitionHandle;
use crate::broker::partition::Partitions;
use crate::broker::replication::ReplicaSessions;
use crate::config::ServerConfig;
use ottla_runtime::clock;
use ottla_runtime::loops;

const TICK: Duration = Duration::from_secs(1);
/// What was written this long ago the kernel has mostly written back, so that a sync costs little.
const SYNC_AFTER: Duration = Duration::from_secs(30);
/// More than this is not left dirty in all logs together: a second's work for a restart.
const DIRTY_BYTES_MAX: u64 = 1 << 30;

/// Runs the turns until the broker stops. Blocks its thread.
pub struct Background {
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    replica_sessions: Arc<ReplicaSessions>,
    retention: Turn,
    recovery_points: Turn,
    log_starts: Turn,
    high_watermarks: Turn,
    dirty: Turn,
}

/// Something that is due every so often.
struct Turn {
    interval: Duration,
    last: Instant,
}

impl Turn {
    fn every_ms(interval_ms: i64) -> Self {
        Self { interval: Duration::from_millis(interval_ms.max(1) as u64), last: Instant::now() }
    }

    fn is_due(&mut self, now: Instant) -> bool {
        let due = now.duration_since(self.last) >= self.interval;
        if due {
            self.last = now;
        }
        due
    }
}

impl Background {
    pub fn new(
        config: &ServerConfig,
        partitions: Arc<Partitions>,
        log_dirs: Arc<LogDirs>,
        replica_sessions: Arc<ReplicaSessions>,
    ) -> Self {
        Self {
            partitions,
            log_dirs,
            replica_sessions,
            retention: Turn::every_ms(config.log_manager.retention_check_interval_ms),
            recovery_points: Turn::every_ms(config.log_manager.recovery_point_checkpoint_interval_ms.into()),
            log_starts: Turn::every_ms(config.log_manager.start_offset_checkpoint_interval_ms.into()),
            high_watermarks: Turn::every_ms(config.replication.high_watermark_checkpoint_interval_ms),
            dirty: Turn::every_ms(SYNC_AFTER.as_millis() as i64),
        }
    }

    /// Takes turns until `stop` is signalled or dropped.
    pub async fn run(mut self, mut stop: mpsc::UnboundedReceiver<()>) {
        while loops::receive(&mut stop, TICK).await == Err(RecvTimeoutError::Timeout) {
            self.tick(Instant::now());
        }
    }

    fn tick(&mut self, now: Instant) {
        let retention = self.retention.is_due(now);
        self.replica_sessions.forget_idle(clock::steady());
        // What lies dirty is what a restart after a crash has to look at.
        let dirty_bytes: u64 =
            self.partitions.table().partitions().map(|handle| handle.view().dirty_bytes()).sum();
        let dirty = self.dirty.is_due(now) || dirty_bytes > DIRTY_BYTES_MAX;
        for handle in self.partitions.table().partitions() {
            if retention {
                apply_retention(handle);
            }
            if dirty {
                sync(handle);
            }
            maintain(handle);
        }
        let (recovery_points, log_starts, high_watermarks) = (
            self.recovery_points.is_due(now) || dirty,
            self.log_starts.is_due(now) || retention,
            self.high_watermarks.is_due(now),
        );
        for dir in self.log_dirs.online() {
            let written = [
                recovery_points.then(|| dir.dir.checkpoint_recovery_points()),
                log_starts.then(|| dir.dir.checkpoint_log_starts()),
                high_watermarks.then(|| dir.dir.checkpoint_high_watermarks()),
            ];
            for error in written.into_iter().flatten().filter_map(Result::err) {
                match error.is_disk_fault() {
                    // Nobody knows what is on the disk now.
                    true => self.log_dirs.fail(dir.id, &error),
                    false => warn!(dir = %dir.dir.path().display(), %error, "cannot write a checkpoint"),
                }
            }
        }
    }
}

/// Looks for logs that a disk has failed and for followers that have fallen behind, until `stop` is signalled or
/// dropped. Blocks its thread, but asks no disk for anything of its own: one that hangs keeps nobody from leaving the
/// others' in-sync sets, except where it holds up a shard.
pub async fn watch(
    lag_ms_max: i64,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    mut stop: mpsc::UnboundedReceiver<()>,
) {
    let mut in_sync = Turn::every_ms(lag_ms_max / 2);
    while loops::receive(&mut stop, TICK).await == Err(RecvTimeoutError::Timeout) {
        log_dirs.check();
        if !in_sync.is_due(Instant::now()) {
            continue;
        }
        for handle in partitions.table().partitions() {
            if handle.replicas.load().in_sync.len() > 1 && handle.leader_epoch().is_some() {
                handle.submit(|partition| partition.check_followers(clock::steady()));
            }
        }
    }
}

fn apply_retention(handle: &Arc<PartitionHandle>) {
    handle.submit(|partition| {
        if let Err(error) = partition.log.apply_retention(clock::now()) {
            warn!(partition = %partition.handle.name, %error, "cannot apply retention");
        }
    });
}

/// Makes what lies dirty durable, so that a restart after a crash has little to look at.
fn sync(handle: &Arc<PartitionHandle>) {
    let view = handle.view();
    if view.recovery_point() == view.log_end_offset() {
        return;
    }
    let job = handle.run_blocking(|partition| partition.log.sync_job(SyncKind::Checkpoint));
    if let Some(job) = job.flatten() {
        run_sync(handle, job);
    }
}

fn run_sync(handle: &Arc<PartitionHandle>, job: SyncJob) {
    let outcome = job.run();
    handle.submit(move |partition| {
        if let Err(error) = partition.log.complete_sync(outcome) {
            warn!(partition = %partition.handle.name, %error, "cannot sync");
        }
    });
}

/// Lets a log forget what it need not keep, removes files whose time has come, and syncs when `flush.ms` says so.
fn maintain(handle: &Arc<PartitionHandle>) {
    let jobs = handle.run_blocking(|partition| {
        let now = clock::now();
        partition.log.maintain(now);
        let flush = partition.log.is_flush_due(now).then(|| partition.log.sync_job(SyncKind::Checkpoint));
        (partition.log.delete_job(now), flush.flatten())
    });
    let Some((delete, flush)) = jobs else { return };
    if let Some(job) = flush {
        run_sync(handle, job);
    }
    if let Some(Err(error)) = delete.map(|job| job.run()) {
        warn!(partition = %handle.name, %error, "cannot remove deleted segments");
    }
}
