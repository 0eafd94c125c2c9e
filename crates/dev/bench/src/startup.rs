//! The time to start and to recover from `kill -9`, and the memory of an idle and of a busy node.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::connection::Topic;
use crate::payload::{self, Size};
use crate::produce::Load;
use crate::repeat::least;
use crate::report::Target;
use crate::subject::Subject;
use crate::wait;

/// The batches of 960 KiB in 2 GiB.
const RESTART_BATCHES: usize = 2184;

pub fn cells() -> Vec<Cell> {
    vec![Cell::alone("startup", BROKERS, startup), Cell::alone("restart", BROKERS, restart)]
}

pub fn memory_cell() -> Cell {
    Cell::shared("memory", BROKERS, 1, |bench, cluster| {
        bench.note("peak", "MiB", Target::Value(60.0), cluster.nodes[0].memory_mib("VmHWM")?);
        Ok(())
    })
}

/// Measures the time from exec to the first acknowledged record, and the memory before any load.
fn startup(bench: &Bench<'_>) -> Result<()> {
    let mut cluster = Cluster::start(bench, 1)?;
    let topic = cluster.create(1, &[])?;
    let (node, mut runs) = (&mut cluster.nodes[0], Vec::new());
    for _ in 0..bench.options.runs.max(1) {
        node.stop()?;
        runs.push(start_until_acks(node, &topic)?[0]);
    }
    // tidy: thread::sleep, because a node continues to allocate after its first response.
    std::thread::sleep(bench.options.seconds(3.0));
    bench.note_as("memory idle", "MiB", Target::Value(20.0), node.memory_mib("VmRSS")?);
    bench.note_as("exec to first ack", "ms", Target::Value(30.0), least(&runs, |ms| *ms));
    Ok(())
}

/// Writes 2 GiB to 100 partitions, kills the node, and measures the time until each partition accepts a record again.
fn restart(bench: &Bench<'_>) -> Result<()> {
    let mut cluster = Cluster::start(bench, 1)?;
    let requests = bench.options.amount(RESTART_BATCHES);
    let (_, topic) =
        Load { requests, ..Load::new(Size::Large, 100, Codec::None, bench.options) }.fill(&mut cluster)?;
    cluster.nodes[0].kill()?;
    let acks = start_until_acks(&mut cluster.nodes[0], &topic)?;
    bench.note_as("kill -9 to first ack", "ms", Target::Value(1000.0), acks[0]);
    let last = acks.last().context("the topic has no partitions")?;
    bench.note_as("kill -9 to 100 partitions acked", "ms", Target::Value(1000.0), *last);
    Ok(())
}

/// Starts the node, and appends a record to each partition. Returns the milliseconds until each acknowledgement.
fn start_until_acks(node: &mut Subject, topic: &Topic) -> Result<Vec<f64>> {
    let (batch, begun) = (payload::build(1, Codec::None), Instant::now());
    node.start()?;
    let mut connection = node.connect()?;
    let append = |partition| {
        wait::until(&format!("partition {partition} accepts a record"), Duration::from_secs(120), || {
            let outcome = connection.produce(topic, partition, &batch);
            if outcome.is_err() {
                // A starting node may close connections that it cannot serve yet.
                connection = node.connect()?;
            }
            Ok(matches!(outcome, Ok(0)))
        })?;
        Ok(begun.elapsed().as_secs_f64() * 1e3)
    };
    (0..topic.partitions).map(append).collect()
}
