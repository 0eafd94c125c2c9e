//! What real clients meet in their first minutes: a topic that does not exist yet, and mistakes in their configs.

use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::{artifacts, process};

use crate::Named;

pub const TESTS: &[Named] = &[("kafkajs", kafkajs), ("kcat", kcat)];

const CONFIGS: &str =
    "auto.create.topics.enable=true\ngroup.initial.rebalance.delay.ms=0\nmessage.max.bytes=1000\n";
/// A generous timeout that only a hang reaches.
const LIMIT: Duration = Duration::from_secs(60);

/// A client that runs until it is dropped.
struct Running {
    child: Child,
    log: PathBuf,
}

impl Running {
    fn start(node: &Node, name: &str, command: Command) -> Result<Self> {
        let log = node.home().join(format!("{name}.log"));
        Ok(Self { child: process::spawn_logged(command, &log)?, log })
    }

    /// Waits until `groups describe g` prints `text`, and fails if this client exits before.
    fn await_description(&mut self, node: &Node, text: &str) -> Result<()> {
        let deadline = Instant::now() + LIMIT;
        loop {
            let mut describe = Command::new(artifacts::ottla_binary()?);
            describe.args(["groups", "describe", "g", "-b", &node.bootstrap()]);
            let printed = String::from_utf8(process::output(describe, LIMIT)?.stdout)?;
            if printed.contains(text) {
                return Ok(());
            }
            let log = std::fs::read_to_string(&self.log).context("read the client's log")?;
            ensure!(self.child.try_wait()?.is_none(), "the client has exited: {log}");
            ensure!(Instant::now() < deadline, "the description lacks {text:?}: {printed}\n{log}");
            process::pause();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// kafkajs exits if a subscription's topic is reported as unknown, and its leader assigns only its own topics.
fn kafkajs() -> Result<()> {
    let node = Node::start(Implementation::Ottla, CONFIGS)?;
    let member = |topic: &str| {
        let mut command = process::bound("node");
        command.arg(artifacts::kafkajs_client()?.join("member.js")).args([
            &node.bootstrap(),
            "g",
            topic,
            topic,
        ]);
        Running::start(&node, topic, command)
    };
    let mut leader = member("first")?;
    leader.await_description(&node, "state=Stable")?;
    member("second")?.await_description(&node, "in second-0, there is no owner")?;
    await_line(&node, &["created a topic on first use", "topic=first", "client_id=\"first\""])
}

fn kcat() -> Result<()> {
    let node = Node::start(Implementation::Ottla, CONFIGS)?;
    let kcat = |name: &str, arguments: &[&str]| {
        let mut command = process::bound("kcat");
        command.args(["-b", &node.bootstrap(), "-X", &format!("client.id={name}")]).args(arguments);
        Running::start(&node, name, command)
    };
    let large = node.home().join("large");
    std::fs::write(&large, "x".repeat(2000)).context("write the record")?;
    let _producer = kcat("large", &["-P", "-t", "t", &large.display().to_string()])?;
    await_line(&node, &["topic t", "client_id=\"large\"", "bytes exceeds the limit of 1000 bytes"])?;

    let member = |assignor: &str| {
        kcat(assignor, &["-X", &format!("partition.assignment.strategy={assignor}"), "-G", "g", "t"])
    };
    let mut first = member("range")?;
    first.await_description(&node, "state=Stable")?;
    let _second = member("cooperative-sticky")?;
    await_line(&node, &["group g", "peer=127.0.0.1:", "offers [cooperative-sticky]", "uses [range]"])
}

/// Waits for a line with all of `parts` in the node's log.
fn await_line(node: &Node, parts: &[&str]) -> Result<()> {
    let deadline = Instant::now() + LIMIT;
    while !node.logged().lines().any(|line| parts.iter().all(|part| line.contains(part))) {
        ensure!(Instant::now() < deadline, "no line has {parts:?}: {}", node.log_tail());
        process::pause();
    }
    Ok(())
}
