//! Small clusters on loopback, Java plug-ins for their Apache Kafka nodes, and commands against them.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::{Hosts, Shape, eventually_within};
use ottla_e2e::node::{Implementation, Node, Roles};
use ottla_e2e::security::{ADMIN, Security};
use ottla_e2e::{artifacts, process};

use super::TIMEOUT;

/// The id of a second cluster, for mirrors.
pub const OTHER_CLUSTER_ID: &str = "mirrorDestination0000A";

/// Returns a cluster that Ottla formats, because Apache's tool would load the plug-ins. Topics have one replica.
pub fn shape(roles: &[Roles], security: Option<Security>, extra: &str) -> Shape {
    let extra = format!(
        "min.insync.replicas=1\ndefault.replication.factor=1\noffsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         transaction.state.log.num.partitions=1\nbroker.session.timeout.ms=15000\nreplica.lag.time.max.ms=30000\n\
         mirror.metadata.refresh.interval.ms=500\n{extra}\n"
    );
    let members = roles.iter().map(|roles| (Implementation::Ottla, *roles)).collect();
    Shape { members, security, extra, hosts: Hosts::Loopback, ..Shape::of(&[]) }
}

/// Adds the classes and the jars in a directory to the class path of a node's Apache Kafka.
pub fn add_plugins(node: &mut Node, plugins: &Path) -> Result<()> {
    let mut path = Vec::new();
    for jars in [artifacts::jars("broker")?, artifacts::jars("logging")?, plugins.display().to_string()] {
        path.extend(artifacts::sorted(Path::new(jars.trim_end_matches('*')), "jar")?);
    }
    path.push(plugins.to_owned());
    // This variable overrides the command line.
    let option = format!("-Djava.class.path={}", std::env::join_paths(path)?.display());
    node.launcher.environment.push(("_JAVA_OPTIONS".to_owned(), option));
    Ok(())
}

/// Prepares an `ottla` command whose words are separated by spaces.
pub fn command(words: &str) -> Result<Command> {
    let mut command = process::bound(&artifacts::ottla_binary()?.display().to_string());
    command.args(words.split(' '));
    Ok(command)
}

/// Runs a program, and returns its output if it succeeds. Otherwise the error has the exit code and the output.
pub fn finish(command: Command) -> Result<String> {
    let output = process::output(command, 4 * TIMEOUT)?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{}: {text}", output.status);
    Ok(text)
}

/// Runs an `ottla` command against a node, as the super user.
pub fn administer(node: &Node, words: &str) -> Result<String> {
    let mut command = command(&format!("{words} -b {}", node.bootstrap()))?;
    if node.installation().is_ok() {
        command.arg("-c").arg(node.client_file(ADMIN)?);
    }
    finish(command)
}

pub fn says(text: &str, expected: &str) -> Result<()> {
    ensure!(
        text.contains(expected),
        "expected {expected:?} in: {}",
        &text[text.floor_char_boundary(text.len().saturating_sub(3000))..]
    );
    Ok(())
}

pub fn fails<T>(outcome: Result<T>, expected: &str) -> Result<()> {
    says(&outcome.map_or_else(|error| format!("{error:#}"), |_| "success".to_owned()), expected)
}

pub fn await_log(node: &Node, expected: &str) -> Result<()> {
    eventually_within(TIMEOUT, || says(&node.logged(), expected))
}

/// Repeats a command until its output or its error has this text.
pub fn await_output(node: &Node, words: &str, expected: &str) -> Result<()> {
    eventually_within(TIMEOUT, || {
        says(&administer(node, words).unwrap_or_else(|error| error.to_string()), expected)
    })
}
