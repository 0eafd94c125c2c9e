//! The task of one tiered replica.
//!
//! In each round it combines the catalog with the local log. That gives readers their segments and lets local
//! retention proceed. A leader then expires and copies segments. Nothing happens before the catalog has been read, so
//! "unknown" is never taken for "nothing is tiered".

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{EpochEntry, LogConfig, LogStatus, Tiering};
use ottla_metadata::mirrors::MirrorState;
use ottla_model::{Backoff, ErrorCode, LeaderEpoch, Offset};
use ottla_remote_log::RemoteLog;
use ottla_runtime::clock;
use ottla_tier::{CatalogEntry, CopyLag, ExpiryPlan, LocalLog, Retention, Tier, complete_epochs};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::copier::{Copier, make_durable};
use super::restart::Restarts;
use super::shared::{Shared, TierError, partition_id};
use crate::broker::partition::PartitionHandle;

/// The least time between two rounds, however often readers ask for one.
const PAUSE: Duration = Duration::from_millis(100);
/// How long rounds fail before that is reported. Elections and the creation of the metadata topic take less.
const REPORT_AFTER: Duration = Duration::from_secs(10);
const LOG_INTERVAL: Duration = Duration::from_secs(300);

pub struct TieredReplica {
    pub handle: Arc<PartitionHandle>,
    /// Starts the next round.
    pub wake: Arc<Notify>,
    pub restarts: Restarts,
    remote: Arc<RemoteLog>,
    /// Why the rounds have been failing for some time.
    problem: Mutex<Option<String>>,
}

/// The state of a tiered replica, for metrics and tools.
pub struct TierStatus {
    pub handle: Arc<PartitionHandle>,
    /// `None` until the catalog has been read.
    pub tier: Option<Arc<Tier>>,
    /// The number and size of the closed segments that are not in the store. Both are 0 while `tier` is `None`.
    pub lag_segments: usize,
    pub lag_bytes: u64,
    /// Why segments are not being copied or deleted.
    pub problem: Option<String>,
}

/// The local log and the catalog at one moment.
struct Snapshot {
    catalog: Vec<CatalogEntry>,
    log: LocalLog,
    config: LogConfig,
    tier: Arc<Tier>,
    /// The epoch in which this broker led at that moment.
    leader_epoch: Option<LeaderEpoch>,
}

impl TieredReplica {
    pub fn new(shared: &Shared, handle: &Arc<PartitionHandle>) -> Arc<Self> {
        let (remote, wake) = handle.attach_tier(&shared.storage);
        let (restarts, problem) = (Restarts::default(), Mutex::default());
        Arc::new(Self { handle: handle.clone(), wake, restarts, remote, problem })
    }

    /// Returns whether the replica has been deleted, replaced or lost with its disk.
    pub fn is_removed(&self) -> bool {
        !self.handle.leadership().epoch.is_some() || self.handle.view().is_offline()
    }

    pub fn status(&self) -> TierStatus {
        let (tier, segments) = (self.remote.tier(), self.handle.view().segment_sizes());
        let pending = tier.as_ref().map_or(Offset::MAX, |tier| tier.pending_offset());
        let lagging = segments.windows(2).filter(|pair| pair[1].0 > pending).map(|pair| pair[0].1);
        let (lag_segments, lag_bytes) = (lagging.clone().count(), lagging.sum());
        let (handle, problem) = (self.handle.clone(), self.problem.lock().clone());
        TierStatus { handle, tier, lag_segments, lag_bytes, problem }
    }

