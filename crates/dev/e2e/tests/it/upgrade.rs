//! A rolling upgrade of three nodes from the last release to the binary under test, and a rolling downgrade, under the
//! soak's [`workloads`] and their checks. No feature is in use that the last release lacks.
//!
//! The last release formats the nodes. The active controller restarts last in both directions, so a controller of each
//! version runs with brokers of the other. Every workload must advance in every partition after each restart. After
//! each direction, a new consumer reads the feeder's topic from its start, and after the last also a transactional one.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::node::Implementation;

use crate::Named;
use crate::soak::reader::{self, Delay};
use crate::soak::run::{Group, Phase, Run, Workload};
use crate::soak::workloads::{self, EVENTS};

pub const TESTS: &[Named] = &[("from_last_release_and_back", from_last_release_and_back)];

fn from_last_release_and_back() -> Result<()> {
    let (old, new) = (artifacts::last_release_binary()?, artifacts::ottla_binary()?.canonicalize()?);
    ensure!(old != new, "{} is both the last release and the binary under test", old.display());
    let shape = Shape { binary: Some(old.clone()), ..workloads::shape(Implementation::Ottla)? };
    let mut cluster = Cluster::start(&shape)?;
    let run = Run::new(workloads::client_config(&shape, &cluster)?);
    let outcome = upgrade_and_downgrade(&mut cluster, &run, &old, &new);
    run.enter(Phase::Stopped);
    cluster.explained(outcome)
}

fn upgrade_and_downgrade(cluster: &mut Cluster, run: &Arc<Run>, old: &Path, new: &Path) -> Result<()> {
    let reread = |number, topic: &str| {
        reader::start(run, Group { workload: Workload::Reread, number }, run.config(), topic, Delay::None);
    };
    workloads::prepare(cluster, run)?;
    workloads::start(run);
    await_progress(cluster, run).context("before the upgrade")?;
    roll(cluster, run, new).context("upgrade")?;
    reread(0, EVENTS);
    await_progress(cluster, run).context("after the upgrade")?;
    roll(cluster, run, old).context("downgrade")?;
    reread(1, EVENTS);
    reread(2, &Workload::Transactions.alone().to_string());
    workloads::drain(cluster, run).context("after the downgrade")?;
    eprintln!("{}", run.progress().summary());
    cluster.compare_metadata().map(drop)
}

/// Restarts one node at a time with this binary.
fn roll(cluster: &mut Cluster, run: &Run, binary: &Path) -> Result<()> {
    let active = cluster.active_controller()?;
    for id in cluster.others(active).into_iter().chain([active]) {
        let node = cluster.node_mut(id);
        node.stop()?;
        node.launcher.binary = Some(binary.to_owned());
        node.launch()?;
        let running = fs::read_link(format!("/proc/{}/exe", node.pid()?))?;
        ensure!(running == binary, "node {id} runs {} instead of {}", running.display(), binary.display());
        await_progress(cluster, run).with_context(|| format!("after the restart of node {id}"))?;
        eprintln!("e2e: node {id} runs {}; {}", binary.display(), run.progress().totals());
    }
    Ok(())
}

/// Waits until all replicas are in sync, and then until every workload has advanced.
fn await_progress(cluster: &mut Cluster, run: &Run) -> Result<()> {
    cluster.await_in_sync()?;
    let since = Instant::now();
    while run.progress().check_advanced_since(since).is_err() {
        // This ends the wait if a workload stalls.
        run.check()?;
        run.wait(Duration::from_secs(1));
    }
    cluster.await_in_sync()
}
