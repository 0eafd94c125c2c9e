//! The cluster that the tests expect: three brokers on loopback, and a `KAFKA_PATH` with their scripts.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{self, Implementation, Node, Place, READY_LIMIT, Roles};
use ottla_e2e::{artifacts, cluster, tools};

/// The configs that the tests expect, and smaller internal topics. The initial rebalance delay is Kafka's default,
/// which lets two consumers that start together join in one rebalance.
const CONFIGS: &str = "num.partitions=4\n\
                       default.replication.factor=3\n\
                       offsets.topic.num.partitions=3\n\
                       transaction.state.log.num.partitions=3\n\
                       group.initial.rebalance.delay.ms=3000\n\
                       broker.rack=RACK{id}\n\
                       replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// About the factor by which the runner extends its timeouts when it runs several tests at once itself.
const TIMEOUT_MULTIPLIER: f64 = 2.5;

/// A configuration of the cluster that a test requires.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub enum Scenario {
    Default,
    NoAutoCreate,
}

impl Scenario {
    /// Returns the runner's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Scenario::Default => "default",
            Scenario::NoAutoCreate => "noautocreate",
        }
    }
}

/// Three running brokers, of which the first is also the controller.
pub struct Brokers {
    nodes: Vec<Node>,
    scenario: Scenario,
}

impl Brokers {
    pub fn start(implementation: Implementation, scenario: Scenario) -> Result<Brokers> {
        let [controller, addresses @ ..] = node::free_ports::<4>()?;
        let auto_create = scenario == Scenario::Default;
        let configs = format!(
            "controller.quorum.voters=1@{controller}\nauto.create.topics.enable={auto_create}\n{CONFIGS}"
        );
        let mut nodes = Vec::new();
        for (id, broker) in (1..).zip(addresses) {
            let roles = if id == 1 { Roles::Combined } else { Roles::Broker };
            let place = Place { id, roles, broker, controller, namespace: None, disk: Disk::Plain };
            let mut node = Node::create(implementation, place, &configs)?;
            node.format(&[])?;
            node.spawn_as(implementation)?;
            let deadline = Instant::now() + 2 * READY_LIMIT;
            while !node.ready(deadline)? {
                cluster::pause();
            }
            nodes.push(node);
        }
        let brokers = Brokers { nodes, scenario };
        let config = format!(
            "bootstrap.servers={}\ntest.timeout.multiplier={TIMEOUT_MULTIPLIER}\n",
            brokers.bootstrap()
        );
        fs::write(brokers.test_config(), config).context("write the config of the tests")?;
        write_scripts(&brokers.kafka_path(), implementation).context("create KAFKA_PATH")?;
        Ok(brokers)
    }

    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(Node::bootstrap).collect::<Vec<_>>().join(",")
    }

    /// Returns the file with the configs of the runner and its clients.
    pub fn test_config(&self) -> PathBuf {
        self.nodes[0].home().join("test.conf")
    }

    /// Returns the directory that stands for an installation of Apache Kafka.
    pub fn kafka_path(&self) -> PathBuf {
        self.nodes[0].home().join("kafka")
    }

    /// Copies the logs of the nodes to `logs`, and fails if a node has exited or one of its tasks has panicked.
    pub fn finish(&mut self, logs: &Path) -> Result<()> {
        for node in &self.nodes {
            let copy = logs.join(format!("node-{}-{}.log", node.id(), self.scenario.name()));
            fs::copy(node.log_file(), &copy).with_context(|| format!("write {}", copy.display()))?;
        }
        for node in &mut self.nodes {
            let is_healthy = node.runs() && !node.logged().contains("panicked");
            ensure!(
                is_healthy,
                "node {} has exited or panicked; its log is in {}",
                node.id(),
                logs.display()
            );
        }
        Ok(())
    }
}

/// Writes the scripts that the tests call. `kafka-run-class.sh` runs librdkafka's Java programs, which are clients.
fn write_scripts(kafka_path: &Path, implementation: Implementation) -> Result<()> {
    let bin = kafka_path.join("bin");
    fs::create_dir_all(&bin)?;
    let java = |name: &str, profile: &str, class: &str| -> Result<()> {
        let quoted = |text: String| format!("'{}'", text.replace('\'', r"'\''"));
        let jars = quoted(format!("{}:{}", artifacts::jars(profile)?, artifacts::jars("logging")?));
        let logging = quoted(format!("-Dlog4j2.configurationFile={}", tools::log4j_file()?.display()));
        let java = format!("java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC {logging}");
        fs::write(
            bin.join(name),
            format!("#!/bin/sh\nexec {java} -cp {jars}:\"$CLASSPATH\" {class} \"$@\"\n"),
        )?;
        Ok(fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?)
    };
    java("kafka-run-class.sh", "broker", "")?;
    match implementation {
        Implementation::Ottla => {
            Ok(symlink(artifacts::ottla_binary()?.canonicalize()?, bin.join("kafka-topics.sh"))?)
        }
        _ => java("kafka-topics.sh", "tools", tools::class_of("kafka-topics").context("find kafka-topics")?),
    }
}
