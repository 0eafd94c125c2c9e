//! Brokers of Apache Kafka 2.8.2 or 3.9.1 in ZooKeeper mode, on loopback.
//!
//! Owns the brokers' processes. Each broker runs in the directory of an unformatted [`Node`], whose server.properties
//! is the KRaft config that the broker migrates to. Brokers have the ids 1, 2, ….

use std::fs;
use std::net::SocketAddr;
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::cluster::pause;
use crate::disk::Disk;
use crate::node::{Implementation, Node, Place, Roles, free_ports};
use crate::old_broker::Release;
use crate::process;
use crate::tier::{self, Need};

/// How long brokers may take to start or to stop. They have no class archive, unlike the reference broker.
const LIMIT: Duration = Duration::from_secs(300);

/// Running brokers. Dropping the cluster kills them and removes their directories.
pub struct ZkModeCluster {
    /// The brokers' directories and addresses, in the order of their ids. The nodes are not started.
    pub nodes: Vec<Node>,
    spares: Vec<SocketAddr>,
    children: Vec<Option<Child>>,
    jars: String,
}

impl ZkModeCluster {
    /// Starts `size` brokers with empty directories, and waits until each lists all of them. `extra` has further lines
    /// of each broker's config; see [`Self::expand`] for its placeholders.
    pub fn start(release: Release, zookeeper: &str, size: usize, extra: &str) -> Result<Self> {
        tier::require(Need::ApacheKafka)?;
        let mut cluster = Self { nodes: vec![], spares: vec![], children: vec![], jars: release.jars()? };
        ensure!((1..=5).contains(&size), "a cluster has 1 to 5 brokers");
        for (id, ports) in (1..).zip(free_ports::<15>()?.chunks(3).take(size)) {
            let (broker, controller) = (ports[0], ports[1]);
            let place =
                Place { id, roles: Roles::Combined, broker, controller, namespace: None, disk: Disk::Plain };
            cluster.nodes.push(Node::create(Implementation::under_test(), place, "")?);
            cluster.spares.push(ports[2]);
            cluster.children.push(None);
        }
        let replicas = size.min(3);
        for node in &cluster.nodes {
            let config = format!(
                "broker.id={{id}}\nlisteners=PLAINTEXT://{{broker}}\nlog.dirs={{home}}/data\n\
                 zookeeper.connect={zookeeper}\nzookeeper.connection.timeout.ms=180000\n\
                 log.cleaner.enable=false\ngroup.initial.rebalance.delay.ms=0\n\
                 offsets.topic.num.partitions=3\noffsets.topic.replication.factor={replicas}\n\
                 transaction.state.log.num.partitions=3\ntransaction.state.log.replication.factor={replicas}\n\
                 transaction.state.log.min.isr={}\n{extra}\n",
                replicas.min(2)
            );
            fs::write(node.home().join("zookeeper-mode.properties"), cluster.expand(node.id(), &config))
                .context("write a broker's config")?;
        }
        cluster.launch(&cluster.ids())?;
        Ok(cluster)
    }

    /// Replaces `{id}`, `{home}`, `{broker}`, `{controller}` and `{spare}` with the values of a broker. The last three
    /// are addresses.
    pub fn expand(&self, id: i32, text: &str) -> String {
        let node = self.node(id);
        text.replace("{id}", &id.to_string())
            .replace("{home}", &node.home().display().to_string())
            .replace("{broker}", &node.bootstrap())
            .replace("{controller}", &node.controller().to_string())
            .replace("{spare}", &self.spare(id).to_string())
    }

    /// Starts stopped brokers together, and waits until each lists all running ones.
    pub fn launch(&mut self, ids: &[i32]) -> Result<()> {
        for &id in ids {
            ensure!(self.child(id).is_none(), "broker {id} is already running");
            let mut java = process::java(&self.jars);
            java.args(["kafka.Kafka", "zookeeper-mode.properties"]).current_dir(self.node(id).home());
            *self.child(id) = Some(process::spawn_logged(java, &self.node(id).log_file())?);
        }
        let running: Vec<i32> = self.ids().into_iter().filter(|id| self.child(*id).is_some()).collect();
        let deadline = Instant::now() + LIMIT;
        for &id in ids {
            loop {
                let metadata =
                    self.node(id).connect(Duration::from_secs(10)).and_then(|mut it| it.metadata());
                if metadata.is_ok_and(|known| running.iter().all(|id| known.brokers.contains_key(id))) {
                    break;
                }
                let runs = self.child(id).as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)));
                ensure!(
                    runs && Instant::now() < deadline,
                    "broker {id} has exited or does not list the brokers {running:?}; its log:\n{}",
                    self.node(id).log_tail()
                );
                pause();
            }
        }
        Ok(())
    }

    /// Sends SIGTERM to a broker and waits for its exit.
    pub fn stop(&mut self, id: i32) -> Result<()> {
        self.end(id, Signal::TERM)
    }

    /// Kills a broker with SIGKILL. It can be started again when its ZooKeeper session has expired.
    pub fn kill(&mut self, id: i32) -> Result<()> {
        self.end(id, Signal::KILL)
    }

    fn end(&mut self, id: i32, signal: Signal) -> Result<()> {
        let child = self.child(id).as_mut().context("the broker is not running")?;
        process::signal(child.id(), signal)?;
        process::wait(child, LIMIT)?.with_context(|| format!("broker {id} does not exit"))?;
        *self.child(id) = None;
        Ok(())
    }

    pub fn ids(&self) -> Vec<i32> {
        self.nodes.iter().map(Node::id).collect()
    }

    pub fn node(&self, id: i32) -> &Node {
        &self.nodes[id as usize - 1]
    }

    /// Returns a free address for another listener of a broker.
    pub fn spare(&self, id: i32) -> SocketAddr {
        self.spares[id as usize - 1]
    }

    /// Returns all brokers as a value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(Node::bootstrap).collect::<Vec<_>>().join(",")
    }

    fn child(&mut self, id: i32) -> &mut Option<Child> {
        &mut self.children[id as usize - 1]
    }
}

impl Drop for ZkModeCluster {
    fn drop(&mut self) {
        for mut child in self.children.drain(..).flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
