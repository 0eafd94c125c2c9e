//! A cluster of nodes of any implementations and roles, each on its own host of a [`Network`].
//!
//! Nodes have the ids 1, 2, …, which are also their host numbers. Brokers listen on port 9092, controllers on 9093.
//! A cluster whose links are never cut can run on loopback instead, with free ports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::disk::Disk;
use crate::load::{Load, Login};
use crate::network::{CLIENTS, Network, run};
use crate::node::{CLUSTER_ID, Implementation, Node, Place, Roles};
pub use crate::process::pause;
use crate::security::{ADMIN, Security};
use crate::wire::{Connection, Metadata, Quorum, Replicas};

/// How the controllers know each other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Voters {
    /// `controller.quorum.voters` in every server.properties, kraft.version 0.
    Static,
    /// `--initial-controllers` at the format, kraft.version 1.
    Dynamic,
}

/// Where the nodes run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Hosts {
    /// On the hosts of a [`Network`], which needs root.
    Namespaces,
    /// On the tests' loopback interface, where they reach the tests' other servers.
    Loopback,
}

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct Shape {
    pub members: Vec<(Implementation, Roles)>,
    pub voters: Voters,
    /// The release whose features it has; 4.3 as soon as a member knows no more.
    pub release: Option<&'static str>,
    /// Further lines of every server.properties, in which `{id}` is the node's.
    pub extra: String,
    pub disk: Disk,
    pub security: Option<Security>,
    pub hosts: Hosts,
    pub cluster_id: &'static str,
    /// A binary of Ottla that formats and starts the nodes instead of the one under test.
    pub binary: Option<PathBuf>,
}

impl Shape {
    /// Returns combined nodes of these implementations, with dynamic voters and plain disks.
    pub fn of(implementations: &[Implementation]) -> Shape {
        Shape {
            members: implementations
                .iter()
                .map(|implementation| (*implementation, Roles::Combined))
                .collect(),
            voters: Voters::Dynamic,
            release: implementations.contains(&Implementation::Apache43).then_some("4.3"),
            extra: String::new(),
            disk: Disk::Plain,
            security: None,
            hosts: Hosts::Namespaces,
            cluster_id: CLUSTER_ID,
            binary: None,
        }
    }

    /// Three brokers, and three controllers that every server.properties lists.
    pub fn apart(implementation: Implementation) -> Shape {
        let mut shape = Shape { voters: Voters::Static, ..Shape::of(&[implementation; 6]) };
        for (index, (_, roles)) in shape.members.iter_mut().enumerate() {
            *roles = if index < 3 { Roles::Broker } else { Roles::Controller };
        }
        shape
    }

    /// Returns three nodes whose replica fetches are small, so that a throttled reassignment cannot finish with its
    /// first fetch.
    pub fn slow_trio(implementation: Implementation, voters: Voters) -> Shape {
        Shape { voters, extra: "replica.fetch.max.bytes=16384\n".into(), ..Shape::of(&[implementation; 3]) }
    }
}

/// Intervals short enough for faults to matter within seconds.
const QUICK: &str = "broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=500
replica.lag.time.max.ms=4000
replica.fetch.wait.max.ms=200
replica.socket.timeout.ms=3000
min.insync.replicas=2
default.replication.factor=3
offsets.topic.replication.factor=3
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
share.coordinator.state.topic.replication.factor=3
share.coordinator.state.topic.min.isr=2
controller.quorum.request.timeout.ms=1000
";

/// A controller whose directory is new becomes a voter, in the place of the one with its id.
pub const JOINING: &str = "controller.quorum.auto.join.enable=true\n";

/// How long a cluster may take to do what it does by itself.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The offsets of the first and the last batch of a log that has any.
pub type Extent = Option<(i64, i64)>;

/// A running cluster; killed and removed on drop.
pub struct Cluster {
    // Nodes first: their processes end before their network goes.
    nodes: Vec<Node>,
    network: Option<Network>,
    cluster_id: &'static str,
    paused: BTreeSet<i32>,
    /// The lines of server.properties that all nodes share.
    extra: String,
    /// The format arguments that all nodes share, apart from those that make a node a voter.
    format: Vec<&'static str>,
}

