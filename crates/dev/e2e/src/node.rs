//! A node: Apache Kafka or Ottla, with the same server.properties, on loopback or in a network namespace.
//!
//! Owns the data directory, its disk, the addresses and the process. A stopped or killed node can be started again on
//! the same directory, also with another implementation.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
pub use ottla_ports::free_ports;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::disk::{Disk, Mount};
use crate::security::{self, ADMIN, Installation, Security};
use crate::tier::{self, Need};
use crate::wire::{Access, Connection, api_versions_request};
use crate::{artifacts, process, scrub, tools};

/// Whose program serves the directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Implementation {
    /// Apache Kafka 4.4.0, the reference broker.
    Apache,
    /// Apache Kafka 4.3.1, the release before.
    Apache43,
    /// An earlier release of Apache Kafka, such as `3.7`. `apache/pom.xml` has a profile for it.
    Older(&'static str),
    /// The binary under test.
    Ottla,
}

impl Implementation {
    /// Returns the implementation under test: Ottla, or with `E2E_CANDIDATE=apache` the reference broker, which checks
    /// the tests themselves.
    pub fn under_test() -> Implementation {
        match std::env::var("E2E_CANDIDATE").as_deref() {
            Ok("apache") => Implementation::Apache,
            _ => Implementation::Ottla,
        }
    }

    /// Returns the implementation under test and, in the full tier, Apache Kafka.
    pub fn available() -> Vec<Implementation> {
        std::iter::once(Implementation::under_test())
            .chain(tier::is_full().then_some(Implementation::Apache))
            .collect()
    }

    /// Returns the class path of a release of Apache Kafka, with its logger.
    fn class_path(self) -> Result<String> {
        let profile = match self {
            Implementation::Apache => "broker".into(),
            Implementation::Apache43 => "tools".into(),
            Implementation::Older(release) => format!("kafka-{release}"),
            Implementation::Ottla => bail!("Ottla has no class path"),
        };
        match artifacts::jars(&profile)? {
            // These profiles have a logger of their own.
            jars if profile.starts_with("kafka-3.") => Ok(jars),
            jars => Ok(format!("{jars}:{}", artifacts::jars("logging")?)),
        }
    }

    /// Parses the name that environment variables use.
    pub fn named(name: &str) -> Option<Implementation> {
        match name {
            "apache" => Some(Implementation::Apache),
            "apache43" => Some(Implementation::Apache43),
            "ottla" => Some(Implementation::Ottla),
            _ => None,
        }
    }
}

/// The cluster id of the suites' directories, unless a test needs two clusters.
pub const CLUSTER_ID: &str = "e2eClusterIdAAAAAAAAAA";

/// How long a node may take to respond after its start.
pub const READY_LIMIT: Duration = Duration::from_secs(60);

/// What a node does in its cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Roles {
    Combined,
    Broker,
    Controller,
}

impl Roles {
    pub fn broker(self) -> bool {
        self != Roles::Controller
    }

    pub fn controller(self) -> bool {
        self != Roles::Broker
    }
}

/// Where and as what a node runs.
#[derive(Clone, Debug)]
pub struct Place {
    pub id: i32,
    pub roles: Roles,
    pub broker: SocketAddr,
    pub controller: SocketAddr,
    /// The network namespace, if it is not the tests' own.
    pub namespace: Option<String>,
    pub disk: Disk,
}

/// How the process of a node is started, apart from its server.properties.
#[derive(Clone, Debug, Default)]
pub struct Launcher {
    /// The words of `KAFKA_OPTS`, which Apache Kafka's scripts pass to the JVM.
    pub kafka_opts: Vec<String>,
    pub environment: Vec<(String, String)>,
    /// A binary of Ottla that replaces the one under test.
    pub binary: Option<PathBuf>,
    /// Whether the test damages the node's files, which exempts the node from [`scrub`].
    pub expects_damage: bool,
}

/// One node with its directory; killed and removed on drop.
pub struct Node {
    pub launcher: Launcher,
    installation: Option<Installation>,
    access: Access,
    implementation: Implementation,
    place: Place,
    // Before `home`, which holds it.
    mount: Option<Mount>,
    home: TempDir,
    child: Option<Child>,
    /// Where the log of the last start begins.
    log_start: u64,
}

