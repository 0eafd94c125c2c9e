//! Clusters of Apache Kafka 3.3 to 4.2 are migrated node by node under load, and rolled back. Those of 3.3 and 3.9
//! are then migrated again, and get the newest feature levels.
//!
//! Transactions are open and groups run during each replacement. After it, the active controller is of the
//! implementation that has the majority, so each implementation controls nodes of the other, in both directions.
//! The cluster of 3.7.2 has dedicated controllers, mutual TLS and ACLs, and that of 3.9.1 has dynamic voters.

mod obstacles;
mod workload;

use std::process::Output;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT, Voters};
use ottla_e2e::node::Implementation::{self, Older, Ottla};
use ottla_e2e::node::Node;
use ottla_e2e::security::pki::StoreType;
use ottla_e2e::security::{Protocol, Security};
use ottla_e2e::{artifacts, process};
use serde_json::Value;

use self::workload::Workload;
use crate::transactions::observer::eventually;
use crate::{Named, consumer_groups, mixed};

pub const TESTS: &[Named] = &[
    ("kafka_3_3", || run(combined("3.3", Voters::Static))),
    ("kafka_3_6", || run(combined("3.6", Voters::Static))),
    ("kafka_3_7_with_controllers_tls_and_acls", || run(secured("3.7")?)),
    ("kafka_3_9", || run(combined("3.9", Voters::Dynamic))),
    ("kafka_4_0", || run(combined("4.0", Voters::Static))),
    ("kafka_4_2", || run(combined("4.2", Voters::Dynamic))),
    ("level_that_is_too_low_changes_no_file", obstacles::level_too_low),
    ("preflight_rejects_zookeeper_mode", obstacles::zookeeper_mode),
];

/// Preferred leaders, and timeouts that a JVM which starts beside five others does not miss.
const PROPERTIES: &str = "auto.leader.rebalance.enable=true
broker.session.timeout.ms=18000
replica.lag.time.max.ms=30000
controller.quorum.fetch.timeout.ms=4000
controller.quorum.request.timeout.ms=4000
group.consumer.session.timeout.ms=45000
log.cleaner.dedupe.buffer.size=8388608
";

const NEWEST_LEVELS: &str = "metadata.version=4.4 transaction.version=2 group.version=1 \
    eligible.leader.replicas.version=1 share.version=2 streams.version=1";

fn combined(release: &'static str, voters: Voters) -> Shape {
    Shape { voters, ..Shape::of(&[Older(release); 3]) }
}

fn secured(release: &'static str) -> Result<Shape> {
    let listeners = vec![(workload::ANONYMOUS_LISTENER, Protocol::Plaintext)];
    let security = Security { store: StoreType::Jks, listeners, ..Security::new(Protocol::Ssl)? };
    Ok(Shape { security: Some(security), ..Shape::apart(Older(release)) })
}

fn run(shape: Shape) -> Result<()> {
    let extra = [consumer_groups::PROPERTIES, mixed::LIVELY, PROPERTIES].concat();
    let mut cluster = Cluster::formatted(&Shape { extra, hosts: Hosts::Loopback, ..shape })?;
    let outcome = migrate(&mut cluster);
    cluster.explained(outcome)
}

fn migrate(cluster: &mut Cluster) -> Result<()> {
    // Six JVMs that start together can exceed the time limit of a start.
    let controllers = cluster.controllers();
    cluster.launch(&controllers)?;
    cluster.launch(&Vec::from_iter(cluster.brokers().into_iter().filter(|id| !controllers.contains(id))))?;
    let apache = cluster.node(1).implementation();
    let mut workload = Workload::start(cluster)?;
    let bootstrap = &workload.observer.bootstrap().to_owned();
    let files: String = cluster
        .others(0)
        .iter()
        .map(|id| format!(" --config {}", cluster.node(*id).properties().display()))
        .collect();
    let found = blockers(&format!("-b {bootstrap}{files}"))?;
    ensure!(found.is_empty(), "the preflight check has found {found:?}");

    let levels = workload.levels()?;
    for successor in [Ottla, apache] {
        for broker in cluster.brokers() {
            let outcome = workload.across(cluster, |cluster| {
                replace(cluster, broker, successor)?;
                elect_from_majority(cluster)
            });
            outcome.with_context(|| format!("when broker {broker} became {successor:?}"))?;
        }
        let now = workload.levels()?;
        ensure!(now == levels, "the feature levels have changed from {levels:?} to {now:?}");
    }
    if matches!(apache, Older("3.3" | "3.9")) {
        raise_levels(cluster, &mut workload, bootstrap)?;
    }
    cluster.others(0).into_iter().try_for_each(|id| check_log(cluster.node(id)))?;
    workload.finish(cluster)
}

