//! Lasting failures: a log directory that fails while its broker keeps running, and partitions that lose their whole
//! ISR.

mod outages;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Admin, Producer};
use ottla_client::model::{NodeId, TopicPartition};
use ottla_client::{ClientConfig, Record};
use ottla_e2e::cluster::{Cluster, Shape, TIMEOUT, pause};
use ottla_e2e::disk::Disk;
use ottla_e2e::load::Load;
use ottla_e2e::node::{Implementation, Roles};
use ottla_e2e::tools;
use ottla_e2e::tools::Jars;
use ottla_e2e::wire::{Connection, Replicas};

use crate::Named;
use crate::mixed::verify_replicas;

pub const TESTS: &[Named] = &[
    ("log_directory", log_directory),
    ("dead_directory", dead_directory),
    ("unclean_election", unclean_election),
    ("killed_leader", killed_leader),
    ("stopped_leader", stopped_leader),
    ("outage_late_replica", outages::late_replica),
    ("outage_absent_replica", outages::absent_replica),
    ("outage_damaged_headers", outages::damaged_headers),
    ("outage_unclean_election", outages::unclean_election),
    ("outage_killed_processes", outages::killed_processes),
    ("outage_deleted_segment", outages::deleted_segment),
    ("outage_deleted_partition", outages::deleted_partition),
];

const TOPIC: &str = "failures";
const OFFSETS: &str = "__consumer_offsets";

/// Error codes.
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const KAFKA_STORAGE_ERROR: i16 = 56;

/// A follower's replica moves between the broker's two log directories, and then one directory fails. Other brokers
/// take over the partitions that it led there, while it keeps leading and following in the other directory. After the
/// disk is repaired, it rejoins every ISR.
fn log_directory() -> Result<()> {
    let mut shape = Shape::of(&[Implementation::under_test(); 3]);
    shape.disk = Disk::Second(96);
    let mut cluster = Cluster::start(&shape)?;
    let outcome = lose_directory(&mut cluster);
    cluster.explained(outcome)
}

fn lose_directory(cluster: &mut Cluster) -> Result<()> {
    let mut load = begin_load(cluster)?;
    let committed = load.committed()?;
    let victim = lead_in_second_directory(cluster)?;
    move_follower(cluster, victim)?;
    let lost = second_directory(cluster, victim)?;
    let before = cluster.metadata()?.partitions;
    let (led, followed): (Vec<_>, Vec<_>) = lost.iter().partition(|name| before[*name].leader == victim);
    ensure!(
        !led.is_empty() && !followed.is_empty(),
        "node {victim} leads {led:?} and follows {followed:?} there"
    );
    let begun = Instant::now();
    cluster.node(victim).disk()?.lose_power()?;
    await_all(cluster, |name, state| match lost.contains(name) {
        true => state.leader >= 0 && state.leader != victim && !state.isr.contains(&victim),
        // What else it led it leads, what else it followed it follows.
        false => state.isr.contains(&victim) && (before[name].leader != victim || state.leader == victim),
    })?;
    eprintln!(
        "e2e: {} led and {} followed partitions are left to others after {:.1} s",
        led.len(),
        followed.len(),
        begun.elapsed().as_secs_f64()
    );
    load.await_progress(300)?;
    load.check_group(&committed)?;
    ensure!(cluster.node_mut(victim).runs(), "node {victim} exited although it had another log directory");
    mend_directory(cluster, victim, &lost, load)?;
    verify_replicas(cluster, TOPIC)
}

/// A broker starts while one of its two log directories cannot be read: it leads and follows what it has in the other
/// one, the rest others lead; with a repaired disk it is back everywhere.
fn dead_directory() -> Result<()> {
    let mut shape = Shape::of(&[Implementation::under_test(); 3]);
    shape.disk = Disk::Second(96);
    let mut cluster = Cluster::start(&shape)?;
    let outcome = start_without_directory(&mut cluster);
    cluster.explained(outcome)
}

