//! Remote replication: a leader uploads its recent batches, and its followers download them instead of fetching them.
//!
//! This module owns all requests to the object store: the uploader, the followers' downloads and the deletion of
//! expired objects. They run on the threads that tiering uses. A broker without a store has none of this.
//! `docs/adr/0020-remote-replication.md` explains the design.
//!
//! Invariants: no acknowledged record depends on an object, so every failure ends in ordinary replication. No result of
//! an upload changes a log or its producers. Every claimed run is resolved within the timeout.

mod collector;
mod counters;
mod download;
mod led;
mod object;
pub(crate) mod probe;
mod settings;
mod shared;
mod uploader;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_coordinator::ImageUpdate;
use ottla_model::ConfigResourceType;
use ottla_replication::DirectCause;
use ottla_runtime::workers::Workers;
use tracing::error;

pub use self::counters::RouteCounters;
pub use self::download::{Download, DownloadError};
use self::led::LedPartitions;
pub use self::shared::Shared;
use super::context::BrokerContext;
use super::leadership::{LeadershipListener, ReplicaRole};
use super::partition::PartitionHandle;
use super::tiering::{StoreAccess, Tiering};

/// The remote replication of a broker that has a store.
pub struct RemoteReplication {
    pub shared: Arc<Shared>,
    led: Arc<LedPartitions>,
}

/// Stops the tasks of [`RemoteReplication`] when it is dropped.
pub struct RemoteReplicationTasks(Arc<Workers>);

impl RemoteReplication {
    /// Returns the part, whose tasks wait for [`Self::start`].
    pub fn new(broker: Arc<BrokerContext>, access: StoreAccess) -> Arc<Self> {
        let led = Arc::new(LedPartitions::new(broker.node_id));
        Arc::new(Self { shared: Arc::new(Shared::new(broker, access)), led })
    }

    /// Starts the tasks, once the broker has joined its cluster. If it tiers, deletions need a confirmed store.
    pub fn start(&self, tiering: Option<Arc<Tiering>>) -> RemoteReplicationTasks {
        let workers = &self.shared.workers;
        workers.resume();
        workers.spawn(uploader::run(self.shared.clone(), self.led.clone()));
        workers.spawn(probe::run(self.shared.clone(), self.led.clone()));
        // Even if no topic has the config: the last one may have been deleted.
        workers.spawn(collector::run(self.shared.clone(), tiering));
        RemoteReplicationTasks(workers.clone())
    }

    /// Releases all records now and from now on, so that the followers have them before the leadership moves.
    pub fn begin_shutdown(&self) {
        self.shared.set_bypass(Some(DirectCause::Shutdown));
    }
}

impl LeadershipListener for RemoteReplication {
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, role: ReplicaRole) {
        match role {
            ReplicaRole::Leader(epoch) if partition.is_replicated_remotely() => {
                self.led.add(partition, epoch)
            }
            _ => self.led.remove(partition),
        }
    }

    fn on_image(&self, update: &ImageUpdate<'_>) {
        if update.changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
            self.shared.apply_configs(update.image);
        }
    }
}

impl RemoteReplicationTasks {
    /// Waits until no task reads a log any more.
    pub async fn stop(self) {
        self.0.stop().await;
    }
}

impl Drop for RemoteReplicationTasks {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Logs once that a broker without a store has a replica of a topic with remote replication.
#[derive(Default)]
pub struct MissingStore(AtomicBool);

impl LeadershipListener for MissingStore {
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, _: ReplicaRole) {
        if partition.is_replicated_remotely() && !self.0.swap(true, Ordering::Relaxed) {
            error!(
                topic = %partition.name.topic,
                "this broker has a replica of a topic with remote.replication.enable=true, but no object store. It \
                 sends and fetches the records of all such topics directly. Set remote.storage.url"
            );
        }
    }
}
