//! Routes requests to the coordinators of one internal topic, and follows the leadership of its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use ottla_coordinator::{ClientContext, ImageUpdate, StateMachine, partition_for};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId};
use parking_lot::RwLock;
use tokio::sync::oneshot;

use super::config::RuntimeConfig;
use super::host::{Host, MarkerTarget, OutboundSender, Shared};
use crate::broker::context::SharedImage;
use crate::broker::leadership::{LeadershipListener, ReplicaRole};
use crate::broker::partition::PartitionHandle;

/// The coordinators of one internal topic: a state machine `M` for each partition that this broker leads.
pub struct CoordinatorRuntime<M: StateMachine> {
    shared: Arc<Shared<M>>,
    hosts: RwLock<BTreeMap<i32, Arc<Host<M>>>>,
    stopped: AtomicBool,
    /// The offset of the last image whose roles `hosts` has. Clients see an image before that.
    applied_offset: AtomicI64,
}

impl<M: StateMachine> CoordinatorRuntime<M> {
    /// Returns a runtime without coordinators. `brokers` is `None` if the machine sends no requests. Must be called
    /// inside a tokio runtime.
    pub fn new(
        config: RuntimeConfig,
        machine: M::Config,
        image: SharedImage,
        brokers: Option<Box<dyn OutboundSender>>,
    ) -> Self {
        let shared = Shared::new(config, machine, image, brokers);
        Self {
            shared,
            hosts: RwLock::default(),
            stopped: AtomicBool::new(false),
            applied_offset: AtomicI64::new(-1),
        }
    }

    /// Returns the configs of the state machines.
    pub fn config(&self) -> &M::Config {
        &self.shared.machine_config
    }

    /// Passes a request to the coordinator of `key` and waits for the response.
    ///
    /// Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, and those of [`StateMachine::validate`].
    pub async fn request(
        &self,
        key: &str,
        context: ClientContext,
        request: M::Request,
    ) -> Result<M::Response, ErrorCode> {
        self.submit(key, context, request).await
    }

    /// As [`Self::request`], but passes the request on before the result is polled, so that several can be in flight.
    pub fn submit(
        &self,
        key: &str,
        context: ClientContext,
        request: M::Request,
    ) -> impl Future<Output = Result<M::Response, ErrorCode>> + use<M> {
        response_to(M::validate(&self.shared.machine_config, &request).and_then(|()| {
            self.host(self.partition_of(key)).ok_or(ErrorCode::NotCoordinator)?.submit(context, request)
        }))
    }