impl Cluster {
    /// Formats and starts a cluster and waits until every node is part of it.
    pub fn start(shape: &Shape) -> Result<Cluster> {
        let mut cluster = Cluster::formatted(shape)?;
        let ids: Vec<i32> = cluster.nodes.iter().map(Node::id).collect();
        let outcome = cluster.launch(&ids);
        cluster.explained(outcome)?;
        Ok(cluster)
    }

    /// Formats the nodes of a cluster without starting any.
    pub fn formatted(shape: &Shape) -> Result<Cluster> {
        let network =
            (shape.hosts == Hosts::Namespaces).then(|| Network::make(shape.members.len())).transpose()?;
        let place = |host: usize, roles| {
            let [broker, controller] = match &network {
                Some(network) => [9092, 9093].map(|port| SocketAddr::from((network.address(host), port))),
                None => loopback_host()?,
            };
            let namespace = network.as_ref().map(|network| network.namespace(host));
            Ok(Place { id: host as i32, roles, broker, controller, namespace, disk: shape.disk })
        };
        let places = (1..).zip(&shape.members).map(|(host, (_, roles))| place(host, *roles));
        let places: Vec<Place> = places.collect::<Result<_>>()?;
        let controllers = places.iter().filter(|place| place.roles.controller());
        let list = |entry: fn(&Place) -> String| controllers.clone().map(entry).collect::<Vec<_>>().join(",");
        let quorum = match shape.voters {
            Voters::Static => {
                format!(
                    "controller.quorum.voters={}",
                    list(|place| format!("{}@{}", place.id, place.controller))
                )
            }
            Voters::Dynamic => {
                format!("controller.quorum.bootstrap.servers={}", list(|place| place.controller.to_string()))
            }
        };
        let initial = list(|place| format!("{}@{}:{}", place.id, place.controller, directory_id(place.id)));
        let extra = format!("{quorum}\n{QUICK}{}", shape.extra);
        let release = shape.release.map(|release| ["--release-version", release]);
        let further: Vec<&str> = release.into_iter().flatten().collect();
        let mut nodes = Vec::new();
        for (place, (implementation, roles)) in places.iter().zip(&shape.members) {
            let mut node =
                Node::create_with(*implementation, place.clone(), shape.security.as_ref(), &extra)?;
            node.launcher.binary.clone_from(&shape.binary);
            let mut format = further.clone();
            if shape.voters == Voters::Dynamic && roles.controller() {
                format.extend(["--initial-controllers", initial.as_str()]);
            }
            node.format_as(shape.cluster_id, &format)?;
            nodes.push(node);
        }
        Ok(Cluster {
            nodes,
            network,
            cluster_id: shape.cluster_id,
            paused: BTreeSet::new(),
            extra,
            format: further,
        })
    }

    /// A node with the id of another, formatted with a directory of its own and not started: on the other's host, at
    /// other ports.
    pub fn twin(&self, id: i32) -> Result<Node> {
        let node = self.node(id);
        let ip = node.address().ip();
        let place = Place {
            id,
            roles: node.roles(),
            broker: SocketAddr::from((ip, 9192)),
            controller: SocketAddr::from((ip, 9193)),
            namespace: Some(self.network().namespace(id as usize)),
            disk: Disk::Plain,
        };
        let twin = Node::create(node.implementation(), place, &self.extra)?;
        twin.format_as(self.cluster_id, &["--no-initial-controllers"])?;
        Ok(twin)
    }

    /// Adds lines to the server.properties of one node, for its next start.
    pub fn configure(&self, id: i32, extra: &str) -> Result<()> {
        self.node(id).configure(&format!("{}{extra}", self.extra))
    }

    pub fn node(&self, id: i32) -> &Node {
        &self.nodes[id as usize - 1]
    }

