//! The cluster that the tests expect: three brokers on loopback, and a `KAFKA_PATH` with their scripts.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{self, Implementation, Node, Place, READY_LIMIT, Roles};
use ottla_e2e::security::{self, Configs, properties};
use ottla_e2e::{artifacts, cluster, tools};

use crate::login::{self, Login};

/// The configs that the tests expect, and smaller internal topics. The initial rebalance delay is Kafka's default,
/// which lets two consumers that start together join in one rebalance.
const CONFIGS: &str = "num.partitions=4\n\
                       default.replication.factor=3\n\
                       offsets.topic.num.partitions=3\n\
                       transaction.state.log.num.partitions=3\n\
                       share.coordinator.state.topic.num.partitions=3\n\
                       group.share.min.record.lock.duration.ms=1000\n\
                       group.initial.rebalance.delay.ms=3000\n\
                       broker.rack=RACK{id}\n\
                       replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// About the factor by which the runner extends its timeouts when it runs several tests at once itself.
const TIMEOUT_MULTIPLIER: f64 = 2.5;

/// A configuration of the cluster that a test requires.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Scenario {
    Default,
    NoAutoCreate,
    /// An authorizer that allows everything on a resource without ACLs, and a listener for each [`Login`].
    Secured,
}

impl Scenario {
    /// Returns the runner's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Scenario::Default | Scenario::Secured => "default",
            Scenario::NoAutoCreate => "noautocreate",
        }
    }
}

/// Three running brokers, of which the first is also the controller.
pub struct Brokers {
    nodes: Vec<Node>,
    scenario: Scenario,
    /// The runner's environment for each login that the cluster offers.
    environments: BTreeMap<Login, Configs>,
}

impl Brokers {
    pub fn start(implementation: Implementation, scenario: Scenario) -> Result<Brokers> {
        let [controller, addresses @ ..] = node::free_ports::<4>()?;
        let auto_create = scenario != Scenario::NoAutoCreate;
        let mut configs = format!(
            "controller.quorum.voters=1@{controller}\nauto.create.topics.enable={auto_create}\n{CONFIGS}"
        );
        let (mut security, mut logins) = (None, &[Login::Plaintext][..]);
        if scenario == Scenario::Secured {
            (security, logins) = (Some(login::security()?), &Login::ALL);
            configs += login::CONFIGS;
        }
        let mut nodes = Vec::new();
        for (id, broker) in (1..).zip(addresses) {
            let roles = if id == 1 { Roles::Combined } else { Roles::Broker };
            let place = Place { id, roles, broker, controller, namespace: None, disk: Disk::Plain };
            let mut node = Node::create_with(implementation, place, security.as_ref(), &configs)?;
            node.format(&[])?;
            node.spawn_as(implementation)?;
            let deadline = Instant::now() + 2 * READY_LIMIT;
            while !node.ready(deadline)? {
                cluster::pause();
            }
            nodes.push(node);
        }
        // This directory stands for an installation of Apache Kafka.
        let kafka_path = nodes[0].home().join("kafka");
        write_scripts(&kafka_path, implementation).context("create KAFKA_PATH")?;
        let mut environments = BTreeMap::new();
        for login in logins {
            let addresses = nodes.iter().map(|node| Ok(login.address(node)?.to_string()));
            let bootstrap = addresses.collect::<Result<Vec<_>>>()?.join(",");
            let (configs, mut environment) = login.prepare(&nodes[0])?;
            let file = nodes[0].home().join(format!("{login:?}.conf"));
            let common =
                format!("bootstrap.servers={bootstrap}\ntest.timeout.multiplier={TIMEOUT_MULTIPLIER}\n");
            fs::write(&file, common + &properties(&configs)).context("write the config of the tests")?;
            environment.extend(security::configs([
                ("RDKAFKA_TEST_CONF", &file.display().to_string()),
                ("KAFKA_PATH", &kafka_path.display().to_string()),
                ("BROKERS", &bootstrap),
            ]));
            environments.insert(*login, environment);
        }
        Ok(Brokers { nodes, scenario, environments })
    }

    /// Returns the environment variables that connect the runner to these brokers.
    pub fn environment(&self, login: Login) -> Configs {
        self.environments[&login].clone()
    }

    /// Copies the logs of the nodes to `logs`, and fails if a node has exited or one of its tasks has panicked.
    pub fn finish(&mut self, logs: &Path) -> Result<()> {
        for node in &self.nodes {
            let copy = logs.join(format!("node-{}-{:?}.log", node.id(), self.scenario));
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
    for script in ["kafka-topics", "kafka-acls"] {
        let name = format!("{script}.sh");
        match implementation {
            Implementation::Ottla => symlink(artifacts::ottla_binary()?.canonicalize()?, bin.join(name))?,
            _ => java(&name, "tools", tools::class_of(script).context("find a tool's class")?)?,
        }
    }
    Ok(())
}
