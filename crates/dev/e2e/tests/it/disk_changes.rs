//! A broker returns after a log directory was replaced or given up, under a controller of the other implementation.

use std::fs;
use std::time::Instant;

use anyhow::{Result, ensure};
use ottla_e2e::cluster::{Cluster, Shape, TIMEOUT, Voters, pause};
use ottla_e2e::node::{Implementation, Roles};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("controller_of_apache", || run(Implementation::under_test(), Implementation::Apache)),
    ("broker_of_apache", || run(Implementation::Apache, Implementation::under_test())),
];

const BROKER: i32 = 1;
const PARTITIONS: i32 = 20;

/// Without preferred elections, a partition that misses its election stays without a leader.
const PROPERTIES: &str = "log.dirs={home}/data,{home}/more
auto.leader.rebalance.enable=false
";

fn run(broker: Implementation, controller: Implementation) -> Result<()> {
    let members = vec![(broker, Roles::Broker), (controller, Roles::Controller)];
    let shape = Shape { members, voters: Voters::Static, extra: PROPERTIES.into(), ..Shape::of(&[]) };
    let mut cluster = Cluster::start(&shape)?;
    let outcome = change_disks(&mut cluster);
    cluster.explained(outcome)
}

fn change_disks(cluster: &mut Cluster) -> Result<()> {
    cluster.create_topic("orders", PARTITIONS, 1)?;
    let (data, second) = (cluster.node(BROKER).data(), cluster.node(BROKER).second());

    // The second disk is replaced by an empty one.
    cluster.node_mut(BROKER).stop()?;
    fs::remove_dir_all(&second)?;
    cluster.node(BROKER).format(&["--ignore-formatted"])?;
    restart(cluster)?;

    // The second disk is given up after its partitions were moved to the first.
    cluster.node_mut(BROKER).stop()?;
    let names = (0..PARTITIONS).map(|partition| format!("orders-{partition}"));
    let moved: Vec<String> = names.filter(|name| second.join(name).exists()).collect();
    ensure!(!moved.is_empty(), "the second directory has no partitions");
    moved.iter().try_for_each(|name| fs::rename(second.join(name), data.join(name)))?;
    let properties = cluster.node(BROKER).properties();
    fs::write(&properties, format!("{}log.dirs={}\n", fs::read_to_string(&properties)?, data.display()))?;
    restart(cluster)
}

/// Starts the broker and waits until it leads all partitions.
fn restart(cluster: &mut Cluster) -> Result<()> {
    cluster.launch(&[BROKER])?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let led =
            cluster.metadata()?.partitions.values().filter(|partition| partition.leader == BROKER).count();
        if led == PARTITIONS as usize {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "only {led} of {PARTITIONS} partitions have a leader");
        pause();
    }
}