impl Node {
    /// Formats a fresh directory and starts a node with extra lines of server.properties, in which `{home}` is its
    /// directory. The last line for a config takes effect.
    pub fn start(implementation: Implementation, extra: &str) -> Result<Node> {
        let mut node = Node::formatted(implementation, extra, &[])?;
        node.launch()?;
        Ok(node)
    }

    /// Like [`Node::start`], with security.
    pub fn start_secured(implementation: Implementation, security: &Security, extra: &str) -> Result<Node> {
        let mut node = Node::formatted_secured(implementation, security, extra)?;
        node.launch()?;
        Ok(node)
    }

    /// Starts a node whose directory is formatted with the features of an older release.
    pub fn start_as_of(release: &str, implementation: Implementation) -> Result<Node> {
        let mut node = Node::formatted(implementation, "", &["--release-version", release])?;
        node.launch()?;
        Ok(node)
    }

    /// Formats a fresh directory without starting anything.
    pub fn formatted(implementation: Implementation, extra: &str, format: &[&str]) -> Result<Node> {
        Node::formatted_on(Disk::Plain, implementation, extra, format)
    }

    /// Like [`Node::formatted`], on the given kind of disk.
    pub fn formatted_on(
        disk: Disk,
        implementation: Implementation,
        extra: &str,
        format: &[&str],
    ) -> Result<Node> {
        Node::standalone(disk, implementation, None, extra, format)
    }

    /// Like [`Node::formatted`], with security.
    pub fn formatted_secured(
        implementation: Implementation,
        security: &Security,
        extra: &str,
    ) -> Result<Node> {
        Node::standalone(Disk::Plain, implementation, Some(security), extra, &[])
    }

    fn standalone(
        disk: Disk,
        implementation: Implementation,
        security: Option<&Security>,
        extra: &str,
        format: &[&str],
    ) -> Result<Node> {
        let [broker, controller] = free_ports()?;
        let place = Place { id: 1, roles: Roles::Combined, broker, controller, namespace: None, disk };
        let extra = format!(
            "controller.quorum.bootstrap.servers={controller}\n\
             offsets.topic.replication.factor=1\n\
             transaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\n\
             share.coordinator.state.topic.replication.factor=1\n\
             share.coordinator.state.topic.min.isr=1\n\
             {extra}"
        );
        let node = Node::create_with(implementation, place, security, &extra)?;
        node.format(&[&["--standalone"], format].concat())?;
        Ok(node)
    }

    /// Makes a directory with a server.properties, unformatted.
    pub fn create(implementation: Implementation, place: Place, extra: &str) -> Result<Node> {
        Node::create_with(implementation, place, None, extra)
    }

    /// Like [`Node::create`]. With `security`, it also creates the node's key stores and its JAAS file.
    pub fn create_with(
        implementation: Implementation,
        place: Place,
        security: Option<&Security>,
        extra: &str,
    ) -> Result<Node> {
        let home = tempfile::Builder::new()
            .prefix(&format!("ottla-e2e-{}-", std::process::id()))
            .tempdir()
            .context("create a directory for a node")?;
        let data = home.path().join("data");
        fs::create_dir_all(&data).context("create the data directory")?;
        let broken = match place.disk {
            Disk::Second(_) => home.path().join("more"),
            Disk::Plain | Disk::Loop(_) | Disk::Thin(_) | Disk::Xfs(_) | Disk::Memory(_) => data,
        };
        fs::create_dir_all(&broken).context("create the directory of a disk")?;
        let mount = Mount::make(place.disk, &broken)?;
        let install = |security: &Security| security.install(home.path(), place.broker, place.controller);
        let installation = security.map(install).transpose()?;
        let access = security.map(|security| security.access(ADMIN)).transpose()?.unwrap_or_default();
        let kafka_opts = installation.iter().flat_map(|it| it.kafka_opts.clone()).collect();
        let launcher = Launcher { kafka_opts, ..Launcher::default() };
        let node = Node {
            launcher,
            installation,
            access,
            implementation,
            place,
            mount,
            home,
            child: None,
            log_start: 0,
        };
        node.configure(extra)?;
        Ok(node)
    }

