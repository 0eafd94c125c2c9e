//! Tiered storage (KIP-405) on a broker. `docs/operations/tiered-storage.md` describes it for operators.
//!
//! Each tiered replica has a task that follows `__remote_log_metadata`, tells the local log how much is in the store,
//! and on the leader copies and expires segments. Further tasks check the store, delete the segments of deleted topics
//! and write the backup. They run on threads of their own. A broker without `remote.log.storage.system.enable` has none
//! of this.
//!
//! Every step is safe to repeat, and safe while a former leader that has not noticed its replacement still runs. Three
//! steps cannot be undone, and each verifies its reason: [`log_start`], `replica::release` and [`deletion`]. The last
//! two also need the store's [`ownership`]. A new leader first compares its log with the tier: see [`recovery`].

mod backup;
mod deletion;
mod failures;
mod log_start;
mod metadata_topic;
mod missing;
mod orphans;
mod ownership;
mod queries;
mod recovery;
mod replica;
mod shared;
mod snapshot;
mod store;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_backup::Heartbeat;
use ottla_coordinator::ImageUpdate;
use ottla_metadata::topic_key;
use ottla_model::{ConfigResourceType, ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition};
use ottla_protocol::api::rebuild_tier::RebuildConflict;
use ottla_remote_log::RemoteStorage;
use ottla_rpc::RpcNetwork;
use ottla_runtime::workers::Workers;
use ottla_store::Store;
use ottla_tier::{Owner, PartitionId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use self::backup::Backup;
pub use self::backup::{BackupStatus, Part as BackupPart};
pub use self::missing::Listing;
use self::orphans::Orphans;
use self::ownership::Doubt;
pub use self::recovery::conflict::Side;
pub use self::recovery::rebuild::Rebuild;
use self::recovery::{conflict, rebuild};
pub use self::replica::TierStatus;
use self::replica::TieredReplica;
use self::replica::copier;
pub use self::replica::restart::{Restart, RestartFrom};
pub use self::shared::TierError;
use self::shared::{Shared, partition_id};
pub use self::store::claim::Survey;
use self::store::leases::{self, SharedLeases};
use self::store::{claim, store_watch};
use super::context::BrokerContext;
use super::context::auto_topics::AutoTopics;
use super::leadership::{LeadershipListener, ReplicaRole};
use super::partition::{PartitionHandle, Partitions};
use crate::metadata::MetadataHandle;

/// How long a shutdown waits for the release of its lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// The most damaged objects that a broker reports.
const DAMAGES_MAX: usize = 100;

/// The object store of a broker and the threads that call it, which tiering and remote replication share.
#[derive(Clone)]
pub struct StoreAccess {
    pub(super) store: Arc<dyn Store>,
    pub(super) workers: Arc<Workers>,
}

impl StoreAccess {
    /// Starts the threads. Must be called inside a runtime.
    pub fn new(store: Arc<dyn Store>) -> io::Result<Self> {
        // TLS and checksums cost about a core per GiB/s.
        let threads = std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 4).clamp(1, 8));
        Ok(Self { store, workers: Arc::new(Workers::start("ottla-tiering", threads)?) })
    }
}

/// The tiered replicas of a broker.
pub struct Tiering {
    shared: Arc<Shared>,
    backup: Arc<Backup>,
    leases: Arc<SharedLeases>,
    replicas: Mutex<BTreeMap<PartitionId, Arc<TieredReplica>>>,
}

/// Stops the tasks of [`Tiering`] when it is dropped.
pub struct TieringTasks(Arc<Shared>, Arc<Backup>);

