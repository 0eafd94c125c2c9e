//! Tiered storage (KIP-405) on a broker. `docs/operations/tiered-storage.md` describes it for operators.
//!
//! Each tiered replica has a task that follows `__remote_log_metadata`, tells the local log how much is in the store,
//! and on the leader copies and expires segments. One more task looks after the store and after deleted topics. They
//! run on threads of their own. A broker without `remote.log.storage.system.enable` has none of this.
//!
//! Every step is safe to repeat, and safe beside a former leader that has not noticed its replacement.

mod backup;
mod copier;
mod metadata_topic;
mod orphans;
mod queries;
mod replica;
mod restart;
mod shared;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::ImageUpdate;
use ottla_model::{ConfigResourceType, LeaderEpoch, NodeId};
use ottla_remote_log::RemoteStorage;
use ottla_rpc::RpcNetwork;
use ottla_runtime::workers::Workers;
use ottla_store::Store;
use ottla_tier::PartitionId;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use self::orphans::Orphans;
pub use self::replica::TierStatus;
use self::replica::TieredReplica;
pub use self::restart::{Restart, RestartFrom};
use self::shared::{Shared, partition_id};
use super::auto_topics::AutoTopics;
use super::context::BrokerContext;
use super::leadership::{LeadershipListener, ReplicaRole};
use super::partition::{PartitionHandle, Partitions};
use crate::metadata::MetadataHandle;

/// The interval of the periodic tasks, unless `remote.log.manager.task.interval.ms` is shorter.
const TICK: Duration = Duration::from_secs(5);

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
    replicas: Mutex<BTreeMap<PartitionId, Arc<TieredReplica>>>,
}

/// Stops the tasks of [`Tiering`] when it is dropped.
pub struct TieringTasks(Arc<Shared>);

impl Tiering {
    /// Returns the part, whose tasks wait for [`Self::start`]. The broker must be configured for tiering.
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        network: Arc<RpcNetwork>,
        auto_topics: AutoTopics,
        (access, metadata): (StoreAccess, MetadataHandle),
    ) -> Arc<Self> {
        let StoreAccess { store, workers } = access;
        let shared = Shared::new(broker, partitions, network, auto_topics, (store, workers, metadata));
        Arc::new(Self { shared, replicas: Mutex::default() })
    }

    /// Starts the tasks, once the broker has joined its cluster.
    pub fn start(self: &Arc<Self>) -> TieringTasks {
        self.shared.tasks.resume();
        self.shared.tasks.spawn(self.clone().watch_store());
        self.shared.tasks.spawn(self.clone().clean_up());
        backup::start(&self.shared);
        TieringTasks(self.shared.clone())
    }

    pub fn storage(&self) -> &Arc<RemoteStorage> {
        &self.shared.storage
    }

    /// Returns the state of each tiered replica. One with `remote.log.copy.disable` has no lag.
    pub fn statuses(&self) -> Vec<TierStatus> {
        let replicas: Vec<_> = self.replicas.lock().values().cloned().collect();
        let image = self.shared.broker.image();
        let layers = self.shared.broker.layers_of(&image);
        let is_read_only = |topic: &str| {
            let own = image.configs.topic(topic);
            layers.topic(&own, "remote.log.copy.disable").and_then(|it| it.as_bool()) == Some(true)
        };
        let statuses =
            replicas.iter().filter(|it| it.handle.view().is_tiered()).map(|it| match it.status() {
                status if status.lag_segments > 0 && is_read_only(&it.handle.name.topic) => {
                    TierStatus { lag_segments: 0, lag_bytes: 0, ..status }
                }
                status => status,
            });
        statuses.collect()
    }

    /// Returns where a follower of `leader` continues after records that it does not copy. The search runs in the
    /// background, and the follower asks again until it has ended.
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

    /// Probes the store at the start and for as long as it is unavailable, and frees idle memory.
    async fn watch_store(self: Arc<Self>) {
        let Shared { storage, config, broker, .. } = &*self.shared;
        storage.probe(broker.node_id).await;
        loop {
            sleep(config.task_interval.min(TICK)).await;
            storage.trim();
            if storage.store().outage().is_some() {
                let was_writable = storage.store().is_writable();
                storage.probe(broker.node_id).await;
                if !was_writable && storage.store().is_writable() {
                    self.replicas.lock().values().for_each(|replica| replica.wake.notify_one());
                }
            }
        }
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
        }
    }
}

impl TieringTasks {
    /// Waits until no task touches a log any more.
    pub async fn stop(self) {
        self.0.tasks.stop().await;
        backup::mark_stopped(&self.0).await;
    }
}

impl Drop for TieringTasks {
    fn drop(&mut self) {
        self.0.tasks.abort();
    }
}