    /// Rewrites server.properties, with extra lines as in [`Node::start`].
    pub fn configure(&self, extra: &str) -> Result<()> {
        let Place { id, roles, broker, controller, .. } = &self.place;
        let (brokers, secured) = match &self.installation {
            Some(Installation { listeners, properties, .. }) => {
                let listeners = listeners.iter().map(|(name, address)| format!("{name}://{address}"));
                (listeners.collect::<Vec<_>>().join(","), properties.as_str())
            }
            None => (format!("PLAINTEXT://{broker}"), ""),
        };
        let (roles, listeners) = match roles {
            Roles::Combined => ("broker,controller", format!("{brokers},CONTROLLER://{controller}")),
            Roles::Broker => ("broker", brokers),
            Roles::Controller => ("controller", format!("CONTROLLER://{controller}")),
        };
        // Before 3.9, a controller listener must not be advertised.
        let advertised = match self.implementation {
            Implementation::Older(_) => String::new(),
            _ => format!("advertised.listeners={listeners}\n"),
        };
        let properties = format!(
            "process.roles={roles}\n\
             node.id={id}\n\
             listeners={listeners}\n\
             {advertised}\
             controller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             log.dirs={dirs}\n\
             group.initial.rebalance.delay.ms=0\n\
             {secured}{extra}\n",
            extra =
                extra.replace("{home}", &self.home().display().to_string()).replace("{id}", &id.to_string()),
            dirs = match self.place.disk {
                Disk::Second(_) => format!("{},{}", self.data().display(), self.second().display()),
                Disk::Plain | Disk::Loop(_) | Disk::Thin(_) | Disk::Xfs(_) | Disk::Memory(_) =>
                    self.data().display().to_string(),
            },
        );
        fs::write(self.properties(), properties).context("write server.properties")
    }

    /// Formats the directory as a member of the suites' cluster.
    pub fn format(&self, further: &[&str]) -> Result<()> {
        self.format_as(CLUSTER_ID, further)
    }

    /// Formats the directory as a member of the cluster with this id.
    pub fn format_as(&self, cluster_id: &str, further: &[&str]) -> Result<()> {
        let file = self.properties().display().to_string();
        let users: Vec<String> =
            self.installation.iter().flat_map(|it| it.security.format_arguments()).collect();
        let mut arguments = [&["format", "-t", cluster_id, "-c", &file], further].concat();
        arguments.extend(users.iter().map(String::as_str));
        match self.implementation {
            Implementation::Apache | Implementation::Apache43 => {
                let outcome = tools::runner()?.storage_tool(&arguments)?;
                ensure!(outcome.status == 0, "kafka-storage failed: {outcome:?}");
            }
            Implementation::Older(_) => {
                let mut java = process::java(&self.implementation.class_path()?);
                java.arg("kafka.tools.StorageTool").args(arguments);
                let output = process::output(java, READY_LIMIT)?;
                ensure!(output.status.success(), "kafka-storage failed: {output:?}");
            }
            Implementation::Ottla => {
                let mut command = process::bound(&self.binary()?);
                command.args(arguments);
                let output = process::output(command, Duration::from_secs(20))?;
                ensure!(
                    output.status.success(),
                    "ottla format failed: {}{}",
                    String::from_utf8_lossy(&output.stdout),
                    String::from_utf8_lossy(&output.stderr)
                );
            }
        }
        Ok(())
    }

    fn binary(&self) -> Result<String> {
        let path = self.launcher.binary.clone().map_or_else(artifacts::ottla_binary, Ok)?;
        Ok(path.display().to_string())
    }

    /// Starts the process on the existing directory and waits until it responds.
    pub fn launch(&mut self) -> Result<Duration> {
        self.launch_as(self.implementation)
    }

