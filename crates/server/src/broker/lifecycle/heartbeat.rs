//! The broker's state in the cluster: registered, fenced, unfenced or shutting down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use ottla_metadata::features::{MetadataVersion, SUPPORTED};
use ottla_metadata::{BrokerRegistration, full_directory};
use ottla_model::{BrokerEpoch, ErrorCode, NodeId, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::api::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, Feature, Listener,
};

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::broker::context::session::Session;
use crate::broker::log_dirs::LogDirs;
use crate::config::{Endpoint, ServerConfig};
use crate::controller::{ControllerClient, ControllerError};
use crate::metadata::MetadataHandle;
use ottla_runtime::watch;

/// The interval between heartbeats while a state change is expected.
const EAGER_INTERVAL: Duration = Duration::from_millis(10);

/// The interval between registration attempts.
const REGISTRATION_INTERVAL: Duration = Duration::from_millis(500);

/// How long a stopping broker waits for a response that may never arrive.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a stopping broker delays its fencing. It is the default heartbeat interval, which is the longest that an
/// Apache Kafka broker stays unfenced after its handover.
const LINGER: Duration = Duration::from_secs(2);

/// The data that the broker sends when it registers.
#[derive(Clone, Debug)]
pub struct Registration {
    pub node_id: NodeId,
    pub cluster_id: String,
    pub incarnation: Uuid,
    /// The advertised listeners, with the ports that were actually bound.
    pub listeners: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The ids of the online log directories.
    pub directories: Vec<Uuid>,
    /// The broker epoch of the previous process if none of its writes are lost, or else -1.
    pub previous_epoch: BrokerEpoch,
}

/// Why the broker could not join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LifecycleError {
    #[error("the controller rejected this broker's registration: {0}")]
    Rejected(ErrorCode),
    #[error(
        "the controller rejected this broker's registration: UNSUPPORTED_VERSION; Ottla needs the feature levels of \
         Apache Kafka {} to {}, which `ottla cluster preflight` checks",
        MetadataVersion::MIN.release(), MetadataVersion::LATEST.release()
    )]
    UnsupportedFeatures,
    #[error(
        "the controller rejected this broker's registration: INVALID_REGISTRATION (119); if another broker has the \
         directory.id in one of this broker's meta.properties, restore that file"
    )]
    InvalidRegistration,
    #[error(
        "could not register with a controller within {} ms; check that a quorum is reachable, and restore \
         meta.properties if it does not have that cluster's id. If the voters have new addresses, see the warning at \
         the start of a controller's log",
        .0.as_millis()
    )]
    NoController(Duration),
    #[error(transparent)]
    Controller(#[from] ControllerError),
}

