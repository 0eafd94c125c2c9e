//! The startup and shutdown order of a node, and the state that its roles share.
//!
//! Key stores and JAAS entries are read first and ports are bound next, so that a mistake in either is detected before
//! anything is modified. Controller ports listen from then on and are served as soon as the quorum thread runs, because
//! other nodes need them for elections. Client ports listen only after the logs are loaded, because an open port is
//! taken to mean a working broker. They are served last, when the authorizer has the current ACLs. The HTTP listener is
//! served first and closed last. Hosted services start last and stop first.
//!
//! Shutdown runs in reverse: move partition leadership away, hand over quorum leadership, stop serving requests, close
//! the logs, and finally write the clean shutdown marker.

mod check;
mod config_publisher;
mod first_contact;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{FileCache, FileCacheConfig, LogContext, TailBudget};
use ottla_metadata::broker_key;
use ottla_metadata::joining::Obstacle;
use ottla_model::BrokerEpoch;
use ottla_protocol::Listener;
use ottla_runtime::threads::Threads;
use ottla_store::Store;
use ottla_timers::Timer;
use ottla_transport::ListenError;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};

pub use self::check::{
    check_addresses, check_certificate_hosts, check_security, check_voter_address, mutual_tls,
};
use self::config_publisher::ConfigPublisher;
use crate::api::{self, ListenerContext, RequestHook};
use crate::authorizer::AclLoad;
use crate::broker::Broker;
use crate::broker::context::BrokerContext;
use crate::broker::context::schemas::SchemaValidator;
use crate::broker::lifecycle::{self, BrokerRole, Registration};
use crate::broker::log_dirs::{BrokerDir, RunningScrubs};
use crate::broker::mirror::MirrorAccess;
use crate::broker::tiering::StoreAccess;
use crate::config::{Endpoint, ServerConfig, ServerConfigError};
use crate::controller::{self, ControllerClient, registration};
use crate::counters::Load;
use crate::environment::{Environment, NodeState, NodeStatus};
use crate::http::{NodeHttp, Phase, ServicePorts};
use crate::metadata::MetadataHandle;
use crate::metrics::Sources;
use crate::net::{
    ClosedPort, ConnectionQuotas, DescriptorShares, DynamicListeners, Network, OpenPort, Peers,
    descriptors_max,
};
use crate::quorum::controller_endpoints;
use crate::roles::MetricsSource;
pub use crate::roles::Node;
use crate::security::Security;
use crate::services::{ClusterWatch, Host, RunningServices, as_opened};
use crate::storage::{self, Directories};
use crate::telemetry::Telemetry;
use ottla_rpc::{NodeAddress, RpcNetwork};
use ottla_runtime::{loops, random};

