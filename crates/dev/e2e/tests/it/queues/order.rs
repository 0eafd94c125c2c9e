//! Share groups with `share.delivery.order=key`, whose members are kafka-clients, librdkafka and `ottla consume`.

mod ledger;
mod workload;

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts::sorted;
use ottla_e2e::cluster::{Cluster, Hosts, Shape};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::relay::Relay;
use rustix::process::Signal;

use self::workload::{Job, ORDER, Workload};
use super::{SCHEDULED, configure_topic, now};
use crate::leaders::move_leader;
use crate::share_groups::{PROPERTIES, STATE_TOPIC};
use crate::transactions::observer::{Isolation, Observer, eventually};
use crate::transactions::worker::Library;

/// The keys of the tests with 32 members, and the time that those take for a record.
const MANY_KEYS: usize = 1000;
const WORK_MS: u64 = 20;
/// The keys of the other tests.
const KEYS: usize = 100;
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "100000");

/// Each client reads batches of every codec in order. Without the config, the checker finds both kinds of disorder.
pub fn codecs() -> Result<()> {
    on_node("", |_, observer| {
        let mut workloads = Vec::new();
        for library in Library::ALL {
            let mut workload = Workload::create(observer, library.name(), &[1])?;
            workload.join(library, 3, 1)?;
            for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
                let jobs = workload.jobs(KEYS / 2, 2);
                workload.submit(&workload.queue.producer(&[("compression.type", codec)])?, &jobs)?;
            }
            workloads.push(workload);
        }
        let mut control = Workload::create(observer, "unordered", &[1])?;
        control.queue.configure(ORDER, "none")?;
        control.produce(KEYS / 2, 10)?;
        control.join(Library::Librdkafka, 3, 1)?;
        workloads.iter_mut().try_for_each(|it| it.finish().context(it.queue.name))?;
        control.drain(0)?;
        let (early, late) = (control.ledger.early.len(), control.ledger.late.len());
        ensure!(early > 0 && late > 0, "without order, {early} deliveries were early and {late} late");
        Ok(())
    })
}

/// 32 members complete 20 records for each of 1,000 keys. A proxy counts the bytes of all requests and responses.
pub fn load(library: Library) -> Result<()> {
    let mut node = Node::formatted(Implementation::Ottla, PROPERTIES, &[])?;
    let relay = Relay::start(node.address(), Duration::ZERO)?;
    let listeners = format!("PLAINTEXT://{},CONTROLLER://{}", relay.address(), node.controller());
    let properties = fs::read_to_string(node.properties())?;
    fs::write(node.properties(), format!("{properties}advertised.listeners={listeners}\n"))?;
    node.launch()?;
    let observer = Observer::new(&relay.address().to_string())?;
    node.explained(load_through(&relay, &observer, library))
}

fn load_through(relay: &Relay, observer: &Observer, library: Library) -> Result<()> {
    let mut workload = Workload::create(observer, "jobs", &[1])?;
    join_many(&mut workload, library)?;
    let (jobs, before) = (workload.jobs(MANY_KEYS, 20), relay.bytes());
    workload.submit(&workload.queue.producer(&[])?, &jobs)?;
    workload.finish()?;
    ensure!(workload.ledger.releases > 0, "no record was released");
    // Everything but one copy of the values counts as fetched.
    let produced = jobs.iter().map(|job| job.value_bytes as f64).sum::<f64>();
    let ratio = (relay.bytes() - before) as f64 / produced - 1.0;
    eprintln!("e2e: {ratio:.2} bytes fetched per byte produced");
    ensure!((1.0..=1.5).contains(&ratio), "{ratio:.2} bytes were fetched per byte produced");
    Ok(())
}

/// Starts 32 members, and returns the number of processes that have the first 24.
fn join_many(workload: &mut Workload<'_>, library: Library) -> Result<usize> {
    workload.queue.configure("share.heartbeat.interval.ms", "1000")?;
    if library == Library::Ottla {
        // The command treats all records alike, so one member does all the releasing.
        workload.join_with_consume("release")?;
    }
    workload.join(library, 24 - workload.processes.len(), WORK_MS)?;
    let first = workload.processes.len();
    workload.join(library, 8, WORK_MS)?;
    workload.queue.await_stable(32).map(|_| first)
}

/// The same load on three nodes. Eight members are killed, then the leader, and then a leader that is also the share
/// coordinator.
pub fn kills(library: Library) -> Result<()> {
    let (extra, hosts) = (PROPERTIES.into(), Hosts::Loopback);
    let mut cluster = Cluster::start(&Shape { extra, hosts, ..Shape::of(&[Implementation::Ottla; 3]) })?;
    let outcome = kills_on(&mut cluster, library);
    cluster.explained(outcome)
}

