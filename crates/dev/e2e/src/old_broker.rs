//! A single broker of an older Apache Kafka release, with node id 1, for testing the client and mirrors.
//!
//! Owns the broker's process and directory, and the ZooKeeper server of the releases that need one.

use std::fs;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::node::{CLUSTER_ID, free_ports};
use crate::tier::{self, Need};
use crate::wire::Connection;
use crate::{artifacts, process};

/// How long the processes may take to start. They have no class archive, unlike the reference broker.
const START_LIMIT: Duration = Duration::from_secs(180);

/// A release of Apache Kafka. `apache/pom.xml` has a profile for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// 2.1.1 with ZooKeeper, the oldest release that the client supports.
    Kafka21,
    /// 2.8.2 with ZooKeeper.
    Kafka28,
    /// 3.9.1, which an [`OldBroker`] runs in KRaft mode.
    Kafka39,
}

impl Release {
    /// Returns the class path of the release's broker and client.
    pub fn jars(self) -> Result<String> {
        artifacts::jars(match self {
            Self::Kafka21 => "kafka-2.1",
            Self::Kafka28 => "kafka-2.8",
            Self::Kafka39 => "kafka-3.9",
        })
    }
}

/// A running broker. Dropping it kills the processes and removes the directory.
pub struct OldBroker {
    address: SocketAddr,
    jars: String,
    home: TempDir,
    children: Vec<Child>,
}

impl OldBroker {
    /// Starts a broker with an empty directory, and waits until it lists itself in its metadata.
    pub fn start(release: Release) -> Result<Self> {
        Self::start_with(release, "")
    }

    /// Like [`Self::start`], with extra lines of server.properties. The last line for a config takes effect.
    pub fn start_with(release: Release, extra: &str) -> Result<Self> {
        tier::require(Need::ApacheKafka)?;
        let jars = release.jars()?;
        let [address, quorum] = free_ports()?;
        let home = tempfile::tempdir().context("create a directory for a broker")?;
        let mut broker = Self { address, jars, home, children: Vec::new() };
        let mode = match release {
            Release::Kafka21 | Release::Kafka28 => format!(
                "broker.id=1\n\
                 listeners=PLAINTEXT://{address}\n\
                 zookeeper.connect={quorum}\n\
                 zookeeper.session.timeout.ms=60000\n\
                 zookeeper.connection.timeout.ms={}",
                START_LIMIT.as_millis()
            ),
            Release::Kafka39 => format!(
                "node.id=1\n\
                 process.roles=broker,controller\n\
                 listeners=PLAINTEXT://{address},CONTROLLER://{quorum}\n\
                 controller.listener.names=CONTROLLER\n\
                 controller.quorum.voters=1@{quorum}"
            ),
        };
        broker.write(
            "server.properties",
            &format!(
                "{mode}\n\
                 log.dirs=data\n\
                 log.cleaner.enable=false\n\
                 group.initial.rebalance.delay.ms=0\n\
                 offsets.topic.num.partitions=1\n\
                 offsets.topic.replication.factor=1\n\
                 transaction.state.log.num.partitions=1\n\
                 transaction.state.log.replication.factor=1\n\
                 transaction.state.log.min.isr=1\n\
                 {extra}\n"
            ),
        )?;
        if release == Release::Kafka39 {
            let format = ["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", "server.properties"];
            let output = process::output(broker.java(&format), START_LIMIT)?;
            ensure!(output.status.success(), "kafka-storage failed: {output:?}");
        } else {
            let (host, port) = (quorum.ip(), quorum.port());
            let config = format!("clientPortAddress={host}\nclientPort={port}\ndataDir=./zookeeper\n");
            broker.write("zoo.cfg", &config)?;
            let main = "org.apache.zookeeper.server.ZooKeeperServerMain";
            broker.spawn(&["-Dzookeeper.admin.enableServer=false", main, "./zoo.cfg"])?;
        }
        broker.spawn(&["kafka.Kafka", "server.properties"])?;
        broker.await_ready().with_context(|| format!("start {release:?}"))?;
        Ok(broker)
    }

    /// Returns the broker's listener as `host:port`.
    pub fn bootstrap(&self) -> String {
        self.address.to_string()
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.home.path().join(name), text).with_context(|| format!("write {name}"))
    }

    fn java(&self, arguments: &[&str]) -> Command {
        let mut java = process::java(&self.jars);
        java.args(arguments).current_dir(self.home.path());
        java
    }

    fn spawn(&mut self, arguments: &[&str]) -> Result<()> {
        self.children.push(process::spawn_logged(self.java(arguments), &self.home.path().join("node.log"))?);
        Ok(())
    }

    fn await_ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let metadata = Connection::open(self.address, START_LIMIT).and_then(|mut open| open.metadata());
            if metadata.is_ok_and(|metadata| metadata.brokers.contains_key(&1)) {
                return Ok(());
            }
            let all_run = self.children.iter_mut().all(|child| matches!(child.try_wait(), Ok(None)));
            ensure!(
                all_run && Instant::now() < deadline,
                "the broker has exited or does not respond; its log:\n{}",
                fs::read_to_string(self.home.path().join("node.log")).unwrap_or_default()
            );
            // Another process sends no notification (tidy: thread::sleep).
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for OldBroker {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
