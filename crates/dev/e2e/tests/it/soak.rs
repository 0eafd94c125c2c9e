//! The soak: three nodes with mutual TLS run every workload at once, while one of two nodes is killed each minute.
//!
//! `E2E_SOAK_MINUTES` sets the duration, as `cargo xtask soak` does.
//!
//! One node is never killed. The other two take turns to get `kill -9`, and restart at once or after 10 seconds. The
//! load is paced, except just before a kill. All workloads use Ottla's client. There are three groups of each type, one
//! for each coordinator, and the second member of each is replaced every 25 seconds.
//!
//! Records are numbered in each partition, so the checks for loss and duplication need no history:
//!
//! - Idempotent producer: every acknowledged record is read, and the replicas are equal at the end. Each record's
//!   number is its offset.
//! - Classic, consumer and streams groups: no record is skipped, and the final commits reach the log end. No record is
//!   read after its commit was confirmed. A rebalance may repeat uncommitted records.
//! - Share groups: every record is accepted. None is delivered after its acceptance was confirmed, unless a client had
//!   already buffered it. One whose acknowledgement failed may return.
//! - Transactions, which copy records and commit offsets, and of which a quarter abort: a `read_committed` consumer
//!   sees a copy of every record, once and in order, and no aborted record.
//! - Compaction, and a retention of 20 seconds: scans find the latest record of every key, and every younger record.
//!   Each record's number is its offset.
//!
//! Each workload must advance in every partition at least every 150 seconds. In a run of at least 30 minutes, the
//! surviving node's peak resident memory and descriptors in the last ten minutes must be at most 1.5 times those of
//! minutes 10 to 20. A shorter run says that it does not check them.

mod checker_tests;
mod checkers;
mod cleanup;
mod feeder;
mod groups;
mod resources;
mod run;
mod shares;
mod streams;
mod transactions;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::ClientConfig;
use ottla_client::admin::{ConfigChange, ConfigResourceType, NewTopic, Resource};
use ottla_client::blocking::Admin;
use ottla_e2e::cluster::{Cluster, Shape, TIMEOUT, eventually_within};
use ottla_e2e::node::Implementation;
use ottla_e2e::security::{ADMIN, Protocol, Security};
use ottla_e2e::wire;

use self::feeder::EVENTS;
use self::resources::Resources;
use self::run::{PARTITIONS, Phase, Run, STALL_MAX, Workload};
use crate::Named;

pub const TESTS: &[Named] = &[
    ("three_nodes", soak),
    ("sequence_detects_loss_and_duplicate", checker_tests::sequence),
    ("group_ledger_detects_loss_and_duplicate", checker_tests::group_ledger),
    ("share_ledger_detects_loss_and_duplicate", checker_tests::share_ledger),
    ("scan_detects_loss_and_duplicate", checker_tests::scan),
    ("progress_detects_stall_and_missing_records", checker_tests::progress),
    ("resource_check_detects_growth", checker_tests::resources),
];

/// The duration in the full tier, which is enough for each victim to be killed with and without a downtime.
const MINUTES_DEFAULT: u32 = 4;
const MINUTE: Duration = Duration::from_secs(60);
/// How long the workloads run unpaced before a kill, so that it interrupts requests.
const RUSH: Duration = Duration::from_millis(300);
/// How long a victim stays down after half of the kills, which outlasts its session. Otherwise it restarts at once.
const DOWNTIME: Duration = Duration::from_secs(10);

/// Timeouts that suit a busy machine. Restarted nodes soon lead again, and the internal topics are cleaned too.
const PROPERTIES: &str = "broker.session.timeout.ms=6000
replica.lag.time.max.ms=10000
replica.fetch.wait.max.ms=500
replica.socket.timeout.ms=10000
controller.quorum.request.timeout.ms=2000
leader.imbalance.check.interval.seconds=5
log.retention.check.interval.ms=5000
log.cleaner.backoff.ms=5000
log.segment.delete.delay.ms=1000
offsets.topic.segment.bytes=1048576
transaction.state.log.num.partitions=3
transaction.state.log.segment.bytes=1048576
share.coordinator.state.topic.num.partitions=3
share.coordinator.state.topic.segment.bytes=1048576
share.coordinator.state.topic.prune.interval.ms=60000
";

fn soak() -> Result<()> {
    let minutes = match std::env::var("E2E_SOAK_MINUTES") {
        Ok(text) => text.parse().context("parse E2E_SOAK_MINUTES")?,
        Err(_) => MINUTES_DEFAULT,
    };
    let security = Security::new(Protocol::Ssl)?;
    let config = ClientConfig::from_pairs(security.client_configs(ADMIN)?)?;
    let mut cluster = Cluster::start(&Shape {
        extra: PROPERTIES.into(),
        security: Some(security),
        ..Shape::of(&[Implementation::under_test(); 3])
    })?;
    let run = Run::new(config.with("bootstrap.servers", cluster.bootstrap())?);
    let outcome = Soak::start(&mut cluster, &run, minutes).and_then(Soak::run);
    run.enter(Phase::Stopped);
    if outcome.is_err() {
        cluster.brokers().into_iter().for_each(|id| cluster.node_mut(id).keep());
    }
    cluster.explained(outcome)
}

/// The cluster under load, and the schedule of its kills.
struct Soak<'a> {
    cluster: &'a mut Cluster,
    run: &'a Run,
    minutes: u32,
    begun: Instant,
    /// The node that is never killed.
    survivor: i32,
    /// The node that is down on purpose.
    victim: Option<i32>,
    resources: Resources,
}

