//! A single test broker: a complete node on its own thread and runtime, and the handle that controls it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_commit_log::disk::SimFault;
use ottla_commit_log::{Disk, RealDisk, SimDisk};
use ottla_runtime::clock;
use ottla_server::config::{self, ServerConfig, ServerConfigError};
use ottla_server::development::{ADMIN, SecurityOptions};
use ottla_server::environment::Environment;
use ottla_server::metadata::MetadataHandle;
use ottla_server::node::Node;
use ottla_server::node::{self, RunningNode};
use ottla_server::services::Service;
use ottla_server::storage::{self, FormatError, FormatOptions, Quorum};
use tempfile::TempDir;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use crate::clock::TestClock;
use crate::command::Command;
use crate::faults::{Armed, Fault, Faults};
use crate::ports;
use crate::security::{Files, Security};

/// The reason why a test broker did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// A broker property is invalid.
    #[error("{0}")]
    Config(#[from] ServerConfigError),
    /// The log directory could not be formatted.
    #[error("{0}")]
    Format(#[from] FormatError),
    /// The node failed to start, for example because its port is in use.
    #[error("{0}")]
    Node(#[from] node::StartError),
    /// An operating system call failed. Contains the attempted action and the error.
    #[error("cannot {0}: {1}")]
    System(&'static str, std::io::Error),
    /// The broker's thread exited or panicked during startup.
    #[error("the broker's thread exited before startup completed")]
    Ended,
}

/// The storage of a broker.
#[derive(Debug)]
enum Home {
    Memory(SimDisk),
    /// Removed with the broker.
    Temporary(TempDir),
}

/// A builder for a [`TestBroker`], created by [`TestBroker::builder`].
#[derive(Debug)]
pub struct TestBrokerBuilder {
    node_id: i32,
    port: u16,
    controller_port: u16,
    home: Home,
    overrides: Vec<String>,
    services: Vec<Service>,
    features: Vec<(String, i16)>,
    cluster_id: Option<String>,
    quorum: Quorum,
    security: SecurityOptions,
    files: Files,
}

/// An Ottla node that runs inside the test process as both broker and controller.
///
/// It listens on the loopback address and uses the default configs, except that `__consumer_offsets` and
/// `__transaction_state` have one partition each. Dropping it stops the node immediately, like [`Self::kill`].
#[derive(Debug)]
pub struct TestBroker {
    node_id: i32,
    address: SocketAddr,
    controller_address: SocketAddr,
    home: Home,
    config: ServerConfig,
    overrides: Vec<String>,
    services: Vec<Service>,
    security: Security,
    clock: TestClock,
    faults: Arc<Faults>,
    running: Option<Running>,
}

#[derive(Debug)]
struct Running {
    commands: mpsc::UnboundedSender<Command>,
    ended: oneshot::Receiver<()>,
    thread: JoinHandle<()>,
}

impl Default for TestBrokerBuilder {
    fn default() -> Self {
        Self {
            node_id: 1,
            port: 0,
            controller_port: 0,
            home: Home::Memory(SimDisk::new()),
            overrides: Vec::new(),
            services: Vec::new(),
            features: Vec::new(),
            cluster_id: None,
            quorum: Quorum::Standalone,
            security: SecurityOptions::default(),
            files: Files::default(),
        }
    }
}

impl TestBrokerBuilder {
    /// Sets the client port on the loopback address. By default a free port is chosen.
    pub fn port(mut self, port: u16) -> Self {
        self.port = port;
        self
    }

    /// Sets a broker config, such as `num.partitions`. It is validated when the broker starts.
    pub fn property(mut self, name: &str, value: impl ToString) -> Self {
        self.overrides.push(format!("{name}={}", value.to_string()));
        self
    }

    /// Sets the initial level of a feature instead of the latest one. For example, `transaction.version` 1 makes
    /// clients use the original transaction protocol. All brokers of a cluster need the same levels.
    pub fn feature(mut self, name: &str, level: i16) -> Self {
        self.features.retain(|(known, _)| known != name);
        self.features.push((name.to_owned(), level));
        self
    }

    /// Stores the data in a temporary directory instead of in memory. The directory is deleted with the broker.
    ///
    /// # Panics
    /// Panics if the directory cannot be created.
    pub fn on_disk(mut self) -> Self {
        self.home = Home::Temporary(tempfile::tempdir().expect("failed to create a temporary directory"));
        self
    }

    /// Stores the data in memory, on a disk of this size instead of 1 TiB. The broker reports the size to clients, and
    /// a write that does not fit fails as on a full disk.
    pub fn disk_bytes(mut self, bytes: u64) -> Self {
        let disk = SimDisk::new();
        disk.inject(SimFault::Full(bytes));
        self.home = Home::Memory(disk);
        self
    }

    /// Requires TLS on both listeners, with a generated certificate for `localhost` and the loopback addresses.
    pub fn tls(mut self) -> Self {
        self.security.has_tls = true;
        self
    }

    /// Requires SASL on both listeners, and adds a user for PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512.
    ///
    /// With SASL, delegation tokens are enabled and there is always a user `admin`, whose password is generated unless
    /// it is set here. A name consists of ASCII letters, digits, `.`, `_` and `-`.
    pub fn user(mut self, name: &str, password: &str) -> Self {
        self.security.users.insert(name.to_owned(), Some(password.into()));
        self
    }

    /// Requires SASL and enforces ACLs. `admin` is the only super user, and the other users start without rights.
    pub fn authorizer(mut self) -> Self {
        self.security.has_authorizer = true;
        self
    }

    /// Hosts a service on the broker's thread, as the `ottla` binary hosts its console. It starts with the
    /// broker. [`TestBroker::stop`] signals it and waits up to 5 s for it, and [`TestBroker::kill`] cancels it.
    pub fn service(mut self, service: Service) -> Self {
        self.services.push(service);
        self
    }

    pub(crate) fn share(mut self, files: &Files) -> Self {
        self.files = files.clone();
        self
    }

    pub(crate) fn member(
        mut self,
        node_id: i32,
        controller_port: u16,
        cluster_id: &str,
        quorum: Quorum,
    ) -> Self {
        (self.node_id, self.controller_port) = (node_id, controller_port);
        (self.cluster_id, self.quorum) = (Some(cluster_id.to_owned()), quorum);
        self
    }

    /// Starts the broker and waits until it is ready for clients.
    ///
    /// # Panics
    /// Panics if the broker fails to start. Use [`Self::try_start`] to handle the error.
    pub async fn start(self) -> TestBroker {
        self.try_start().await.unwrap_or_else(|error| panic!("failed to start the test broker: {error}"))
    }

    /// Starts the broker like [`Self::start`], but returns an error instead of panicking.
    pub async fn try_start(self) -> Result<TestBroker, StartError> {
        let (broker, started) = self.begin()?;
        Ok(started.finish(broker).await?.0)
    }

    /// Starts the broker's thread. The second value completes when the broker is ready.
    pub(crate) fn begin(self) -> Result<(TestBroker, Starting), StartError> {
        let security = Security::generate(&self.security, self.files)
            .map_err(|error| StartError::System("generate certificates and users", error))?;
        let mut overrides = vec![
            format!("node.id={}", self.node_id),
            format!(
                "listeners={}://127.0.0.1:{},CONTROLLER://127.0.0.1:{}",
                security.listener(),
                self.port,
                self.controller_port
            ),
            format!("log.dirs={}", self.home.log_dir().display()),
            "offsets.topic.num.partitions=1".to_owned(),
            "transaction.state.log.num.partitions=1".to_owned(),
        ];
        overrides.extend(self.overrides);
        let (config, _) = config::load(None, &security.beneath(&overrides))?;
        let clock = TestClock::default();
        let cluster_id = self.cluster_id.unwrap_or_else(|| storage::random_id().to_string());
        let options = FormatOptions {
            cluster_id,
            quorum: self.quorum,
            features: self.features,
            scram: security.scram_records(),
            ignore_formatted: true,
            ..Default::default()
        };
        storage::format(&*self.home.disk(), &config, &options, clock.now(), storage::random_id)?;
        let mut broker = TestBroker {
            node_id: self.node_id,
            address: SocketAddr::from(([127, 0, 0, 1], self.port)),
            controller_address: SocketAddr::from(([127, 0, 0, 1], 0)),
            home: self.home,
            config,
            overrides,
            services: self.services,
            security,
            clock,
            faults: Arc::default(),
            running: None,
        };
        let starting = broker.spawn(Vec::new())?;
        Ok((broker, starting))
    }
}

impl Home {
    fn log_dir(&self) -> PathBuf {
        match self {
            Self::Memory(_) => "/memory".into(),
            Self::Temporary(dir) => dir.path().join("data"),
        }
    }

    fn disk(&self) -> Arc<dyn Disk> {
        match self {
            Self::Memory(disk) => Arc::new(disk.clone()),
            Self::Temporary(_) => Arc::new(RealDisk),
        }
    }
}

impl TestBroker {
    /// Starts a single-node cluster with in-memory storage on a free port, and waits until it is ready.
    ///
    /// # Panics
    /// Panics if the broker fails to start.
    pub async fn start() -> Self {
        Self::builder().start().await
    }

    /// Returns a builder for a broker with custom configs, port or storage.
    pub fn builder() -> TestBrokerBuilder {
        TestBrokerBuilder::default()
    }

    /// Returns the `node.id`: 1 for a single broker, and 1 to `size` in a [`TestCluster`](crate::TestCluster).
    pub fn node_id(&self) -> i32 {
        self.node_id
    }

    /// Returns the address of the client listener. It does not change on a restart.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address of the controller listener. It does not change on a restart.
    pub fn controller_address(&self) -> SocketAddr {
        self.controller_address
    }

    /// Returns the value for a client's `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        self.address.to_string()
    }

    /// Returns the configs with which a Java or Ottla client connects, including `bootstrap.servers`. With SASL, the
    /// client logs in as `admin`.
    pub fn client_configs(&self) -> Vec<(String, String)> {
        self.client_configs_of(ADMIN)
    }

    /// Returns the configs like [`Self::client_configs`], for a client that logs in as `user` with SCRAM-SHA-512.
    ///
    /// # Panics
    /// Panics if the broker requires SASL and was built without this user.
    pub fn client_configs_of(&self, user: &str) -> Vec<(String, String)> {
        let mut configs = vec![("bootstrap.servers".to_owned(), self.bootstrap_servers())];
        configs.extend(self.security.client_configs(user));
        configs
    }

    /// Writes [`Self::client_configs_of`] to a properties file for `ottla -c` or `--command-config`, and returns its
    /// path. The file is deleted with the broker.
    ///
    /// # Panics
    /// Panics like [`Self::client_configs_of`], and if the file cannot be written.
    pub fn client_file(&self, user: &str) -> PathBuf {
        let written = self.security.write_client_file(self.node_id, &self.bootstrap_servers(), user);
        written.unwrap_or_else(|error| panic!("failed to write the client file of {user}: {error}"))
    }

    /// Returns the PEM file of the CA that signed the broker's certificate, or `None` without TLS.
    pub fn ca_file(&self) -> Option<PathBuf> {
        self.security.ca_file()
    }

    /// Returns the broker's wall clock.
    pub fn clock(&self) -> &TestClock {
        &self.clock
    }

    /// Advances the broker's wall clock and all its timers by `time`.
    ///
    /// The wall clock determines retention. The timers include group session timeouts and `connections.max.idle.ms`. If
    /// the broker is not running, only the wall clock advances.
    pub async fn advance(&self, time: Duration) {
        // An error means that the broker has stopped.
        let _ = self.begin_to_advance(time).await;
    }

    /// Starts advancing the broker's time. The receiver completes when that is done.
    pub(crate) fn begin_to_advance(&self, time: Duration) -> oneshot::Receiver<()> {
        let (done, advanced) = oneshot::channel();
        match &self.running {
            Some(running) if !running.commands.is_closed() => {
                drop(running.commands.send(Command::Advance(time, done)));
            }
            _ => self.clock.advance(time),
        }
        advanced
    }

    /// Activates a fault. It applies to matching requests until its [`times`](crate::FaultBuilder::times) limit is
    /// reached or [`Self::heal`] is called. If several faults match a request, the one injected first applies.
    pub fn inject(&self, fault: Fault) -> Armed {
        self.faults.arm(fault)
    }

    /// Removes all injected faults.
    pub fn heal(&self) {
        self.faults.clear();
    }

    /// Returns whether the broker is running. It is not after a stop or a kill, including a kill by a fault.
    pub fn is_running(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.thread.is_finished())
    }

    /// Shuts the broker down cleanly and waits until it has stopped. Its data is kept for [`Self::restart`].
    pub async fn stop(&mut self) {
        self.end(Command::Stop).await;
    }

    /// Stops the broker like a killed process: connections break, there is no controlled shutdown, and files stay as
    /// they are.
    pub async fn kill(&mut self) {
        self.end(Command::Kill).await;
    }

    /// Starts the broker again with the same ports and data, and waits until it is ready. A broker that is still
    /// running is killed first.
    ///
    /// # Panics
    /// Panics if the broker fails to start, for example because one of its ports stays in use for five seconds.
    pub async fn restart(&mut self) {
        self.kill().await;
        // A later setting of the same name wins.
        let (address, controller) = (self.address, self.controller_address);
        let listener = self.security.listener();
        self.overrides.push(format!("listeners={listener}://{address},CONTROLLER://{controller}"));
        let restarted = async {
            (self.config, _) = config::load(None, &self.security.beneath(&self.overrides))?;
            let starting = self.spawn(vec![address, controller])?;
            starting.wait().await
        };
        let started =
            restarted.await.unwrap_or_else(|error| panic!("failed to restart the test broker: {error}"));
        self.faults.set_node(&started.node);
    }

    async fn end(&mut self, command: Command) {
        if let Some(running) = self.running.take() {
            let _ = running.commands.send(command);
            let _ = running.ended.await;
            let _ = running.thread.join();
        }
    }

    /// Starts the node on a new thread, once the addresses of its previous run have been released.
    fn spawn(&mut self, previous: Vec<SocketAddr>) -> Result<Starting, StartError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| StartError::System("create the broker's runtime", error))?;
        let (commands, inbox) = mpsc::unbounded_channel();
        let (end, ended) = oneshot::channel();
        let (report, started) = oneshot::channel();
        let faults = Arc::clone(&self.faults);
        faults.set_broker(commands.downgrade());
        let environment = Environment {
            disk: self.home.disk(),
            hook: Some(faults),
            services: self.services.clone(),
            ..Environment::default()
        };
        let (config, wall, listener) = (self.config.clone(), self.clock.clone(), self.security.listener());
        let inherit_timers = ottla_timers::inherited();
        let thread = std::thread::Builder::new()
            .name(format!("broker-{}", self.node_id))
            .spawn(move || {
                clock::set_for_thread(Some(Arc::new(wall.clone())));
                inherit_timers();
                ports::wait_for_release(&previous);
                runtime.block_on(run(environment, config, listener, wall, report, inbox));
                drop(runtime);
                drop(end);
            })
            .map_err(|error| StartError::System("start the broker's thread", error))?;
        self.running = Some(Running { commands, ended, thread });
        Ok(Starting(started))
    }
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            let _ = running.commands.send(Command::Kill);
            let _ = running.thread.join();
        }
    }
}

