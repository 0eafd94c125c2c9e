//! The task of one tiered replica. It has four activities, none of which waits for another.
//!
//! Each *round* combines the catalog with the local log. That gives readers their segments, lets local retention
//! proceed, and on the leader applies the total retention. The leader then *copies* closed segments and *deletes*
//! garbage. A *listing* finds the segments that the store lacks.
//!
//! Readers get no tier before the catalog has been read, so "unknown" is never taken for "nothing is tiered".

pub(crate) mod copier;
mod release;
pub(crate) mod restart;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use ottla_commit_log::EpochEntry;
use ottla_metadata::configs::TopicKey;
use ottla_metadata::topic_key;
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_remote_log::RemoteLog;
use ottla_runtime::clock;
use ottla_tier::{CopyLag, Retention, Tier};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use self::copier::Copier;
use self::release::Release;
use self::restart::Restarts;
use super::deletion::{self, KeptCopies, Reason, is_tier_disabled};
use super::failures::{Failures, PAUSE};
use super::log_start;
use super::missing::{Listing, MissingSegments};
use super::recovery::{self, Checks};
use super::shared::{Shared, TierError, partition_id};
use super::snapshot::{Snapshot, limits};
use crate::broker::partition::PartitionHandle;

/// The most segments that are deleted before the backlog is counted again.
const DELETIONS_PER_STEP: usize = 64;

pub struct TieredReplica {
    pub handle: Arc<PartitionHandle>,
    /// Starts the next round.
    pub wake: Arc<Notify>,
    pub restarts: Restarts,
    pub checks: Checks,
    pub remote: Arc<RemoteLog>,
    release: Release,
    missing: MissingSegments,
    listing_due: Notify,
    rounds: Failures,
    copies: Activity,
    deletions: Activity,
    kept: KeptCopies,
    deletion_backlog: AtomicUsize,
    /// See [`TierStatus::untiered_ms_max`]. It is negative for none.
    untiered_ms_max: AtomicI64,
    has_ended: AtomicBool,
}

/// Work that a round starts.
#[derive(Default)]
struct Activity {
    due: Notify,
    failures: Failures,
}

/// The state of a tiered replica, for metrics and tools.
pub struct TierStatus {
    pub handle: Arc<PartitionHandle>,
    /// `None` until the catalog has been read.
    pub tier: Option<Arc<Tier>>,
    /// The number and size of the closed segments that are not in the store. Both are 0 while `tier` is `None`.
    pub lag_segments: usize,
    pub lag_bytes: u64,
    /// When the oldest record that is not in the store was appended.
    pub untiered_since: Option<Millis>,
    /// On a leader, the age by which a record must have been copied, if the configs set such a bound.
    pub untiered_ms_max: Option<i64>,
    /// The segments that the leader has yet to delete.
    pub deletion_backlog: usize,
    /// Why records are missing, or why segments are not being copied or deleted.
    pub problem: Option<String>,
}

impl TieredReplica {
    pub fn new(shared: &Shared, handle: &Arc<PartitionHandle>) -> Arc<Self> {
        let (remote, wake) = handle.attach_tier(&shared.storage);
        Arc::new(Self {
            handle: handle.clone(),
            wake,
            restarts: Restarts::default(),
            checks: Checks::default(),
            remote,
            release: Release::default(),
            missing: MissingSegments::new(handle),
            listing_due: Notify::new(),
            rounds: Failures::default(),
            copies: Activity::default(),
            deletions: Activity::default(),
            kept: KeptCopies::default(),
            deletion_backlog: AtomicUsize::default(),
            untiered_ms_max: AtomicI64::new(-1),
            has_ended: AtomicBool::default(),
        })
    }

    /// Returns whether the replica has been deleted, replaced or lost with its disk.
    pub fn is_removed(&self) -> bool {
        !self.handle.leadership().epoch.is_some() || self.handle.view().is_offline()
    }