fn start_without_directory(cluster: &mut Cluster) -> Result<()> {
    let mut load = begin_load(cluster)?;
    let victim = 1;
    let lost = second_directory(cluster, victim)?;
    let before = cluster.metadata()?.partitions;
    let led = |name: &&(String, i32)| before[*name].leader == victim;
    let kept = before.keys().filter(led).find(|name| !lost.contains(*name));
    let (topic, partition) = kept.context("find a partition that it leads in the first directory")?;
    ensure!(lost.iter().any(|name| led(&name)), "node {victim} leads nothing in its second directory");

    cluster.node_mut(victim).stop()?;
    cluster.node(victim).disk()?.lose_power()?;
    let begun = Instant::now();
    cluster.launch(&[victim])?;
    await_all(cluster, |name, state| match lost.contains(name) {
        true => state.leader >= 0 && state.leader != victim && !state.isr.contains(&victim),
        false => state.isr.contains(&victim),
    })?;
    eprintln!(
        "e2e: started without {} of {} partitions, and in sync with the others after {:.1} s",
        lost.len(),
        before.len(),
        begun.elapsed().as_secs_f64()
    );
    elect_preferred(cluster, topic, *partition)?;
    cluster.leader_among(topic, *partition, |leader| leader == victim)?;
    let mut connection = Connection::open(cluster.node(victim).address(), Duration::from_secs(20))?;
    let errors = connection.log_dir_errors()?;
    let path = |path: PathBuf| path.display().to_string();
    let (data, second) = (path(cluster.node(victim).data()), path(cluster.node(victim).second()));
    ensure!(errors == BTreeMap::from([(data, 0), (second, KAFKA_STORAGE_ERROR)]), "{errors:?}");
    for (topic, partition) in &lost {
        let (error, _) = connection.fetch(topic, *partition, 0)?;
        ensure!(error == NOT_LEADER_OR_FOLLOWER, "fetch of {topic}-{partition}: {error}");
    }
    load.await_progress(300)?;

    mend_directory(cluster, victim, &lost, load)
}

/// Partitions for each broker to lead and to follow in each of its directories, and a load on some of them.
fn begin_load(cluster: &mut Cluster) -> Result<Load> {
    cluster.create_topic(TOPIC, 3, 3)?;
    cluster.create_topic("more", 24, 3)?;
    let mut load = cluster.load(TOPIC)?;
    load.await_progress(300)?;
    cluster.await_in_sync()?;
    Ok(load)
}

/// Restarts a node on its repaired disk: it has all that was `lost` where it was, and nothing is missing anywhere.
fn mend_directory(
    cluster: &mut Cluster,
    victim: i32,
    lost: &BTreeSet<(String, i32)>,
    mut load: Load,
) -> Result<()> {
    cluster.node_mut(victim).stop()?;
    cluster.node(victim).disk()?.restore()?;
    cluster.launch(&[victim])?;
    cluster.await_in_sync()?;
    ensure!(
        second_directory(cluster, victim)? == *lost,
        "replicas have moved between the directories of node {victim}"
    );
    load.await_progress(100)?;
    let audit = load.finish()?;
    cluster.await_in_sync()?;
    let bytes = cluster.await_equal_logs(TOPIC)? + cluster.await_equal_logs(OFFSETS)?;
    eprintln!("e2e: {audit}; {bytes} bytes equal on all replicas");
    Ok(())
}

/// Has a partition that is written to led by a node on which it lies in the second directory.
fn lead_in_second_directory(cluster: &mut Cluster) -> Result<i32> {
    // Each directory got one of three partitions at least.
    let there = second_directory(cluster, 1)?;
    let (_, partition) = there
        .into_iter()
        .find(|(topic, _)| topic == TOPIC)
        .context("find a partition in the second directory")?;
    if cluster.leader(TOPIC, partition)? != 1 {
        let address = cluster.node(1).address();
        Connection::open(address, Duration::from_secs(20))?.reassign(TOPIC, partition, &[1, 2, 3])?;
        elect_preferred(cluster, TOPIC, partition)?;
        cluster.leader_among(TOPIC, partition, |leader| leader == 1)?;
    }
    Ok(1)
}

