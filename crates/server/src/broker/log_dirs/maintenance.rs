//! Periodic log maintenance: retention, file deletion, checkpoints and syncs of dirty data.
//!
//! Each log directory has a thread for these tasks, so a slow disk delays only its own logs. It enters the shard only
//! of a log that has something due. Another thread runs the checks that must not block on a disk. An error is logged
//! and left to the log, which takes itself offline. In a directory whose disk is full, retention runs at every tick and
//! deleted files are removed without delay.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use ottla_commit_log::{ReindexJob, UnlinkedFiles};
use ottla_model::Uuid;
use ottla_timers::Timer;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::warn;

use super::checkpoints::{CheckpointRound, checkpoint_all};
use super::removal;
use super::states::LogDirs;
use super::withdrawals::Withdrawals;
use crate::broker::partition::PartitionHandle;
use crate::broker::partition::Partitions;
use crate::config::ServerConfig;
use ottla_runtime::clock;
use ottla_runtime::loops;

pub const TICK: Duration = Duration::from_secs(1);
/// The kernel has written back most data of this age, so syncing it is cheap.
const SYNC_AFTER: Duration = Duration::from_secs(30);
/// The segments of one log whose indexes are rebuilt in one tick, if that takes less than the tick.
const REBUILDS_MAX: usize = 64;

/// The periodic tasks of one log directory.
pub struct Maintenance {
    dir_id: Uuid,
    /// The directory's count of requested rebuilds at the last tick.
    rebuilds_seen: u64,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    retention: Schedule,
    recovery_points: Schedule,
    log_starts: Schedule,
    high_watermarks: Schedule,
    dirty: Schedule,
    dirty_bytes_max: u64,
    has_paced_syncs: bool,
    /// The checkpoints that `dirty` has made due, until all are complete.
    round: Option<CheckpointRound>,
}

/// The schedule of a periodic task.
struct Schedule {
    interval: Duration,
    last: Instant,
}

impl Schedule {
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

impl Maintenance {
    pub fn new(
        config: &ServerConfig,
        partitions: Arc<Partitions>,
        log_dirs: Arc<LogDirs>,
        dir_id: Uuid,
    ) -> Self {
        Self {
            dir_id,
            rebuilds_seen: 0,
            partitions,
            log_dirs,
            retention: Schedule::every_ms(config.log_manager.retention_check_interval_ms),
            recovery_points: Schedule::every_ms(
                config.log_manager.recovery_point_checkpoint_interval_ms.into(),
            ),
            log_starts: Schedule::every_ms(config.log_manager.start_offset_checkpoint_interval_ms.into()),
            high_watermarks: Schedule::every_ms(config.replication.high_watermark_checkpoint_interval_ms),
            dirty: Schedule::every_ms(SYNC_AFTER.as_millis() as i64),
            dirty_bytes_max: config.resources.dirty_bytes_max(),
            has_paced_syncs: config.log_manager.backlog_bytes.is_some(),
            round: None,
        }
    }

    /// Runs the periodic tasks until `stop` is signalled or dropped. Blocks its thread.
    pub async fn run(mut self, mut stop: mpsc::UnboundedReceiver<()>) {
        while loops::receive(&mut stop, Timer::LogTick.or(TICK)).await == Err(RecvTimeoutError::Timeout) {
            self.tick(Instant::now());
        }
    }

