//! The broker's life as the cluster sees it: registered, fenced, unfenced, shutting down.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ottla_metadata::BrokerRegistration;
use ottla_metadata::features::SUPPORTED;
use ottla_model::{BrokerEpoch, ErrorCode, NodeId, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::api::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, Feature, Listener,
};

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::broker::log_dirs::LogDirs;
use crate::broker::session::Session;
use crate::config::{Endpoint, ServerConfig};
use crate::controller::{ControllerClient, ControllerError};
use crate::metadata::MetadataHandle;
use ottla_runtime::watch;

/// How long to wait between heartbeats while something is expected to happen.
const EAGER_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait between attempts to register.
const REGISTRATION_INTERVAL: Duration = Duration::from_millis(500);

/// How long a broker that stops waits for an answer that may never come.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// What the broker tells of itself.
#[derive(Clone, Debug)]
pub struct Registration {
    pub node_id: NodeId,
    pub cluster_id: String,
    pub incarnation: Uuid,
    /// Advertised, with the ports that were opened.
    pub listeners: Vec<Endpoint>,
    pub rack: Option<String>,
    /// Ids of the online log directories.
    pub directories: Vec<Uuid>,
    /// From the marker of a clean stop, else -1.
    pub previous_epoch: BrokerEpoch,
}

/// Why the broker is not part of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LifecycleError {
    #[error("the controller refused to register this broker: {0}")]
    Refused(ErrorCode),
    #[error("no controller has taken this broker in within {} ms", .0.as_millis())]
    NoController(Duration),
    #[error(transparent)]
    Controller(#[from] ControllerError),
}

/// Registers the broker and keeps it alive. Cheap to clone.
#[derive(Clone)]
pub struct BrokerLifecycle {
    controller: ControllerClient,
    metadata: MetadataHandle,
    node_id: NodeId,
    epoch: Arc<AtomicI64>,
    interval: Duration,
    registration_timeout: Duration,
    election_timeout: Duration,
    log_dirs: Arc<LogDirs>,
    session: Arc<Session>,
    heartbeat_timeout: Duration,
    wish: Arc<watch::Sender<Intent>>,
    /// Held while a heartbeat is under way.
    turn: Arc<Mutex<watch::Receiver<Intent>>>,
}

impl BrokerLifecycle {
    pub fn new(
        config: &ServerConfig,
        controller: ControllerClient,
        metadata: MetadataHandle,
        log_dirs: Arc<LogDirs>,
        session: Arc<Session>,
    ) -> Self {
        let interval = Duration::from_millis(config.lifecycle.heartbeat_interval_ms.max(1) as u64);
        let registration_timeout =
            Duration::from_millis(config.lifecycle.initial_registration_timeout_ms.max(0) as u64);
        let epoch = Arc::new(AtomicI64::new(BrokerEpoch::NONE.0));
        let node_id = config.node_id;
        let heartbeat_timeout_ms =
            config.network.controller_socket_timeout_ms.min(config.lifecycle.session_timeout_ms / 2);
        let (wish, wishes) = watch::channel(Intent::Load);
        let election_timeout = Duration::from_millis(config.quorum.election_timeout_ms.max(0) as u64);
        Self {
            controller,
            metadata,
            node_id,
            epoch,
            interval,
            registration_timeout,
            election_timeout,
            log_dirs,
            session,
            heartbeat_timeout: Duration::from_millis(heartbeat_timeout_ms.max(1) as u64),
            wish: Arc::new(wish),
            turn: Arc::new(Mutex::new(wishes)),
        }
    }