/// The most log files that stay open only because they were used recently.
const RECENT_FILES_MAX: usize = 512;
/// The time that the quorum has to elect another leader when the node stops.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// An error that prevents a node from starting.
#[derive(Debug, Error)]
pub enum StartError {
    /// A key store, a JAAS entry or another file that the configs name cannot be used.
    #[error(transparent)]
    Config(#[from] ServerConfigError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Open(#[from] storage::OpenError),
    #[error(transparent)]
    Controller(#[from] controller::StartError),
    #[error(transparent)]
    Broker(#[from] lifecycle::StartError),
    #[error("cannot join the cluster of the controller at {controller}: {obstacle}: {}", obstacle.remedy())]
    CannotJoin { controller: NodeAddress, obstacle: Obstacle },
    /// The quorum thread of this node exited while the broker was waiting for it.
    #[error("{0}")]
    Fault(String),
}

/// A started node, with the handles needed to stop it.
pub struct RunningNode {
    pub node: Arc<Node>,
    /// The name and bound address of each listener that was open when the node started.
    pub addresses: Vec<(String, SocketAddr)>,
    /// Set if the node has an HTTP listener.
    pub http: Option<NodeHttp>,
    pub service_ports: ServicePorts,
    network: Arc<Network>,
    fault: watch::Receiver<Option<String>>,
    /// Set if the node has the broker role.
    broker: Option<BrokerRole>,
    services: RunningServices,
    scrubs: RunningScrubs,
    status: Arc<NodeStatus>,
    /// Keeps the metrics available to the private API.
    _metrics: Arc<dyn MetricsSource>,
    /// Samples a broker's load. Dropping it stops the task.
    _history: JoinSet<()>,
}

impl RunningNode {
    /// Starts a node on formatted directories. For a broker, this returns once a controller has registered it. On a
    /// single-threaded runtime, everything runs as a task of that runtime, including blocking disk I/O.
    pub async fn start(config: ServerConfig) -> Result<Self, StartError> {
        Self::start_in(Environment::default(), config).await
    }

    /// Starts a node like [`Self::start`], with the disk and network of `environment`.
    pub async fn start_in(environment: Environment, config: ServerConfig) -> Result<Self, StartError> {
        let Environment {
            disk,
            network: machine,
            threads,
            quorum_runtime,
            http_runtime,
            system_properties,
            store,
            hook,
            schemas,
            services,
            status,
        } = environment;
        let threads = threads.unwrap_or_else(Threads::current);
        let quorum_runtime = quorum_runtime.unwrap_or_else(Handle::current);
        let http_runtime = http_runtime.unwrap_or_else(Handle::current);
        let began = Instant::now();
        let config = Arc::new(config);
        let mirror_access = MirrorAccess {
            network: RpcNetwork::over(Arc::clone(&machine)),
            system: system_properties.clone(),
            #[cfg(feature = "planted-bugs")]
            keeps_producer_ids: hook.as_ref().is_some_and(|hook| hook.keeps_mirrored_producer_ids()),
        };
        let telemetry = loops::run_long_here(|| Telemetry::start(&config, &system_properties));
        let telemetry = telemetry.map_err(ServerConfigError::one)?;
        let security = Security::new(&config, system_properties, &machine);
        loops::run_long_here(|| security.load())?;
        // No port is open yet, so controllers that start together do not wait for each other.
        if !storage::has_metadata_log(&*disk, &config)
            && let Err((controller, obstacle)) =
                first_contact::check(&config, &security.to_controllers()).await
        {
            return Err(StartError::CannotJoin { controller, obstacle });
        }
        security.watch_outbound_stores();
        security.watch_passwords();
        let tier = open_store(&config, store).map_err(ServerConfigError::one)?;
        let (budgets, mut descriptors) =
            (config.resources.budgets(), DescriptorShares::of(descriptors_max()));
        let http_connections_max = descriptors.take_for_http(config.http_listeners().count());
        let service_ports =
            ServicePorts::open(&config, security.https(), http_connections_max, &http_runtime).await?;
        let files = FileCache::with_config(disk, file_cache_config(descriptors.log_files));
        let quotas = ConnectionQuotas::new(descriptors, files.clone(), config.layers());
        let network = Arc::new(Network::new(&config.network, &budgets, quotas));
        let Ports { mut addresses, controllers, clients } = Ports::take(&network, &*machine, &config).await?;
        let http = match &config.http {
            Some(http) => {
                NodeHttp::start(http, security.https(), http_connections_max, &http_runtime).await?
            }
            None => None,
        };
        let opened_ports: Vec<(String, u16)> =
            addresses.iter().map(|(listener, address)| (listener.clone(), address.port())).collect();
        let context = LogContext { files, tails: TailBudget::new(budgets.tail_cache as usize) };
        let directories = storage::open(&context, &config, random::uuid)?;
        status.follow(directories.data.iter().map(|it| it.log_dir.load_progress()).collect());
        let incarnation = random::uuid();
        let quorum_guard = quorum_runtime.enter();
        let running = controller::start(controller::Options {
            config: &config,
            directories: &directories,
            incarnation,
            seed: [random::u64(), random::u64()],
            opened_ports: opened_ports.clone(),
            network: security.to_controllers(),
        })?;
        drop(quorum_guard);
        security.set_stored_users(running.stored_users);
        let client = ControllerClient::new(&config, running.controller.clone(), security.to_controllers());
        let broker = new_broker(
            &config,
            &directories,
            client.clone(),
            security.to_brokers(),
            &running.metadata,
            threads,
            (tier, schemas, mirror_access),
        );
        context.files.findings().watch(broker.repairs.signals().watcher());
        #[cfg(feature = "planted-bugs")]
        if let Some(bug) = hook.as_ref().and_then(|hook| hook.repair_bug()) {
            broker.repairs.planted_bug.get_or_init(|| bug);
        }
        let node = Node::new(
            broker,
            running.metadata.clone(),
            running.controller.clone(),
            Arc::clone(&security),
            telemetry,
        );
        let sources = Sources::new(&node, &network, context, running.peer_traffic);
        let metrics = match &http {
            Some(http) => http.attach(sources),
            None => Arc::new(sources),
        };
        node.set_metrics(&metrics);
        let serve = {
            let (node, network) = (Arc::clone(&node), Arc::clone(&network));
            move |ports| serve(&node, &network, ports, hook.as_ref())
        };
        let registration = Registration {
            node_id: config.node_id,
            cluster_id: directories.cluster_id.clone(),
            incarnation,
            listeners: advertised(&config, &clients),
            rack: config.rack.clone(),
            directories: directories.data.iter().map(|directory| directory.id).collect(),
            previous_epoch: BrokerEpoch::NONE,
        };
        let acls = AclLoad::start(node.broker().context.authorizer.as_ref(), node.controller()).await;
        let quorum_guard = quorum_runtime.enter();
        serve_controllers(&config, controllers, acls.clone(), serve.clone());
        if config.roles.controller {
            let endpoints = controller_endpoints(&config, &opened_ports);
            let request = registration::request(&config, &endpoints, incarnation);
            tokio::spawn(registration::keep(client, running.metadata.clone(), request));
        }
        drop(quorum_guard);
        let mut fault = running.fault;
        let (mut broker_role, mut history) = (None, JoinSet::new());
        let publisher = ConfigPublisher::new(&node.broker().context, &network, &security);
        let cluster = ClusterWatch::new(node.broker(), publisher.cluster_changes());
        let start_scrubs = || {
            let data_dirs = node.broker().log_dirs.online().map(|it| it.dir.clone()).collect();
            node.broker().scrubs.start(data_dirs, directories.metadata.log_dir.clone())
        };
        let scrubs;
        let mut opened = ServerConfig::clone(&config);
        if config.roles.broker {
            let mut listeners = DynamicListeners::new(&node.broker().context, &network, &security, machine);
            let changed = Arc::clone(&publisher.changed);
            let (role, clients) =
                start_broker(&node, registration, publisher, &mut listeners, clients, &mut fault).await?;
            broker_role = Some(role);
            opened = as_opened(&config, &node.broker().context.layers(), &listeners.wanted);
            scrubs = start_scrubs();
            let open: Vec<_> =
                clients.iter().map(|port| (port.endpoint.listener.clone(), port.address)).collect();
            addresses.retain(|known| config.is_controller_listener(&known.0) || open.contains(known));
            addresses.extend(Vec::from_iter(open.into_iter().filter(|port| !addresses.contains(port))));
            // If the quorum thread has exited, only super users are served until `failed` reports why.
            acls.completed().await;
            let interval = Duration::from_millis(config.sample_interval_ms);
            history.spawn(Load::keep_history(Arc::clone(&node.broker().context.load), interval));
            serve(clients);
            tokio::spawn(listeners.follow(changed, serve));
            status.enter(NodeState::Running);
        } else {
            status.enter(NodeState::Running);
            // If the quorum thread has exited, `failed` reports why.
            let _ = node.controller().add_publisher(publisher).await;
            scrubs = start_scrubs();
        }
        let roles = match (config.roles.broker, config.roles.controller) {
            (true, true) => "broker and controller",
            (true, false) => "broker",
            _ => "controller",
        };
        info!(
            "Ottla {} started in {} ms: node {} of cluster {}, {roles}",
            env!("CARGO_PKG_VERSION"),
            began.elapsed().as_millis(),
            config.node_id,
            directories.cluster_id,
        );
        for (listener, address) in &addresses {
            info!("listening on {address} ({listener})");
        }
        http.iter().for_each(|http| http.begin_serving(&http_runtime));
        let host = Host {
            config: &config,
            opened: &opened,
            bound: &addresses,
            http: http.as_ref(),
            ports: &service_ports,
            security: &security,
            cluster: &cluster,
            notices: &node.broker().context.notices,
        };
        let services = RunningServices::start(&services, &host, &http_runtime);
        Ok(Self {
            node,
            addresses,
            http,
            service_ports,
            network,
            fault,
            broker: broker_role,
            services,
            scrubs,
            status,
            _metrics: metrics,
            _history: history,
        })
    }

    /// Waits for a fatal error and returns its description.
    pub async fn failed(&self) -> String {
        let mut fault = self.fault.clone();
        let Some(mut storage) = self.broker.as_ref().map(BrokerRole::fault) else {
            return ended(&mut fault).await;
        };
        tokio::select! {
            biased;
            reason = ended(&mut fault) => reason,
            reason = ended(&mut storage) => reason,
        }
    }

    /// Shuts down cleanly: moves leadership away, completes the requests in flight, closes the logs and marks them
    /// clean. Returns the log directories whose journals stay open.
    pub fn stop(self) -> Pin<Box<dyn Future<Output = Vec<PathBuf>> + Send>> {
        // The body of an `async fn`, with all generic code that it reaches, is compiled in each crate that awaits it.
        Box::pin(self.shut_down())
    }

    async fn shut_down(mut self) -> Vec<PathBuf> {
        self.status.enter(NodeState::ShuttingDown);
        self.http.iter().for_each(|http| http.enter(Phase::Stopping));
        self.service_ports.close().await;
        self.services.stop().await;
        if let Some(broker) = &self.broker {
            broker.leave().await;
        }
        let handed_over =
            tokio::time::timeout(Timer::Handover.or(HAND_OVER_TIMEOUT), self.node.controller().hand_over())
                .await;
        if handed_over.is_err() {
            warn!("timed out handing over quorum leadership; continuing the shutdown");
        }
        self.node.broker().context.ticks.stop();
        self.network.stop().await;
        if let Some(broker) = &mut self.broker {
            broker.stop_background().await;
        }
        self.scrubs.stop().await;
        self.node.controller().stop().await;
        let open_journals = match self.broker {
            Some(broker) => broker.close().await,
            None => Vec::new(),
        };
        if let Some(exporter) = &self.node.telemetry().exporter {
            exporter.stop().await;
        }
        if let Some(http) = self.http {
            http.close().await;
        }
        open_journals
    }
}

/// The node's ports.
struct Ports {
    /// The name and bound address of each listener.
    addresses: Vec<(String, SocketAddr)>,
    controllers: Vec<OpenPort>,
    clients: Vec<ClosedPort>,
}

impl Ports {
    async fn take(
        network: &Network,
        machine: &dyn ottla_transport::Network,
        config: &ServerConfig,
    ) -> Result<Self, ListenError> {
        let mut ports = Vec::with_capacity(config.listeners.len());
        for endpoint in &config.listeners {
            ports.push(network.bind(machine, endpoint, &config.network).await?);
        }
        let addresses = ports.iter().map(|port| (port.endpoint.listener.clone(), port.address)).collect();
        let (controllers, clients): (Vec<_>, Vec<_>) =
            ports.into_iter().partition(|port| config.is_controller_listener(&port.endpoint.listener));
        Ok(Self { addresses, controllers: open(controllers)?, clients })
    }
}

/// Divides the descriptors of log files between recently used files and those with unsynced writes.
fn file_cache_config(log_files: usize) -> FileCacheConfig {
    let recent_files_max = RECENT_FILES_MAX.min(log_files / 2);
    let unsynced_files_max = log_files - recent_files_max;
    FileCacheConfig { recent_files_max, unsynced_files_max, run_blocking: |work| loops::run_long_here(work) }
}

fn new_broker(
    config: &Arc<ServerConfig>,
    directories: &Directories,
    controller: ControllerClient,
    network: Arc<RpcNetwork>,
    metadata: &MetadataHandle,
    threads: Arc<Threads>,
    (tier, schemas, mirror_access): (Option<StoreAccess>, Option<Arc<dyn SchemaValidator>>, MirrorAccess),
) -> Arc<Broker> {
    let data = directories.data.iter().filter(|_| config.roles.broker);
    let dirs = data.map(|it| BrokerDir::new(it.id, it.log_dir.clone(), config.log_manager.journal)).collect();
    let context = BrokerContext::new(
        Arc::clone(config),
        &directories.cluster_id,
        controller,
        metadata.shared(),
        threads,
    );
    Broker::new(
        context,
        network,
        dirs,
        directories.offline.clone(),
        tier.map(|it| (it, metadata.clone())),
        schemas,
        mirror_access,
    )
}

/// Opens the object store of a broker, which takes no request to it.
fn open_store(
    config: &ServerConfig,
    replacement: Option<Arc<dyn Store>>,
) -> Result<Option<StoreAccess>, String> {
    let Some(location) = config.used_store() else { return Ok(None) };
    let store = replacement.map_or_else(|| location.open(), Ok)?;
    match config.tiering {
        Some(_) => info!("tiered storage in {location}"),
        None => info!("object store for remote replication in {location}; tiered storage is off"),
    }
    StoreAccess::new(store)
        .map(Some)
        .map_err(|error| format!("cannot start the threads of the object store: {error}"))
}

/// Starts the broker role and opens the client ports. Fails early if the quorum thread of this node exits.
async fn start_broker(
    node: &Node,
    registration: Registration,
    publisher: Box<ConfigPublisher>,
    listeners: &mut DynamicListeners,
    mut clients: Vec<ClosedPort>,
    fault: &mut watch::Receiver<Option<String>>,
) -> Result<(BrokerRole, Vec<OpenPort>), StartError> {
    let start = async {
        let mut role =
            BrokerRole::start(node.broker(), registration, node.metadata(), node.controller()).await?;
        // Dynamic listeners and their configs are known only now that the metadata is current.
        listeners.apply_at_start(&mut clients).await;
        node.controller().add_publisher(publisher).await.map_err(lifecycle::StartError::from)?;
        role.advertise(advertised(&node.broker().context.config, &clients)).await?;
        // Listen before the broker is announced, so that an early client waits briefly instead of failing to connect.
        let clients = open(clients)?;
        let config = &node.broker().context.config;
        if config.lifecycle.fast_failover
            && let Some(port) =
                clients.iter().find(|port| port.endpoint.listener == config.inter_broker_listener)
        {
            role.enable_fast_failover(port.address.port());
        }
        role.join().await?;
        Ok((role, clients))
    };
    let started = tokio::select! {
        biased;
        started = start => started,
        reason = ended(fault) => return Err(StartError::Fault(reason)),
    };
    // Callers of the quorum thread see it exit before the reason is published, so wait for the reason.
    if matches!(&started, Err(StartError::Broker(error)) if error.is_stopping()) {
        return Err(StartError::Fault(ended(fault).await));
    }
    started
}

/// Waits for a fault, such as the exit of the quorum thread, and returns its reason.
async fn ended(fault: &mut watch::Receiver<Option<String>>) -> String {
    match fault.wait_for(Option::is_some).await {
        Ok(reason) => reason.clone().unwrap_or_default(),
        Err(_) => "the controller thread exited".to_owned(),
    }
}

fn open(ports: Vec<ClosedPort>) -> Result<Vec<OpenPort>, ListenError> {
    ports.into_iter().map(ClosedPort::open).collect()
}

/// Serves the controller ports of `early.start.listeners` now, and the others once the ACLs are loaded.
fn serve_controllers(
    config: &ServerConfig,
    ports: Vec<OpenPort>,
    acls: AclLoad,
    serve: impl Fn(Vec<OpenPort>) + Send + 'static,
) {
    let is_early = |port: &OpenPort| {
        config.authorizer.as_ref().is_none_or(|it| it.starts_early(&port.endpoint.listener))
    };
    let (early, late): (Vec<_>, Vec<_>) = ports.into_iter().partition(is_early);
    serve(early);
    if !late.is_empty() {
        tokio::spawn(async move {
            if acls.completed().await {
                serve(late);
            }
        });
    }
}

/// Serves open ports.
fn serve(
    node: &Arc<Node>,
    network: &Arc<Network>,
    ports: Vec<OpenPort>,
    hook: Option<&Arc<dyn RequestHook>>,
) {
    let config = &node.broker().context.config;
    for port in ports {
        let name = &port.endpoint.listener;
        let is_controller = config.is_controller_listener(name);
        let kind = if is_controller { Listener::Controller } else { Listener::Broker };
        let context = ListenerContext {
            node: Arc::clone(node),
            name: name.as_str().into(),
            kind,
            advertised: api::advertised(kind),
            security_protocol: port.endpoint.protocol,
            has_checked_advertised_host: false.into(),
            hook: hook.cloned(),
        };
        let peers = match kind {
            Listener::Controller => Peers::Quorum,
            Listener::Broker if *name == config.inter_broker_listener => Peers::Brokers,
            Listener::Broker => Peers::Clients,
        };
        network.serve(port, Arc::new(context), peers);
    }
}

/// Returns the advertised endpoints of the broker's `ports`, with port 0 replaced by the port that was bound.
fn advertised(config: &ServerConfig, ports: &[ClosedPort]) -> Vec<Endpoint> {
    let endpoints: Vec<&Endpoint> =
        match config.static_broker.contains_key(broker_key!("advertised.listeners").name()) {
            true => config.advertised_listeners.iter().collect(),
            false => ports.iter().map(|port| &port.endpoint).collect(),
        };
    let with_port = |endpoint: &Endpoint| {
        let bound = ports.iter().find(|port| port.endpoint.listener == endpoint.listener)?;
        let port = if endpoint.port == 0 { bound.address.port() } else { endpoint.port };
        Some(Endpoint { port, protocol: bound.endpoint.protocol, ..endpoint.clone() })
    };
    endpoints.into_iter().filter_map(with_port).collect()
}