    /// Starts the given implementation on the existing directory, for a takeover or a rollback.
    pub fn launch_as(&mut self, implementation: Implementation) -> Result<Duration> {
        let begun = Instant::now();
        self.spawn_as(implementation)?;
        self.await_ready()?;
        Ok(begun.elapsed())
    }

    /// Starts the process and does not wait: the nodes of a cluster need each other to be ready.
    pub fn spawn_as(&mut self, implementation: Implementation) -> Result<()> {
        self.spawn_with(implementation, || {
            Ok(format!("-XX:SharedArchiveFile={}", loaded_classes(implementation)?.display()))
        })
    }

    /// `classes` returns the JVM option that reads or writes the archive of loaded classes.
    fn spawn_with(
        &mut self,
        implementation: Implementation,
        classes: impl FnOnce() -> Result<String>,
    ) -> Result<()> {
        ensure!(self.child.is_none(), "the node is already running");
        self.implementation = implementation;
        let log =
            File::options().create(true).append(true).open(self.log_file()).context("open the node's log")?;
        self.log_start = log.metadata().context("size the node's log")?.len();
        let mut words: Vec<String> = Vec::new();
        if let Some(namespace) = &self.place.namespace {
            // Not `ip netns exec`: it would copy the mounts, and an unmounted disk would stay busy.
            words.extend(["nsenter".into(), format!("--net=/run/netns/{namespace}"), "--".into()]);
        }
        match implementation {
            Implementation::Apache | Implementation::Apache43 | Implementation::Older(_) => {
                if implementation != Implementation::under_test() {
                    tier::require(Need::ApacheKafka)?;
                }
                let jvm = [
                    "java",
                    "-Xms64m",
                    "-Xmx512m",
                    "-XX:TieredStopAtLevel=1",
                    "-XX:+UseSerialGC",
                    "-Xshare:auto",
                ];
                words.extend(jvm.map(String::from));
                words.push(match implementation {
                    // An older release starts too rarely to repay the creation of an archive.
                    Implementation::Older(_) => "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn".into(),
                    _ => classes()?,
                });
                words.extend(self.launcher.kafka_opts.iter().cloned());
                words.push(format!("-Dlog4j2.configurationFile={}", tools::log4j_file()?.display()));
                words.extend(["-cp".into(), implementation.class_path()?, "kafka.Kafka".into()]);
            }
            Implementation::Ottla => {
                words.extend([self.binary()?, "server".into()]);
                if let Ok(threads) = std::env::var("E2E_THREADS") {
                    words.extend(["--override".into(), format!("num.request.threads={threads}")]);
                }
                if self.is_scrubbed() {
                    words.extend(
                        scrub::CONFIGS.into_iter().flat_map(|it| ["--override", it]).map(String::from),
                    );
                }
                if std::env::var_os("E2E_MOVE").is_some() {
                    words.extend(["--override".into(), "test.move.connections=true".into()]);
                }
            }
        }
        let mut command = process::bound(&words[0]);
        command.args(&words[1..]).arg(self.properties());
        command.env("KAFKA_OPTS", self.launcher.kafka_opts.join(" ")).envs(self.launcher.environment.clone());
        command.current_dir(self.home.path()).stdin(std::process::Stdio::null());
        command.stdout(log.try_clone().context("share the node's log")?).stderr(log);
        self.child = Some(process::spawn(command)?);
        Ok(())
    }

    fn is_scrubbed(&self) -> bool {
        scrub::is_enabled() && !self.launcher.expects_damage
    }

    /// Returns how long the node may take to respond after its start. An older release has no archive of its classes.
    pub fn ready_limit(&self) -> Duration {
        if matches!(self.implementation, Implementation::Older(_)) { 3 * READY_LIMIT } else { READY_LIMIT }
    }

