//! What a hosted service can know about the cluster without a request: the dynamic configs, and whether it is on the
//! one broker that does the work which a cluster needs once.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::ConfigsImage;
use ottla_metadata::configs::mirrors::MirrorConfigs;
use ottla_metadata::configs::{ConfigMap, Layers};
use ottla_model::NodeId;
use ottla_protocol::api::caller_address::CallerAddressRequest;
use ottla_runtime::watch;
use tokio::time::{Instant, timeout};

use super::StopSignal;
use super::access::NodeAccess;
use crate::broker::Broker;
use crate::broker::context::BrokerContext;
use crate::broker::context::session::Session;
use crate::broker::mirror::Mirrors;
use crate::broker::peers::callers::CallerProofs;

/// The interval at which the designated broker checks its session, whose end is not in its metadata.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A view of this broker's metadata. Each clone tracks which changes it has seen.
#[derive(Clone)]
pub struct ClusterWatch {
    context: Arc<BrokerContext>,
    session: Arc<Session>,
    mirrors: Arc<Mirrors>,
    caller_proofs: Arc<CallerProofs>,
    /// Signals a change of a broker's registration or of a dynamic config.
    changes: watch::Receiver<()>,
}

impl ClusterWatch {
    pub(crate) fn new(broker: &Broker, changes: watch::Receiver<()>) -> Self {
        Self {
            context: Arc::clone(&broker.context),
            session: Arc::clone(&broker.session),
            mirrors: Arc::clone(&broker.mirrors),
            caller_proofs: Arc::clone(&broker.caller_proofs),
            changes,
        }
    }

    /// Returns whether this is the unfenced broker with the lowest id. A broker that has lost its session is not,
    /// because it could not learn that it has been fenced.
    pub fn is_designated(&self) -> bool {
        self.context.is_designated() && !self.session.has_expired(Instant::now())
    }

    /// Returns whether this broker is designated, and cannot have been fenced since `began`. This ends before
    /// [`Self::is_designated`] does, and guards a step that must not undo the work of a successor.
    pub fn is_surely_designated(&self, began: Instant) -> bool {
        self.context.is_designated() && self.session.is_alive_since(began, Instant::now())
    }

    /// Returns the cluster-wide broker configs: the dynamic defaults over this node's file.
    pub fn layers(&self) -> Layers {
        Layers { dynamic_broker: ConfigMap::new(), ..self.context.layers() }
    }

    /// Returns the dynamic configs of all resources.
    pub fn configs(&self) -> ConfigsImage {
        self.context.image().configs.clone()
    }

    /// Returns the ids of the unfenced brokers.
    pub fn live_brokers(&self) -> Vec<NodeId> {
        self.context.image().cluster.alive_brokers().map(|broker| broker.id).collect()
    }

    /// Returns the request with which a service's client presents the address of its caller, or `None` while no ACL
    /// names a host. The caller must never see it.
    pub fn present_caller(&self, address: IpAddr) -> Option<CallerAddressRequest> {
        self.caller_proofs.present(address)
    }

    /// Returns the way to a mirror's source, within the node's allow-lists, or a message without credentials. Blocks.
    pub fn mirror_source(&self, configs: &MirrorConfigs) -> Result<NodeAccess, String> {
        let (bootstrap_servers, security) = self.mirrors.login(configs)?;
        Ok(NodeAccess { bootstrap_servers, security })
    }

    /// Returns a message if this cluster cannot mirror one with this cluster id.
    pub fn check_mirror_source_id(&self, cluster_id: &str) -> Result<(), String> {
        self.mirrors.check_source_id(cluster_id)
    }

    /// Waits until a broker's registration or a dynamic config has changed since the last call.
    pub async fn changed(&mut self) {
        if self.changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Starts `work` whenever this broker is designated and `is_wanted`, which must depend only on this view.
    /// Cancels it and returns at the `stop` signal.
    ///
    /// The work is cancelled when the designation ends. Otherwise it ends itself, so that it can clean up first, and
    /// starts again after a later change. Two brokers can briefly both run it, so each step must be safe to repeat.
    pub async fn run_on_one_broker<F: Future<Output = ()>>(
        self,
        stop: StopSignal,
        is_wanted: impl Fn(&Self) -> bool,
        work: impl FnMut(Self) -> F,
    ) {
        tokio::select! {
            biased;
            () = stop.received() => (),
            () = self.run_while_designated(is_wanted, work) => (),
        }
    }

    async fn run_while_designated<F: Future<Output = ()>>(
        mut self,
        is_wanted: impl Fn(&Self) -> bool,
        mut work: impl FnMut(Self) -> F,
    ) {
        loop {
            if !self.context.is_designated() || !is_wanted(&self) {
                self.changed().await;
            } else if !self.is_designated() {
                self.changed_or_session_check().await;
            } else {
                let mut guard = self.clone();
                let designation = async {
                    while guard.is_designated() {
                        guard.changed_or_session_check().await;
                    }
                };
                tokio::select! {
                    biased;
                    () = designation => (),
                    () = work(self.clone()) => self.changed().await,
                }
            }
        }
    }

    async fn changed_or_session_check(&mut self) {
        let _ = timeout(SESSION_CHECK_INTERVAL, self.changed()).await;
    }
}
