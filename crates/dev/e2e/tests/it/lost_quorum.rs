//! Separate, static controllers lose their majority for good under load, and the survivor is behind the brokers.
//!
//! `operations::lost_quorum` runs the documented example, which has combined nodes and dynamic voters.

use std::fs;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{Cluster, Shape, TIMEOUT, eventually_within};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::{artifacts, process};
use serde_json::{Value, json};

use crate::Named;

pub const TESTS: &[Named] =
    &[("survivor_behind_a_broker", survivor_behind_a_broker), ("rollback_to_apache", rollback_to_apache)];

const TOPIC: &str = "recovered";

fn survivor_behind_a_broker() -> Result<()> {
    let extra = "metadata.log.max.record.bytes.between.snapshots=1000\n".into();
    let mut cluster = Cluster::start(&Shape { extra, ..Shape::apart(Implementation::Ottla) })?;
    let outcome = lose_and_recover(&mut cluster);
    cluster.explained(outcome)
}

fn lose_and_recover(cluster: &mut Cluster) -> Result<()> {
    cluster.create_topic(TOPIC, 3, 3)?;
    let mut load = cluster.load(TOPIC)?;
    load.await_progress(300)?;
    let (active, brokers, mut lost) =
        (cluster.active_controller()?, cluster.brokers(), cluster.controllers());
    let survivor = *lost.iter().find(|id| **id != active).context("find a follower")?;
    lost.retain(|id| *id != survivor);
    cluster.kill(&[survivor])?;
    // The survivor misses a topic and new leader epochs.
    cluster.create_topic("late", 1, 3)?;
    cluster.node_mut(1).stop()?;
    cluster.launch(&[1])?;
    cluster.await_in_sync()?;
    let committed = load.committed()?;
    cluster.kill(&lost)?;
    for id in &lost {
        fs::remove_dir_all(cluster.node(*id).data()).context("remove a lost controller's data")?;
    }
    load.await_progress(100)?;
    for id in &brokers {
        cluster.node_mut(*id).stop()?;
    }

    let nodes = [&brokers[..], &[survivor]].concat();
    let mut positions = Vec::new();
    for id in &nodes {
        let found = ottla(&format!("quorum recover {} --dry-run", cluster.node(*id).properties().display()))?;
        let number = |name: &str| found[name].as_i64().with_context(|| format!("no {name} in {found}"));
        positions.push(((number("last_epoch")?, number("log_end_offset")?), *id));
    }
    positions.sort();
    let ((behind, _), (highest, ahead)) = (positions[0], positions[nodes.len() - 1]);
    ensure!(positions[0].1 == survivor && behind < highest, "the survivor is not behind: {positions:?}");
    let (properties, from) = (cluster.node(survivor).properties(), cluster.node(ahead).data());
    ottla(&format!("quorum recover {} --from {} --yes", properties.display(), from.display()))?;

    // The configs of all nodes still list the three static voters.
    cluster.launch(&nodes)?;
    cluster.await_in_sync()?;
    cluster.leader("late", 0)?;
    load.await_progress(300)?;
    load.check_group(&committed)?;

    let (new, bootstrap) = (lost[0], cluster.bootstrap());
    let controller = cluster.node(survivor).controller();
    cluster.configure(
        new,
        &format!("controller.quorum.voters=\ncontroller.quorum.bootstrap.servers={controller}\n"),
    )?;
    cluster.node(new).format(&["--no-initial-controllers"])?;
    cluster.launch(&[new])?;
    eventually_within(TIMEOUT, || ottla(&format!("quorum add-voter {new} -b {bootstrap}")))?;
    let quorum = ottla(&format!("quorum describe -b {bootstrap}"))?[0].take();
    ensure!(quorum["voters"] == json!([new.min(survivor), new.max(survivor)]), "{quorum}");
    ensure!(quorum["leader_epoch"].as_i64() > Some(highest.0 + 1000), "{quorum}");
    let report = cluster.node(1).home().join("report.tar.gz");
    let written = ottla(&format!("cluster report --to {} -b {bootstrap}", report.display()))?;
    ensure!(written["errors"] == json!([]), "the report lacks the separate controllers: {written}");
    cluster.create_topic("after", 1, 3)?;
    eprintln!("e2e: {:?}", load.finish()?);
    cluster.await_equal_logs(TOPIC).map(drop)
}

/// Apache Kafka leads on a recovered log, and ignores the archive of the old one.
fn rollback_to_apache() -> Result<()> {
    let mut node = Node::start(Implementation::Ottla, "")?;
    let bootstrap = node.bootstrap();
    ottla(&format!("topics create {TOPIC} -p 1 -b {bootstrap}"))?;
    node.stop()?;
    ottla(&format!("quorum recover {} --yes", node.properties().display()))?;
    node.launch_as(Implementation::Apache)?;
    let outcome = ottla(&format!("produce {TOPIC} --value v -b {bootstrap}"))
        .and_then(|_| ottla(&format!("quorum describe -b {bootstrap}")));
    let quorum = node.explained(outcome)?;
    ensure!(quorum[0]["leader_epoch"].as_i64() > Some(1000), "{quorum}");
    Ok(())
}

/// Runs a command that must succeed, and returns its JSON output.
fn ottla(words: &str) -> Result<Value> {
    let mut command = process::bound(&artifacts::ottla_binary()?.display().to_string());
    command.args(words.split(' ')).args(["--output", "json"]);
    let output = process::output(command, TIMEOUT)?;
    ensure!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).with_context(|| format!("read the output of {words}"))
}