impl Tiering {
    /// Creates the broker's tiering. Its tasks do not run before [`Self::start`]. The broker must be configured for
    /// tiering.
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        network: Arc<RpcNetwork>,
        auto_topics: AutoTopics,
        (access, metadata): (StoreAccess, MetadataHandle),
    ) -> Arc<Self> {
        let StoreAccess { store, workers } = access;
        let shared = Shared::new(broker, partitions, network, auto_topics, (store, workers, metadata));
        Arc::new(Self {
            backup: Backup::new(shared.config.backup_interval),
            leases: Arc::default(),
            shared,
            replicas: Mutex::default(),
        })
    }

    /// Starts the tasks, once the broker has joined its cluster.
    pub fn start(self: &Arc<Self>) -> TieringTasks {
        self.shared.ownership.start();
        self.shared.tasks.resume();
        let tiering = self.clone();
        let wake_all = move || tiering.replicas.lock().values().for_each(|replica| replica.wake.notify_one());
        self.shared.tasks.spawn(store_watch::run(
            self.shared.clone(),
            self.backup.clone(),
            self.leases.clone(),
            wake_all,
        ));
        self.shared.tasks.spawn(self.clone().clean_up());
        self.backup.start(&self.shared);
        TieringTasks(self.shared.clone(), self.backup.clone())
    }

    /// Brings this broker's part of the backup up to date, if that is possible soon.
    pub async fn flush_backup(&self) {
        self.backup.flush(&self.shared).await;
    }

    pub fn storage(&self) -> &Arc<RemoteStorage> {
        &self.shared.storage
    }

    /// Returns why this broker cannot use its store: an outage, or a doubt that it is the cluster's.
    pub fn store_problem(&self) -> Option<String> {
        match self.shared.ownership.problem() {
            Some(Doubt::Wrong(problem)) => Some(problem),
            unknown => self.storage().store().outage().or(unknown.map(|doubt| doubt.to_string())),
        }
    }

    /// Returns the missing and damaged objects that the readers of this broker's replicas have needed recently.
    pub fn damages(&self) -> Vec<Arc<str>> {
        self.tiered_replicas().iter().flat_map(|it| it.remote.damages()).take(DAMAGES_MAX).collect()
    }

    /// Returns whether the store is confirmed as the cluster's.
    pub fn is_store_confirmed(&self) -> bool {
        self.shared.ownership.is_confirmed()
    }

    /// Returns whether the brokers use different copies of the store.
    pub fn is_store_split(&self) -> bool {
        self.shared.ownership.owner() == Owner::Split
    }

    /// Returns whether this broker may delete the objects below its cluster's id. It may not if they belong to another
    /// cluster with the same id.
    pub fn owns_cluster_objects(&self) -> bool {
        self.backup.may_write(&self.shared)
    }

    /// Returns the state of the backup, if this broker writes one.
    pub fn backup_status(&self) -> Option<BackupStatus> {
        self.backup.status()
    }

    /// Returns the number of segments of deleted topics that this broker has yet to delete.
    pub fn orphan_backlog(&self) -> usize {
        orphans::backlog(&self.shared)
    }

    /// Returns the state of each tiered replica. One with `remote.log.copy.disable` has no lag.
    pub fn statuses(&self) -> Vec<TierStatus> {
        let replicas: Vec<_> = self.replicas.lock().values().cloned().collect();
        let is_read_only = |it: &TieredReplica| {
            self.shared.topic_flag(&it.handle.name.topic, topic_key!("remote.log.copy.disable"))
        };
        let statuses =
            replicas.iter().filter(|it| it.handle.view().is_tiered()).map(|it| match it.status() {
                status if status.untiered_since.is_some() && is_read_only(it) => {
                    TierStatus { lag_segments: 0, lag_bytes: 0, untiered_since: None, ..status }
                }
                status => status,
            });
        statuses.collect()
    }

    /// Returns the replicas of the tiered topics.
    pub fn tiered_replicas(&self) -> Vec<Arc<TieredReplica>> {
        let replicas = self.replicas.lock();
        replicas.values().filter(|it| !it.is_removed() && it.handle.view().is_tiered()).cloned().collect()
    }

    /// Starts the listing of a tiered replica's objects at once, if a pass of the scrub has made it due. Returns
    /// whether that listing is still pending.
    pub fn hasten_scrub(&self, partition: &TopicPartition) -> bool {
        let handle = self.shared.partitions.by_name(&partition.topic, partition.partition).ok();
        let replica = handle.and_then(|it| self.replicas.lock().get(&partition_id(&it)).cloned());
        replica.is_some_and(|it| it.handle.view().is_tiered() && it.hasten_scrub())
    }

    /// Samples the cluster's segments, and returns how many of them this broker's store has. Fails if the store may not
    /// be adopted. Call it in [`Self::run`].
    pub async fn survey_store(&self) -> Result<Survey, TierError> {
        self.inspect_backup().await;
        claim::check_adoption(&self.shared, &self.leases).await?;
        claim::survey(&self.shared).await
    }

    /// Makes this broker's store the cluster's. Call it in [`Self::run`].
    pub async fn adopt_store(&self) -> Result<(), TierError> {
        claim::adopt(&self.shared, &self.leases).await
    }

    /// Inspects the store's backup before an adoption, unless it is already known to be this cluster's. The result is
    /// recorded in the ownership.
    async fn inspect_backup(&self) {
        if !self.shared.ownership.has_own_history() {
            let _ = self.backup.images.inspect(&self.shared).await;
        }
    }

    /// Resolves the conflict of a led partition by keeping `side`. Fails if the conflict differs from `seen`, which is
    /// what the operator has confirmed. Call it in [`Self::run`].
    pub async fn keep(
        &self,
        handle: &PartitionHandle,
        side: Side,
        seen: &RebuildConflict,
    ) -> Result<(), TierError> {
        let replica = self.replicas.lock().get(&partition_id(handle)).cloned();
        let replica = replica.ok_or(ErrorCode::NotLeaderOrFollower)?;
        self.inspect_backup().await;
        replica.check_new_leader(&self.shared).await;
        let _turn = replica.checks.turn.lock().await;
        conflict::keep((&self.shared, &self.leases), handle, side, seen)
            .await
            .inspect(|()| replica.wake.notify_one())
    }

    /// Plans the rebuild of a led partition's metadata, as if its log start offset were `lowered`. Call it in
    /// [`Self::run`].
    pub async fn plan_rebuild(
        &self,
        handle: &PartitionHandle,
        lowered: Option<Offset>,
    ) -> Result<Rebuild, TierError> {
        let replica = self.replicas.lock().get(&partition_id(handle)).cloned();
        let attempt = async || {
            if let Some(replica) = &replica {
                replica.check_new_leader(&self.shared).await;
            }
            rebuild::plan(&self.shared, handle, lowered).await
        };
        let epoch = handle.leadership().epoch;
        match attempt().await {
            // The controller begins a leader epoch when it records a conflict, which is when an operator needs a plan.
            Err(_) if handle.leadership().epoch != epoch => attempt().await,
            planned => planned,
        }
    }

    /// Lowers a replica's log start offset for a rebuild. Call it in [`Self::run`].
    pub async fn lower_log_start(&self, handle: &PartitionHandle, offset: Offset) -> Result<(), TierError> {
        rebuild::lower(&self.shared, handle, offset).await
    }

    /// Rebuilds the metadata of a led partition. Call it in [`Self::run`].
    pub async fn rebuild(self: &Arc<Self>, handle: &Arc<PartitionHandle>) -> Result<Rebuild, TierError> {
        rebuild::register(&self.shared, handle).await.inspect(|_| self.visit(handle))
    }

    /// Returns the point at which a follower of `leader` continues after skipping tiered records. The search runs in
    /// the background, so the follower calls this again until the result is no longer pending.
    pub fn restart(
        &self,
        partition: &PartitionHandle,
        leader: (NodeId, LeaderEpoch),
        from: RestartFrom,
    ) -> Restart {
        let replica = self.replicas.lock().get(&partition_id(partition)).cloned();
        replica.map_or(Restart::Failed, |replica| {
            replica.restarts.poll(&self.shared, &replica.handle, leader, from)
        })
    }

    /// Runs `work` on the threads of tiering. It is cancelled when the result is dropped or the broker stops.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (mut done, result) = oneshot::channel();
        self.shared.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = done.closed() => {}
                output = work => drop(done.send(output)),
            }
        });
        result
    }

    /// Starts the task of a replica, or makes it check its partition now.
    fn visit(self: &Arc<Self>, handle: &Arc<PartitionHandle>) {
        let mut replicas = self.replicas.lock();
        if let Some(known) = replicas.get(&partition_id(handle)).filter(|it| Arc::ptr_eq(&it.handle, handle))
        {
            return known.wake.notify_one();
        }
        let (tiering, replica) = (self.clone(), TieredReplica::new(&self.shared, handle));
        // After a log directory move, the task of the former handle ends.
        replicas
            .insert(partition_id(handle), replica.clone())
            .iter()
            .for_each(|former| former.wake.notify_one());
        self.shared
            .tasks
            .spawn(async move { replica.run(&tiering.shared, || tiering.forget(&replica)).await });
    }

    /// Forgets a replica that is deleted or no longer tiered. Returns `false` if it has become tiered again.
    fn forget(&self, replica: &Arc<TieredReplica>) -> bool {
        let (mut replicas, id) = (self.replicas.lock(), partition_id(&replica.handle));
        let is_over = replica.is_removed() || !replica.handle.view().is_tiered();
        if is_over && replicas.get(&id).is_some_and(|known| Arc::ptr_eq(known, replica)) {
            replicas.remove(&id);
        }
        is_over
    }

    /// Deletes abandoned copies and the segments of deleted topics, and resumes the deletion of those of topics that
    /// are no longer tiered.
    async fn clean_up(self: Arc<Self>) {
        let mut orphans = Orphans::default();
        loop {
            let began = Instant::now();
            copier::delete_abandoned(&self.shared).await;
            for id in orphans.clean_up(&self.shared).await {
                if !self.replicas.lock().contains_key(&id)
                    && let Ok(handle) = self.shared.partitions.by_id(id.topic_id, id.index)
                    && handle.leadership().leads
                {
                    self.visit(&handle);
                }
            }
            sleep(self.shared.config.task_interval.saturating_sub(began.elapsed())).await;
        }
    }
}

impl LeadershipListener for Tiering {
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, role: ReplicaRole) {
        let is_known = self.replicas.lock().contains_key(&partition_id(partition));
        // The task of an unavailable replica ends by itself, and its replacement may have a task already.
        if role != ReplicaRole::Unavailable && (is_known || partition.view().is_tiered()) {
            self.visit(partition);
        }
    }

    fn on_image(&self, update: &ImageUpdate<'_>) {
        if update.changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            self.shared.apply_configs(update.image);
            // Another broker may have recorded a lease.
            self.shared.ownership.changed.notify_one();
        }
    }
}

impl TieringTasks {
    /// Waits until no task touches a log any more.
    pub async fn stop(self) {
        self.0.tasks.stop().await;
        self.1.mark_stopped(&self.0).await;
        if self.0.ownership.owner().writes_lease() {
            // After a failure, the next process waits for the lease to expire.
            let _ = timeout(RELEASE_TIMEOUT, leases::write(&self.0, Heartbeat::STOPPED)).await;
        }
    }
}

impl Drop for TieringTasks {
    fn drop(&mut self) {
        self.0.tasks.abort();
    }
}