impl<'a> Soak<'a> {
    fn start(cluster: &'a mut Cluster, run: &'a Arc<Run>, minutes: u32) -> Result<Soak<'a>> {
        cluster.await_in_sync()?;
        prepare(&Admin::new(run.config())?)?;
        wire::await_applied_as(cluster.node(1).access(), &cluster.bootstrap())?;
        cluster.await_in_sync()?;
        // The first active controller is a victim, so the quorum fails over at least once.
        let survivor = cluster.active_controller()? % 3 + 1;
        eprintln!("soak: {minutes} minutes; node {survivor} is never killed");
        feeder::start(run);
        groups::start(run);
        shares::start(run);
        transactions::start(run);
        cleanup::start(run);
        let resources = Resources::new(minutes * MINUTE);
        Ok(Soak { cluster, run, minutes, begun: Instant::now(), survivor, victim: None, resources })
    }

    fn run(mut self) -> Result<()> {
        for minute in 1..=self.minutes {
            self.run_minute(minute).with_context(|| format!("in minute {minute}"))?;
        }
        self.drain().context("after the last minute")?;
        eprintln!("{}", self.run.progress().summary());
        eprintln!("soak: node {}: {}", self.survivor, self.resources);
        self.resources.check()?;
        eprintln!("soak: passed: {0} minutes, {0} kills, nothing lost or duplicated", self.minutes);
        Ok(())
    }

    fn run_minute(&mut self, minute: u32) -> Result<()> {
        let end = self.begun + minute * MINUTE;
        self.watch_until(end - MINUTE / 2)?;
        self.cluster.await_in_sync().context("wait for all replicas to rejoin the ISR")?;
        let victim = self.cluster.others(self.survivor)[minute as usize % 2];
        self.run.enter(Phase::Rushing);
        self.run.wait(RUSH);
        self.cluster.kill(&[victim])?;
        self.run.enter(Phase::Paced);
        self.victim = Some(victim);
        let downtime = if minute % 4 < 2 { DOWNTIME } else { Duration::ZERO };
        self.watch_until(Instant::now() + downtime)?;
        self.cluster.launch(&[victim])?;
        self.victim = None;
        self.watch_until(end)?;
        eprintln!(
            "soak: minute {minute}: killed node {victim} for {} s; node {} has {}; {}",
            downtime.as_secs(),
            self.survivor,
            self.resources.latest(),
            self.run.progress().totals()
        );
        Ok(())
    }

    /// Checks the nodes and the workloads, and samples the survivor's resources, once per second.
    fn watch_until(&mut self, end: Instant) -> Result<()> {
        loop {
            for id in self.cluster.brokers() {
                ensure!(self.victim == Some(id) || self.cluster.node_mut(id).runs(), "node {id} has exited");
            }
            self.run.check()?;
            self.resources.add(self.begun.elapsed(), resources::sample(self.cluster.node(self.survivor))?);
            let Some(left) = end.checked_duration_since(Instant::now()) else { return Ok(()) };
            self.run.wait(left.min(Duration::from_secs(1)));
        }
    }

    /// Stops the feeder, waits until every workload has all its records, and compares the replicas.
    fn drain(&mut self) -> Result<()> {
        self.run.enter(Phase::Draining);
        let deadline = Instant::now() + STALL_MAX;
        loop {
            self.run.check_failure()?;
            let complete = self.run.progress().check_complete();
            if complete.is_ok() || Instant::now() > deadline {
                break complete?;
            }
            self.run.wait(Duration::from_secs(1));
        }
        self.run.finish()?;
        self.cluster.await_in_sync()?;
        for partition in 0..PARTITIONS {
            let (log, brokers) = (format!("{EVENTS}-{partition}"), self.cluster.brokers());
            // Retention may delete a segment while it is read.
            let (bytes, _) = eventually_within(TIMEOUT, || self.cluster.compare_logs(&log, &brokers))?;
            ensure!(bytes > 0, "the replicas of {log} have no batch in common");
        }
        Ok(())
    }
}

/// Creates the topics, and configures the share groups.
fn prepare(admin: &Admin) -> Result<()> {
    let create = |name: &str, configs: &[(&str, &str)]| {
        admin.create_topic(&NewTopic {
            name: name.into(),
            // Each node is the preferred leader of one partition.
            assignments: vec![vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]],
            configs: configs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
            ..NewTopic::default()
        })
    };
    // Bounds the disk use of a long run, and is far longer than any stall that the soak allows.
    let ten_minutes = [("retention.ms", "600000"), ("segment.ms", "60000")];
    create(EVENTS, &ten_minutes)?;
    create(cleanup::COMPACTED, cleanup::COMPACTED_CONFIGS)?;
    let retention_ms = cleanup::RETENTION.as_millis().to_string();
    create(cleanup::EXPIRING, &[("retention.ms", &retention_ms), ("segment.ms", "5000")])?;
    Workload::Transactions.groups().try_for_each(|group| create(&group.to_string(), &ten_minutes))?;
    let changes = shares::GROUP_CONFIGS.map(|(name, value)| (name.into(), ConfigChange::Set(value.into())));
    for group in Workload::Share.groups() {
        let group = Resource { kind: ConfigResourceType::Group, name: group.to_string() };
        admin.alter_configs(&group, &changes)?;
    }
    Ok(())
}
