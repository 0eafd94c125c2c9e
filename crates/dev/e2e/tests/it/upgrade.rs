//! A rolling upgrade from the last release to the binary under test, and a rolling downgrade, under the soak's
//! [`workloads`] and [`features`] with their checks. Three nodes have a tier, a backup, schemas, fsync topics,
//! [`waiting`] records, a share group in key order, and groups with [pauses and resets](resets). Three more nodes
//! mirror them. The writer of the [Iceberg tables](lake) changes its version after the nodes.
//!
//! The last release formats the nodes. The active controller restarts last in both directions, so a controller of each
//! version runs with brokers of the other. Every workload must advance in every partition after each restart. After
//! each direction, a new consumer reads a topic from its start, and the registry takes another schema. In the end, both
//! versions must be able to restore the backup.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::admin::ConfigResourceType::{Broker, Topic};
use ottla_client::blocking::Admin;
use ottla_e2e::cluster::{Shape, TIMEOUT, eventually_within};
use ottla_e2e::node::Implementation;
use ottla_e2e::object_store::{Api, BUCKET, ObjectStore};
use ottla_e2e::{artifacts, process, registry};
use serde_json::Value;

use crate::Named;
use crate::soak::features::{self, ARCHIVED};
use crate::soak::reader::{self, Delay};
use crate::soak::run::{Group, PARTITIONS, Phase, Run, Workload};
use crate::soak::site::Site;
use crate::soak::workloads::{self, EVENTS};
use crate::soak::{lake, resets, shares, waiting};

pub const TESTS: &[Named] = &[("from_last_release_and_back", from_last_release_and_back)];

fn from_last_release_and_back() -> Result<()> {
    let (old, new) = (artifacts::release_0_5_binary()?, artifacts::ottla_binary()?.canonicalize()?);
    ensure!(old != new, "{} is both the last release and the binary under test", old.display());
    let shape = Shape { binary: Some(old.clone()), ..workloads::shape(Implementation::Ottla)? };
    lake::install()?;
    let store = ObjectStore::start(Api::S3)?;
    let source = Site::start("source", &shape, Some(&store), Duration::ZERO)?;
    let run = Run::new(source.config.clone());
    let mut sites = [source, Site::start_destination(shape, &store, Duration::ZERO)?];
    let outcome = upgrade_and_downgrade(&mut sites, &store, &run, &old, &new);
    run.enter(Phase::Stopped);
    sites.iter_mut().fold(outcome, |outcome, site| site.explained(outcome))
}

fn upgrade_and_downgrade(
    sites: &mut [Site; 2],
    store: &ObjectStore,
    run: &Arc<Run>,
    old: &Path,
    new: &Path,
) -> Result<()> {
    let [source, destination] = sites;
    workloads::prepare(&mut source.cluster, run)?;
    let admin = Admin::new(run.config())?;
    // The nodes share a file system that may be nearly full.
    workloads::set_configs(&admin, Broker, "", &[("balancer.disk.max.percent", "100")])?;
    for topic in [EVENTS, ARCHIVED] {
        workloads::set_configs(&admin, Topic, topic, &[("retention.ms", "-1")])?;
    }
    features::start(source, destination, run)?;
    waiting::start(source, run)?;
    shares::start_ordered(source, run)?;
    resets::start(source, run)?;
    let writer = lake::start(source, store, run)?;
    workloads::start(run);
    await_progress(sites, run).context("before the upgrade")?;
    for (turn, direction, binary) in [(1, "upgrade", new), (2, "downgrade", old)] {
        roll(sites, run, binary).context(direction)?;
        writer.replace(run, binary)?;
        for (number, topic) in (2 * turn..).zip([EVENTS, ARCHIVED]) {
            reader::start(
                run,
                Group { workload: Workload::Reread, number },
                run.config(),
                topic,
                Delay::None,
            );
        }
        let schema = format!(r#"{{"type":"fixed","name":"{direction}","size":1}}"#);
        let id = eventually_within(TIMEOUT, || {
            registry::register(sites[0].registry(), direction, "AVRO", &schema)
        })?;
        ensure!(id == u32::from(turn) + 1, "after the {direction}, a new schema gets the id {id}");
        await_progress(sites, run).with_context(|| format!("after the {direction}"))?;
    }
    let [source, destination] = sites;
    workloads::drain(&mut source.cluster, run).context("after the downgrade")?;
    eprintln!("{}", run.progress().summary());
    lake::check(&writer, source, store, run)?;
    features::check(source, destination, store, run)?;
    source.cluster.compare_metadata()?;
    source.cluster.kill(&[1, 2, 3])?;
    [old, new].into_iter().try_for_each(|binary| check_backup(source, binary))
}

/// Restarts one node of each cluster at a time with this binary.
fn roll(sites: &mut [Site; 2], run: &Run, binary: &Path) -> Result<()> {
    let active = [sites[0].cluster.active_controller()?, sites[1].cluster.active_controller()?];
    for step in 0..3 {
        let ids = active.map(|active| (active + step) % 3 + 1);
        for (site, id) in sites.iter_mut().zip(ids) {
            site.count_work(id)?;
            let node = site.cluster.node_mut(id);
            node.stop()?;
            node.launcher.binary = Some(binary.to_owned());
            node.launch()?;
            let running = fs::read_link(format!("/proc/{}/exe", node.pid()?))?;
            ensure!(
                running == binary,
                "node {id} runs {} instead of {}",
                running.display(),
                binary.display()
            );
        }
        await_progress(sites, run).with_context(|| format!("after the restart of the nodes {ids:?}"))?;
        eprintln!("e2e: the nodes {ids:?} run {}; {}", binary.display(), run.progress().totals());
    }
    Ok(())
}

/// Waits until all replicas are in sync, and then until every workload has advanced.
fn await_progress(sites: &mut [Site], run: &Run) -> Result<()> {
    sites.iter_mut().try_for_each(Site::await_in_sync)?;
    let since = Instant::now();
    while run.progress().check_advanced_since(since).is_err() {
        // This ends the wait if a workload stalls.
        run.check()?;
        run.wait(Duration::from_secs(1));
    }
    sites.iter_mut().try_for_each(Site::await_in_sync)
}

/// Checks that a binary finds the tiered records, the schemas and the groups' offsets in the backup of a stopped
/// cluster.
fn check_backup(site: &Site, binary: &Path) -> Result<()> {
    let mut command = process::bound(&binary.to_string_lossy());
    command.args(["restore", "--from", &format!("s3://{BUCKET}/{}", site.name), "--dry-run"]);
    command.arg("--standalone");
    command.args(["--output", "json", "--brokers", "1,2,3", "-c"]).arg(site.cluster.node(1).properties());
    let output = process::output(command, TIMEOUT)?;
    ensure!(output.status.success(), "{} cannot restore the backup: {output:?}", binary.display());
    let report: Value = serde_json::from_slice(&output.stdout)?;
    let partitions = report["partitions"].as_array().into_iter().flatten();
    let whole = partitions
        .filter(|it| it["topic"] == ARCHIVED && it["beginning"] == 0 && it["segments"].as_u64() > Some(0));
    // The feeder's schema has two subjects.
    ensure!(
        whole.count() == PARTITIONS as usize
            && report["schemas"] == 4
            && report["group_offsets"].as_u64() > Some(0),
        "{} would restore {report}",
        binary.display()
    );
    Ok(())
}
