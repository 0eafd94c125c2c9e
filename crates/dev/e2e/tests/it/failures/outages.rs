//! A partition loses all its replicas: the election of the best log, and the claims of brokers that return.
//!
//! The brokers go down in the order of their ids. So 1 is not eligible, 2 and 3 are, and 3 is the last known leader.
//! They run on loopback, because `ip netns exec` gives each process new mounts. Claims need Linux 6.8.

use std::fs::{self, File};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::Producer;
use ottla_client::{ClientConfig, Record};
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT, batches, eventually_within, pause};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::Implementation;
use ottla_e2e::{artifacts, process};

use crate::repair::damage;

const TOPIC: &str = "outage";
const LOG: &str = "outage-0";
/// The records of one call of [`produce`], each in a batch of its own.
const ROUND: usize = 10;
/// Longer than a session.
const LATE: Duration = Duration::from_secs(4);

/// The longest log returns last, and to another controller.
pub fn late_replica() -> Result<()> {
    run("", |cluster| {
        cut_power(cluster, [3, 2, 1])?;
        cluster.launch(&[2, 3])?;
        stays_leaderless(cluster)?;
        let controller = cluster.active_controller()?;
        cluster.kill(&[controller])?;
        cluster.launch(&[1])?;
        expect_leader(cluster, 1)?;
        let reports =
            ["broker 1 ends at offset 30", "broker 2 ends at offset 20", "broker 3 ends at offset 10"];
        ensure!(reports.iter().all(|it| controllers_logged(cluster, it) > 0), "the reports were not logged");
        expect_records(cluster, 3 * ROUND)
    })
}

/// After the timeout, the longest of the other logs is elected.
pub fn absent_replica() -> Result<()> {
    run("unclean.recovery.timeout.ms=8000\n", |cluster| {
        cut_power(cluster, [3, 1, 2])?;
        let began = Instant::now();
        cluster.launch(&[2, 3])?;
        expect_leader(cluster, 2)?;
        ensure!(began.elapsed() >= Duration::from_secs(8), "elected after {:?}", began.elapsed());
        cluster.launch(&[1])?;
        expect_records(cluster, 3 * ROUND)
    })
}

/// One bit gives each of the shorter logs the highest offset or the highest epoch.
pub fn damaged_headers() -> Result<()> {
    run("", |cluster| {
        cut_power(cluster, [3, 2, 1])?;
        for (id, header_byte) in [(2, 6), (3, 14)] {
            cluster.node_mut(id).launcher.expects_damage = true;
            let log = cluster.node(id).log_of(LOG);
            let last_batch: usize = batches(&log)?.values().rev().skip(1).map(Vec::len).sum();
            damage::flip(&damage::segment_of(&log, 0)?, last_batch + header_byte)?;
        }
        cluster.launch(&[1, 2, 3])?;
        expect_leader(cluster, 1)?;
        // A replica keeps the records of an unknown epoch, because the metadata may have gone back.
        cluster.node_mut(3).stop()?;
        fs::remove_dir_all(cluster.node(3).log_of(LOG))?;
        cluster.launch(&[3])?;
        expect_records(cluster, 3 * ROUND)
    })
}

/// An eligible replica is absent, and the operator's election takes the longer log instead of the first.
pub fn unclean_election() -> Result<()> {
    run("", |cluster| {
        let replicas = cluster.partition(TOPIC, 0)?.replicas;
        let others: Vec<i32> = replicas.into_iter().filter(|id| *id != 3).collect();
        cut_power(cluster, [3, others[0], others[1]])?;
        cluster.launch(&others)?;
        stays_leaderless(cluster)?;
        let mut elect = process::bound(&artifacts::ottla_binary()?.to_string_lossy());
        elect.args(["elect", "unclean", "--all", "--yes", "--bootstrap", &cluster.node(1).bootstrap()]);
        let output = process::output(elect, TIMEOUT)?;
        ensure!(output.status.success(), "{output:?}");
        expect_leader(cluster, others[1])?;
        cluster.launch(&[3])?;
        expect_records(cluster, 3 * ROUND)
    })
}

/// After `kill -9` a replica is still eligible, unless its file system was mounted again.
pub fn killed_processes() -> Result<()> {
    run("", |cluster| {
        produce(cluster, 100)?;
        take_down(cluster, |cluster, id| cluster.kill(&[id]))?;
        cluster.node(3).disk()?.restore()?;
        ensure!(cluster.node(3).data().join(".ottla-running").exists(), "broker 3 has left no claim");
        cluster.launch(&[3])?;
        stays_leaderless(cluster)?;
        cluster.launch(&[2])?;
        expect_leader(cluster, 2)?;
        ensure!(controllers_logged(cluster, "uncleanly") == 0, "the election was unclean");
        cluster.launch(&[1])?;
        expect_records(cluster, ROUND)
    })
}