fn kills_on(cluster: &mut Cluster, library: Library) -> Result<()> {
    cluster.await_in_sync()?;
    let observer = Observer::new(&cluster.bootstrap())?;
    let mut workload = Workload::create(&observer, "jobs", &[1, 2, 3])?;
    let survivors = join_many(&mut workload, library)?;
    // Node 1 leads the partition, and node 2 is its next replica.
    move_leader(cluster, &observer, STATE_TOPIC, 0, 2)?;
    // Each fault gets new records, so that it finds the members busy.
    let begin = |workload: &mut Workload<'_>, each| {
        workload.produce(MANY_KEYS, each)?;
        workload.await_incomplete(MANY_KEYS * (each - 2))
    };
    begin(&mut workload, 6)?;
    workload.kill_members(survivors);
    workload.join(library, 8, WORK_MS)?;
    for _ in 0..2 {
        begin(&mut workload, 7)?;
        let leader = cluster.leader(workload.queue.name, 0)?;
        cluster.kill(&[leader])?;
        workload.announce("failover")?;
        workload.await_incomplete(MANY_KEYS * 3).with_context(|| format!("after the kill of {leader}"))?;
        cluster.launch(&[leader])?;
        cluster.await_in_sync()?;
    }
    workload.finish()
}

/// Aborted records are not delivered, and do not delay the committed ones with their keys.
pub fn transactions() -> Result<()> {
    with_workload("transaction.state.log.num.partitions=1", |_, _, workload| {
        workload.queue.configure("share.isolation.level", "read_committed")?;
        join_few(workload)?;
        let producer = |id| workload.queue.producer(&[("transactional.id", id), ("compression.type", "lz4")]);
        let (committing, aborting) = (producer("committing")?, producer("aborting")?);
        let both = [&committing, &aborting];
        both.iter().try_for_each(|producer| producer.init_transactions())?;
        for _ in 0..5 {
            both.iter().try_for_each(|producer| producer.begin_transaction())?;
            for _ in 0..2 {
                let jobs = workload.jobs(KEYS, 2);
                workload.send(&aborting, &jobs)?;
                workload.submit(&committing, &jobs)?;
            }
            committing.commit_transaction()?;
            aborting.abort_transaction()?;
        }
        workload.finish()
    })
}

/// While the members are paused, the cleaner removes records that wait behind their keys, and others that the leader
/// has not read yet.
pub fn compacted() -> Result<()> {
    with_workload("log.cleaner.backoff.ms=100", |node, observer, workload| {
        let name = workload.queue.name;
        configure_topic(observer, name, &[SMALL_SEGMENTS, ("min.cleanable.dirty.ratio", "0")])?;
        workload.produce(KEYS, 20)?;
        join_few(workload)?;
        workload.await_incomplete(KEYS * 19)?;
        workload.processes.iter().try_for_each(|process| process.signal(Signal::STOP))?;
        workload.produce(KEYS, 10)?;
        configure_topic(observer, name, &[("cleanup.policy", "compact")])?;
        let active = sorted(&node.log_of("jobs-0"), "log")?.pop().context("the log has no segment")?;
        let active: i64 = active.file_stem().unwrap_or_default().to_string_lossy().parse()?;
        let offsets = eventually(|| {
            let mut offsets = BTreeSet::new();
            observer.scan(name, Isolation::Uncommitted, |record| {
                offsets.insert(record.offset().0);
                Ok(())
            })?;
            let closed = offsets.range(..active).count();
            ensure!(closed <= KEYS, "the closed segments have {closed} records");
            Ok(offsets)
        })?;
        ensure!(workload.ledger.retain(&offsets) > 0, "the cleaner has removed no incomplete record");
        configure_topic(observer, name, &[("min.compaction.lag.ms", "3600000")])?;
        workload.produce(KEYS, 10)?;
        workload.processes.iter().try_for_each(|process| process.signal(Signal::CONT))?;
        workload.finish()
    })
}

/// A record that is not due holds its successors: for a few seconds, or for one key beyond the end of the test.
pub fn scheduled() -> Result<()> {
    with_workload("", |_, observer, workload| {
        configure_topic(observer, workload.queue.name, SCHEDULED)?;
        join_few(workload)?;
        workload.queue.await_stable(8)?;
        let producer = workload.queue.producer(&[("compression.type", "zstd")])?;
        let job = |timestamp| Job { key: KEYS, failures: 0, timestamp, value_bytes: 1 };
        workload.send(&producer, &[job(now() + 1_800_000), job(now()), job(now())])?;
        let mut jobs = workload.jobs(KEYS, 20);
        for (step, job) in (0i64..).zip(jobs.iter_mut().step_by(40)) {
            job.timestamp = now() + (4000 - step * 50);
        }
        workload.submit(&producer, &jobs)?;
        workload.drain(3)?;
        workload.ledger.check_order()
    })
}

