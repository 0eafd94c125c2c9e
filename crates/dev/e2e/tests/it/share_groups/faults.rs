//! Java and Ottla members of one share group on three nodes, whose leaders and coordinators move, stop and are killed.

use anyhow::{Context, Result};
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::node::Implementation;

use super::consumer::ShareClient;
use super::queue::Queue;
use super::workload::Workload;
use super::{PROPERTIES, STATE_TOPIC};
use crate::leaders::move_leader;
use crate::takeover::End;
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::observer::{OFFSETS_TOPIC, Observer};

const QUEUE: &str = "jobs";
/// How many records each number of the feeder stands for.
const LOAD_FACTOR: usize = 10;

/// The leader of each partition before a fault. Node 1 has no coordinator, node 2 has the share coordinator and a
/// share-partition that uses it locally, and node 3 has the group coordinator and leads the dead-letter topic.
const LEADERS: [(&str, i32, i32); 6] = [
    (QUEUE, 0, 1),
    (QUEUE, 1, 1),
    (QUEUE, 2, 2),
    (STATE_TOPIC, 0, 2),
    (OFFSETS_TOPIC, 0, 3),
    ("dlq.jobs", 0, 3),
];

pub fn run() -> Result<()> {
    let shape = Shape { extra: PROPERTIES.into(), ..Shape::of(&[Implementation::under_test(); 3]) };
    let mut cluster = Cluster::start(&shape)?;
    let outcome = run_on(&mut cluster);
    cluster.explained(outcome)
}

fn run_on(cluster: &mut Cluster) -> Result<()> {
    cluster.await_in_sync()?;
    let observer = Observer::new(&cluster.bootstrap())?;
    let queue = Queue::create(&observer, QUEUE, &[&[1, 2, 3][..]; 3])?;
    queue.enable_dead_letters(&[1, 2, 3])?;
    let mut workload = Workload::new(&queue)?;
    for (java, ottla, mode) in
        [("java-batch", "ottla-batch", "batch_optimized"), ("java-limit", "ottla-limit", "record_limit")]
    {
        workload.join(java, &ShareClient::java(observer.bootstrap())?, mode)?;
        workload.join(ottla, &ShareClient::ottla(observer.bootstrap()), mode)?;
    }
    queue.await_stable(4)?;
    let mut feed = feeder::to_topic(&observer, QUEUE, 3, |number| number.to_string())?;
    let feeder = Feeder::start(move |numbers| feed(numbers.start * LOAD_FACTOR..numbers.end * LOAD_FACTOR));
    workload.await_progress()?;

    // Each partition moves by itself, first to the node after its leader and then to its leader.
    for (topic, partition, leader) in LEADERS {
        for leader in [leader % 3 + 1, leader] {
            move_leader(cluster, &observer, topic, partition, leader)?;
            workload
                .await_progress()
                .with_context(|| format!("after {topic}-{partition} moved to {leader}"))?;
        }
    }
    for (end, fault) in [(End::Stop, "stop"), (End::Kill, "kill")] {
        for id in cluster.brokers() {
            restart(cluster, &observer, &workload, id, end)
                .with_context(|| format!("{fault} of node {id}"))?;
        }
    }

    let ledger = workload.finish(&queue, feeder.finish()? * LOAD_FACTOR)?;
    ledger.audit_dead_letters(&queue)?;
    eprintln!("e2e: {ledger}");
    cluster.await_in_sync()?;
    [QUEUE, STATE_TOPIC, OFFSETS_TOPIC]
        .into_iter()
        .try_for_each(|topic| cluster.await_equal_logs(topic).map(drop))
}

/// Ends a node, and starts it again once the group works without it. Then all partitions return to their leaders.
fn restart(cluster: &mut Cluster, observer: &Observer, workload: &Workload, id: i32, end: End) -> Result<()> {
    match end {
        End::Stop => drop(cluster.node_mut(id).stop()?),
        End::Kill => cluster.kill(&[id])?,
    }
    for (topic, partition, _) in LEADERS {
        cluster.leader_among(topic, partition, |leader| leader != id)?;
    }
    workload.await_progress().context("while the node is down")?;
    cluster.launch(&[id])?;
    cluster.await_in_sync()?;
    for (topic, partition, leader) in LEADERS {
        move_leader(cluster, observer, topic, partition, leader)?;
    }
    workload.await_progress()
}