/// Moves a replica with which a node follows to its other directory, and back.
fn move_follower(cluster: &mut Cluster, id: i32) -> Result<()> {
    let mut partitions = cluster.metadata()?.partitions.into_iter();
    let followed = partitions.find(|((topic, _), state)| topic == TOPIC && state.leader != id);
    let ((_, partition), _) = followed.with_context(|| format!("node {id} leads all of {TOPIC}"))?;
    let name = format!("{TOPIC}-{partition}");
    let admin = Admin::new(&ClientConfig::new(&cluster.bootstrap()))?;
    let node = cluster.node(id);
    let (mut from, mut to) = (node.data(), node.second());
    if to.join(&name).is_dir() {
        std::mem::swap(&mut from, &mut to);
    }
    for _ in ["there", "back"] {
        let wish = BTreeMap::from([(TopicPartition::new(TOPIC, partition), to.display().to_string())]);
        admin.alter_replica_log_dirs(NodeId(id), &wish)?.into_values().collect::<Result<(), _>>()?;
        let deadline = Instant::now() + TIMEOUT;
        while from.join(&name).exists() || !to.join(&name).is_dir() {
            ensure!(Instant::now() < deadline, "{name} does not move to {}", to.display());
            pause();
        }
        std::mem::swap(&mut from, &mut to);
    }
    cluster.await_in_sync()
}

/// Has the first replica of a partition made its leader.
fn elect_preferred(cluster: &Cluster, topic: &str, partition: i32) -> Result<()> {
    let bootstrap = cluster.bootstrap();
    let number = partition.to_string();
    let arguments = ["--election-type", "preferred", "--topic", topic, "--partition", &number];
    let arguments = [&["--bootstrap-server", &bootstrap], &arguments[..]].concat();
    let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
    let limit = Duration::from_secs(40);
    let outcome = tools::runner()?.tool(Jars::Tools, "kafka-leader-election", &arguments, b"", limit)?;
    ensure!(outcome.status == 0, "elect a preferred leader: {outcome:?}");
    Ok(())
}

/// The partitions that lie in a node's second directory.
fn second_directory(cluster: &Cluster, id: i32) -> Result<BTreeSet<(String, i32)>> {
    let dir = cluster.node(id).second();
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(&dir).with_context(|| format!("list {}", dir.display()))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if let Some((topic, partition)) = name.rsplit_once('-')
            && let Ok(partition) = partition.parse()
        {
            found.insert((topic.to_owned(), partition));
        }
    }
    Ok(found)
}

fn await_all(cluster: &mut Cluster, wanted: impl Fn(&(String, i32), &Replicas) -> bool) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let partitions = cluster.metadata()?.partitions;
        let strange = partitions.iter().find(|(name, state)| !wanted(name, state));
        let Some(strange) = strange else { return Ok(()) };
        ensure!(Instant::now() < deadline, "still {strange:?}");
        pause();
    }
}

/// The partitions of a killed broker get other leaders before any timeout, also if it was the active controller.
fn killed_leader() -> Result<()> {
    let mut shape = Shape::of(&[Implementation::under_test(); 3]);
    shape.extra = "broker.session.timeout.ms=15000\nbroker.heartbeat.interval.ms=2000\n".into();
    let mut cluster = Cluster::start(&shape)?;
    let outcome = kill_leader(&mut cluster);
    cluster.explained(outcome)
}

fn kill_leader(cluster: &mut Cluster) -> Result<()> {
    cluster.create_topic(TOPIC, 6, 3)?;
    cluster.await_in_sync()?;
    let victims: [fn(&Cluster, i32) -> i32; 2] =
        [|cluster, controller| cluster.others(controller)[0], |_, controller| controller];
    for victim in victims {
        let took = quickest(4.0, || {
            let controller = cluster.active_controller()?;
            time_without_leader(cluster, victim(cluster, controller))
        })?;
        // The shortest timeout is a third of the session, which is 5 seconds.
        ensure!(took < 4.0, "the failover took {took:.1} s, which is too long");
    }
    Ok(())
}

