//! `kafka-share-consumer-perf-test`: reads records as members of a share group, and prints the throughput as CSV.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use jiff::Timestamp;
use ottla_client::ShareConsumer;
use ottla_client::blocking::block_on;
use ottla_client::config::CONSUMER;

use super::consumer_perf_test::{self, POLL, Test};
use super::java::request_failed;
use super::options::{Exit, Options, Outcome};
use super::producer_perf_test::MIB;
use super::session;

pub const OPTIONS: &str = "
    --group <id>           The share group (default: perf-share-consumer)
    --threads <count>      The number of share consumers (default: 1)
    --fetch-size <bytes>   fetch.max.bytes (default: 1048576)
    --show-detailed-stats  Also print a line for each reporting interval
    --show-consumer-stats  Also print the total of each share consumer
";

const HEADER: &str =
    "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms";

/// The totals of one or all consumers at one moment.
#[derive(Clone, Copy)]
struct Progress {
    at: Timestamp,
    records: u64,
    bytes: u64,
}

/// The state that the consumers' threads share.
struct Run<'a> {
    test: Test<'a>,
    start: Progress,
    records: AtomicU64,
    has_failed: AtomicBool,
}

pub fn run(options: &Options) -> Outcome {
    options.require(&["topic"])?;
    let test = Test::new(options)?;
    if !options.has("hide-header") {
        println!("{HEADER}");
    }
    let (client_ids, mut consumers): (Vec<_>, Vec<_>) = subscribe(options)?.into_iter().unzip();
    let start = Progress { at: Timestamp::now(), records: 0, bytes: 0 };
    let run = &Run { test, start, records: AtomicU64::new(0), has_failed: AtomicBool::new(false) };
    let totals: Outcome<Vec<_>> = std::thread::scope(|scope| {
        let threads =
            (1..).zip(&mut consumers).map(|(number, it)| scope.spawn(move || run.consume(it, number)));
        let threads: Vec<_> = threads.collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("invariant: a consumer does not panic"))
            .collect()
    });
    let end = Timestamp::now();
    // Closing sends the last acknowledgements.
    let closed: Vec<_> = consumers.into_iter().map(|consumer| block_on(consumer.close())).collect();
    let mut sum = Progress { at: end, ..start };
    for ((number, client_id), total) in (1..).zip(client_ids).zip(totals?) {
        (sum.records, sum.bytes) = (sum.records + total.records, sum.bytes + total.bytes);
        if options.has("show-consumer-stats") {
            let columns = run.columns(start, Progress { at: end, ..total })?;
            println!("Share consumer {number} having client id {client_id} consumption metrics- {columns}");
        }
    }
    run.test.warn_if_incomplete(sum.records);
    println!("{}", run.columns(start, sum)?);
    closed.into_iter().collect::<Result<(), _>>().map_err(request_failed)
}

/// Returns the subscribed consumers with their client ids.
fn subscribe(options: &Options) -> Outcome<Vec<(String, ShareConsumer)>> {
    let threads = options.number::<u16>("threads")?.unwrap_or(1);
    if threads == 0 {
        return Err(Exit::Failed("--threads must be at least 1".into()));
    }
    let fixed = [
        ("group.id", options.value("group")?.unwrap_or("perf-share-consumer")),
        ("fetch.max.bytes", options.value("fetch-size")?.unwrap_or("1048576")),
        ("share.acknowledgement.mode", "implicit"),
    ];
    let settings = consumer_perf_test::settings(options, "perf-share-consumer-client", &fixed)?;
    let config = session::config(options.value("bootstrap-server")?, settings, CONSUMER)?;
    let topic = options.value("topic")?;
    let subscribe = |number: u16| {
        let suffix = if threads == 1 { String::new() } else { format!("-{number}") };
        let client_id = format!("{}{suffix}", config.text("client.id"));
        let mut consumer = ShareConsumer::new(&config.clone().with("client.id", &client_id)?)?;
        consumer.subscribe(topic)?;
        Ok((client_id, consumer))
    };
    (1..=threads).map(subscribe).collect::<Result<_, _>>().map_err(request_failed)
}

impl Run<'_> {
    /// Polls until all consumers together have enough records, one has failed, or this one has waited too long.
    fn consume(&self, consumer: &mut ShareConsumer, number: u32) -> Outcome<Progress> {
        let (mut now, mut reported, mut received_at) = (self.start, self.start, Instant::now());
        while self.records.load(Ordering::Relaxed) < self.test.records
            && received_at.elapsed() <= self.test.timeout
            && !self.has_failed.load(Ordering::Relaxed)
        {
            let polled = block_on(consumer.poll(POLL));
            let records = polled.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed));
            let (count, bytes) = consumer_perf_test::count(&records.map_err(request_failed)?);
            if count == 0 {
                continue;
            }
            self.records.fetch_add(count, Ordering::Relaxed);
            received_at = Instant::now();
            now = Progress { at: Timestamp::now(), records: now.records + count, bytes: now.bytes + bytes };
            let unreported = now.at.duration_since(reported.at).unsigned_abs();
            if self.test.interval.is_some_and(|interval| unreported >= interval) {
                println!("{} for share consumer {number}", self.columns(reported, now)?);
                reported = now;
            }
        }
        Ok(now)
    }

    /// Formats the columns of [`HEADER`]: the totals, and the rates since `earlier`.
    fn columns(&self, earlier: Progress, now: Progress) -> Outcome<String> {
        let ms = now.at.as_millisecond() - earlier.at.as_millisecond();
        let rate = |amount: u64| amount as f64 * 1000.0 / ms.max(1) as f64;
        Ok(format!(
            "{}, {}, {:.4}, {:.4}, {:.4}, {}, {ms}",
            self.test.time(earlier.at)?,
            self.test.time(now.at)?,
            now.bytes as f64 / MIB,
            rate(now.bytes - earlier.bytes) / MIB,
            rate(now.records - earlier.records),
            now.records,
        ))
    }
}
