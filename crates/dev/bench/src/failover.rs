//! The duration of a failover on three nodes, with Apache Kafka's default timeouts.
//!
//! The time without a leader is the gap between acknowledged records of a producer that refreshes its metadata after
//! every error. The time without an active controller is the gap between created topics.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_protocol::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
};
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{Cell, KAFKA_AND_OTTLA};
use crate::cluster::Cluster;
use crate::connection::{Connection, Topic};
use crate::load::joined;
use crate::report::Target;
use crate::subject::Subject;
use crate::{payload, wait};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The records that the producer sends before the leader fails.
const RECORDS_BEFORE: usize = 200;

/// Stops or kills a node.
type End = fn(&mut Subject) -> Result<()>;

pub fn cell() -> Cell {
    Cell::alone("rf3-failover", KAFKA_AND_OTTLA, measure)
}

fn measure(bench: &Bench<'_>) -> Result<()> {
    let mut cluster = Cluster::start(bench, 3)?;
    // The best of several, because the nodes share a disk, which sometimes delays a sync by half a second.
    let mut note = |name, target, fail: fn(&mut Cluster, End) -> Result<Duration>, end: End| {
        let mut failures = 0..bench.options.runs.max(1);
        let best =
            failures.try_fold(Duration::MAX, |best, _| fail(&mut cluster, end).map(|gap| best.min(gap)))?;
        bench.note_as(name, "ms", target, best.as_secs_f64() * 1e3);
        anyhow::Ok(())
    };
    let (stopped, killed) = (Target::Value(50.0), Target::OfKafka(1.0));
    note("leader stopped, until the next ack", stopped, without_leader, Subject::stop)?;
    note("leader killed, until the next ack", killed, without_leader, Subject::kill)?;
    note("leader and active controller killed, until the next ack", killed, without_both, Subject::kill)?;
    note("active controller stopped, until the next topic", stopped, without_controller, Subject::stop)?;
    note("active controller killed, until the next topic", killed, without_controller, Subject::kill)
}

/// Returns the index of the active controller.
fn await_controller(cluster: &Cluster) -> Result<usize> {
    let request = DescribeQuorumRequest {
        topics: vec![DescribeQuorumRequestTopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![DescribeQuorumRequestPartitionData { partition_index: 0 }],
        }],
    };
    let mut id = 0;
    wait::until("a controller is active", TIMEOUT, || {
        let response = cluster.connect()?.call(&request, 2)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        id = partitions.next().filter(|partition| partition.error_code == 0).map_or(0, |it| it.leader_id);
        Ok(id > 0)
    })?;
    Ok(id as usize - 1)
}

/// Returns a topic and the index of its leader, for which `is_wanted(leader, active controller)` holds.
fn topic_with_leader(cluster: &mut Cluster, is_wanted: fn(usize, usize) -> bool) -> Result<(Topic, usize)> {
    for _ in 0..50 {
        let controller = await_controller(cluster)?;
        let topic = cluster.create(1, &[])?;
        let leader = leader_of(&topic, cluster.nodes[0].address).context("the topic has no leader")?;
        if is_wanted(leader, controller) {
            return Ok((topic, leader));
        }
    }
    bail!("no new topic has the wanted leader")
}

/// Returns the index of the topic's leader, if the node at `address` responds and knows one.
fn leader_of(topic: &Topic, address: SocketAddr) -> Option<usize> {
    let partitions = Connection::open(address).ok()?.partitions_of(&topic.name).ok()?;
    usize::try_from(partitions.first()?.leader_id - 1).ok()
}

/// Ends a leader that is not the active controller, so that only one role fails.
fn without_leader(cluster: &mut Cluster, end: End) -> Result<Duration> {
    let (topic, leader) = topic_with_leader(cluster, |leader, controller| leader != controller)?;
    end_leader(cluster, topic, leader, end)
}

/// Ends a leader that is also the active controller.
fn without_both(cluster: &mut Cluster, end: End) -> Result<Duration> {
    let (topic, leader) = topic_with_leader(cluster, |leader, controller| leader == controller)?;
    end_leader(cluster, topic, leader, end)
}

