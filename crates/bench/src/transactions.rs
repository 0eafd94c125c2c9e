//! Transactions on one node, in the protocol of Java clients since 4.0 (KIP-890, `transaction.version=2`).
//!
//! These cells have their own node, so that `__transaction_state` does not change the memory and restart figures. A
//! `read_committed` consumer checks everything that they write.

mod consumer;
mod producer;

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_record::{Batch, Codec};

use self::consumer::Consumer;
use self::producer::Producer;
use crate::Options;
use crate::cells::{delete, least, settle};
use crate::connection::Topic;
use crate::latency::Percentiles;
use crate::load::joined;
use crate::payload::{self, Size};
use crate::report::{Report, Target};
use crate::subject::{Implementation, Subject};
use crate::throughput::{self, CONNECTIONS, Load, Run};

pub const CELLS: [&str; 2] = [SMALL, BULK];
const SMALL: &str = "transactions-10rec";
const BULK: &str = "transactions-16k";

const SMALL_RECORDS: usize = 10;
/// The pause after each small transaction. Apache Kafka delays a transaction by 20 ms if it begins before the previous
/// one is complete, and the cell is not meant to measure that.
const SMALL_PAUSE: Duration = Duration::from_millis(4);
/// The load of `produce-16k-1p-none`.
const BULK_LOAD: Load = Load { size: Size::Usual, partitions: 1, codec: Codec::None };
const BULK_COMMIT_INTERVAL: Duration = Duration::from_millis(100);

pub fn run(
    implementation: Implementation,
    home: &Path,
    ottla: &Path,
    options: &Options,
    report: &mut Report,
) -> Result<()> {
    if implementation == Implementation::Limit || !CELLS.iter().any(|cell| options.wants(cell)) {
        return Ok(());
    }
    let home = home.join(format!("{}-transactions", implementation.name()));
    let mut subject = Subject::formatted(implementation, home, ottla)?;
    subject.start_ready()?;
    let mut note = |cell, figure, unit, target, value| {
        report.note(implementation, &format!("{cell} {figure}"), unit, target, value);
    };
    if options.wants(SMALL) {
        let runs = settle(options, |n| small(&mut subject, n, options), |run| run.cpu_us)?;
        note(SMALL, "cpu", "us/txn", Target::OfKafka(0.2), least(&runs, |run| run.cpu_us));
        note(SMALL, "to visible p50", "us", Target::None, least(&runs, |run| run.to_visible.p50));
        note(SMALL, "to visible p99", "us", Target::OfKafka(0.4), least(&runs, |run| run.to_visible.p99));
    }
    if options.wants(BULK) {
        // The two loads alternate, so that both meet an equally warm node.
        let both = |n| {
            let (plain, produced) =
                throughput::produce(&mut subject, BULK_LOAD, &format!("plain-{n}"), options)?;
            delete(&mut subject, &produced.topic)?;
            Ok((plain, bulk(&mut subject, n, options)?))
        };
        let runs = settle(options, both, |(plain, bulk)| plain.cpu_per_gib() + bulk.cpu_per_gib())?;
        let plain = least(&runs, |(plain, _)| plain.cpu_per_gib());
        let cpu = least(&runs, |(_, bulk)| bulk.cpu_per_gib());
        let rate = runs.iter().map(|(_, bulk)| bulk.mib_per_second()).fold(0.0, f64::max);
        note(BULK, "cpu", "s/GiB", Target::None, cpu);
        note(BULK, "cpu of plain batches", "s/GiB", Target::None, plain);
        note(BULK, "cpu by plain", "ratio", Target::Value(1.1), cpu / plain);
        note(BULK, "rate", "MiB/s", Target::None, rate);
    }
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
fn small(subject: &mut Subject, run: usize, options: &Options) -> Result<Small> {
    let transactions = options.amount(4000);
    let batch = Batch::parse(&payload::build(SMALL_RECORDS, Codec::None))?;
    let topic = create_topic(subject, &format!("small-{run}"))?;
    let mut producer = Producer::init(subject.address, &topic.name, &topic, &batch)?;
    let mut consumer = Consumer::open(subject.address, &topic, &batch)?;
    let before = subject.cpu()?;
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
    let cpu = subject.cpu()?.saturating_sub(before);
    consumer.check_batches(transactions)?;
    delete(subject, &topic)?;
    let delays = commits.iter().zip(visible).map(|(commit, visible)| visible.checked_duration_since(*commit));
    let delays = delays.collect::<Option<_>>().context("a transaction was visible before its commit")?;
    Ok(Small { cpu_us: cpu.as_secs_f64() * 1e6 / transactions as f64, to_visible: Percentiles::of(delays) })
}

/// Sends the batches of [`BULK_LOAD`] with one transactional producer per connection.
fn bulk(subject: &mut Subject, run: usize, options: &Options) -> Result<Run> {
    let batch = Batch::parse(&payload::batch(BULK_LOAD.size, BULK_LOAD.codec).0)?;
    let topic = create_topic(subject, &format!("bulk-{run}"))?;
    let init = |n| Producer::init(subject.address, &format!("{}-{n}", topic.name), &topic, &batch);
    let mut producers = (0..CONNECTIONS).map(init).collect::<Result<Vec<_>>>()?;
    let batches_each = BULK_LOAD.requests(options) / CONNECTIONS;
    let send = |producer: &mut Producer| {
        let (mut left, mut transactions) = (batches_each, 0);
        while left > 0 {
            let until = Instant::now() + BULK_COMMIT_INTERVAL;
            producer.send_first()?;
            left -= 1 + producer.send_pipelined(left - 1, BULK_LOAD.in_flight(), until)?;
            producer.commit()?;
            transactions += 1;
        }
        Ok(transactions)
    };
    let (before, begun) = (subject.cpu()?, Instant::now());
    let transactions = thread::scope(|scope| {
        let threads: Vec<_> =
            producers.iter_mut().map(|producer| scope.spawn(move || send(producer))).collect();
        threads.into_iter().map(joined).sum::<Result<usize>>()
    })?;
    let (cpu, wall) = (subject.cpu()?.saturating_sub(before), begun.elapsed());
    ensure!(!cpu.is_zero(), "the run was too short to measure");
    let batches = batches_each * CONNECTIONS;
    let mut consumer = Consumer::open(subject.address, &topic, &batch)?;
    consumer.read(transactions)?;
    consumer.check_batches(batches)?;
    delete(subject, &topic)?;
    Ok(Run { cpu, wall, bytes: (batches * batch.header.size_bytes()) as u64, requests: batches as u64 })
}

fn create_topic(subject: &mut Subject, name: &str) -> Result<Topic> {
    subject.connect()?.create_topic(name, 1, &[("file.delete.delay.ms", "1000")])
}