    fn await_ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + self.ready_limit();
        while !self.ready(deadline)? {
            // Another process sends no notification (tidy: thread::sleep).
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Returns whether the node responds yet. Fails if it has exited or the deadline has passed.
    pub fn ready(&mut self, deadline: Instant) -> Result<bool> {
        if let Some(status) = self.child.as_mut().context("the node has no process")?.try_wait()? {
            self.child = None;
            bail!("{:?} ended at start with {status}; its log:\n{}", self.implementation, self.log_tail());
        }
        if self.responds() {
            return Ok(true);
        }
        ensure!(
            Instant::now() < deadline,
            "{:?} does not respond after {} s; its log:\n{}",
            self.implementation,
            self.ready_limit().as_secs(),
            self.log_tail()
        );
        Ok(false)
    }

    /// Returns whether the node responds to ApiVersions and, if it is a broker, lists itself in Metadata, which it does
    /// once it is unfenced.
    pub fn responds(&self) -> bool {
        let address = if self.place.roles.broker() { self.place.broker } else { self.place.controller };
        let Ok(mut connection) = self.access.connect(address, Duration::from_secs(5)) else { return false };
        matches!(connection.call(&api_versions_request()), Ok(Some(_)))
            && (!self.place.roles.broker()
                || connection.metadata().is_ok_and(|metadata| metadata.brokers.contains_key(&self.place.id)))
    }

    /// Sends SIGTERM, waits for the exit, and returns how long that took.
    pub fn stop(&mut self) -> Result<Duration> {
        let begun = Instant::now();
        let mut child = self.child.take().context("the node is not running")?;
        process::signal(child.id(), Signal::TERM)?;
        match process::wait(&mut child, Duration::from_secs(30))? {
            // The JVM reports the signal that ended it.
            Some(status) if status.success() || status.code() == Some(143) => Ok(begun.elapsed()),
            Some(status) => {
                bail!("{:?} stopped with {status}; its log:\n{}", self.implementation, self.log_tail())
            }
            None => {
                let _ = child.kill();
                let _ = child.wait();
                bail!(
                    "{:?} did not stop within 30 s of SIGTERM; its log:\n{}",
                    self.implementation,
                    self.log_tail()
                )
            }
        }
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) -> Result<()> {
        let mut child = self.child.take().context("the node is not running")?;
        child.kill().context("kill the node")?;
        child.wait().context("wait for the killed node")?;
        Ok(())
    }

    /// Stops the process where it is (SIGSTOP), as a long pause of the machine would.
    pub fn pause(&self) -> Result<()> {
        process::signal(self.pid()?, Signal::STOP)
    }

    /// Resumes a paused process.
    pub fn resume(&self) -> Result<()> {
        process::signal(self.pid()?, Signal::CONT)
    }

    /// Returns the id of the running process.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("the node is not running")?.id())
    }

    /// Whether there is a process; one that has ended by itself counts as stopped from then on.
    pub fn runs(&mut self) -> bool {
        if self.child.as_mut().is_some_and(|child| !matches!(child.try_wait(), Ok(None))) {
            self.child = None;
        }
        self.child.is_some()
    }

    /// The disk to be broken.
    pub fn disk(&self) -> Result<&Mount> {
        self.mount.as_ref().context("the node has a plain disk, which supports no faults")
    }