fn raise_levels(cluster: &mut Cluster, workload: &mut Workload, bootstrap: &str) -> Result<()> {
    let raised = workload.across(cluster, |cluster| {
        cluster.brokers().into_iter().try_for_each(|broker| replace(cluster, broker, Ottla))?;
        // The controllers register, and report their directories to the leader, in the background.
        for levels in [NEWEST_LEVELS, "kraft.version=1"] {
            eventually(|| succeed(&format!("features upgrade -b {bootstrap} {levels}")))?;
        }
        Ok(())
    });
    raised.context("when the levels were raised")?;
    workload.across(cluster, |cluster| replace(cluster, 1, Ottla)).context("at the newest levels")
}

/// Replaces a broker, and then a dedicated controller if there are any.
fn replace(cluster: &mut Cluster, broker: i32, successor: Implementation) -> Result<()> {
    for id in cluster.others(0).into_iter().filter(|id| id % 3 == broker % 3) {
        check_log(cluster.node(id))?;
        cluster.node_mut(id).stop()?;
        cluster.launch_as(&[id], successor)?;
        cluster.await_in_sync()?;
    }
    Ok(())
}

/// Deposes an active controller that is the only voter of its implementation.
fn elect_from_majority(cluster: &mut Cluster) -> Result<()> {
    let active = cluster.active_controller()?;
    let is_alike = |id: &i32| cluster.node(*id).implementation() == cluster.node(active).implementation();
    if cluster.controllers().into_iter().filter(is_alike).count() == 1 {
        cluster.pause(active)?;
        cluster.active_controller()?;
        cluster.resume(active)?;
    }
    Ok(())
}

/// Fails if a node could not send a request, or could not read a record, since its last start.
fn check_log(node: &Node) -> Result<()> {
    const PROBLEMS: [&str; 7] = [
        "cannot send a request",
        "cannot replay",
        " fault: ",
        "Error loading",
        "Failed to load metadata",
        "Unknown record type",
        "Unknown message key",
    ];
    let log = node.logged();
    let problems: Vec<&str> =
        log.lines().filter(|line| PROBLEMS.iter().any(|it| line.contains(it))).collect();
    ensure!(problems.is_empty(), "node {} has logged:\n{}", node.id(), problems.join("\n"));
    Ok(())
}

fn ottla(words: &str) -> Result<Output> {
    let mut command = process::bound(&artifacts::ottla_binary()?.display().to_string());
    command.args(words.split_whitespace());
    process::output(command, TIMEOUT)
}

fn succeed(words: &str) -> Result<()> {
    let output = ottla(words)?;
    ensure!(output.status.success(), "ottla {words}: {output:?}");
    Ok(())
}

/// Runs the preflight check, and returns the subject and the message of each blocker.
fn blockers(arguments: &str) -> Result<Vec<String>> {
    let output = ottla(&format!("cluster preflight --output json {arguments}"))?;
    let report: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    let findings = report["findings"].as_array().context("the report has no findings")?.iter();
    let blockers = findings.filter(|it| it["severity"] == "blocker");
    let blockers: Vec<_> = blockers.map(|it| format!("{}: {}", it["subject"], it["message"])).collect();
    let is_ready = blockers.is_empty();
    ensure!(report["ready"] == is_ready && output.status.code() == Some((!is_ready).into()), "{output:?}");
    Ok(blockers)
}