    /// Runs rounds until there is nothing left to do, and `forget` confirms that.
    pub async fn run(&self, shared: &Shared, forget: impl Fn() -> bool) {
        let (config, partition) = (&shared.config, &self.handle.name);
        let (mut copier, mut since) = (Copier::default(), Instant::now());
        let pause_max = config.backoff_max.min(config.task_interval.max(config.backoff));
        let backoff = Backoff::new((2 * config.backoff.min(PAUSE)).min(pause_max), pause_max);
        let (mut pauses, mut report_at) = (backoff.pauses(), None);
        loop {
            let result =
                if self.is_removed() { Ok(false) } else { self.round(shared, &mut copier, since).await };
            let wait = match result {
                Ok(false) if forget() => return copier.abandon(shared),
                Ok(_) => {
                    pauses.reset();
                    (report_at, *self.problem.lock()) = (None, None);
                    config.task_interval
                }
                Err(error) => {
                    debug!(%partition, %error, "a round of tiering failed");
                    // A store's failure is reported once for all partitions, and a damaged log at once.
                    let delay =
                        if matches!(error, TierError::Storage(_)) { Duration::ZERO } else { REPORT_AFTER };
                    if Instant::now() >= *report_at.get_or_insert_with(|| Instant::now() + delay) {
                        report_at = Some(Instant::now() + LOG_INTERVAL);
                        if !matches!(error, TierError::Store(_)) {
                            warn!(%partition, %error, "cannot tier the partition; retrying");
                        }
                        *self.problem.lock() = Some(error.to_string());
                    }
                    pauses.after_failure()
                }
            };
            let slept = Instant::now();
            sleep(PAUSE.min(wait)).await;
            // A periodic round can share a recent read of the metadata.
            since = match timeout(wait.saturating_sub(PAUSE), self.wake.notified()).await {
                Ok(()) => Instant::now(),
                Err(_) => slept + wait / 2,
            };
        }
    }

    /// Returns whether the replica needs further rounds.
    async fn round(&self, shared: &Shared, copier: &mut Copier, since: Instant) -> Result<bool, TierError> {
        if !self.handle.view().is_tiered() {
            self.remote.set_tier(None);
            copier.abandon(shared);
            return self.delete_tier(shared, since).await;
        }
        shared.metadata.catch_up(partition_id(&self.handle), since).await?;
        loop {
            let snapshot = self.refresh(shared).await?;
            let Some(epoch) = snapshot.leader_epoch else {
                copier.abandon(shared);
                return Ok(true);
            };
            // Neither failure may prevent the other step.
            let expired = self.expire(shared, &snapshot, epoch).await;
            let Some(lag) = self.copy_lag(shared, &snapshot.config) else {
                copier.abandon(shared);
                return expired.map(|()| true);
            };
            let pending = snapshot.tier.pending_offset().max(self.handle.log_start_offset());
            if !copier.copy(shared, &self.handle, (pending, epoch), lag).await? {
                return expired.map(|()| true);
            }
        }
    }