    /// The epoch of the registration; none before [`Self::register`].
    pub fn epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// Registers this incarnation. The broker is fenced, and the registration is in the image when it returns.
    pub async fn register(&self, registration: &Registration) -> Result<BrokerEpoch, LifecycleError> {
        let listener = |endpoint: &Endpoint| Listener {
            name: Str::from(&endpoint.listener),
            host: Str::from(match endpoint.is_wildcard() {
                true => crate::quorum::host_name(),
                false => endpoint.host.clone(),
            }),
            port: endpoint.port,
            security_protocol: endpoint.protocol as i16,
        };
        let feature = |feature: &ottla_metadata::features::SupportedFeature| Feature {
            name: Str::from(feature.name),
            min_supported_version: feature.min,
            max_supported_version: feature.max,
        };
        let mut log_dirs = registration.directories.clone();
        log_dirs.sort_unstable();
        let request = BrokerRegistrationRequest {
            broker_id: registration.node_id.0,
            cluster_id: Str::from(&registration.cluster_id),
            incarnation_id: registration.incarnation,
            listeners: registration.listeners.iter().map(listener).collect(),
            features: SUPPORTED.iter().map(feature).collect(),
            rack: registration.rack.as_ref().map(Str::from),
            is_migrating_zk_broker: false,
            log_dirs,
            previous_broker_epoch: registration.previous_epoch.0,
        };
        let registered = timeout(self.registration_timeout, self.register_until_answered(request)).await;
        let response = registered.map_err(|_| LifecycleError::NoController(self.registration_timeout))??;
        self.epoch.store(response.broker_epoch, Ordering::Release);
        // The epoch is the offset of the registration's record.
        self.metadata.wait_for(Offset(response.broker_epoch)).await;
        Ok(BrokerEpoch(response.broker_epoch))
    }

    async fn register_until_answered(
        &self,
        request: BrokerRegistrationRequest,
    ) -> Result<BrokerRegistrationResponse, LifecycleError> {
        let mut waits = false;
        loop {
            let response = match self.controller.register_broker(request.clone()).await {
                Err(ControllerError::NotController) => continue,
                response => response?,
            };
            match ErrorCode::from_code(response.error_code) {
                Some(ErrorCode::None) => return Ok(response),
                // Its session of an earlier life has to end first.
                Some(ErrorCode::DuplicateBrokerRegistration) => {
                    if !std::mem::replace(&mut waits, true) {
                        tracing::warn!(
                            "another process has this broker's id: waiting for its session to end"
                        );
                    }
                    tokio::time::sleep(REGISTRATION_INTERVAL).await;
                }
                code => return Err(LifecycleError::Refused(code.unwrap_or(ErrorCode::UnknownServerError))),
            }
        }
    }

    /// Says that the broker is ready; comes back when clients may see it. A controller that first heard with this of a
    /// directory that failed would have the broker lead what lies there.
    pub async fn unfence(&self) -> Result<(), LifecycleError> {
        while !self.log_dirs.failed().is_empty() && self.heartbeat().await?.error_code != 0 {
            tokio::time::sleep(EAGER_INTERVAL).await;
        }
        self.wish.send_replace(Intent::Serve);
        let mut metadata = self.metadata.clone();
        loop {
            let response = self.heartbeat().await?;
            // The answer may be here before the metadata that clients are told.
            let is_seen = metadata.peek().cluster.is_alive(self.node_id);
            if response.error_code == 0 && !response.is_fenced && is_seen {
                return Ok(());
            }
            let _ = timeout(EAGER_INTERVAL, metadata.changed()).await;
        }
    }

