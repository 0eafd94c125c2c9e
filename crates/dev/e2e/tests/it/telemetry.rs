//! Client telemetry (KIP-714) with real clients. The Java client and librdkafka log in and push their metrics, and the
//! node forwards them to a collector on loopback. The programs are in `clients/telemetry`.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::node::{Implementation, Node, free_ports};
use ottla_e2e::security::{self, ADMIN, Protocol, Security};
use ottla_e2e::{artifacts, process, scripts};

use crate::Named;

pub const TESTS: &[Named] = &[("java_and_librdkafka_reach_the_collector", reach_the_collector)];

const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "pushed";
const PRODUCER: &str = "org.apache.kafka.producer.";

/// A program that runs until it is dropped.
struct Program {
    child: Child,
    log: PathBuf,
}

impl Program {
    fn start(node: &Node, name: &str, command: Command) -> Result<Self> {
        let log = node.home().join(format!("{name}.log"));
        Ok(Self { child: process::spawn_logged(command, &log)?, log })
    }

    /// Waits for a complete line that contains all `parts`, and returns it.
    fn await_line(&self, parts: &[&str]) -> Result<String> {
        eventually_within(TIMEOUT, || {
            let log = fs::read_to_string(&self.log)?;
            let mut lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
            let line = lines.find(|line| parts.iter().all(|part| line.contains(part)));
            line.map(|line| line.trim_end().to_owned())
                .with_context(|| format!("no line has {parts:?}:\n{log}"))
        })
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn reach_the_collector() -> Result<()> {
    let (class_path, [address]) = (artifacts::telemetry_programs()?, free_ports()?);
    let endpoint = format!("telemetry.otlp.endpoint=http://{address}");
    let node =
        Node::start_secured(Implementation::Ottla, &Security::new(Protocol::SaslPlaintext)?, &endpoint)?;
    let (bootstrap, file) = (node.bootstrap(), node.client_file(ADMIN)?.display().to_string());
    node.connect(TIMEOUT)?.create_topic(TOPIC, 1, &[])?;
    let subscribe = |name: &str, software: &str, prefix: &str| {
        let words = format!(
            "--bootstrap-server {bootstrap} --command-config {file} --alter --name {name} --interval 300 \
             --match client_software_name={software} --metrics {PRODUCER}{prefix}"
        );
        let words: Vec<_> = words.split(' ').map(str::to_owned).collect();
        let outcome = scripts::run("kafka-client-metrics", &words, b"", TIMEOUT)?;
        ensure!(outcome.status == 0, "{outcome:?}");
        Ok(())
    };
    subscribe("java", "apache-kafka-java", "record.send")?;
    subscribe("librdkafka", "confluent-kafka-python", "connection.creation")?;

    let java = |name: &str, arguments: &[&str]| {
        let mut command = process::java(&class_path);
        command.arg(name).args(arguments);
        Program::start(&node, name, command)
    };
    let collector = java("Collector", &[&address.port().to_string()])?;
    collector.await_line(&["listening"])?;
    let pusher = java("Pusher", &[&bootstrap, TOPIC, &file])?;
    let mut python = process::bound(&artifacts::python()?.display().to_string());
    python.arg(artifacts::crate_dir().join("clients/telemetry/pusher.py"));
    python.args([&bootstrap, TOPIC, ADMIN, &security::password_of(ADMIN)]);
    let _python = Program::start(&node, "pusher", python)?;

    let instance = pusher.await_line(&["client_instance_id="])?;
    for (identity, prefix) in [
        (&*format!("{instance} client_id=java-app client_software_name=apache-kafka-java"), "record.send"),
        ("client_id=python-app client_software_name=confluent-kafka-python", "connection.creation"),
    ] {
        let line = node.explained(collector.await_line(&[identity, &format!("{PRODUCER}{prefix}.total")]))?;
        let of_broker = format!(" principal=User:{ADMIN} node_id={} ", node.id());
        ensure!(line.contains(" client_source_address=127.0.0.1 ") && line.contains(&of_broker), "{line}");
        let mut metrics = line.split(' ').filter_map(|word| word.strip_prefix(PRODUCER));
        ensure!(metrics.all(|name| name.starts_with(prefix)), "a metric was not requested: {line}");
    }

    // Running clients follow a changed subscription.
    subscribe("all", ".*", "node.request.latency")?;
    for client in ["client_id=java-app", "client_id=python-app"] {
        node.explained(collector.await_line(&[client, "request.latency.avg"]))?;
    }
    Ok(())
}