    /// Publishes the replica's tier to its readers, and then to its log.
    async fn refresh(&self, shared: &Shared) -> Result<Snapshot, TierError> {
        let state = self.handle.run(|partition| {
            let leader_epoch = Some(partition.handle.leader_epoch()).filter(|epoch| epoch.is_some());
            Ok((
                local_log(&partition.log),
                partition.log.config().clone(),
                partition.log.generation(),
                leader_epoch,
            ))
        });
        let (mut log, config, generation, leader_epoch) = state.await?;
        let id = partition_id(&self.handle);
        let (catalog, deleted_end): (Vec<_>, _) =
            shared.metadata.with_catalog(|it| (it.segments(id).cloned().collect(), it.deleted_end(id)));
        let recovered = complete_epochs(&catalog, &log);
        if let Some(epochs) = &recovered {
            info!(partition = %self.handle.name, "recovering leader epochs from the tier's metadata");
            log.epochs.clone_from(epochs);
        }
        let tier = Arc::new(Tier::new(&catalog, &log).after_deletions(deleted_end));
        self.remote.set_tier(Some(tier.clone()));
        let tiered = tier.pending_offset();
        if log.segments.get(1).is_some_and(|(next_base, _)| *next_base <= tiered) {
            make_durable(&self.handle, tiered)?;
        }
        let applied = self.handle.run(move |partition| {
            if partition.log.generation() == generation {
                let epochs = recovered
                    .iter()
                    .flatten()
                    .map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset });
                partition.log.prepend_epochs(&epochs.collect::<Vec<_>>());
                partition.log.set_tiered_offset(tiered);
            }
            Ok(())
        });
        applied.await?;
        Ok(Snapshot { catalog, log, config, tier, leader_epoch })
    }

    async fn expire(
        &self,
        shared: &Shared,
        snapshot: &Snapshot,
        epoch: LeaderEpoch,
    ) -> Result<(), TierError> {
        let Snapshot { catalog, log, config, tier, .. } = snapshot;
        let retention = match config.cleanup_delete && config.tiering.is_some() {
            true => limits(config.retention_ms, config.retention_bytes),
            false => Retention::default(),
        };
        let mut plan = ExpiryPlan::new(catalog, log, tier, retention, clock::now());
        // Until the alignment has ended, a replica that still needs the old segments can become the leader.
        if self.handle.mirror().is_some_and(|it| it.state == MirrorState::Mirroring)
            && self.handle.leader_epoch() == epoch
        {
            plan.add_replaced(catalog, log);
        }
        let ExpiryPlan { log_start, deleted } = plan;
        if log_start > log.log_start {
            let raised = self.handle.run(move |partition| {
                partition.handle.check_leader_epoch(epoch)?;
                partition.delete_records(log_start)
            });
            raised.await?;
            info!(partition = %self.handle.name, %log_start, "raised the log start offset of a tiered partition");
        }
        shared.delete(&deleted).await?;
        if !deleted.is_empty() {
            self.refresh(shared).await?;
        }
        Ok(())
    }

    /// Returns when segments are copied, or `None` if they are not.
    fn copy_lag(&self, shared: &Shared, config: &LogConfig) -> Option<CopyLag> {
        let Some(Tiering::Copying { local_retention_ms, local_retention_bytes }) = config.tiering else {
            return None;
        };
        let image = shared.broker.image();
        let (layers, own) = (shared.broker.layers_of(&image), image.configs.topic(&self.handle.name.topic));
        let lag = |name, local| {
            layers.topic(&own, name).and_then(|it| it.as_i64()).filter(|it| *it >= 0).unwrap_or(local)
        };
        let Retention { ms, bytes } = limits(
            lag("remote.copy.lag.ms", local_retention_ms),
            lag("remote.copy.lag.bytes", local_retention_bytes),
        );
        Some(CopyLag { ms, bytes })
    }

    /// Deletes all segments of a partition that has been switched off with `remote.log.delete.on.disable`. Returns
    /// whether any are left.
    async fn delete_tier(&self, shared: &Shared, since: Instant) -> Result<bool, TierError> {
        let is_due = || {
            let image = shared.broker.image();
            let own = image.configs.topic(&self.handle.name.topic);
            let deletes = shared.broker.layers_of(&image).topic(&own, "remote.log.delete.on.disable");
            deletes.and_then(|it| it.as_bool()) == Some(true)
                && !self.handle.view().is_tiered()
                && self.handle.leadership().leads
        };
        // `Tiering::clean_up` starts the task again on a later leader.
        if !is_due() || shared.metadata.topic().is_none() {
            return Ok(false);
        }
        shared.metadata.catch_up(partition_id(&self.handle), since).await?;
        let segments = shared.metadata.segments(partition_id(&self.handle));
        let mut segments: Vec<_> = segments.into_iter().map(|it| it.segment).collect();
        if segments.is_empty() {
            return Ok(false);
        }
        segments.sort_by_key(|it| (it.end, it.id));
        shared.await_current_image().await?;
        for segments in segments.chunks(16) {
            if !is_due() {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            shared.delete(segments).await?;
        }
        info!(partition = %self.handle.name, "deleted the remote segments of a partition that is no longer tiered");
        Ok(true)
    }
}

fn limits(ms: i64, bytes: i64) -> Retention {
    Retention { ms: (ms >= 0).then_some(ms), bytes: u64::try_from(bytes).ok() }
}

fn local_log(log: &LogStatus) -> LocalLog {
    LocalLog {
        log_start: log.log_start_offset(),
        segments: log.segment_sizes(),
        log_end: log.log_end_offset(),
        epochs: log.epochs().entries().iter().map(|it| (it.epoch, it.start_offset)).collect(),
    }
}
