//! Transactions on one node, in the protocol of Java clients since 4.0 (KIP-890, `transaction.version=2`).
//!
//! A `read_committed` consumer checks everything that these cells write. In the bulk cell it reads afterwards, and a
//! producer waits for the first batch of a transaction before it pipelines the others. The same load without producer
//! ids runs alternately.

mod consumer;
mod producer;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_record::{Batch, Codec};

use self::consumer::Consumer;
use self::producer::Producer;
use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::load::{Run, joined};
use crate::payload::{self, Size};
use crate::percentiles::Percentiles;
use crate::produce::Load;
use crate::repeat::{least, most, settle};
use crate::report::Target;

const SMALL_RECORDS: usize = 10;
/// The pause after each small transaction. Apache Kafka delays a transaction by 20 ms if it begins before the previous
/// one is complete, and the cell is not meant to measure that.
const SMALL_PAUSE: Duration = Duration::from_millis(4);
const BULK_COMMIT_INTERVAL: Duration = Duration::from_millis(100);

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::shared("transactions-10rec", BROKERS, 1, measure_small),
        Cell::shared("transactions-16k", BROKERS, 1, measure_bulk),
    ]
}

fn measure_small(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let runs = settle(bench, |_| small(cluster, bench.options.amount(1500)), |run| run.cpu_us)?;
    bench.note("cpu", "us/txn", Target::OfKafka(0.2), least(&runs, |run| run.cpu_us));
    bench.note("to visible p50", "us", Target::None, least(&runs, |run| run.to_visible.p50));
    bench.note("to visible p99", "us", Target::OfKafka(0.4), least(&runs, |run| run.to_visible.p99));
    Ok(())
}

fn measure_bulk(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let load = Load::new(Size::Usual, 1, Codec::None, bench.options);
    // The two loads alternate, so that both meet an equally warm node.
    let both = |_| Ok((load.run(cluster)?, bulk(cluster, &load)?));
    let runs = settle(bench, both, |(plain, bulk)| plain.cpu_per_gib() + bulk.cpu_per_gib())?;
    let (plain, bulk): (Vec<Run>, Vec<Run>) = runs.into_iter().unzip();
    let (plain, cpu) = (least(&plain, Run::cpu_per_gib), least(&bulk, Run::cpu_per_gib));
    bench.note("cpu", "s/GiB", Target::None, cpu);
    bench.note("cpu of plain batches", "s/GiB", Target::None, plain);
    bench.note("cpu by plain", "ratio", Target::Value(1.1), cpu / plain);
    bench.note("rate", "MiB/s", Target::None, most(&bulk, Run::mib_per_second));
    bench.note("p99", "ms", Target::None, least(&bulk, Run::p99_ms));
    Ok(())
}

/// The result of one run of small transactions.
struct Small {
    /// The node's CPU time per transaction in microseconds, including the consumer's fetches.
    cpu_us: f64,
    /// The time from sending EndTxn until a waiting consumer has the records.
    to_visible: Percentiles,
}

/// Commits transactions of one batch each, one after the other, while a consumer waits for them.
fn small(cluster: &mut Cluster, transactions: usize) -> Result<Small> {
    let batch = Batch::parse(&payload::build(SMALL_RECORDS, Codec::None))?;
    let (topic, address) = (cluster.create(1, &[])?, cluster.nodes[0].address);
    let mut producer = Producer::init(address, &topic.name, &topic, &batch)?;
    let mut consumer = Consumer::open(address, &topic, &batch)?;
    let before = cluster.cpu()?;
    let (commits, visible) = thread::scope(|scope| {
        let consumed = scope.spawn(|| consumer.read(transactions));
        let mut commits = Vec::with_capacity(transactions);
        for _ in 0..transactions {
            producer.send_first()?;
            commits.push(Instant::now());
            producer.commit()?;
            // tidy: thread::sleep, because the pause is part of the load.
            thread::sleep(SMALL_PAUSE);
        }
        anyhow::Ok((commits, joined(consumed)?))
    })?;
    let cpu = cluster.cpu()?.saturating_sub(before);
    consumer.check_batches(transactions)?;
    cluster.delete(&topic)?;
    let delays = commits.iter().zip(visible).map(|(commit, visible)| visible.checked_duration_since(*commit));
    let delays = delays.collect::<Option<_>>().context("a transaction was visible before its commit")?;
    Ok(Small { cpu_us: cpu.as_secs_f64() * 1e6 / transactions as f64, to_visible: Percentiles::of(delays) })
}

/// Sends the batches of the load with one transactional producer per connection.
fn bulk(cluster: &mut Cluster, load: &Load) -> Result<Run> {
    let batch = Batch::parse(&load.batch)?;
    let (topic, address) = (cluster.create(1, &[])?, cluster.nodes[0].address);
    let init = |n| Producer::init(address, &format!("{}-{n}", topic.name), &topic, &batch);
    let mut producers = (0..load.connections).map(init).collect::<Result<Vec<_>>>()?;
    let batches_each = load.requests / load.connections;
    let send = |producer: &mut Producer| {
        let (mut left, mut transactions) = (batches_each, 0);
        while left > 0 {
            let until = Instant::now() + BULK_COMMIT_INTERVAL;
            producer.send_first()?;
            left -= 1 + producer.send_pipelined(left - 1, load.in_flight, until)?;
            producer.commit()?;
            transactions += 1;
        }
        Ok(transactions)
    };
    let (before, begun) = (cluster.cpu()?, Instant::now());
    let transactions = thread::scope(|scope| {
        let threads: Vec<_> =
            producers.iter_mut().map(|producer| scope.spawn(move || send(producer))).collect();
        threads.into_iter().map(joined).sum::<Result<usize>>()
    })?;
    let (cpu, wall) = (cluster.cpu()?.saturating_sub(before), begun.elapsed());
    let batches = batches_each * load.connections;
    let mut consumer = Consumer::open(address, &topic, &batch)?;
    consumer.read(transactions)?;
    consumer.check_batches(batches)?;
    cluster.delete(&topic)?;
    let latency = Percentiles::of(producers.into_iter().flat_map(|producer| producer.latencies).collect());
    let bytes = batches * load.batch.len();
    Ok(Run {
        begun,
        cpu,
        wall,
        bytes,
        requests: batches,
        latency,
        timeline: Vec::new(),
        is_on_schedule: true,
    })
}
