//! Apache's command-line tools must print the same on Ottla as on Apache Kafka, including errors and exit codes.
//!
//! The scenarios are in `testdata/tools`. The transcripts of the last run are in `target/e2e/transcripts`.
//!
//! Scenarios on several nodes have no recording, and run only in the full tier.

use anyhow::Result;
use ottla_e2e::cluster::{Cluster, Shape, Voters};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::scenario::{GROUP_CONFIGS, Scenario, Tools};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("cluster", || compare("cluster")),
    ("topics", || compare("topics")),
    ("console", || compare("console")),
    ("configs", || compare("configs")),
    ("controllers", || compare("controllers")),
    ("groups", || compare("groups")),
    ("share_groups", || compare_groups("share-groups")),
    ("streams_groups", || compare_groups("streams-groups")),
    ("offsets", || compare("offsets")),
    ("transactions", || compare("transactions")),
    ("dump", || compare("dump")),
    ("metadata_shell", metadata_shell),
    ("perf", || compare("perf")),
    ("three_nodes", || compare_trios("three-nodes", Voters::Dynamic, None)),
    ("three_static_nodes", || compare_trios("three-static-nodes", Voters::Static, Some("4.2"))),
];

fn compare(name: &str) -> Result<()> {
    compare_on(name, |implementation| Node::start(implementation, ""))
}

fn compare_groups(name: &str) -> Result<()> {
    compare_on(name, |implementation| Node::start(implementation, GROUP_CONFIGS))
}

/// kafka-metadata-shell is published up to 4.3.1 and knows no later metadata version.
fn metadata_shell() -> Result<()> {
    compare_on("shell", |implementation| Node::start_as_of("4.3", implementation))
}

/// Uses a fresh node, because scenarios list all topics and groups and show producer ids.
fn compare_on(name: &str, start: impl Fn(Implementation) -> Result<Node>) -> Result<()> {
    let scenario = Scenario::read(name)?;
    let expected = scenario.recorded(&start)?;
    scenario.check(Tools::Apache, &start(Implementation::under_test())?, &expected)
}

/// Compares clusters of three nodes that have the features of `release`.
fn compare_trios(name: &str, voters: Voters, release: Option<&'static str>) -> Result<()> {
    compare_clusters(name, |implementation| Shape { release, ..Shape::slow_trio(implementation, voters) })
}

/// Runs a scenario on a cluster of Apache Kafka, and then on one of the implementation under test.
pub fn compare_clusters(name: &str, shape: impl Fn(Implementation) -> Shape) -> Result<()> {
    let scenario = Scenario::read(name)?;
    let expected = scenario.live(&mut Cluster::start(&shape(Implementation::Apache))?)?;
    let mut cluster = Cluster::start(&shape(Implementation::under_test()))?;
    let outcome = scenario.check(Tools::Apache, &mut cluster, &expected);
    cluster.explained(outcome)
}