/// The least that `measure` finds in up to three tries, as the machine may stall during one: below `limit` the first is
/// enough.
fn quickest(limit: f64, mut measure: impl FnMut() -> Result<f64>) -> Result<f64> {
    let mut best = f64::MAX;
    for _ in 0..3 {
        best = best.min(measure()?);
        if best < limit {
            break;
        }
    }
    Ok(best)
}

/// Kills a broker and restarts it. Returns the seconds until others led and it had left every ISR.
fn time_without_leader(cluster: &mut Cluster, victim: i32) -> Result<f64> {
    let begun = Instant::now();
    cluster.kill(&[victim])?;
    await_all(cluster, |(topic, _), state| {
        topic != TOPIC || state.leader >= 0 && !state.isr.contains(&victim)
    })?;
    let took = begun.elapsed().as_secs_f64();
    eprintln!("e2e: the failover took {took:.1} s");
    cluster.launch(&[victim])?;
    cluster.await_in_sync()?;
    Ok(took)
}

/// A node that is stopped hands over what it leads, be it the quorum: a producer to all its partitions hardly waits.
fn stopped_leader() -> Result<()> {
    let mut shape = Shape::of(&[Implementation::under_test(); 3]);
    // Without the hand-over, the producer would wait for a third of the session.
    shape.extra = "broker.session.timeout.ms=15000\nbroker.fast.failover.enable=false\n".into();
    let mut cluster = Cluster::start(&shape)?;
    let outcome = restart_each(&mut cluster);
    cluster.explained(outcome)
}

fn restart_each(cluster: &mut Cluster) -> Result<()> {
    const PARTITIONS: i32 = 6;
    cluster.create_topic(TOPIC, PARTITIONS, 3)?;
    let producer = Producer::new(&ClientConfig::new(&cluster.bootstrap()))?;
    let (longest_ms, ends) = (AtomicU64::new(0), AtomicBool::new(false));
    let write = || -> Result<()> {
        while !ends.load(Ordering::Acquire) {
            let begun = Instant::now();
            let sent = (0..PARTITIONS).map(|of| producer.send(Record::to(TOPIC).value("v").partition(of)));
            let sent: Vec<_> = sent.collect::<Result<_, _>>()?;
            sent.into_iter().try_for_each(|receipt| receipt.wait().map(drop))?;
            longest_ms.fetch_max(begun.elapsed().as_millis() as u64, Ordering::AcqRel);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        let mut restart = |id| -> Result<f64> {
            let controls = cluster.active_controller()? == id;
            longest_ms.store(0, Ordering::Release);
            cluster.node_mut(id).stop()?;
            cluster.launch(&[id])?;
            cluster.await_in_sync()?;
            let waited = longest_ms.load(Ordering::Acquire);
            eprintln!("e2e: node {id} is back, writing waited {waited} ms (active controller: {controls})");
            Ok(waited as f64)
        };
        let restarted = (1..=3).try_for_each(|id| {
            let waited = quickest(1000.0, || restart(id))?;
            ensure!(waited < 1000.0, "the producer was blocked for {waited} ms while node {id} restarted");
            Ok(())
        });
        ends.store(true, Ordering::Release);
        writer.join().expect("the writer does not panic")?;
        restarted
    })
}

/// A controller and three brokers, of which two go, the one that is in sync last.
fn unclean_election() -> Result<()> {
    let shape = |implementation| {
        let mut shape = Shape::of(&[implementation; 4]);
        for (_, roles) in &mut shape.members[..3] {
            *roles = Roles::Broker;
        }
        shape.members[3].1 = Roles::Controller;
        shape
    };
    crate::tools::compare_clusters("unclean", shape)
}