    pub fn node_mut(&mut self, id: i32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("a cluster on loopback has no network")
    }

    /// Ids of all nodes with the broker role.
    pub fn brokers(&self) -> Vec<i32> {
        self.ids(Roles::broker)
    }

    /// Ids of all nodes with the controller role.
    pub fn controllers(&self) -> Vec<i32> {
        self.ids(Roles::controller)
    }

    fn ids(&self, role: fn(Roles) -> bool) -> Vec<i32> {
        self.nodes.iter().filter(|node| role(node.roles())).map(Node::id).collect()
    }

    /// Returns all brokers as a value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.brokers().iter().map(|id| self.node(*id).bootstrap()).collect::<Vec<_>>().join(",")
    }

    /// Returns all controllers as a value for `--bootstrap-controller`.
    pub fn bootstrap_controllers(&self) -> String {
        let controllers = self.controllers();
        controllers.iter().map(|id| self.node(*id).controller().to_string()).collect::<Vec<_>>().join(",")
    }

    /// Starts stopped nodes together, each with its previous implementation, and waits until all are ready.
    pub fn launch(&mut self, ids: &[i32]) -> Result<()> {
        for id in ids {
            let implementation = self.node(*id).implementation();
            self.node_mut(*id).spawn_as(implementation)?;
        }
        self.await_ready(ids)
    }

    /// Starts stopped nodes together with this implementation, and waits until all are ready.
    pub fn launch_as(&mut self, ids: &[i32], implementation: Implementation) -> Result<()> {
        ids.iter().try_for_each(|id| self.node_mut(*id).spawn_as(implementation))?;
        self.await_ready(ids)
    }

    fn await_ready(&mut self, ids: &[i32]) -> Result<()> {
        let begun = Instant::now();
        loop {
            let mut all = true;
            for id in ids {
                let deadline = begun + self.node(*id).ready_limit();
                all &= self.node_mut(*id).ready(deadline).with_context(|| format!("start node {id}"))?;
            }
            if all {
                return Ok(());
            }
            pause();
        }
    }

    /// Starts a dead node with an empty directory and waits until it has a vote again. For the quorum it is another
    /// controller than before, which [`JOINING`] lets in.
    pub fn replace(&mut self, id: i32) -> Result<()> {
        // Wait for another quorum leader first: a node with an empty directory must exit if its peers name it as the
        // leader.
        let before = self.quorum()?.voters.remove(&id);
        let node = self.node(id);
        run(&format!("find {} -mindepth 1 -delete", node.data().display()))?;
        node.format_as(self.cluster_id, &[&["--no-initial-controllers"], &self.format[..]].concat())?;
        self.launch(&[id])?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let voter = self.quorum()?.voters.remove(&id);
            if voter.is_some() && voter != before {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "node {id} did not become a voter with its new directory");
            pause();
        }
    }

    pub fn kill(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|id| self.node_mut(*id).kill())
    }

    pub fn pause(&mut self, id: i32) -> Result<()> {
        self.paused.insert(id);
        self.node(id).pause()
    }

    pub fn resume(&mut self, id: i32) -> Result<()> {
        self.paused.remove(&id);
        self.node(id).resume()
    }

    /// Nothing that one of `from` sends reaches one of `to`.
    pub fn cut(&self, from: &[i32], to: &[i32]) -> Result<()> {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            if from != to {
                self.network().cut(from as usize, to as usize)?;
            }
        }
        Ok(())
    }

    /// Cuts clients off from a node, in both directions.
    pub fn cut_clients(&self, id: i32) -> Result<()> {
        self.network().cut(id as usize, CLIENTS)?;
        self.network().cut(CLIENTS, id as usize)
    }

    /// Every other node.
    pub fn others(&self, id: i32) -> Vec<i32> {
        self.nodes.iter().map(Node::id).filter(|other| *other != id).collect()
    }

    /// Has a topic created and waits until every broker sees all its replicas in sync.
    pub fn create_topic(&mut self, name: &str, partitions: i32, replicas: i16) -> Result<()> {
        const TOPIC_ALREADY_EXISTS: i16 = 36;
        let broker = self.brokers()[0];
        let epoch = |cluster: &Self| {
            cluster.query(cluster.node(broker).address(), Connection::quorum).map(|it| it.epoch)
        };
        let before = epoch(self).ok();
        let mut connection = self.node(broker).connect(Duration::from_secs(20))?;
        let error = connection.send_create_topic(name, partitions, replicas, &[])?;
        // If the active controller changes, the broker forwards the request again, and the topic may exist by then.
        let is_repeated = error == TOPIC_ALREADY_EXISTS && Some(epoch(self)?) != before;
        ensure!(error == 0 || is_repeated, "create topic {name}: error {error}");
        let deadline = Instant::now() + TIMEOUT;
        for id in self.brokers() {
            let seen = |metadata: Metadata| {
                metadata.partitions.keys().filter(|(topic, _)| topic == name).count() == partitions as usize
            };
            while !self.query(self.node(id).address(), Connection::metadata).is_ok_and(seen) {
                ensure!(Instant::now() < deadline, "node {id} does not see {name}");
                pause();
            }
        }
        self.await_in_sync()
    }

    /// Returns the versions of each API that a broker offers after it has forwarded a request. An Apache Kafka broker
    /// discovers the active controller only then.
    pub fn offered(&self, id: i32) -> Result<BTreeMap<i16, (i16, i16)>> {
        self.query(self.node(id).address(), Connection::quorum)?;
        self.query(self.node(id).address(), Connection::offered)
    }

    /// Returns the metadata of the first broker that responds.
    pub fn metadata(&mut self) -> Result<Metadata> {
        let deadline = Instant::now() + TIMEOUT;
        let mut last = anyhow::anyhow!("no broker runs");
        loop {
            for id in self.awake(Roles::broker) {
                match self.query(self.node(id).address(), Connection::metadata) {
                    Ok(metadata) => return Ok(metadata),
                    Err(error) => last = error,
                }
            }
            if Instant::now() > deadline {
                return Err(last.context("no broker responds to Metadata"));
            }
            pause();
        }
    }

    /// Starts a load over a topic of 3 partitions that is there.
    pub fn load(&self, topic: &str) -> Result<Load> {
        self.load_as(ADMIN, topic)
    }

    /// Like [`Cluster::load`]. If the cluster has SASL, the clients log in as this SCRAM user.
    pub fn load_as(&self, user: &str, topic: &str) -> Result<Load> {
        let mut login = Login { access: self.node(1).access().clone(), ..Login::default() };
        if let Ok(installation) = self.node(1).installation() {
            login.configs = installation.security.librdkafka_configs("SCRAM-SHA-256", user)?;
        }
        let brokers = self.nodes.iter().filter(|node| node.roles().broker());
        let implementations: Vec<Implementation> = brokers.map(Node::implementation).collect();
        Load::over(&self.bootstrap(), login, self.node(1).home(), &implementations, topic)
    }

    /// A partition as the brokers see it.
    pub fn partition(&mut self, topic: &str, partition: i32) -> Result<Replicas> {
        let mut metadata = self.metadata()?;
        metadata
            .partitions
            .remove(&(topic.into(), partition))
            .with_context(|| format!("find {topic}-{partition}"))
    }

    /// Waits until the partition has a leader and returns it, -1 excluded.
    pub fn leader(&mut self, topic: &str, partition: i32) -> Result<i32> {
        self.leader_among(topic, partition, |leader| leader >= 0)
    }

    /// Waits until the partition's leader is one of those wanted.
    pub fn leader_among(&mut self, topic: &str, partition: i32, wanted: impl Fn(i32) -> bool) -> Result<i32> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let leader = self.partition(topic, partition)?.leader;
            if leader >= 0 && wanted(leader) {
                return Ok(leader);
            }
            ensure!(Instant::now() < deadline, "{topic}-{partition} is led by {leader}");
            pause();
        }
    }

    /// The active controller, waited for.
    pub fn active_controller(&mut self) -> Result<i32> {
        Ok(self.quorum()?.leader)
    }

    /// Waits for a quorum leader, and returns the view of the leader with the highest epoch.
    fn quorum(&mut self) -> Result<Quorum> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let controllers = self.awake(Roles::controller);
            let claims = controllers.iter().filter_map(|id| {
                let quorum = self.query(self.node(*id).controller(), Connection::quorum).ok()?;
                (quorum.leader == *id).then_some(quorum)
            });
            if let Some(quorum) = claims.max_by_key(|quorum| quorum.epoch) {
                return Ok(quorum);
            }
            ensure!(Instant::now() < deadline, "no active controller among {controllers:?}");
            pause();
        }
    }

    /// Waits until every broker sees every broker, and every partition with a leader and all replicas in sync.
    pub fn await_in_sync(&mut self) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.in_sync() {
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => pause(),
                Ok(()) => return Ok(()),
            }
        }
    }

    fn in_sync(&self) -> Result<()> {
        let brokers = self.brokers();
        for id in &brokers {
            let metadata = self
                .query(self.node(*id).address(), Connection::metadata)
                .with_context(|| format!("query node {id}"))?;
            let seen: Vec<i32> = metadata.brokers.keys().copied().collect();
            ensure!(seen == brokers, "node {id} sees the brokers {seen:?}");
            for ((topic, partition), state) in metadata.partitions {
                ensure!(
                    state.leader >= 0 && state.isr.len() == state.replicas.len(),
                    "node {id} sees {topic}-{partition} as {state:?}"
                );
            }
        }
        Ok(())
    }

    fn query<T>(&self, address: SocketAddr, request: impl Fn(&mut Connection) -> Result<T>) -> Result<T> {
        request(&mut self.node(1).access().connect(address, Duration::from_secs(2))?)
    }

    /// Nodes that run and are not paused.
    fn awake(&mut self, role: fn(Roles) -> bool) -> Vec<i32> {
        let paused = self.paused.clone();
        let nodes = self.nodes.iter_mut().filter(|node| role(node.roles()));
        nodes.filter_map(|node| (node.runs() && !paused.contains(&node.id())).then(|| node.id())).collect()
    }

    /// Waits until the logs of every partition of a topic are equal on all its replicas, byte for byte up to the log
    /// end, and returns how many bytes were compared.
    pub fn await_equal_logs(&mut self, topic: &str) -> Result<usize> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.equal_logs(topic) {
                Ok(bytes) => return Ok(bytes),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => pause(),
            }
        }
    }

    fn equal_logs(&mut self, topic: &str) -> Result<usize> {
        let mut bytes = 0;
        for ((name, partition), state) in self.metadata()?.partitions {
            if name == topic {
                let (equal, extents) = self.compare_logs(&format!("{topic}-{partition}"), &state.replicas)?;
                ensure!(
                    extents.windows(2).all(|pair| pair[0] == pair[1]),
                    "{topic}-{partition} has these first and last batches: {extents:?}"
                );
                bytes += equal;
            }
        }
        ensure!(bytes > 0, "{topic} has no bytes to compare");
        Ok(bytes)
    }

    /// Waits until the metadata logs of the controllers overlap, and compares that part. A controller that received a
    /// snapshot has no records before it.
    pub fn compare_metadata(&self) -> Result<usize> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (bytes, extents) = self.compare_logs("__cluster_metadata-0", &self.controllers())?;
            if bytes > 0 || extents.len() == 1 {
                return Ok(bytes);
            }
            ensure!(Instant::now() < deadline, "the metadata logs do not overlap: {extents:?}");
            pause();
        }
    }

    /// Compares the batches that the logs of these nodes have in common; returns their bytes, and where each log begins
    /// and ends.
    pub fn compare_logs(&self, dir: &str, nodes: &[i32]) -> Result<(usize, Vec<Extent>)> {
        let logs = nodes.iter().map(|id| Ok((*id, batches(&self.node(*id).log_of(dir))?)));
        let logs: Vec<(i32, BTreeMap<i64, Vec<u8>>)> = logs.collect::<Result<_>>()?;
        let start = logs.iter().filter_map(|(_, log)| log.keys().next()).max().copied().unwrap_or(0);
        let end = logs.iter().map(|(_, log)| log.keys().last().copied().unwrap_or(-1)).min().unwrap_or(-1);
        let mut bytes = 0;
        let (first, log) = logs.first().context("compare at least one log")?;
        let common = if start <= end { start..end + 1 } else { 0..0 };
        for (other, copy) in &logs[1..] {
            let (ours, theirs) = (log.range(common.clone()), copy.range(common.clone()));
            for (ours, theirs) in ours.zip(theirs) {
                ensure!(
                    ours == theirs,
                    "{dir} differs between nodes {first} and {other} at offset {}",
                    ours.0
                );
                bytes += ours.1.len();
            }
            let count = |log: &BTreeMap<i64, Vec<u8>>| log.range(common.clone()).count();
            ensure!(
                count(log) == count(copy),
                "{dir} has more batches on one of the nodes {first} and {other}"
            );
        }
        let extent = |log: &BTreeMap<i64, Vec<u8>>| Some((*log.keys().next()?, *log.keys().last()?));
        Ok((bytes, logs.iter().map(|(_, log)| extent(log)).collect()))
    }

    /// Adds the last lines of every node's log to what went wrong.
    pub fn explained<T>(&self, outcome: Result<T>) -> Result<T> {
        outcome.map_err(|error| {
            let tail = |node: &Node| {
                format!("\n--- node {} ({:?}):\n{}", node.id(), node.implementation(), node.log_tail())
            };
            let tails: String = self.nodes.iter().map(tail).collect();
            anyhow::anyhow!("{error:#}{tails}")
        })
    }

    /// The bytes of a log on a node, without what is allocated ahead.
    pub fn log_size(&self, dir: &str, id: i32) -> Result<u64> {
        let batches = batches(&self.node(id).log_of(dir))?;
        Ok(batches.values().map(|batch| batch.len() as u64).sum())
    }
}