/// The addresses and the handle of a started node.
pub(crate) struct Started {
    address: SocketAddr,
    controller_address: SocketAddr,
    node: Arc<Node>,
}

/// A broker that is starting.
pub(crate) struct Starting(oneshot::Receiver<Result<Started, StartError>>);

impl Starting {
    async fn wait(self) -> Result<Started, StartError> {
        self.0.await.unwrap_or(Err(StartError::Ended))
    }

    /// Waits until the broker is ready, and returns it with its view of the cluster.
    pub(crate) async fn finish(
        self,
        mut broker: TestBroker,
    ) -> Result<(TestBroker, MetadataHandle), StartError> {
        let started = self.wait().await?;
        (broker.address, broker.controller_address) = (started.address, started.controller_address);
        broker.faults.set_node(&started.node);
        Ok((broker, started.node.metadata().clone()))
    }
}

/// Runs a node until it is stopped or killed. Its remaining tasks are dropped with the runtime.
async fn run(
    environment: Environment,
    config: ServerConfig,
    client_listener: &str,
    clock: TestClock,
    report: oneshot::Sender<Result<Started, StartError>>,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    let starting = RunningNode::start_in(environment, config);
    let node = tokio::select! {
        started = starting => match started {
            Ok(node) => node,
            Err(error) => {
                let _ = report.send(Err(error.into()));
                return;
            }
        },
        // Dropped, or stopped before it had started.
        _ = commands.recv() => return,
    };
    let address_of = |name: &str| {
        let listener = node.addresses.iter().find(|(listener, _)| listener == name);
        listener.unwrap_or_else(|| panic!("a test broker must have the listener {name}")).1
    };
    let (address, controller_address) = (address_of(client_listener), address_of("CONTROLLER"));
    let _ = report.send(Ok(Started { address, controller_address, node: Arc::clone(&node.node) }));
    while let Some(command) = commands.recv().await {
        match command {
            Command::Advance(time, done) => {
                clock.advance(time);
                tokio::time::pause();
                tokio::time::advance(time).await;
                tokio::time::resume();
                let _ = done.send(());
            }
            Command::Stop => return drop(node.stop().await),
            Command::Kill => return,
        }
    }
}
