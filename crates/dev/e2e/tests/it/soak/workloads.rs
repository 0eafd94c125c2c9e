//! The workloads that any Kafka cluster of three nodes can run, with their topics.
//!
//! The load is paced, except just before a kill. All workloads use Ottla's client. There are three groups of each type,
//! one for each coordinator, and the second member of each is replaced every 25 seconds.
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

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::ClientConfig;
use ottla_client::admin::{ConfigChange, ConfigResourceType, NewTopic, Resource};
use ottla_client::blocking::Admin;
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT, eventually_within};
use ottla_e2e::node::Implementation;
use ottla_e2e::security::{ADMIN, Protocol, Security};
use ottla_e2e::wire;

pub use super::feeder::EVENTS;
use super::run::{PARTITIONS, Phase, Run, STALL_MAX, Workload};
use super::{cleanup, feeder, groups, shares, transactions};

/// Timeouts that suit a busy machine. Restarted nodes soon lead again, and the internal topics are cleaned too.
const PROPERTIES: &str = "broker.session.timeout.ms=6000
replica.lag.time.max.ms=10000
replica.fetch.wait.max.ms=500
replica.socket.timeout.ms=10000
controller.quorum.request.timeout.ms=2000
leader.imbalance.check.interval.seconds=5
auto.create.topics.enable=false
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

/// Bounds the disk use of a long run, and is far longer than any stall that the soak allows.
pub const TEN_MINUTES: [(&str, &str); 2] = [("retention.ms", "600000"), ("segment.ms", "60000")];

/// Returns three nodes on loopback with mutual TLS.
pub fn shape(implementation: Implementation) -> Result<Shape> {
    Ok(Shape {
        extra: PROPERTIES.into(),
        security: Some(Security::new(Protocol::Ssl)?),
        hosts: Hosts::Loopback,
        ..Shape::of(&[implementation; 3])
    })
}

/// Returns the configs with which a client connects as the super user.
pub fn client_config(shape: &Shape, cluster: &Cluster) -> Result<ClientConfig> {
    let login = shape.security.as_ref().map(|security| security.client_configs(ADMIN)).transpose()?;
    Ok(ClientConfig::from_pairs(login.unwrap_or_default())?.with("bootstrap.servers", cluster.bootstrap())?)
}

/// Returns a topic of which each node is the preferred leader of one partition.
pub fn new_topic(name: &str, configs: &[(&str, &str)]) -> NewTopic {
    NewTopic {
        name: name.into(),
        assignments: vec![vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]],
        configs: configs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
        ..NewTopic::default()
    }
}

pub fn set_configs(
    admin: &Admin,
    kind: ConfigResourceType,
    name: &str,
    configs: &[(&str, &str)],
) -> Result<()> {
    let set = |(name, value): &(&str, &str)| ((*name).into(), ConfigChange::Set((*value).into()));
    let changes: Vec<_> = configs.iter().map(set).collect();
    let resource = Resource { kind, name: name.into() };
    admin.alter_configs(&resource, &changes).with_context(|| format!("set {configs:?} on {resource:?}"))
}

/// Creates the topics, and configures the share groups.
pub fn prepare(cluster: &mut Cluster, run: &Run) -> Result<()> {
    cluster.await_in_sync()?;
    let admin = Admin::new(run.config())?;
    let create = |name: &str, configs: &[(&str, &str)]| admin.create_topic(&new_topic(name, configs));
    create(EVENTS, &TEN_MINUTES)?;
    create(cleanup::COMPACTED, cleanup::COMPACTED_CONFIGS)?;
    let retention_ms = cleanup::RETENTION.as_millis().to_string();
    create(cleanup::EXPIRING, &[("retention.ms", &retention_ms), ("segment.ms", "5000")])?;
    Workload::Transactions.groups().try_for_each(|group| create(&group.to_string(), &TEN_MINUTES))?;
    for group in Workload::Share.groups() {
        set_configs(&admin, ConfigResourceType::Group, &group.to_string(), &shares::GROUP_CONFIGS)?;
    }
    await_applied(cluster)
}

/// Waits until every broker has applied the changes so far, and has its replicas in sync.
pub fn await_applied(cluster: &mut Cluster) -> Result<()> {
    wire::await_applied_as(cluster.node(1).access(), &cluster.bootstrap())?;
    cluster.await_in_sync()
}

pub fn start(run: &Arc<Run>) {
    feeder::start(run);
    groups::start(run);
    shares::start(run);
    transactions::start(run);
    cleanup::start(run);
}

/// Stops the feeder, waits until every workload has all its records, stops them, and compares the replicas.
pub fn drain(cluster: &mut Cluster, run: &Run) -> Result<()> {
    run.enter(Phase::Draining);
    let deadline = Instant::now() + STALL_MAX;
    loop {
        run.check_failure()?;
        let complete = run.progress().check_complete();
        if complete.is_ok() || Instant::now() > deadline {
            break complete?;
        }
        run.wait(Duration::from_secs(1));
    }
    run.finish()?;
    compare_replicas(cluster, EVENTS)
}

/// Checks that the replicas of a topic that is not tiered are equal, byte for byte.
pub fn compare_replicas(cluster: &mut Cluster, topic: &str) -> Result<()> {
    cluster.await_in_sync()?;
    for partition in 0..PARTITIONS {
        let (log, brokers) = (format!("{topic}-{partition}"), cluster.brokers());
        // Retention may delete a segment while it is read.
        let (bytes, _) = eventually_within(TIMEOUT, || cluster.compare_logs(&log, &brokers))?;
        ensure!(bytes > 0, "the replicas of {log} have no batch in common");
    }
    Ok(())
}