/// Ends a leader, measures the gap between acknowledged records, and restarts the node.
fn end_leader(cluster: &mut Cluster, topic: Topic, leader: usize, end: End) -> Result<Duration> {
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.address).collect();
    let (ready, is_ready) = mpsc::channel();
    let has_failed = AtomicBool::new(false);
    let gap = thread::scope(|scope| {
        let producer = scope.spawn(|| produce_until_failover(&topic, &addresses, leader, ready, &has_failed));
        if is_ready.recv().is_ok() {
            has_failed.store(true, Ordering::Release);
            end(&mut cluster.nodes[leader])?;
        }
        joined(producer)
    })?;
    cluster.restart(leader)?;
    cluster.await_in_sync(&topic)?;
    cluster.connect()?.delete_topic(&topic)?;
    Ok(gap)
}

/// Produces one record at a time. Returns the gap before the first acknowledgement from another leader.
fn produce_until_failover(
    topic: &Topic,
    addresses: &[SocketAddr],
    first_leader: usize,
    ready: mpsc::Sender<()>,
    has_failed: &AtomicBool,
) -> Result<Duration> {
    let batch = payload::build(1, Codec::None);
    let is_up = |node: &usize| *node != first_leader || !has_failed.load(Ordering::Acquire);
    let (mut leader, mut connection) = (first_leader, Connection::open(addresses[first_leader])?);
    let (mut last, mut acknowledged) = (Instant::now(), 0);
    loop {
        connection.set_timeout(Duration::from_millis(500))?;
        if matches!(connection.produce(topic, 0, &batch), Ok(0)) {
            if leader != first_leader {
                ensure!(has_failed.load(Ordering::Acquire), "the leader moved before the failure");
                return Ok(last.elapsed());
            }
            (last, acknowledged) = (Instant::now(), acknowledged + 1);
            if acknowledged == RECORDS_BEFORE {
                ready.send(())?;
            }
            continue;
        }
        ensure!(last.elapsed() < TIMEOUT, "no record was acknowledged for {TIMEOUT:?}");
        // Uses the first node that reports a leader. Before the failure, that may be the same leader.
        wait::until("the partition has a leader", TIMEOUT, || {
            let reported =
                (0..addresses.len()).filter(is_up).filter_map(|node| leader_of(topic, addresses[node]));
            let open = |node| Some((node, Connection::open(addresses[node]).ok()?));
            let found = reported.filter(is_up).find_map(open);
            Ok(found.map(|found| (leader, connection) = found).is_some())
        })?;
    }
}

/// Ends the active controller, measures the gap between created topics, and restarts the node.
fn without_controller(cluster: &mut Cluster, end: End) -> Result<Duration> {
    let controller = await_controller(cluster)?;
    let other = cluster.nodes[(controller + 1) % cluster.nodes.len()].address;
    let ended = OnceLock::new();
    let (begun, created) = thread::scope(|scope| {
        let creator = scope.spawn(|| create_topics(other, &ended));
        // tidy: thread::sleep, because topics have to be created before the failure too.
        thread::sleep(Duration::from_secs(1));
        let begun = Instant::now();
        let outcome = end(&mut cluster.nodes[controller]);
        ended.get_or_init(Instant::now);
        outcome.and_then(|()| Ok((begun, joined(creator)?)))
    })?;
    cluster.restart(controller)?;
    // Only the gaps that overlap the end of the process count, because the disk causes gaps at other times.
    let gaps = created.windows(2).filter(|pair| pair[1] > begun && pair[0] < *ended.wait());
    gaps.map(|pair| pair[1] - pair[0]).max().context("no topic was created before the failure")
}

/// Creates topics until one is created after the controller has ended. Returns the time of each creation.
fn create_topics(address: SocketAddr, ended: &OnceLock<Instant>) -> Result<Vec<Instant>> {
    let (begun, marker, mut created) = (Instant::now(), payload::now().0, Vec::new());
    while ended.get().is_none_or(|ended| created.last().is_none_or(|last| last < ended)) {
        ensure!(created.last().unwrap_or(&begun).elapsed() < TIMEOUT, "no topic was created for {TIMEOUT:?}");
        let outcome = Connection::open(address).and_then(|mut connection| {
            connection.set_timeout(Duration::from_secs(2))?;
            connection.request_topic(&format!("after-{marker}-{}", created.len()), 1, 1, &[])
        });
        // TOPIC_ALREADY_EXISTS means that an earlier attempt succeeded.
        if outcome.map_or_else(|error| error.to_string().contains(": 36 "), |_| true) {
            created.push(Instant::now());
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(created)
}