/// Registers the broker and sends its heartbeats. Cheap to clone.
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
    /// Whether a heartbeat has timed out since the last response.
    has_lost_controller: Arc<AtomicBool>,
    has_lingered: Arc<AtomicBool>,
    intent: Arc<watch::Sender<Intent>>,
    /// Held while a heartbeat is in flight.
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
        let (intent, intents) = watch::channel(Intent::Load);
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
            has_lost_controller: Arc::default(),
            has_lingered: Arc::default(),
            intent: Arc::new(intent),
            turn: Arc::new(Mutex::new(intents)),
        }
    }

    /// Returns the broker epoch, or -1 before [`Self::register`].
    pub fn epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// Returns the process that has registered last with this broker's id. It waits for the first image, which the node
    /// publishes only when the quorum's leader has proved to continue its metadata log.
    pub async fn previous_incarnation(&self) -> Result<Option<Uuid>, LifecycleError> {
        let published = timeout(self.registration_timeout, self.metadata.wait_for(Offset::ZERO)).await;
        published.map_err(|_| LifecycleError::NoController(self.registration_timeout))?;
        if self.metadata.offset() < Offset::ZERO {
            return Err(ControllerError::Stopping.into());
        }
        Ok(self.metadata.peek().cluster.broker(self.node_id).map(|known| known.incarnation))
    }

    /// Registers this incarnation. On return, the registration is in the image and the broker is still fenced.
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
        let registered = timeout(self.registration_timeout, self.register_with_retries(request)).await;
        let response = registered.map_err(|_| LifecycleError::NoController(self.registration_timeout))??;
        self.epoch.store(response.broker_epoch, Ordering::Release);
        // The broker epoch is the offset of the registration record.
        self.metadata.wait_for(Offset(response.broker_epoch)).await;
        if self.metadata.offset() < Offset(response.broker_epoch) {
            // The quorum thread has exited. With an outdated image the caller would take partitions for strays.
            return Err(ControllerError::Stopping.into());
        }
        Ok(BrokerEpoch(response.broker_epoch))
    }

    async fn register_with_retries(
        &self,
        request: BrokerRegistrationRequest,
    ) -> Result<BrokerRegistrationResponse, LifecycleError> {
        let mut waits = false;
        loop {
            let response = match self.controller.register_broker(request.clone()).await {
                Err(ControllerError::NotController) => continue,
                response => response?,
            };
            match ErrorCode::from_wire(response.error_code) {
                ErrorCode::None => return Ok(response),
                // The session of the previous incarnation must expire first.
                ErrorCode::DuplicateBrokerRegistration => {
                    if !std::mem::replace(&mut waits, true) {
                        tracing::warn!(
                            "another process has this broker's id: waiting for its session to expire"
                        );
                    }
                    tokio::time::sleep(REGISTRATION_INTERVAL).await;
                }
                ErrorCode::UnsupportedVersion => return Err(LifecycleError::UnsupportedFeatures),
                ErrorCode::InvalidRegistration => return Err(LifecycleError::InvalidRegistration),
                code => return Err(LifecycleError::Rejected(code)),
            }
        }
    }

    /// Requests unfencing, and returns once the broker is visible to clients.
    ///
    /// Failed log directories are reported first. If the controller learned of them in the same heartbeat, it would
    /// make the broker the leader of their partitions.
    ///
    /// Replicas that have changed their directory are also reported first. Apache Kafka's controller elects leaders
    /// when it unfences a broker, but not when it learns that a replica has left an offline directory.
    pub async fn unfence(&self) -> Result<(), LifecycleError> {
        while !self.log_dirs.failed().is_empty() && self.heartbeat().await?.error_code != 0 {
            tokio::time::sleep(EAGER_INTERVAL).await;
        }
        self.log_dirs.flush_assignments().await;
        self.intent.send_replace(Intent::Serve);
        let mut metadata = self.metadata.clone();
        loop {
            let response = self.heartbeat().await?;
            // The response may arrive before the metadata that is served to clients.
            let is_seen = metadata.peek().cluster.is_alive(self.node_id);
            if response.error_code == 0 && !response.is_fenced && is_seen {
                return Ok(());
            }
            let _ = timeout(EAGER_INTERVAL, metadata.changed()).await;
        }
    }

    /// Sends heartbeats to the controller until the future is dropped.
    pub async fn keep_alive(&self, registration: &Registration) {
        let mut metadata = self.metadata.clone();
        let (mut rejection, mut was_fenced) = (None, false);
        loop {
            tokio::select! {
                biased;
                // Report a failed directory immediately.
                () = self.log_dirs.changed.notified() => {}
                () = Self::leaders_leave(&mut metadata) => {}
                () = tokio::time::sleep(self.interval) => {}
            }
            if self.is_known_without_directories() {
                match self.register(registration).await {
                    Ok(_) => self.log_dirs.assign_all(),
                    Err(error) => {
                        tracing::warn!(%error, "cannot register the log directories with the controller")
                    }
                }
            }
            match self.heartbeat().await {
                Ok(response) if response.error_code != 0 => {
                    let error = ErrorCode::from_wire(response.error_code);
                    if rejection.replace(error) != Some(error) {
                        log_rejection(error);
                    }
                }
                Ok(response) => {
                    rejection = None;
                    let is_fenced = response.is_fenced && *self.intent.borrow() == Intent::Serve;
                    match (std::mem::replace(&mut was_fenced, is_fenced), is_fenced) {
                        (false, true) => tracing::warn!("this broker is fenced, and leads no partitions"),
                        (true, false) => tracing::info!("this broker is no longer fenced"),
                        _ => {}
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "heartbeat failed");
                    if error == LifecycleError::Controller(ControllerError::Stopping) {
                        return;
                    }
                }
            }
        }
    }

    /// Returns on a metadata change while any broker is in controlled shutdown. That broker may stop only after all
    /// other brokers have reported that they have seen the new leaders.
    async fn leaders_leave(metadata: &mut MetadataHandle) {
        loop {
            metadata.changed().await;
            let leaves = |known: &Arc<BrokerRegistration>| known.in_controlled_shutdown && !known.fenced;
            if metadata.peek().cluster.brokers().any(leaves) {
                return;
            }
        }
    }

    /// Returns whether the cluster has enabled log directory assignments (metadata.version 3.7-IV2) since the broker
    /// registered.
    fn is_known_without_directories(&self) -> bool {
        let image = self.metadata.peek();
        let known = image.cluster.broker(self.node_id);
        image.metadata_version().supports_directories()
            && known.is_some_and(|known| known.directories.is_empty())
    }

    /// Requests a controlled shutdown, which moves leadership to other brokers where possible. Returns when the broker
    /// may stop, or soon after no other broker is left to lead or no controller is reachable.
    pub async fn controlled_shutdown(&self) -> Result<(), LifecycleError> {
        let approved = async {
            // The next start relies on the metadata to tell the logs of an interrupted move apart.
            self.log_dirs.flush_assignments().await;
            self.intent.send_replace(Intent::ShutDown);
            loop {
                let response = self.heartbeat().await?;
                if response.should_shut_down || response.error_code != 0 {
                    return Ok(());
                }
                tokio::time::sleep(EAGER_INTERVAL).await;
            }
        };
        let left_alone = async {
            self.others_leaving().await;
            tokio::time::sleep(LAST_RESPONSE_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            outcome = approved => outcome,
            () = left_alone => Ok(()),
            () = self.controller.cut_off_for(self.election_timeout) => Ok(()),
        }
    }

    /// Waits until all other brokers are fenced or in controlled shutdown. Never returns if there are no other brokers.
    async fn others_leaving(&self) {
        let mut metadata = self.metadata.clone();
        loop {
            let is_leaving = |known: &Arc<BrokerRegistration>| known.fenced || known.in_controlled_shutdown;
            let others_leaving = {
                let image = metadata.peek();
                let mut others = image.cluster.brokers().filter(|known| known.id != self.node_id).peekable();
                others.peek().is_some() && others.all(is_leaving)
            };
            if others_leaving {
                return;
            }
            metadata.changed().await;
        }
    }

    /// Delays the heartbeat that fences this broker after its handover, if a librdkafka client may have cached it as a
    /// coordinator. During the delay, such a client gets NOT_COORDINATOR and finds the new one; see
    /// [`crate::broker::context::departures`].
    async fn linger(&self) {
        let has_successor = || {
            let is_successor = |it: &Arc<BrokerRegistration>| {
                it.id != self.node_id && !it.fenced && !it.in_controlled_shutdown
            };
            self.metadata.peek().cluster.brokers().any(is_successor)
        };
        if !self.has_lingered.swap(true, Ordering::Relaxed)
            && self.session.as_coordinator.is_recent()
            && has_successor()
        {
            tokio::time::sleep(LINGER.min(self.heartbeat_timeout)).await;
        }
    }

    /// Sends a heartbeat and returns the response.
    ///
    /// Heartbeats are sent one at a time, because a delayed request to unfence would reactivate a broker that has
    /// completed its controlled shutdown. A heartbeat without a response is abandoned and resent, early enough to keep
    /// the session alive and to report a new intent.
    async fn heartbeat(&self) -> Result<BrokerHeartbeatResponse, LifecycleError> {
        let mut intents = self.turn.lock().await;
        loop {
            let intent = *intents.borrow();
            let full = self.log_dirs.full().into_iter().map(full_directory::id_of);
            let request = BrokerHeartbeatRequest {
                broker_id: self.node_id.0,
                broker_epoch: self.epoch().0,
                current_metadata_offset: self.metadata.offset().0,
                want_fence: intent == Intent::Load,
                want_shut_down: intent == Intent::ShutDown,
                offline_log_dirs: self.log_dirs.failed().into_iter().chain(full).collect(),
                cordoned_log_dirs: Some(self.log_dirs.cordoned()),
            };
            let sent = Instant::now();
            let outdated = async {
                // This fails only if the sender is dropped, which happens when the broker exits.
                let _ = intents.wait_for(|newest| *newest != intent).await;
                tokio::time::sleep(LAST_RESPONSE_TIMEOUT).await;
            };
            tokio::select! {
                biased;
                response = self.controller.heartbeat(request) => {
                    let response = response?;
                    self.session.record_heartbeat(sent, Instant::now(), &response);
                    if self.has_lost_controller.swap(false, Ordering::Relaxed) {
                        tracing::info!("a controller responds to heartbeats again");
                    }
                    if intent == Intent::ShutDown && !response.should_shut_down && response.error_code == 0 {
                        self.linger().await;
                    }
                    return Ok(response);
                }
                () = tokio::time::sleep(self.heartbeat_timeout) => {}
                () = outdated => {}
            }
            tracing::debug!("heartbeat timed out: resending");
            if intent == Intent::Serve && !self.has_lost_controller.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    "no controller has responded to a heartbeat for {} ms; the quorum is lost, or this broker cannot \
                     reach it and will be fenced",
                    self.heartbeat_timeout.as_millis()
                );
            }
            self.controller.drop_idle_connections();
        }
    }
}

fn log_rejection(error: ErrorCode) {
    match error {
        ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered => tracing::error!(
            %error,
            "this broker has been unregistered, or another process has taken its node id; it serves no partitions \
             until you restart it"
        ),
        _ => tracing::warn!(%error, "the controller rejected a heartbeat"),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Intent {
    Load,
    Serve,
    ShutDown,
}
