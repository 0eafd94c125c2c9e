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
use ottla_model::{BrokerEpoch, Uuid};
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
        let start = Start::new(environment, config);
        let checked = start.check().await?;
        let (mut listeners, ports) = start.bind_ports(&checked.security).await?;

        let storage = start.open_storage(&listeners)?;
        let mut core = start.start_quorum(checked, &listeners, storage)?;
        let acls = start.serve_controller_ports(&core, &listeners, ports.controllers).await;

        let publisher = ConfigPublisher::new(&core.node.broker().context, &listeners.network, &core.security);
        let cluster = ClusterWatch::new(core.node.broker(), publisher.cluster_changes());
        let roles = if start.config.roles.broker {
            start.serve_as_broker(&mut core, &mut listeners, ports.clients, publisher, acls).await?
        } else {
            start.serve_as_controller_only(&core, publisher).await
        };
        start.log_started(&core, &listeners);

        let services = start.start_services(&core, &listeners, &roles.opened, &cluster);
        Ok(Self {
            node: core.node,
            addresses: listeners.addresses,
            http: listeners.http,
            service_ports: listeners.service_ports,
            network: listeners.network,
            fault: core.fault,
            broker: roles.broker,
            services,
            scrubs: roles.scrubs,
            status: start.environment.status,
            _metrics: core.metrics,
            _history: roles.history,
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

/// The inputs of a node's start. Its methods are the phases, in the order in which they run.
struct Start {
    environment: Environment,
    config: Arc<ServerConfig>,
    threads: Arc<Threads>,
    quorum_runtime: Handle,
    http_runtime: Handle,
    began: Instant,
}

/// The parts that were loaded from the configs before any port or directory was opened.
struct Checked {
    security: Arc<Security>,
    telemetry: Telemetry,
    tier: Option<StoreAccess>,
}

/// The node's listeners, and the descriptors that their connections leave to the logs.
struct Listeners {
    network: Arc<Network>,
    /// The name and bound address of each Kafka listener.
    addresses: Vec<(String, SocketAddr)>,
    http: Option<NodeHttp>,
    service_ports: ServicePorts,
    files: Arc<FileCache>,
}

/// The ports of the Kafka listeners, until they are served.
struct Ports {
    controllers: Vec<OpenPort>,
    clients: Vec<ClosedPort>,
}

/// The node's open directories, and the state that their logs share.
struct Storage {
    directories: Directories,
    logs: LogContext,
}

/// A node whose quorum thread runs, and whose broker is assembled but not started.
struct Core {
    node: Arc<Node>,
    security: Arc<Security>,
    directories: Directories,
    incarnation: Uuid,
    fault: watch::Receiver<Option<String>>,
    metrics: Arc<dyn MetricsSource>,
}

/// The work that a node has started for its roles.
struct StartedRoles {
    broker: Option<BrokerRole>,
    /// The config with the broker's listeners as it has opened them.
    opened: ServerConfig,
    scrubs: RunningScrubs,
    history: JoinSet<()>,
}

impl Start {
    fn new(environment: Environment, config: ServerConfig) -> Self {
        Self {
            config: Arc::new(config),
            threads: environment.threads.clone().unwrap_or_else(Threads::current),
            quorum_runtime: environment.quorum_runtime.clone().unwrap_or_else(Handle::current),
            http_runtime: environment.http_runtime.clone().unwrap_or_else(Handle::current),
            began: Instant::now(),
            environment,
        }
    }

    /// Loads the files that the configs name, and checks that a new node can join its cluster.
    async fn check(&self) -> Result<Checked, StartError> {
        let Self { environment, config, .. } = self;
        let telemetry = loops::run_long_here(|| Telemetry::start(config, &environment.system_properties));
        let telemetry = telemetry.map_err(ServerConfigError::one)?;
        let security = Security::new(config, environment.system_properties.clone(), &environment.network);
        loops::run_long_here(|| security.load())?;
        // No port is open yet, so controllers that start together do not wait for each other.
        if !storage::has_metadata_log(&*environment.disk, config)
            && let Err((controller, obstacle)) =
                first_contact::check(config, &security.to_controllers()).await
        {
            return Err(StartError::CannotJoin { controller, obstacle });
        }
        security.watch_outbound_stores();
        security.watch_passwords();
        let tier = open_store(config, environment.store.clone()).map_err(ServerConfigError::one)?;
        Ok(Checked { security, telemetry, tier })
    }

    /// Divides the descriptors and binds all ports. The controller and HTTP ports listen from now on.
    async fn bind_ports(&self, security: &Security) -> Result<(Listeners, Ports), StartError> {
        let Self { environment, config, http_runtime, .. } = self;
        let mut descriptors =
            DescriptorShares::of(environment.descriptors_max.unwrap_or_else(descriptors_max));
        let http_connections_max = descriptors.take_for_http(config.http_listeners().count());
        let service_ports =
            ServicePorts::open(config, security.https(), http_connections_max, http_runtime).await?;
        let files =
            FileCache::with_config(Arc::clone(&environment.disk), file_cache_config(descriptors.log_files));
        let quotas = ConnectionQuotas::new(descriptors, files.clone(), config.layers());
        let network = Arc::new(Network::new(&config.network, &config.resources.budgets(), quotas));

        let mut bound = Vec::with_capacity(config.listeners.len());
        for endpoint in &config.listeners {
            bound.push(network.bind(&*environment.network, endpoint, &config.network).await?);
        }
        let addresses = bound.iter().map(|port| (port.endpoint.listener.clone(), port.address)).collect();
        let (controllers, clients): (Vec<_>, Vec<_>) =
            bound.into_iter().partition(|port| config.is_controller_listener(&port.endpoint.listener));
        let ports = Ports { controllers: open(controllers)?, clients };

        let http = match &config.http {
            Some(http) => NodeHttp::start(http, security.https(), http_connections_max, http_runtime).await?,
            None => None,
        };
        Ok((Listeners { network, addresses, http, service_ports, files }, ports))
    }

    /// Locks and opens the directories. The broker loads their logs later.
    fn open_storage(&self, listeners: &Listeners) -> Result<Storage, StartError> {
        let tails = TailBudget::new(self.config.resources.budgets().tail_cache as usize);
        let logs = LogContext { files: Arc::clone(&listeners.files), tails };
        let directories = storage::open(&logs, &self.config, random::uuid)?;
        self.environment
            .status
            .follow(directories.data.iter().map(|it| it.log_dir.load_progress()).collect());
        Ok(Storage { directories, logs })
    }

    /// Starts the quorum thread, with the controller if the node has that role, and assembles the node around it.
    fn start_quorum(
        &self,
        checked: Checked,
        listeners: &Listeners,
        storage: Storage,
    ) -> Result<Core, StartError> {
        let Checked { security, telemetry, tier } = checked;
        let Storage { directories, logs } = storage;
        let incarnation = random::uuid();
        let quorum_guard = self.quorum_runtime.enter();
        let running = controller::start(controller::Options {
            config: &self.config,
            directories: &directories,
            incarnation,
            seed: [random::u64(), random::u64()],
            opened_ports: listeners.opened_ports(),
            network: security.to_controllers(),
        })?;
        drop(quorum_guard);
        security.set_stored_users(running.stored_users);

        let client =
            ControllerClient::new(&self.config, running.controller.clone(), security.to_controllers());
        let broker = self.new_broker(&directories, client, security.to_brokers(), &running.metadata, tier);
        logs.files.findings().watch(broker.repairs.signals().watcher());
        let node = Node::new(broker, running.metadata, running.controller, Arc::clone(&security), telemetry);
        let sources = Sources::new(&node, &listeners.network, logs, running.peer_traffic);
        let metrics = match &listeners.http {
            Some(http) => http.attach(sources),
            None => Arc::new(sources),
        };
        node.set_metrics(&metrics);
        Ok(Core { node, security, directories, incarnation, fault: running.fault, metrics })
    }

    fn new_broker(
        &self,
        directories: &Directories,
        controller: ControllerClient,
        network: Arc<RpcNetwork>,
        metadata: &MetadataHandle,
        tier: Option<StoreAccess>,
    ) -> Arc<Broker> {
        let Self { environment, config, .. } = self;
        let data = directories.data.iter().filter(|_| config.roles.broker);
        let dirs =
            data.map(|it| BrokerDir::new(it.id, it.log_dir.clone(), config.log_manager.journal)).collect();
        let context = BrokerContext::new(
            Arc::clone(config),
            &directories.cluster_id,
            controller,
            metadata.shared(),
            Arc::clone(&self.threads),
        );
        let mirror_access = MirrorAccess {
            network: RpcNetwork::over(Arc::clone(&environment.network)),
            system: environment.system_properties.clone(),
            #[cfg(feature = "planted-bugs")]
            keeps_producer_ids: environment
                .hook
                .as_ref()
                .is_some_and(|hook| hook.keeps_mirrored_producer_ids()),
        };
        let broker = Broker::new(
            context,
            network,
            dirs,
            directories.offline.clone(),
            tier.map(|it| (it, metadata.clone())),
            environment.schemas.clone(),
            mirror_access,
        );
        #[cfg(feature = "planted-bugs")]
        if let Some(bug) = environment.hook.as_ref().and_then(|hook| hook.repair_bug()) {
            broker.repairs.planted_bug.get_or_init(|| bug);
        }
        broker
    }

    /// Starts to load the ACLs, serves the controller ports, and registers a controller. Returns the load of the ACLs.
    async fn serve_controller_ports(
        &self,
        core: &Core,
        listeners: &Listeners,
        ports: Vec<OpenPort>,
    ) -> AclLoad {
        let Core { node, incarnation, .. } = core;
        let context = &node.broker().context;
        let acls = AclLoad::start(context.authorizer.as_ref(), node.controller()).await;
        let _quorum_guard = self.quorum_runtime.enter();
        serve_controllers(&self.config, ports, acls.clone(), self.port_server(core, listeners));
        if self.config.roles.controller {
            let endpoints = controller_endpoints(&self.config, &listeners.opened_ports());
            let request = registration::request(&self.config, &endpoints, *incarnation);
            tokio::spawn(registration::keep(context.controller.clone(), node.metadata().clone(), request));
        }
        acls
    }

    /// Starts the broker role, and serves its ports once the ACLs are loaded.
    async fn serve_as_broker(
        &self,
        core: &mut Core,
        listeners: &mut Listeners,
        ports: Vec<ClosedPort>,
        publisher: Box<ConfigPublisher>,
        acls: AclLoad,
    ) -> Result<StartedRoles, StartError> {
        let config = &self.config;
        let context = &core.node.broker().context;
        let registration = Registration {
            node_id: config.node_id,
            cluster_id: core.directories.cluster_id.clone(),
            incarnation: core.incarnation,
            listeners: advertised(config, &ports),
            rack: config.rack.clone(),
            directories: core.directories.data.iter().map(|directory| directory.id).collect(),
            previous_epoch: BrokerEpoch::NONE,
        };
        let machine = Arc::clone(&self.environment.network);
        let mut dynamic = DynamicListeners::new(context, &listeners.network, &core.security, machine);
        let changed = Arc::clone(&publisher.changed);
        let (role, ports) =
            start_broker(&core.node, registration, publisher, &mut dynamic, ports, &mut core.fault).await?;
        let opened = as_opened(config, &context.layers(), &dynamic.wanted);
        let scrubs = core.start_scrubs();
        listeners.replace_client_addresses(config, &ports);

        // If the quorum thread has exited, only super users are served until `failed` reports why.
        acls.completed().await;
        let mut history = JoinSet::new();
        let interval = Duration::from_millis(config.sample_interval_ms);
        history.spawn(Load::keep_history(Arc::clone(&context.load), interval));
        let serve = self.port_server(core, listeners);
        serve(ports);
        tokio::spawn(dynamic.follow(changed, serve));
        self.environment.status.enter(NodeState::Running);
        Ok(StartedRoles { broker: Some(role), opened, scrubs, history })
    }

    /// Takes the place of [`Self::serve_as_broker`] on a node without that role.
    async fn serve_as_controller_only(&self, core: &Core, publisher: Box<ConfigPublisher>) -> StartedRoles {
        self.environment.status.enter(NodeState::Running);
        // If the quorum thread has exited, `failed` reports why.
        let _ = core.node.controller().add_publisher(publisher).await;
        StartedRoles {
            broker: None,
            opened: ServerConfig::clone(&self.config),
            scrubs: core.start_scrubs(),
            history: JoinSet::new(),
        }
    }

    fn log_started(&self, core: &Core, listeners: &Listeners) {
        let roles = match (self.config.roles.broker, self.config.roles.controller) {
            (true, true) => "broker and controller",
            (true, false) => "broker",
            _ => "controller",
        };
        info!(
            "Ottla {} started in {} ms: node {} of cluster {}, {roles}",
            env!("CARGO_PKG_VERSION"),
            self.began.elapsed().as_millis(),
            self.config.node_id,
            core.directories.cluster_id,
        );
        for (listener, address) in &listeners.addresses {
            info!("listening on {address} ({listener})");
        }
    }

    /// Lets the HTTP listener serve all its paths, and starts the hosted services.
    fn start_services(
        &self,
        core: &Core,
        listeners: &Listeners,
        opened: &ServerConfig,
        cluster: &ClusterWatch,
    ) -> RunningServices {
        listeners.http.iter().for_each(|http| http.begin_serving(&self.http_runtime));
        let host = Host {
            config: &self.config,
            opened,
            bound: &listeners.addresses,
            http: listeners.http.as_ref(),
            ports: &listeners.service_ports,
            security: &core.security,
            cluster,
            notices: &core.node.broker().context.notices,
        };
        RunningServices::start(&self.environment.services, &host, &self.http_runtime)
    }

    /// Returns a function that serves open ports.
    fn port_server(&self, core: &Core, listeners: &Listeners) -> impl Fn(Vec<OpenPort>) + use<> {
        let node = Arc::clone(&core.node);
        let network = Arc::clone(&listeners.network);
        let hook = self.environment.hook.clone();
        move |ports| serve(&node, &network, ports, hook.as_ref())
    }
}

impl Listeners {
    /// Returns the name and bound port of each Kafka listener.
    fn opened_ports(&self) -> Vec<(String, u16)> {
        self.addresses.iter().map(|(listener, address)| (listener.clone(), address.port())).collect()
    }

    /// Records the client ports that the broker has opened, which dynamic configs may have changed.
    fn replace_client_addresses(&mut self, config: &ServerConfig, ports: &[OpenPort]) {
        let open: Vec<_> = ports.iter().map(|port| (port.endpoint.listener.clone(), port.address)).collect();
        self.addresses.retain(|known| config.is_controller_listener(&known.0) || open.contains(known));
        let added = Vec::from_iter(open.into_iter().filter(|port| !self.addresses.contains(port)));
        self.addresses.extend(added);
    }
}

impl Core {
    fn start_scrubs(&self) -> RunningScrubs {
        let broker = self.node.broker();
        let data_dirs = broker.log_dirs.online().map(|it| it.dir.clone()).collect();
        broker.scrubs.start(data_dirs, self.directories.metadata.log_dir.clone())
    }
}

/// Divides the descriptors of log files between recently used files and those with unsynced writes.
fn file_cache_config(log_files: usize) -> FileCacheConfig {
    let recent_files_max = RECENT_FILES_MAX.min(log_files / 2);
    let unsynced_files_max = log_files - recent_files_max;
    FileCacheConfig { recent_files_max, unsynced_files_max, run_blocking: |work| loops::run_long_here(work) }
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
