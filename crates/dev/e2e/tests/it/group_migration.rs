//! Live groups of every type that pass between Apache Kafka and Ottla: with a node's directory, or with the leadership
//! of partitions in a mixed cluster.
//!
//! In the mixed cluster, the group coordinator, the share coordinator and a share-partition's leader move through all
//! eight placements on the two implementations.
//!
//! After each takeover or move, all member ids, epochs and assignments must be unchanged, and a second share group must
//! have its exact lag and delivery counts. Each implementation then rebalances the groups that it has loaded. Apache
//! Kafka's group and share coordinators must log no error and skip no record.

mod delivery_probe;
mod live_groups;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::node::{Implementation, Node};

use self::delivery_probe::DeliveryProbe;
use self::live_groups::LiveGroups;
use crate::leaders::move_leader;
use crate::share_groups::STATE_TOPIC;
use crate::takeover::End;
use crate::transactions::observer::{OFFSETS_TOPIC, Observer};
use crate::{Named, consumer_groups, share_groups};

pub const TESTS: &[Named] = &[
    ("takeover_after_clean_stop", || takeover(Implementation::Apache, End::Stop)),
    ("takeover_after_kill", || takeover(Implementation::Apache, End::Kill)),
    ("takeover_from_kafka_4_2", || takeover(Implementation::Older("4.2"), End::Stop)),
    ("mixed_cluster", mixed_cluster),
];

/// Timeouts that a starting or stalled JVM does not miss.
const TIMEOUTS: &str = "group.consumer.session.timeout.ms=45000
group.streams.session.timeout.ms=45000
broker.session.timeout.ms=10000
broker.heartbeat.interval.ms=500
replica.lag.time.max.ms=30000
";

/// The nodes of the mixed cluster that lead partitions. The third only follows.
const APACHE: i32 = 1;
const OTTLA: i32 = 2;

/// A role in the mixed cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Role {
    GroupCoordinator,
    ShareCoordinator,
    SharePartitionLeader,
}

/// Moves that begin and end with all roles on Apache Kafka, and pass through all eight placements. The share
/// coordinator moves in both directions under the leader of each implementation.
const MOVES: [(Role, i32); 8] = [
    (Role::ShareCoordinator, OTTLA),
    (Role::SharePartitionLeader, OTTLA),
    (Role::ShareCoordinator, APACHE),
    (Role::GroupCoordinator, OTTLA),
    (Role::ShareCoordinator, OTTLA),
    (Role::SharePartitionLeader, APACHE),
    (Role::ShareCoordinator, APACHE),
    (Role::GroupCoordinator, APACHE),
];

fn properties() -> String {
    [consumer_groups::PROPERTIES, share_groups::PROPERTIES, TIMEOUTS].concat()
}

/// Ottla takes over Apache Kafka's directory and hands it back. Each rebalances the groups that it has taken over.
fn takeover(apache: Implementation, end: End) -> Result<()> {
    let mut node = Node::start(apache, &properties())?;
    let outcome = hand_over_and_back(&mut node, end);
    node.explained(outcome)
}

fn hand_over_and_back(node: &mut Node, end: End) -> Result<()> {
    let (observer, apache) = (Observer::new(&node.bootstrap())?, node.implementation());
    let probe = DeliveryProbe::create(&observer, &[1])?;
    let mut groups = LiveGroups::start(&observer, &[1])?;
    let mut hand_over = |groups: &LiveGroups<'_>, successor| {
        let outcome = probe.across(|| {
            groups.across(|| {
                match end {
                    End::Stop => drop(node.stop()?),
                    End::Kill => node.kill()?,
                }
                node.launch_as(successor).map(drop)
            })
        });
        outcome.with_context(|| format!("takeover by {successor:?}"))
    };
    hand_over(&groups, Implementation::under_test())?;
    groups.grow()?;
    hand_over(&groups, apache)?;
    groups.shrink()?;
    groups.finish()?;
    check_coordinator_log(node)
}

fn mixed_cluster() -> Result<()> {
    let ottla = Implementation::under_test();
    let shape = Shape { extra: properties(), ..Shape::of(&[Implementation::Apache, ottla, ottla]) };
    let mut cluster = Cluster::start(&shape)?;
    let outcome = move_roles(&mut cluster);
    cluster.explained(outcome)
}

fn move_roles(cluster: &mut Cluster) -> Result<()> {
    cluster.await_in_sync()?;
    let (observer, replicas) = (Observer::new(&cluster.bootstrap())?, cluster.brokers());
    let probe = DeliveryProbe::create(&observer, &replicas)?;
    // Creates the internal topics.
    probe.across(|| Ok(()))?;
    for role in [Role::GroupCoordinator, Role::ShareCoordinator] {
        place(cluster, &observer, role, APACHE)?;
    }
    let mut groups = LiveGroups::start(&observer, &replicas)?;
    for (step, (role, node)) in MOVES.into_iter().enumerate() {
        let outcome = probe.across(|| groups.across(|| place(cluster, &observer, role, node)));
        outcome.with_context(|| format!("step {step}, which moves the {role:?} to node {node}"))?;
        match (role, node) {
            (Role::GroupCoordinator, OTTLA) => groups.grow()?,
            (Role::GroupCoordinator, _) => groups.shrink()?,
            _ => {}
        }
    }
    groups.finish()?;
    for topic in [OFFSETS_TOPIC, STATE_TOPIC] {
        cluster.await_equal_logs(topic)?;
    }
    check_coordinator_log(cluster.node(APACHE))
}

fn place(cluster: &mut Cluster, observer: &Observer, role: Role, node: i32) -> Result<()> {
    let topics: &[&str] = match role {
        Role::GroupCoordinator => &[OFFSETS_TOPIC],
        Role::ShareCoordinator => &[STATE_TOPIC],
        Role::SharePartitionLeader => &[live_groups::SHARE, delivery_probe::TOPIC],
    };
    topics.iter().try_for_each(|topic| move_leader(cluster, observer, topic, 0, node))
}

/// Fails if Apache Kafka's group or share coordinator has logged an error since the node's last start, or their loader
/// a warning, which it does for a record that it skips.
fn check_coordinator_log(node: &Node) -> Result<()> {
    let is_problem = |line: &&str| {
        let is_from = |logger: &str| line.contains(&format!("(org.apache.kafka.coordinator.{logger}"));
        is_from("common.runtime.CoordinatorLoader")
            || (line.starts_with("ERROR") && ["common.", "group.", "share."].into_iter().any(is_from))
    };
    let log = node.logged();
    let problems: Vec<&str> = log.lines().filter(is_problem).collect();
    ensure!(problems.is_empty(), "Apache Kafka's coordinators have logged:\n{}", problems.join("\n"));
    Ok(())
}
