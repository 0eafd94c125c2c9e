//! One record pauses and one waits for its time, while a process is killed. Then the offsets are reset.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use ottla_client::Acknowledgement::{Accept, Release};
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT};
use ottla_e2e::node::Implementation;
use ottla_model::{Millis, Offset, TopicPartition};

use super::{SCHEDULED, configure_topic, first_deliveries, now, schedule};
use crate::leaders::move_leader;
use crate::share_groups::consumer::{ShareClient, ShareConsumer};
use crate::share_groups::queue::Queue;
use crate::share_groups::{PROPERTIES, STATE_TOPIC};
use crate::transactions::observer::{Observer, eventually};

const WAIT_MS: i64 = 12_000;
/// A killed member leaves its group soon.
const SESSIONS: &str = "group.share.session.timeout.ms=10000\ngroup.share.min.session.timeout.ms=10000\n";

pub fn run() -> Result<()> {
    let extra = format!("{PROPERTIES}{SESSIONS}");
    let mut cluster =
        Cluster::start(&Shape { extra, hosts: Hosts::Loopback, ..Shape::of(&[Implementation::Ottla; 3]) })?;
    let outcome = run_on(&mut cluster);
    cluster.explained(outcome)
}

fn run_on(cluster: &mut Cluster) -> Result<()> {
    cluster.await_in_sync()?;
    let observer = Observer::new(&cluster.bootstrap())?;
    let queue = Queue::create(&observer, "jobs", &[&[1, 2, 3]])?;
    configure_topic(&observer, queue.name, SCHEDULED)?;
    queue.configure("share.redelivery.backoff.ms", &WAIT_MS.to_string())?;
    // The consumer has the only reference to its process, which is killed with it.
    let start_consumer = || ShareClient::java(observer.bootstrap())?.subscribe(queue.name, &[]);
    let mut consumer = start_consumer()?;
    schedule(&queue, [now()])?;
    consumer.accept_all(&[(0, 1)])?;

    for (first, victim, node) in
        [(1, "leader", Some(1)), (4, "share coordinator", Some(2)), (7, "consumer", None)]
    {
        move_leader(cluster, &observer, queue.name, 0, 1)?;
        move_leader(cluster, &observer, STATE_TOPIC, 0, 2)?;
        schedule(&queue, [now(), now()])?;
        consumer.receive(&first_deliveries([first, first + 1]))?;
        let due = now() + WAIT_MS;
        consumer.acknowledge(&[Release, Accept])?;
        schedule(&queue, [due])?;
        match node {
            Some(id) => cluster.kill(&[id])?,
            None => consumer = start_consumer()?,
        }
        accept_from(&mut *consumer, due, [(first, 2), (first + 2, 1)].into())
            .with_context(|| format!("kill the {victim}"))?;
        cluster.launch(node.as_slice())?;
        cluster.await_in_sync()?;
    }

    queue.configure("share.redelivery.backoff.ms", "600000")?;
    schedule(&queue, [now(), now() + 600_000])?;
    consumer.receive(&[(10, 1)])?;
    consumer.acknowledge(&[Release])?;
    consumer.close()?;
    let reset = [(TopicPartition::new(queue.name, 0), Offset(9))].into();
    eventually(|| {
        Ok(observer.admin.alter_share_offsets(queue.name, &reset)?.into_values().try_for_each(|it| it)?)
    })?;
    start_consumer()?.accept_all(&first_deliveries([9, 10]))?;
    queue.await_lag(&[1])
}

/// Accepts exactly the `expected` offsets with their delivery counts, none of which may arrive before `due`.
fn accept_from(
    consumer: &mut dyn ShareConsumer,
    due: Millis,
    mut expected: BTreeMap<i64, i16>,
) -> Result<()> {
    while !expected.is_empty() {
        let deliveries = consumer.poll(TIMEOUT)?;
        ensure!(!deliveries.is_empty(), "{expected:?} were not delivered");
        ensure!(now() >= due, "{deliveries:?} came {} ms early", due - now());
        for delivery in &deliveries {
            ensure!(expected.remove(&delivery.offset) == Some(delivery.count), "{delivery:?} is unexpected");
        }
        consumer.acknowledge(&vec![Accept; deliveries.len()])?;
    }
    Ok(())
}