    /// Returns whether the broker is shutting down.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Passes a request to every coordinator on this broker, for APIs that name no key.
    ///
    /// Errors: COORDINATOR_LOAD_IN_PROGRESS if any coordinator is still loading. Also while the metadata names this
    /// broker, `node_id`, as a coordinator that is about to load or to move, because the responses would look complete.
    pub async fn request_all(
        &self,
        node_id: NodeId,
        context: &ClientContext,
        request: impl Fn() -> M::Request,
    ) -> Result<Vec<M::Response>, ErrorCode> {
        let image = self.shared.image.load_full();
        let is_applied = self.applied_offset.load(Ordering::Acquire) >= image.provenance.offset.0;
        let mut missing = BTreeSet::new();
        if let Some(topic) = image.topics.by_name(self.shared.config.topic) {
            missing.extend(
                topic.partitions.iter().filter(|(_, it)| it.leader == node_id).map(|(index, _)| *index),
            );
        }
        let hosts = self.hosts.read().clone();
        let mut responses = Vec::with_capacity(hosts.len());
        for (index, host) in hosts {
            match response_to(host.submit(context.clone(), request())).await {
                Ok(response) => {
                    responses.push(response);
                    missing.remove(&index);
                }
                Err(ErrorCode::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        // A coordinator that has failed for good must not make the others unlistable.
        match missing.is_empty() || (is_applied && !self.is_stopped()) {
            true => Ok(responses),
            false => Err(ErrorCode::CoordinatorLoadInProgress),
        }
    }

    /// Reads each loaded coordinator in turn, under its lock. Yields its partition and the result of `read`.
    pub fn inspect<T>(&self, read: impl Fn(&M) -> T) -> impl Iterator<Item = (i32, T)> {
        let hosts = self.hosts.read().clone();
        hosts.into_iter().filter_map(move |(index, host)| Some((index, host.inspect(&read)?)))
    }

    /// Reads the coordinator of `key` under its lock, if it is on this broker and has loaded.
    pub fn inspect_owner<T>(&self, key: &str, read: impl FnOnce(&M) -> T) -> Option<T> {
        self.host(self.partition_of(key))?.inspect(read)
    }

    /// Returns the coordinator to notify of a transaction marker in a partition, if it has loaded.
    pub fn marker_target(&self, index: i32) -> Option<MarkerTarget<M>> {
        self.host(index)?.marker_target()
    }

    /// Returns the partition of the internal topic that coordinates `key`, on whichever broker it is.
    pub fn partition_of(&self, key: &str) -> i32 {
        let (config, image) = (&self.shared.config, self.shared.image.load());
        let topic = image.topics.by_name(config.topic);
        partition_for(key, topic.map_or(config.partitions, |topic| topic.partitions.len() as i32))
    }

    fn host(&self, index: i32) -> Option<Arc<Host<M>>> {
        self.hosts.read().get(&index).cloned()
    }

    fn all_hosts(&self) -> Vec<Arc<Host<M>>> {
        self.hosts.read().values().cloned().collect()
    }
}

/// Waits for the response to a request. A coordinator that is unloaded without responding is no longer the coordinator.
async fn response_to<R>(submitted: Result<oneshot::Receiver<R>, ErrorCode>) -> Result<R, ErrorCode> {
    submitted?.await.map_err(|_| ErrorCode::NotCoordinator)
}

impl<M: StateMachine> LeadershipListener for CoordinatorRuntime<M> {
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, role: ReplicaRole) {
        match role {
            _ if *partition.name.topic != *self.shared.config.topic => {}
            ReplicaRole::Leader(epoch) => self.lead(partition, epoch),
            ReplicaRole::Follower(..) | ReplicaRole::Lost => self.resign(partition.name.partition),
            // Appends fail until the next role arrives, and the committed state stays valid.
            ReplicaRole::Unavailable => {}
        }
    }

    fn on_image(&self, update: &ImageUpdate<'_>) {
        for host in self.all_hosts() {
            host.on_image(update);
        }
        self.applied_offset.store(update.image.provenance.offset.0, Ordering::Release);
    }
}

/// Loading and unloading.
impl<M: StateMachine> CoordinatorRuntime<M> {
    /// Coordinates a partition that this broker leads in `epoch`.
    ///
    /// A new coordinator loads in the background and returns COORDINATOR_LOAD_IN_PROGRESS until it is ready. An
    /// existing one continues, unless another broker may have led in between or the log was replaced.
    pub fn lead(&self, partition: &Arc<PartitionHandle>, epoch: LeaderEpoch) {
        let index = partition.name.partition;
        if self.is_stopped() {
            return self.resign(index);
        }
        if self.hosts.read().get(&index).is_some_and(|host| host.continues_in(partition, epoch)) {
            return;
        }
        let host = Host::new(Arc::clone(&self.shared), Arc::clone(partition), epoch);
        if let Some(former) = self.hosts.write().insert(index, Arc::clone(&host)) {
            former.close();
        }
        host.start();
    }

    /// Unloads a partition's coordinator. Its pending requests fail with NOT_COORDINATOR.
    fn resign(&self, index: i32) {
        if let Some(host) = self.hosts.write().remove(&index) {
            host.close();
        }
    }

    /// Unloads all coordinators and loads no more. Pending requests, which may wait for minutes, fail at once.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        for host in std::mem::take(&mut *self.hosts.write()).into_values() {
            host.close();
        }
    }
}
