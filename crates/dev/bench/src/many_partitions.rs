//! 10,000 partitions with three replicas: the time to create them, and their cost while they are idle.

use std::time::Instant;

use anyhow::Result;

use crate::bench::Bench;
use crate::cell::{Cell, KAFKA_AND_OTTLA};
use crate::cluster::Cluster;
use crate::connection::Topic;
use crate::first_record;
use crate::repeat::{most, once};
use crate::report::Target;

const TOPICS: usize = 100;
const PARTITIONS_PER_TOPIC: i32 = 100;

pub fn cell() -> Cell {
    Cell::shared("partitions", KAFKA_AND_OTTLA, 3, measure)
}

fn measure(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let count = bench.options.amount(TOPICS);
    let note = |name: &str, unit, target, value| {
        bench.note_as(
            &format!("{} partitions: {name}", count * PARTITIONS_PER_TOPIC as usize),
            unit,
            target,
            value,
        );
    };
    let begun = Instant::now();
    let await_in_sync =
        |cluster: &Cluster, topics: &[Topic]| topics.iter().try_for_each(|it| cluster.await_in_sync(it));
    // The load cannot be repeated, so it has no warm-up of its own.
    let (topics, in_sync) = once(bench, || {
        let topics = (0..count)
            .map(|_| cluster.request_topic(PARTITIONS_PER_TOPIC, &[]))
            .collect::<Result<Vec<_>>>()?;
        await_in_sync(cluster, &topics)?;
        let in_sync = begun.elapsed();
        // The metadata shows complete ISRs before any replica exists. An acknowledged record proves that they do.
        first_record::append(cluster, &topics)?;
        await_in_sync(cluster, &topics)?;
        Ok((topics, in_sync))
    })?;
    note("created and in sync", "s", Target::None, in_sync.as_secs_f64());
    note("created and written", "s", Target::OfKafka(0.25), begun.elapsed().as_secs_f64());
    let resident = cluster.nodes.iter().map(|node| node.memory_mib("VmRSS")).collect::<Result<Vec<_>>>()?;
    note("RSS of a node", "MiB", Target::Value(120.0), most(&resident, |mib| *mib));
    let (before, span) = (cluster.cpu()?, bench.options.seconds(10.0));
    once(bench, || {
        // tidy: thread::sleep, because the idle nodes are measured.
        std::thread::sleep(span);
        Ok(())
    })?;
    let idle = cluster.cpu()?.saturating_sub(before).as_secs_f64() / span.as_secs_f64();
    note("idle CPU of all nodes", "% of a core", Target::Value(5.0), idle * 100.0);
    // Apache Kafka would take minutes.
    if bench.implementation.is_ottla() {
        cluster.nodes[0].stop()?;
        let begun = Instant::now();
        cluster.restart(0)?;
        await_in_sync(cluster, &topics)?;
        note("restarted node in sync", "s", Target::None, begun.elapsed().as_secs_f64());
    }
    cluster.discard();
    Ok(())
}
