//! One consumer group with a member on each client library, all with `group.protocol=consumer`.

use anyhow::{Context, Result, ensure};
use ottla_client::CoordinatorKey;
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::node::Implementation;

use super::PROPERTIES;
use super::group::{Group, Library, Protocol};
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::observer::{OFFSETS_TOPIC, Observer};

const GROUP: &str = "four-clients";
const TOPIC: &str = "numbers";
const PARTITIONS: usize = 12;
/// How many records are produced for each number of the [`Feeder`].
const LOAD_FACTOR: usize = 10;

const MEMBERS: [(&str, Library); 4] = [
    ("java", Library::Java),
    ("librdkafka", Library::Librdkafka),
    ("franz-go", Library::FranzGo),
    ("ottla", Library::Ottla),
];

/// The members join while records flow, and the last one takes over all partitions when the others have left.
pub fn join_and_leave(observer: &Observer) -> Result<()> {
    observer.create_topics(&[TOPIC], &[&[1][..]; PARTITIONS])?;
    let (mut group, feeder) = start(observer)?;
    for (name, _) in &MEMBERS[..3] {
        group.leave(name)?;
    }
    settle(&group)?;
    group.audit(feeder.finish()? * LOAD_FACTOR)?;
    for (name, _) in MEMBERS {
        ensure!(group.tally(name).lost == 0, "member {name} was fenced");
    }
    Ok(())
}

/// Kills each member once, and the coordinator in a stable group, in four rebalances and together with a member.
pub fn under_kills() -> Result<()> {
    let shape = Shape { extra: PROPERTIES.into(), ..Shape::of(&[Implementation::under_test(); 3]) };
    let mut cluster = Cluster::start(&shape)?;
    let outcome = inject_kills(&mut cluster);
    cluster.explained(outcome)
}

fn inject_kills(cluster: &mut Cluster) -> Result<()> {
    cluster.create_topic(TOPIC, PARTITIONS as i32, 3)?;
    let observer = Observer::new(&cluster.bootstrap())?;
    let (mut group, feeder) = start(&observer)?;
    let coordinator = || observer.coordinator(&CoordinatorKey::Group(GROUP.into()));

    let before = group.await_stable()?;
    fail_over(cluster, &group, coordinator()?).context("kill the coordinator of the stable group")?;
    let after = group.await_stable()?;
    ensure!(after.members == before.members, "the failover changed {before:?} to {after:?}");

    for (name, library) in MEMBERS {
        group.kill(name)?;
        settle(&group).with_context(|| format!("kill member {name}"))?;
        let (successor, id) = (format!("{name}-2"), coordinator()?);
        group.join(&successor, library, Protocol::Consumer, &[])?;
        group.await_member(&successor)?;
        fail_over(cluster, &group, id)
            .with_context(|| format!("kill the coordinator as {successor} joins"))?;
    }

    // The new coordinator must expire a member from which it has never received a heartbeat.
    group.kill("java-2")?;
    fail_over(cluster, &group, coordinator()?).context("kill the coordinator and a member")?;

    let fed = feeder.finish()? * LOAD_FACTOR;
    group.audit(fed)?;
    eprintln!("e2e: {fed} records consumed");
    cluster.await_equal_logs(OFFSETS_TOPIC).map(drop)
}

/// Starts the load and all members, and waits until they share the partitions.
fn start(observer: &Observer) -> Result<(Group, Feeder)> {
    let mut group = Group::new(observer.bootstrap(), GROUP, TOPIC, PARTITIONS)?;
    group.commit_start()?;
    for (name, library) in MEMBERS {
        group.join(name, library, Protocol::Consumer, &[])?;
    }
    let mut feed = feeder::to_topic(observer, TOPIC, PARTITIONS, |number| number.to_string())?;
    let feeder = Feeder::start(move |numbers| feed(numbers.start * LOAD_FACTOR..numbers.end * LOAD_FACTOR));
    settle(&group)?;
    Ok((group, feeder))
}

/// Kills a node, and restarts it once the group works without it.
fn fail_over(cluster: &mut Cluster, group: &Group, id: i32) -> Result<()> {
    cluster.kill(&[id])?;
    settle(group)?;
    cluster.launch(&[id])?;
    cluster.await_in_sync()
}

fn settle(group: &Group) -> Result<()> {
    group.await_stable()?;
    group.await_progress()
}