    fn tick(&mut self, now: Instant) {
        let Some(dir) = self.log_dirs.online().find(|dir| dir.id == self.dir_id) else { return };
        let (retention, is_full, table) =
            (self.retention.is_due(now), dir.dir.is_full(), self.partitions.table());
        // Dirty data is the data that recovery must scan after a crash.
        let dirty_bytes: u64 = table.partitions().map(|handle| handle.view().dirty_bytes()).sum();
        let begins_round =
            self.round.is_none() && (self.dirty.is_due(now) || dirty_bytes > self.dirty_bytes_max);
        let rebuilds = dir.dir.rebuilds_requested();
        let visits_all = std::mem::replace(&mut self.rebuilds_seen, rebuilds) != rebuilds || is_full;
        let (steady, mut flushed, mut in_round) = (clock::steady(), Vec::new(), Vec::new());
        for handle in table.partitions().filter(|handle| handle.dir_id == dir.id) {
            if retention || is_full {
                apply_retention(handle);
            }
            let view = handle.view();
            view.expire_checks(steady);
            let is_flush_due =
                (visits_all || retention || view.is_maintenance_due(steady)) && maintain(handle);
            if (begins_round || is_flush_due) && view.recovery_point() != view.log_end_offset() {
                if is_flush_due { flushed.push(handle) } else { in_round.push(handle) }
            }
        }
        checkpoint_all(&flushed);
        if begins_round {
            self.round = Some(CheckpointRound::new(&in_round));
        }
        // Paced syncs have written most dirty data, unless it grows faster than a round reduces it.
        let is_urgent =
            !self.has_paced_syncs || dirty_bytes > self.dirty_bytes_max + self.dirty_bytes_max / 2;
        let ends_round = self.round.take_if(|round| round.advance(is_urgent)).is_some();
        if is_full {
            removal::remove(&dir.dir, &dir.dir.deleted_dirs());
            if let Err(error) = dir.dir.check_space() {
                self.log_dirs.fail(dir.id, &error);
            }
        }
        let (recovery_points, log_starts, high_watermarks) = (
            self.recovery_points.is_due(now) || ends_round,
            self.log_starts.is_due(now) || retention,
            self.high_watermarks.is_due(now),
        );
        if !self.log_dirs.has_failed(dir.id) {
            let written = [
                recovery_points.then(|| dir.dir.checkpoint_recovery_points()),
                log_starts.then(|| dir.dir.checkpoint_log_starts()),
                high_watermarks.then(|| dir.dir.checkpoint_high_watermarks()),
                dir.dir.is_listing_outdated().then(|| dir.dir.checkpoint_checks()),
                Some(dir.dir.release_kept_files()),
            ];
            for error in written.into_iter().flatten().filter_map(Result::err) {
                match error.is_disk_fault() {
                    // The state of the disk is now unknown.
                    true => self.log_dirs.fail(dir.id, &error),
                    false => warn!(dir = %dir.dir.path().display(), %error, "cannot write a checkpoint"),
                }
            }
        }
    }
}

/// Checks for failed and full disks and for lagging followers, until `stop` is signalled or dropped. Blocks its
/// thread but does no disk I/O of its own, so a hung disk does not prevent ISR shrinks on other disks unless it blocks
/// a shard.
pub async fn watch(
    lag_ms_max: i64,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    mut withdrawals: Withdrawals,
    mut stop: mpsc::UnboundedReceiver<()>,
) {
    let mut in_sync = Schedule::every_ms(lag_ms_max / 2);
    while loops::receive(&mut stop, TICK).await == Err(RecvTimeoutError::Timeout) {
        log_dirs.check();
        withdrawals.check(Instant::now());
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
    let unlinked = handle.run_blocking(|partition| {
        let mut unlinked = UnlinkedFiles::default();
        if let Err(error) = partition.log.apply_retention_into(clock::now(), &mut unlinked) {
            warn!(partition = %partition.handle.name, %error, "cannot apply retention");
        }
        unlinked
    });
    // This may wait for the disk, so it happens outside the shard.
    drop(unlinked);
}

/// Expires state that the log no longer needs, deletes files whose delay has passed, and rebuilds damaged indexes.
/// Returns whether `flush.ms` or `flush.messages` requires a sync.
fn maintain(handle: &Arc<PartitionHandle>) -> bool {
    let jobs = handle.run_blocking(|partition| {
        let now = clock::read();
        let delete = partition.log.delete_job(now.steady);
        partition.log.maintain(now);
        (delete, partition.log.is_flush_due(now.steady), partition.log.reindex_job())
    });
    let Some((delete, is_flush_due, reindex)) = jobs else { return false };
    reindex.into_iter().for_each(|job| rebuild_indexes(handle, job));
    if let Some(Err(error)) = delete.map(|job| job.run()) {
        warn!(partition = %handle.name, %error, "cannot remove deleted segments");
    }
    is_flush_due
}

/// Runs `first` and the log's further jobs. Readers may be waiting for a transaction index.
fn rebuild_indexes(handle: &PartitionHandle, first: ReindexJob) {
    let (mut job, began) = (first, Instant::now());
    for _ in 0..REBUILDS_MAX {
        let outcome = job.run();
        let next = handle.run_blocking(|it| it.log.complete_reindex(outcome).map(|()| it.log.reindex_job()));
        handle.wake_readers();
        match next {
            Some(Ok(Some(next))) if began.elapsed() < TICK => job = next,
            Some(Err(error)) => return warn!(partition = %handle.name, %error, "cannot rebuild an index"),
            _ => return,
        }
    }
}
