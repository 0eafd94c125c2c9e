//! Clusters of Apache Kafka that Ottla cannot join.

use anyhow::{Result, ensure};
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT, Voters};
use ottla_e2e::node::Implementation::Older;
use ottla_e2e::node::{Node, Roles};
use ottla_e2e::old_broker::{OldBroker, Release};
use ottla_e2e::process;

use super::{blockers, ottla};

const NEEDED: &str = "needs Apache Kafka 3.3 or later";

/// A new node learns the level from the controller, and one that has run finds it in its metadata log.
pub fn level_too_low() -> Result<()> {
    let mut cluster = Cluster::formatted(&Shape {
        members: vec![(Older("3.7"), Roles::Combined), (Older("3.7"), Roles::Broker)],
        voters: Voters::Static,
        release: Some("3.3-IV2"),
        hosts: Hosts::Loopback,
        ..Shape::of(&[])
    })?;
    cluster.launch(&[1])?;
    let found = blockers(&format!("-b {}", cluster.node(1).bootstrap()))?;
    ensure!(matches!(&found[..], [only] if only.contains(NEEDED)), "{found:?}");
    check_rejection(cluster.node(2))?;
    cluster.node_mut(1).stop()?;
    check_rejection(cluster.node(1))
}

fn check_rejection(node: &Node) -> Result<()> {
    let files = || {
        let mut find = process::bound("find");
        find.arg(node.data()).args(["-printf", "%p %s %C@\n"]);
        anyhow::Ok(String::from_utf8(process::output(find, TIMEOUT)?.stdout)?)
    };
    let before = files()?;
    let output = ottla(&format!("server {}", node.properties().display()))?;
    ensure!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(NEEDED),
        "{output:?}"
    );
    let after = files()?;
    ensure!(
        before.contains("meta.properties") && after == before,
        "the files changed from\n{before}to\n{after}"
    );
    Ok(())
}

pub fn zookeeper_mode() -> Result<()> {
    let broker = OldBroker::start(Release::Kafka28)?;
    let found = blockers(&format!("-b {}", broker.bootstrap()))?;
    ensure!(matches!(&found[..], [only] if only.contains("ZooKeeper mode")), "{found:?}");
    Ok(())
}