    /// Resident memory of the process in KiB.
    pub fn rss_kib(&self) -> Result<u64> {
        let child = self.child.as_ref().context("the node is not running")?;
        let status =
            fs::read_to_string(format!("/proc/{}/status", child.id())).context("read the node's status")?;
        let line = status.lines().find(|line| line.starts_with("VmRSS:")).context("find VmRSS")?;
        line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).context("read VmRSS")
    }

    pub fn implementation(&self) -> Implementation {
        self.implementation
    }

    pub fn id(&self) -> i32 {
        self.place.id
    }

    pub fn roles(&self) -> Roles {
        self.place.roles
    }

    /// The broker listener's address.
    pub fn address(&self) -> SocketAddr {
        self.place.broker
    }

    /// The broker listener as `host:port`.
    pub fn bootstrap(&self) -> String {
        self.place.broker.to_string()
    }

    /// Returns the credentials of the super user, which every listener of [`Security::protocol`] accepts.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// Connects to the broker listener as the super user.
    pub fn connect(&self, timeout: Duration) -> Result<Connection> {
        self.access.connect(self.place.broker, timeout)
    }

    /// Returns the listeners and the files of a secured node.
    pub fn installation(&self) -> Result<&Installation> {
        self.installation.as_ref().context("the node is not secured")
    }

    /// Returns the address of a secured node's broker listener.
    pub fn listener(&self, name: &str) -> Result<SocketAddr> {
        self.installation()?.listeners.get(name).copied().with_context(|| format!("find the listener {name}"))
    }

    /// Writes a user's client configs to a file for `--command-config`, and returns its path.
    pub fn client_file(&self, user: &str) -> Result<PathBuf> {
        let path = self.home().join(format!("{user}.properties"));
        let configs = self.installation()?.security.client_configs(user)?;
        fs::write(&path, security::properties(&configs)).context("write a client's properties")?;
        Ok(path)
    }

    /// The controller listener's address.
    pub fn controller(&self) -> SocketAddr {
        self.place.controller
    }

    /// The directory of `log.dirs`, the first if there are two.
    pub fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    /// The second directory of a node that has one.
    pub fn second(&self) -> PathBuf {
        self.home.path().join("more")
    }

    /// Where the partition's log lies, or would.
    pub fn log_of(&self, partition: &str) -> PathBuf {
        let second = self.second().join(partition);
        if second.is_dir() { second } else { self.data().join(partition) }
    }

    /// The directory above the data, with server.properties and the log.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    pub fn properties(&self) -> PathBuf {
        self.home.path().join("server.properties")
    }

    pub fn log_file(&self) -> PathBuf {
        self.home.path().join("node.log")
    }

    /// What only this node's outputs have, and the words that hide it.
    pub fn masks(&self) -> Vec<(String, String)> {
        let masks = [
            (self.data().display().to_string(), "{data}"),
            (self.home().display().to_string(), "{home}"),
            (self.bootstrap(), "{bootstrap}"),
            (self.controller().to_string(), "{controller}"),
            (self.address().port().to_string(), "{port}"),
            (self.controller().port().to_string(), "{controllerport}"),
        ];
        masks.map(|(text, mask)| (text, mask.to_owned())).into()
    }

    /// What the node has logged since its last start.
    pub fn logged(&self) -> String {
        let text = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(text.get(self.log_start as usize..).unwrap_or_default()).into_owned()
    }

    /// Keeps the directory, with the data and the log, when the node is dropped.
    pub fn keep(&mut self) {
        eprintln!("e2e: kept {}", self.home.path().display());
        self.home.disable_cleanup(true);
    }

    /// Adds the last lines of the node's log to an error.
    pub fn explained<T>(&self, outcome: Result<T>) -> Result<T> {
        outcome.map_err(|error| anyhow::anyhow!("{error:#}\n--- the node's log:\n{}", self.log_tail()))
    }

    /// The last lines the node logged, for messages.
    pub fn log_tail(&self) -> String {
        let text = fs::read_to_string(self.log_file()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().map(|line| line.get(..400).unwrap_or(line)).collect();
        lines[lines.len().saturating_sub(25)..].join("\n")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let has_lost_power = self.mount.as_ref().is_some_and(Mount::has_lost_power);
        let has_finding = self.is_scrubbed() && scrub::record(&self.log_file(), has_lost_power);
        // E2E_KEEP=1 keeps the directory for debugging.
        if has_finding || std::env::var_os("E2E_KEEP").is_some() {
            self.keep();
        }
        drop(self.mount.take());
    }
}

/// The classes that a node of Apache Kafka loads, as an archive for the JVM: with it a start takes half the CPU time.
fn loaded_classes(implementation: Implementation) -> Result<PathBuf> {
    const ARCHIVE: &str = "node.jsa";
    let pom = artifacts::crate_dir().join("apache/pom.xml");
    let dir = artifacts::made(&format!("classes-{implementation:?}"), &[&pom], |dir| {
        // Features that both releases know.
        let mut node = Node::formatted(implementation, "", &["--release-version", "4.3"])?;
        node.spawn_with(implementation, || {
            Ok(format!("-XX:ArchiveClassesAtExit={}", dir.join(ARCHIVE).display()))
        })?;
        node.await_ready()?;
        node.stop().map(drop)
    })?;
    Ok(dir.join(ARCHIVE))
}