/// The members start when most records are only in the tier.
pub fn tiered() -> Result<()> {
    let store = tempfile::tempdir()?;
    let properties = format!(
        "remote.log.storage.system.enable=true\nremote.storage.url=file://{}\n\
         remote.log.manager.task.interval.ms=200\nlog.retention.check.interval.ms=200\n\
         rlmm.config.remote.log.metadata.topic.num.partitions=1\n\
         rlmm.config.remote.log.metadata.topic.replication.factor=1\n\
         log.initial.task.delay.ms=0\nlog.segment.delete.delay.ms=0",
        store.path().display()
    );
    with_workload(&properties, |node, observer, workload| {
        let configs = [SMALL_SEGMENTS, ("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
        configure_topic(observer, workload.queue.name, &configs)?;
        workload.produce(KEYS, 20)?;
        eventually(|| {
            let segments = sorted(&node.log_of("jobs-0"), "log")?;
            let has_first = segments.iter().any(|path| path.ends_with("00000000000000000000.log"));
            ensure!(segments.len() <= 2 && !has_first, "these segments are local: {segments:?}");
            Ok(())
        })?;
        join_few(workload)?;
        workload.finish()
    })
}

/// A record holds its successors through its back-offs, and its key continues after its dead letter.
pub fn dead_letters() -> Result<()> {
    with_workload("", |_, _, workload| {
        workload.queue.enable_dead_letters(&[1])?;
        workload.queue.configure("share.redelivery.backoff.ms", "100")?;
        workload.queue.configure("share.redelivery.backoff.max.ms", "400")?;
        let mut jobs = workload.jobs(KEYS, 20);
        jobs.iter_mut().step_by(100).for_each(|job| job.failures = 9);
        let offsets = workload.submit(&workload.queue.producer(&[])?, &jobs)?;
        join_few(workload)?;
        workload.finish()?;
        let headers = workload.queue.dead_letters()?.into_iter().flat_map(|letter| letter.headers);
        let letters =
            headers.filter(|(name, _)| name == "__dlq.errors.offset").map(|(_, offset)| offset.parse());
        let letters = letters.collect::<Result<BTreeSet<i64>, _>>()?;
        ensure!(
            letters.iter().eq(offsets.iter().step_by(100)),
            "these offsets have dead letters: {letters:?}"
        );
        Ok(())
    })
}

/// The config changes while records are in flight. None is lost, and those that are produced after it is set wait for
/// all their predecessors.
pub fn switches() -> Result<()> {
    with_workload("", |_, _, workload| {
        join_few(workload)?;
        for order in ["key", "none", "key", "none", "key"] {
            workload.announce(&format!("order {}", i64::MAX))?;
            workload.queue.configure(ORDER, order)?;
            if order == "key" {
                let end = workload.produce(1, 1)?[0];
                workload.announce(&format!("order {end}"))?;
            }
            workload.produce(KEYS, 20)?;
            workload.await_incomplete(KEYS * 10)?;
        }
        workload.finish()
    })
}

/// Apache Kafka takes over the directories halfway. It delivers the rest without order, but no record whose successor
/// Ottla has delivered.
pub fn handover() -> Result<()> {
    with_workload("", |node, _, workload| {
        workload.produce(MANY_KEYS, 8)?;
        join_few(workload)?;
        workload.await_incomplete(MANY_KEYS * 4)?;
        workload.kill_members(0);
        node.stop()?;
        workload.announce("failover")?;
        workload.announce(&format!("order {}", i64::MAX))?;
        node.launch_as(Implementation::Apache)?;
        workload.produce(MANY_KEYS, 1)?;
        join_few(workload)?;
        workload.finish()
    })
}

/// Starts four members on each of the two libraries.
fn join_few(workload: &mut Workload<'_>) -> Result<()> {
    [Library::Java, Library::Librdkafka].into_iter().try_for_each(|library| workload.join(library, 4, 5))
}

fn on_node(properties: &str, test: impl FnOnce(&mut Node, &Observer) -> Result<()>) -> Result<()> {
    let mut node = Node::start(Implementation::Ottla, &format!("{PROPERTIES}{properties}"))?;
    let observer = Observer::new(&node.bootstrap())?;
    let outcome = test(&mut node, &observer);
    node.explained(outcome)
}

fn with_workload(
    properties: &str,
    test: impl FnOnce(&mut Node, &Observer, &mut Workload<'_>) -> Result<()>,
) -> Result<()> {
    on_node(properties, |node, observer| test(node, observer, &mut Workload::create(observer, "jobs", &[1])?))
}