/// The last leader loses its last segment after a clean shutdown.
pub fn deleted_segment() -> Result<()> {
    run("log.segment.bytes=1048576\n", |cluster| {
        produce(cluster, 300_000)?;
        (1..=3).try_for_each(|id| cluster.node_mut(id).stop().map(drop))?;
        let segments = artifacts::sorted(&cluster.node(3).log_of(LOG), "log")?;
        ensure!(segments.len() > 1, "the log has not rolled");
        fs::remove_file(&segments[segments.len() - 1])?;
        expect_withdrawal(cluster)
    })
}

/// The last leader loses the partition's directory after `kill -9`.
pub fn deleted_partition() -> Result<()> {
    run("", |cluster| {
        produce(cluster, 100)?;
        take_down(cluster, |cluster, id| cluster.kill(&[id]))?;
        fs::remove_dir_all(cluster.node(3).log_of(LOG))?;
        expect_withdrawal(cluster)
    })
}

/// Broker 3 returns first. It must not lead, because the others would truncate their logs.
fn expect_withdrawal(cluster: &mut Cluster) -> Result<()> {
    cluster.node_mut(3).launcher.expects_damage = true;
    cluster.launch(&[3])?;
    stays_leaderless(cluster)?;
    ensure!(cluster.node(3).logged().contains("registering again"), "broker 3 has withdrawn no claim");
    cluster.launch(&[1, 2])?;
    expect_leader(cluster, 2)?;
    expect_records(cluster, ROUND)
}

fn run(extra: &str, test: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let (disk, hosts) = (Disk::Loop(96), Hosts::Loopback);
    let mut cluster =
        Cluster::start(&Shape { disk, hosts, extra: extra.into(), ..Shape::apart(Implementation::Ottla) })?;
    let outcome = cluster.create_topic(TOPIC, 1, 3).and_then(|()| test(&mut cluster));
    cluster.explained(outcome)
}

fn produce(cluster: &mut Cluster, value_bytes: usize) -> Result<()> {
    let producer = Producer::new(&ClientConfig::new(&cluster.bootstrap()))?;
    for _ in 0..ROUND {
        producer.send(Record::to(TOPIC).value(&vec![b'v'; value_bytes]).partition(0))?.wait()?;
    }
    cluster.await_equal_logs(TOPIC).map(drop)
}

/// Produces three rounds, syncs one broker of `order` after each, and cuts the power of all.
fn cut_power(cluster: &mut Cluster, order: [i32; 3]) -> Result<()> {
    for id in order {
        produce(cluster, 100)?;
        rustix::fs::syncfs(File::open(cluster.node(id).data())?)?;
    }
    take_down(cluster, |cluster, id| {
        cluster.node(id).disk()?.lose_power()?;
        cluster.kill(&[id])
    })?;
    for (rounds, id) in (1..).zip(order) {
        cluster.node(id).disk()?.restore()?;
        let kept = batches(&cluster.node(id).log_of(LOG))?.len();
        ensure!(kept == rounds * ROUND, "broker {id} has kept {kept} records, but synced {rounds} rounds");
    }
    Ok(())
}

/// Ends each broker when the previous one has left the ISR.
fn take_down(cluster: &mut Cluster, end: impl Fn(&mut Cluster, i32) -> Result<()>) -> Result<()> {
    for id in [1, 2] {
        end(cluster, id)?;
        eventually_within(TIMEOUT, || {
            let has_left = !cluster.partition(TOPIC, 0)?.isr.contains(&id);
            has_left.then_some(()).with_context(|| format!("broker {id} stays in the ISR"))
        })?;
    }
    let fencings = controllers_logged(cluster, "fencing broker");
    end(cluster, 3)?;
    eventually_within(TIMEOUT, || {
        (controllers_logged(cluster, "fencing broker") > fencings)
            .then_some(())
            .context("broker 3 is not fenced")
    })
}

/// Returns how often the controllers have logged `text`.
fn controllers_logged(cluster: &Cluster, text: &str) -> usize {
    cluster.controllers().into_iter().map(|id| cluster.node(id).logged().matches(text).count()).sum()
}

fn stays_leaderless(cluster: &mut Cluster) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < LATE {
        let state = cluster.partition(TOPIC, 0)?;
        ensure!(state.leader < 0, "the partition has not waited: {state:?}");
        pause();
    }
    Ok(())
}

fn expect_leader(cluster: &mut Cluster, expected: i32) -> Result<()> {
    let leader = cluster.leader(TOPIC, 0)?;
    ensure!(leader == expected, "broker {leader} was elected instead of {expected}");
    Ok(())
}

/// Checks that all replicas have `count` records, and take more.
fn expect_records(cluster: &mut Cluster, count: usize) -> Result<()> {
    cluster.await_in_sync()?;
    produce(cluster, 100)?;
    let found = batches(&cluster.node(1).log_of(LOG))?.len() - ROUND;
    ensure!(found == count, "{found} of {count} records are left");
    Ok(())
}
