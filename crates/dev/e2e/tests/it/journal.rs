//! The journal of fsync topics on real disks: power failures, and the way back to programs that cannot replay it.
//!
//! `E2E_CUTS` sets the number of power failures for each file system.

mod leader;
mod producer;
mod typed;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{TIMEOUT, eventually_within};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::{artifacts, process};

use self::leader::FakeLeader;
use self::producer::Producer;
use crate::Named;

pub const TESTS: &[Named] = &[
    ("power_loss_ext4", || power_loss(Disk::Loop(512))),
    ("power_loss_xfs", || power_loss(Disk::Xfs(512))),
    ("failed_sync_ext4", failed_sync),
    ("way_back_apache", || way_back(Implementation::Apache)),
    ("way_back_0_3", || way_back(Implementation::Ottla)),
];

const MARK: &str = "ottla-journal-start-and-stop-ottla-first";
/// The fake leader sends no heartbeats.
const CONFIG: &str = "acks.durability=fsync
broker.session.timeout.ms=3600000
num.replica.fetchers=1
log.cleaner.backoff.ms=100
log.segment.delete.delay.ms=0";

fn is_marked(node: &Node) -> Result<bool> {
    Ok(fs::read_to_string(node.data().join("meta.properties"))?.contains(MARK))
}

/// One node leads a compacted topic and one that is re-created, and follows a leader that makes it truncate. No other
/// replica can hide a loss.
fn power_loss(disk: Disk) -> Result<()> {
    let cuts = std::env::var("E2E_CUTS").map_or(Ok(10), |cuts| cuts.parse())?;
    let mut node = Node::formatted_on(disk, Implementation::Ottla, CONFIG, &[])?;
    node.launch()?;
    let (mut producer, mut leader) = (Producer::create_topics(&node)?, FakeLeader::register(&node)?);
    let mut replays = 0;
    for cut in 1..=cuts {
        let outcome = cut_under_load(&mut node, &mut producer, &mut leader).and_then(|()| {
            node.disk()?.restore()?;
            node.launch()?;
            leader.verify(&node)?;
            producer.verify(&node)
        });
        node.explained(outcome).with_context(|| format!("power failure {cut}"))?;
        let has_writes = |line: &str| line.contains("replayed the journal") && !line.contains("writes=0");
        replays += usize::from(node.logged().lines().any(has_writes));
    }
    let counts = [
        ("replays with entries", replays),
        ("acknowledged records", producer.acknowledged),
        ("compacted records", producer.compacted),
        ("re-created topics", producer.recreations),
        ("replicated batches", leader.batches),
        ("truncations", leader.truncations),
    ];
    let summary = counts.map(|(what, count)| format!("{count} {what}")).join(", ");
    eprintln!("e2e: {cuts} power failures on {disk:?}: {summary}");
    ensure!(
        replays > cuts / 2 && counts.iter().all(|(_, count)| *count > 0),
        "too little was tested: {summary}"
    );
    Ok(())
}

/// Cuts the power at a random moment after the journal has opened.
fn cut_under_load(node: &mut Node, producer: &mut Producer, leader: &mut FakeLeader) -> Result<()> {
    let (is_cut, requests, mut connection) =
        (AtomicBool::new(false), AtomicUsize::new(0), node.connect(TIMEOUT)?);
    thread::scope(|scope| {
        let producing = scope.spawn(|| {
            loop {
                match producer.step(&mut connection) {
                    Ok(()) => requests.fetch_add(1, Ordering::SeqCst),
                    Err(_) if is_cut.load(Ordering::SeqCst) => return Ok(()),
                    Err(error) => return Err(error),
                };
            }
        });
        let leading = scope.spawn(|| leader.serve(&is_cut));
        let mut goal = None;
        let loaded = eventually_within(TIMEOUT, || {
            ensure!(is_marked(node)?, "the journal has not opened");
            let done = requests.load(Ordering::SeqCst);
            ensure!(done >= *goal.get_or_insert(done + fastrand::usize(..200)), "the producer has stalled");
            Ok(())
        });
        is_cut.store(true, Ordering::SeqCst);
        let cut = node.disk().and_then(|disk| disk.lose_power()).and(node.kill());
        let [produced, led] =
            [producing, leading].map(|thread| thread.join().expect("the thread does not panic"));
        produced.and(led).and(loaded).and(cut)
    })
}

/// Linux marks the pages of a failed sync as clean. A restart finds their batches intact, and must write them again.
fn failed_sync() -> Result<()> {
    let config = "acks.durability=fsync\nmetadata.max.idle.interval.ms=0\nlog.cleaner.enable=false\n\
                  replica.high.watermark.checkpoint.interval.ms=3600000";
    let mut node = Node::formatted_on(Disk::Thin(128), Implementation::Ottla, config, &[])?;
    node.launch()?;
    let (mut producer, mut connection) = (Producer::create_topics(&node)?, node.connect(TIMEOUT)?);
    producer.is_large = true;
    eventually_within(TIMEOUT, || {
        fs::read_to_string(node.data().join(".ottla-checks"))?
            .contains("recreated")
            .then_some(())
            .context("the logs are not listed")
    })?;
    let pool = node.disk()?.exhaust_pool()?;
    ensure!((0..50).any(|_| producer.produce(&mut connection).is_err()), "no sync has failed");
    pool.free()?;
    eventually_within(TIMEOUT, || (!node.runs()).then_some(()).context("the node has not exited"))?;
    node.launch()?;
    producer.verify(&node)?;
    let mut connection = node.connect(TIMEOUT)?;
    (0..20).try_for_each(|_| producer.produce(&mut connection))?;
    node.disk()?.lose_power()?;
    node.kill()?;
    node.disk()?.restore()?;
    node.launch()?;
    node.explained(producer.verify(&node))
}

/// Apache Kafka or version 0.3.0 rejects a directory after a power failure, and has all records after the replay.
fn way_back(successor: Implementation) -> Result<()> {
    let config = "acks.durability=fsync\nbroker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500";
    let mut node = Node::formatted_on(Disk::Loop(512), Implementation::Ottla, config, &[])?;
    node.launch()?;
    let (mut producer, mut connection) = (Producer::create_topics(&node)?, node.connect(TIMEOUT)?);
    producer.produce(&mut connection)?;
    eventually_within(TIMEOUT, || is_marked(&node)?.then_some(()).context("the journal has not opened"))?;
    (0..100).try_for_each(|_| producer.produce(&mut connection))?;
    node.disk()?.lose_power()?;
    node.kill()?;
    node.disk()?.restore()?;

    let mut reason = MARK;
    if successor == Implementation::Ottla {
        (node.launcher.binary, reason) = (Some(artifacts::release_0_3_binary()?), "version is not a number");
    }
    ensure!(node.launch_as(successor).is_err() && !node.runs(), "the successor has started with a journal");
    ensure!(node.logged().contains(reason) && is_marked(&node)?, "{}", node.logged());

    let mut replay = process::bound(&artifacts::ottla_binary()?.to_string_lossy());
    replay.args(["journal", "replay"]).arg(node.data());
    let output = process::output(replay, TIMEOUT)?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && printed.starts_with("replayed") && !printed.contains(" 0 writes"),
        "{output:?}"
    );
    node.launch_as(successor)?;
    node.explained(producer.verify(&node))
}