    pub fn status(&self) -> TierStatus {
        let (tier, view) = (self.remote.tier(), self.handle.view());
        let pending =
            tier.as_ref().map_or(Offset::MAX, |tier| tier.pending_offset().max(view.log_start_offset()));
        let segments = view.segment_sizes();
        let lagging = segments.windows(2).filter(|pair| pair[1].0 > pending).map(|pair| pair[0].1);
        let failures = [&self.rounds, &self.copies.failures, &self.deletions.failures];
        let missing = tier.as_ref().and_then(|tier| self.missing.problem(&self.handle, tier));
        let problems =
            [failures.into_iter().find_map(Failures::problem), missing, self.restarts.problem(&self.handle)];
        TierStatus {
            handle: self.handle.clone(),
            tier,
            lag_segments: lagging.clone().count(),
            lag_bytes: lagging.sum(),
            untiered_since: view.first_append(pending),
            untiered_ms_max: Some(self.untiered_ms_max.load(Ordering::Relaxed)).filter(|ms| *ms >= 0),
            deletion_backlog: self.deletion_backlog.load(Ordering::Relaxed),
            problem: problems.into_iter().flatten().reduce(|all, next| format!("{all}. Also, {next}")),
        }
    }

    /// Starts the listing of the replica's objects at once, if a pass of the scrub has made it due. Returns whether
    /// that listing is still pending.
    pub fn hasten_scrub(&self) -> bool {
        let is_pending = self.missing.is_scrub_pending(&self.handle);
        if is_pending {
            self.listing_due.notify_one();
        }
        is_pending
    }

    /// Starts a listing of the replica's objects.
    pub fn request_listing(&self) {
        self.missing.request();
        self.listing_due.notify_one();
    }

    /// Returns the state of the last requested listing.
    pub fn listing(&self) -> Listing {
        self.missing.listing(&self.handle, self.remote.tier().as_deref())
    }

    /// Runs until there is nothing left to do, and `forget` confirms that.
    pub async fn run(&self, shared: &Shared, forget: impl Fn() -> bool) {
        let rounds = async {
            self.run_rounds(shared, forget).await;
            self.has_ended.store(true, Ordering::Relaxed);
            self.start_activities();
        };
        tokio::join!(rounds, self.run_copies(shared), self.run_deletions(shared), self.run_listings(shared));
    }

    fn start_activities(&self) {
        self.copies.due.notify_one();
        self.deletions.due.notify_one();
        self.listing_due.notify_one();
    }

    async fn run_rounds(&self, shared: &Shared, forget: impl Fn() -> bool) {
        let mut since = Instant::now();
        loop {
            let mut wait = shared.config.task_interval;
            match if self.is_removed() { Ok(false) } else { self.round(shared, since, &mut wait).await } {
                Ok(false) if forget() => return,
                Ok(_) => self.rounds.clear(),
                Err(error) => wait = wait.min(self.rounds.add(&self.handle.name, &error, &shared.config)),
            }
            let slept = Instant::now();
            sleep(PAUSE.min(wait)).await;
            // A periodic round can share a recent read of the metadata.
            since = match timeout(wait.saturating_sub(PAUSE), self.wake.notified()).await {
                Ok(()) => Instant::now(),
                Err(_) => slept + wait / 2,
            };
        }
    }

    /// Runs the check that a new leader is waiting for, if any, so that an operator's request finds its result.
    pub async fn check_new_leader(&self, shared: &Shared) {
        if self.handle.awaited_epoch().is_some() {
            // The next round repeats a check that has failed, and reports the failure.
            if self.checks.run(shared, &self.handle, &self.missing).await.is_ok() {
                self.wake.notify_one();
            }
        }
    }

    /// Returns whether the replica needs further rounds. Lowers `wait` if the next one is due early.
    async fn round(&self, shared: &Shared, since: Instant, wait: &mut Duration) -> Result<bool, TierError> {
        let handle = &*self.handle;
        if !handle.view().is_tiered() {
            self.remote.set_tier(None);
            self.start_activities();
            return self.delete_tier(shared, since).await;
        }
        // No failure may prevent the later steps, each of which has its own conditions.
        let checked = self.checks.run(shared, handle, &self.missing).await;
        if handle.leadership().leads && self.is_copying(shared) {
            let rolled = handle.run(|it| {
                it.log
                    .roll_by_clock(it.log.config().segment_ms, clock::now())
                    .map_err(|error| error.error_code())
            });
            *wait = Duration::from_millis(rolled.await?.max(0) as u64).max(PAUSE).min(*wait);
        }
        let loaded = shared.metadata.catch_up(partition_id(handle), since).await;
        let snapshot = Snapshot::take(shared, handle).await?;
        let settled = match loaded.is_ok() && handle.view().is_start_assumed() {
            true => log_start::settle_assumed(shared, handle, &snapshot.tier).await,
            false => Ok(()),
        };
        if let Some(epoch) = snapshot.deleting_epoch() {
            log_start::apply_retention(handle, &snapshot, epoch).await?;
        }
        if let Err(error) = loaded {
            return checked.and(Err(error.into()));
        }
        let snapshot = self.refresh(shared).await?;
        self.plan_activities(shared, &snapshot);
        let released = self.release.update(shared, handle, &snapshot).await;
        if handle.leadership().leads && matches!(released, Err(TierError::NotInStore(_))) {
            self.missing.suspect();
        }
        checked.and(settled)?;
        let Some(hole) = snapshot.tier.hole() else { return released.map(|()| true) };
        let cause = match shared.metadata.is_misplaced(partition_id(handle)) {
            true => "whose number of partitions has changed",
            false => "which may have lost records",
        };
        Err(TierError::Hole { first: hole.start, last: hole.end + -1, cause })
    }