    /// Tells the controller that the broker lives, until dropped.
    pub async fn keep_alive(&self, registration: &Registration) {
        let mut metadata = self.metadata.clone();
        loop {
            tokio::select! {
                biased;
                // A directory that fails is told at once.
                () = self.log_dirs.changed.notified() => {}
                () = Self::leaders_leave(&mut metadata) => {}
                () = tokio::time::sleep(self.interval) => {}
            }
            if self.is_known_without_directories() {
                match self.register(registration).await {
                    Ok(_) => self.log_dirs.assign_all(),
                    Err(error) => tracing::warn!(%error, "the controller does not know the log directories"),
                }
            }
            match self.heartbeat().await {
                Ok(response) if response.error_code != 0 => {
                    let code = ErrorCode::from_code(response.error_code);
                    tracing::warn!(?code, "the controller refused a heartbeat");
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "no heartbeat");
                    if error == LifecycleError::Controller(ControllerError::Stopping) {
                        return;
                    }
                }
            }
        }
    }

    /// Comes back with news while a broker is on its way out: it may not stop before all others are known to have heard
    /// who leads in its place.
    async fn leaders_leave(metadata: &mut MetadataHandle) {
        loop {
            metadata.changed().await;
            let leaves = |known: &Arc<BrokerRegistration>| known.in_controlled_shutdown && !known.fenced;
            if metadata.peek().cluster.brokers().any(leaves) {
                return;
            }
        }
    }

    /// Whether the cluster has begun to keep log directories apart (metadata.version 3.7-IV2) since the broker
    /// registered.
    fn is_known_without_directories(&self) -> bool {
        let image = self.metadata.peek();
        let known = image.cluster.broker(self.node_id);
        image.metadata_version().supports_directories()
            && known.is_some_and(|known| known.directories.is_empty())
    }

    /// Asks to be let go: leaders move elsewhere where they can. Comes back when the broker may stop: also soon after
    /// no other broker is left to lead, or no controller to answer.
    pub async fn controlled_shutdown(&self) -> Result<(), LifecycleError> {
        let let_go = async {
            self.wish.send_replace(Intent::ShutDown);
            loop {
                let response = self.heartbeat().await?;
                if response.should_shut_down || response.error_code != 0 {
                    return Ok(());
                }
                tokio::time::sleep(EAGER_INTERVAL).await;
            }
        };
        let left_alone = async {
            self.others_go().await;
            tokio::time::sleep(LAST_ANSWER_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            outcome = let_go => outcome,
            () = left_alone => Ok(()),
            () = self.controller.cut_off_for(self.election_timeout) => Ok(()),
        }
    }

    /// Waits until all other brokers are fenced or on their way out. Never comes back if there are none.
    async fn others_go(&self) {
        let mut metadata = self.metadata.clone();
        loop {
            let goes = |known: &Arc<BrokerRegistration>| known.fenced || known.in_controlled_shutdown;
            let others_go = {
                let image = metadata.peek();
                let mut others = image.cluster.brokers().filter(|known| known.id != self.node_id).peekable();
                others.peek().is_some() && others.all(goes)
            };
            if others_go {
                return;
            }
            metadata.changed().await;
        }
    }

    /// One at a time: a late wish to serve would bring a broker back that has been let go. One that is not answered is
    /// given up for another, in time for the session and for a new wish.
    async fn heartbeat(&self) -> Result<BrokerHeartbeatResponse, LifecycleError> {
        let mut wishes = self.turn.lock().await;
        loop {
            let wish = *wishes.borrow();
            let request = BrokerHeartbeatRequest {
                broker_id: self.node_id.0,
                broker_epoch: self.epoch().0,
                current_metadata_offset: self.metadata.offset().0,
                want_fence: wish == Intent::Load,
                want_shut_down: wish == Intent::ShutDown,
                offline_log_dirs: self.log_dirs.failed(),
                cordoned_log_dirs: Some(self.log_dirs.cordoned()),
            };
            let sent = Instant::now();
            let outdated = async {
                // An error would be the end of this broker.
                let _ = wishes.wait_for(|newest| *newest != wish).await;
                tokio::time::sleep(LAST_ANSWER_TIMEOUT).await;
            };
            tokio::select! {
                biased;
                response = self.controller.heartbeat(request) => {
                    let response = response?;
                    self.session.answered(sent, &response);
                    return Ok(response);
                }
                () = tokio::time::sleep(self.heartbeat_timeout) => {}
                () = outdated => {}
            }
            tracing::debug!("no answer to a heartbeat");
            self.controller.drop_idle_connections();
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Intent {
    Load,
    Serve,
    ShutDown,
}