/// Returns two free ports of a new loopback address. Outgoing connections use 127.0.0.1, so none of them takes a port
/// while its node is down.
fn loopback_host() -> Result<[SocketAddr; 2]> {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let ip = Ipv4Addr::new(127, 0, 1, NEXT.fetch_add(1, Ordering::Relaxed));
    let bind = || TcpListener::bind((ip, 0)).context("find a free port");
    let (one, other) = (bind()?, bind()?);
    Ok([one.local_addr()?, other.local_addr()?])
}

/// The directory id that a controller is formatted with: voters name each other by it.
fn directory_id(id: i32) -> String {
    format!("e2eDirectory{id}AAAAAAAAA")
}

/// Polls until `check` succeeds, and returns its last error after `limit`.
pub fn eventually_within<T>(limit: Duration, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match check() {
            Err(_) if Instant::now() < deadline => pause(),
            outcome => return outcome,
        }
    }
}

/// The batches of a log by base offset, without what is allocated ahead.
pub fn batches(dir: &Path) -> Result<BTreeMap<i64, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for segment in crate::artifacts::sorted(dir, "log")? {
        let bytes = fs::read(&segment).with_context(|| format!("read {}", segment.display()))?;
        let mut rest = bytes.as_slice();
        while let Some((head, _)) = rest.split_at_checked(12) {
            let base = i64::from_be_bytes(head[..8].try_into()?);
            let length = i32::from_be_bytes(head[8..].try_into()?);
            let Some((batch, after)) = rest.split_at_checked(12 + length.max(0) as usize) else { break };
            if length <= 0 {
                break;
            }
            let twice = all.insert(base, batch.to_vec()).is_some();
            ensure!(!twice, "{} has two batches at offset {base}", dir.display());
            rest = after;
        }
    }
    Ok(all)
}