    /// Publishes the replica's tier to its readers.
    async fn refresh(&self, shared: &Shared) -> Result<Snapshot, TierError> {
        let mut snapshot = Snapshot::take(shared, &self.handle).await?;
        self.missing.replace_in(&mut snapshot);
        if snapshot.has_recovered_epochs {
            info!(partition = %self.handle.name, "recovering leader epochs from the tier's metadata");
            let epochs = snapshot.local.log.epochs.iter();
            let epochs: Vec<_> =
                epochs.map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset }).collect();
            let generation = snapshot.local.generation;
            let applied = self.handle.run(move |partition| {
                if partition.log.generation() == generation {
                    partition.log.prepend_epochs(&epochs);
                }
                Ok(())
            });
            applied.await?;
        }
        // While the log start offset is only assumed, a hole may not be real. Readers then get no tier, so that they
        // wait instead of failing.
        let is_settled = !self.handle.view().is_start_assumed() || snapshot.tier.hole().is_none();
        self.remote.set_tier(is_settled.then(|| snapshot.tier.clone()));
        Ok(snapshot)
    }

    fn plan_activities(&self, shared: &Shared, snapshot: &Snapshot) {
        let is_leader = snapshot.local.leader_epoch.is_some();
        let backlog = snapshot.deleting_epoch().map_or(0, |_| self.kept.other_garbage(snapshot).len());
        self.deletion_backlog.store(backlog, Ordering::Relaxed);
        let lag_ms = self.copy_lag(shared).filter(|_| is_leader).and_then(|lag| match lag {
            CopyLag { ms: None, bytes: None | Some(0) } => Some(0),
            lag => lag.ms,
        });
        let ms_max = lag_ms.map_or(-1, |ms| ms.saturating_add(snapshot.local.config.segment_ms));
        self.untiered_ms_max.store(ms_max, Ordering::Relaxed);
        self.start_activities();
    }

    /// Waits until an activity is due, after an attempt that has had `result`. Returns false once the task has ended.
    async fn next(&self, shared: &Shared, activity: &Activity, result: Result<bool, TierError>) -> bool {
        match result {
            Ok(has_progressed) => {
                activity.failures.clear();
                if !has_progressed {
                    activity.due.notified().await;
                }
            }
            Err(error) => {
                let wait = activity.failures.add(&self.handle.name, &error, &shared.config);
                sleep(PAUSE.min(wait)).await;
                let _ = timeout(wait.saturating_sub(PAUSE), activity.due.notified()).await;
            }
        }
        !self.has_ended.load(Ordering::Relaxed)
    }

    async fn run_copies(&self, shared: &Shared) {
        let (mut copier, mut result) = (Copier::default(), Ok(false));
        while self.next(shared, &self.copies, result).await {
            result = self.copy_next(shared, &mut copier).await;
        }
        copier.abandon(shared);
    }

    /// Returns whether a segment has been copied.
    async fn copy_next(&self, shared: &Shared, copier: &mut Copier) -> Result<bool, TierError> {
        let may_copy = self.handle.leadership().leads && self.handle.view().is_tiered();
        let Some(lag) = may_copy.then(|| self.copy_lag(shared)).flatten() else {
            copier.abandon(shared);
            return Ok(false);
        };
        if !copier.is_busy() && self.status().lag_segments == 0 {
            return Ok(false);
        }
        let Snapshot { local, tier, .. } = self.refresh(shared).await?;
        // If the metadata topic's partition count has changed, copy nothing until a rebuild. The records of new
        // segments would go to another partition than those of the earlier segments.
        let is_misplaced = tier.hole().is_some() && shared.metadata.is_misplaced(partition_id(&self.handle));
        let Some(epoch) = local.leader_epoch.filter(|_| !is_misplaced) else { return Ok(false) };
        shared.ownership.last_check()?;
        if !self.checks.has_passed(shared, epoch) {
            return Ok(false);
        }
        let pending = tier.pending_offset().max(self.handle.log_start_offset());
        let Some(copy) = copier.copy(shared, &self.handle, (pending, epoch), lag).await? else {
            return Ok(false);
        };
        self.refresh(shared).await?;
        self.release.add(copy.id);
        self.wake.notify_one();
        Ok(true)
    }

    fn is_copying(&self, shared: &Shared) -> bool {
        !shared.topic_flag(&self.handle.name.topic, topic_key!("remote.log.copy.disable"))
    }

    /// Returns when segments are copied, or `None` if they are not.
    fn copy_lag(&self, shared: &Shared) -> Option<CopyLag> {
        let image = shared.broker.image();
        let (layers, own) = (shared.broker.layers_of(&image), image.configs.topic(&self.handle.name.topic));
        let long = |key: TopicKey<i64>| layers.of_topic(&own).get(key);
        // A lag of -1 stands for the local retention, and one of -2 there for the total retention.
        let lag = |lag, local, total| match long(lag) {
            lag @ 0.. => lag,
            _ => Some(long(local)).filter(|it| *it != -2).unwrap_or_else(|| long(total)),
        };
        let Retention { ms, bytes } = limits(
            lag(
                topic_key!("remote.copy.lag.ms"),
                topic_key!("local.retention.ms"),
                topic_key!("retention.ms"),
            ),
            lag(
                topic_key!("remote.copy.lag.bytes"),
                topic_key!("local.retention.bytes"),
                topic_key!("retention.bytes"),
            ),
        );
        self.is_copying(shared).then_some(CopyLag { ms, bytes })
    }

    async fn run_listings(&self, shared: &Shared) {
        loop {
            self.listing_due.notified().await;
            if self.has_ended.load(Ordering::Relaxed) {
                return;
            } else if self.handle.view().is_tiered() && self.missing.update(shared, &self.handle).await {
                self.release.forget();
                self.wake.notify_one();
            }
        }
    }

    async fn run_deletions(&self, shared: &Shared) {
        let mut result = Ok(false);
        while self.next(shared, &self.deletions, result).await {
            result = self.delete_garbage(shared).await;
        }
    }

    /// Deletes some of the garbage. Returns whether there was any.
    async fn delete_garbage(&self, shared: &Shared) -> Result<bool, TierError> {
        if self.deletion_backlog.load(Ordering::Relaxed) == 0 || !self.handle.view().is_tiered() {
            return Ok(false);
        }
        let snapshot = self.refresh(shared).await?;
        let epoch = snapshot.deleting_epoch().unwrap_or(LeaderEpoch::NONE);
        let garbage = if epoch.is_some() { self.kept.other_garbage(&snapshot) } else { Vec::new() };
        self.deletion_backlog.store(garbage.len(), Ordering::Relaxed);
        let segments: Vec<_> = garbage.into_iter().take(DELETIONS_PER_STEP).collect();
        deletion::delete(shared, &segments, Reason::Garbage(&self.handle, epoch, &self.kept)).await?;
        Ok(!segments.is_empty())
    }

    /// Deletes all segments of a partition that has been switched off with `remote.log.delete.on.disable`. Returns
    /// whether any are left.
    async fn delete_tier(&self, shared: &Shared, since: Instant) -> Result<bool, TierError> {
        if let Some(epoch) =
            self.handle.awaited_epoch().or(Some(self.handle.leader_epoch()).filter(|it| it.is_some()))
        {
            recovery::end_conflict(shared, &self.handle, epoch).await?;
        }
        // `Tiering::clean_up` starts the task again on a later leader.
        if !is_tier_disabled(shared, &self.handle) || shared.metadata.topic().is_none() {
            return Ok(false);
        }
        shared.metadata.catch_up(partition_id(&self.handle), since).await?;
        let segments = shared.metadata.segments(partition_id(&self.handle));
        let mut segments: Vec<_> = segments.into_iter().map(|it| it.segment).collect();
        if segments.is_empty() {
            return Ok(false);
        }
        segments.sort_by_key(|it| (it.end, it.id));
        let current = shared.await_current_image().await?;
        // Short steps let the rounds resume soon if the topic is tiered again.
        for segments in segments.chunks(16) {
            deletion::delete(shared, segments, Reason::TierDisabled(&self.handle, current)).await?;
        }
        info!(partition = %self.handle.name, "deleted the remote segments of a partition that is no longer tiered");
        Ok(true)
    }
}
