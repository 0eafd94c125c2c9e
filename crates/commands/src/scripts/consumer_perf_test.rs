//! `kafka-consumer-perf-test`: reads records as a group member, and prints the throughput as CSV.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use ottla_client::blocking::block_on;
use ottla_client::config::CONSUMER;
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::model::TopicPartition;
use ottla_client::{Consumer, Records};

use super::java::request_failed;
use super::options::{Exit, Options, Outcome};
use super::producer_perf_test::{MIB, NO_METRICS};
use super::{date_format, session};

pub const OPTIONS: &str = "
    --include <pattern>    A regular expression for the topics to read
    --group <id>           The group id (default: a generated one)
    --from-latest          Start at the log end offset if the group has no committed offset
    --fetch-size <bytes>   max.partition.fetch.bytes (default: 1048576)
    --show-detailed-stats  Print a line for each reporting interval instead of the total
";

/// The options that `kafka-share-consumer-perf-test` has too.
pub const SHARED_OPTIONS: &str = "
    --topic <name>                   The topic to read
    --num-records <count>            The number of records to read; required
    --messages <count>               Deprecated name of --num-records
    --timeout [ms]                   Stop if no record arrives for this long (default: 10000)
    --socket-buffer-size <bytes>     receive.buffer.bytes (default: 2097152)
    --command-property <name=value>  A consumer config; may be repeated
    --consumer.config <file>         Deprecated name of --command-config
    --reporting-interval <ms>        The reporting interval (default: 5000)
    --date-format <pattern>          The format of times, which are in UTC (default: yyyy-MM-dd HH:mm:ss:SSS)
    --hide-header                    Do not print the names of the columns
    --print-metrics                  Has no effect: the metrics are those of the Java client
";

const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, \
                       fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";
pub const POLL: Duration = Duration::from_millis(100);

/// The parameters of a measurement.
pub struct Test<'a> {
    pub records: u64,
    pub timeout: Duration,
    /// The reporting interval, with `--show-detailed-stats`.
    pub interval: Option<Duration>,
    date_format: &'a str,
}

/// The totals at one moment.
#[derive(Clone, Copy)]
pub struct Progress {
    pub at: Instant,
    pub records: u64,
    pub bytes: u64,
    /// The time spent waiting for an assignment.
    pub joining: Duration,
}

pub fn run(options: &Options) -> Outcome {
    let test = Test::new(options)?;
    if !options.has("hide-header") {
        println!(
            "{}, {COLUMNS}",
            if test.interval.is_some() { "time, threadId" } else { "start.time, end.time" }
        );
    }
    let generated = format!("perf-consumer-{}", ottla_runtime::random::u64() % 100_000);
    let fixed = [
        ("group.id", options.value("group")?.unwrap_or(&generated)),
        ("max.partition.fetch.bytes", options.value("fetch-size")?.unwrap_or("1048576")),
        ("auto.offset.reset", if options.has("from-latest") { "latest" } else { "earliest" }),
    ];
    let settings = settings(options, "perf-consumer-client", &fixed)?;
    let config = session::config(options.value("bootstrap-server")?, settings, CONSUMER)?;
    let mut consumer = Consumer::new(&config).map_err(request_failed)?;
    let joins = Joins::new();
    consumer.set_listener(joins.clone());
    session::subscribe(&mut consumer, options)?;
    let measured = test.measure(&mut consumer, &joins);
    measured.and(block_on(consumer.close()).map_err(request_failed))
}

/// Returns the consumer's configs: the default `client_id`, then those of the options, then `fixed`.
pub fn settings(
    options: &Options,
    client_id: &str,
    fixed: &[(&str, &str)],
) -> Outcome<Vec<(String, String)>> {
    let file = options.value("consumer.config")?.or(options.value("command-config")?);
    let mut settings = vec![("client.id".to_owned(), client_id.to_owned())];
    settings.extend(session::optional_file(file)?);
    let shared = [
        ("receive.buffer.bytes", options.value("socket-buffer-size")?.unwrap_or("2097152")),
        ("check.crcs", "false"),
    ];
    let given = options.values("command-property").map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let all = given.chain(shared).chain(fixed.iter().copied());
    settings.extend(all.map(|(name, value)| (name.to_owned(), value.to_owned())));
    Ok(settings)
}

/// Returns the number of records, and the bytes of their keys and values.
pub fn count(records: &Records) -> (u64, u64) {
    let size = |part: Option<&[u8]>| part.map_or(0, |part| part.len() as u64);
    records.iter().fold((0, 0), |(count, bytes), it| (count + 1, bytes + size(it.key()) + size(it.value())))
}

impl<'a> Test<'a> {
    pub fn new(options: &'a Options) -> Outcome<Self> {
        options.require(&["bootstrap-server"])?;
        for [one, other] in [["topic", "include"], ["messages", "num-records"]] {
            if options.has(one) == options.has(other) {
                return Err(format!(
                    "Exactly one of the following arguments is required: [{one}], [{other}]"
                )
                .into());
            }
        }
        options.exclude("consumer.config", &["command-config"])?;
        if options.has("print-metrics") {
            eprintln!("{NO_METRICS}");
        }
        for (old, new) in [("messages", "num-records"), ("consumer.config", "command-config")] {
            if options.has(old) {
                println!("Warning: --{old} is deprecated. Use --{new} instead.");
            }
        }
        let interval = Duration::from_millis(options.number("reporting-interval")?.unwrap_or(5000));
        if interval.is_zero() {
            return Err(Exit::Failed("Reporting interval must be greater than 0.".into()));
        }
        let test = Self {
            records: options.number("messages")?.or(options.number("num-records")?).unwrap_or_default(),
            timeout: Duration::from_millis(options.number("timeout")?.unwrap_or(10_000)),
            interval: options.has("show-detailed-stats").then_some(interval),
            date_format: options.value("date-format")?.unwrap_or("yyyy-MM-dd HH:mm:ss:SSS"),
        };
        test.now()?;
        Ok(test)
    }

    fn now(&self) -> Outcome<String> {
        self.time(Timestamp::now())
    }

    /// Formats a time with `--date-format`.
    pub fn time(&self, time: Timestamp) -> Outcome<String> {
        date_format::format(self.date_format, time)
            .map_err(|cause| Exit::Failed(format!("--date-format {}: {cause}", self.date_format)))
    }

    /// Prints a warning if fewer records were read than the options request.
    pub fn warn_if_incomplete(&self, records: u64) {
        if records < self.records {
            println!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can \
                 use the --timeout option to increase the timeout.",
                self.timeout.as_millis()
            );
        }
    }

    fn measure(&self, consumer: &mut Consumer, joins: &Joins) -> Outcome {
        let start_time = self.now()?;
        let start = Progress { at: Instant::now(), records: 0, bytes: 0, joining: Duration::ZERO };
        let (mut now, mut reported, mut received_at) = (start, start, start.at);
        while now.records < self.records && now.at - received_at <= self.timeout {
            let records = block_on(consumer.poll(POLL)).map_err(request_failed)?;
            (now.at, now.joining) = (Instant::now(), joins.lock().total);
            let (count, bytes) = count(&records);
            (now.records, now.bytes) = (now.records + count, now.bytes + bytes);
            if count > 0 {
                received_at = now.at;
            }
            if !records.is_empty() && self.interval.is_some_and(|interval| now.at - reported.at >= interval) {
                println!("{}, 0, {}", self.now()?, now.columns_since(reported));
                reported = now;
            }
        }
        self.warn_if_incomplete(now.records);
        if self.interval.is_none() {
            println!("{start_time}, {}, {}", self.now()?, now.columns_since(start));
        }
        Ok(())
    }
}

impl Progress {
    /// Formats [`COLUMNS`]: the totals, and the rates and times since `earlier`.
    pub fn columns_since(self, earlier: Self) -> String {
        let (elapsed, joining) = (self.at - earlier.at, self.joining - earlier.joining);
        let fetching = elapsed.saturating_sub(joining);
        let (mib, records) =
            ((self.bytes - earlier.bytes) as f64 / MIB, (self.records - earlier.records) as f64);
        let rate =
            |amount: f64, time: Duration| if time.is_zero() { 0.0 } else { amount / time.as_secs_f64() };
        format!(
            "{:.4}, {:.4}, {}, {:.4}, {}, {}, {:.4}, {:.4}",
            self.bytes as f64 / MIB,
            rate(mib, elapsed),
            self.records,
            rate(records, elapsed),
            joining.as_millis(),
            fetching.as_millis(),
            rate(mib, fetching),
            rate(records, fetching)
        )
    }
}

/// A rebalance listener that adds up the time for which the consumer has no partitions.
#[derive(Clone)]
struct Joins(Arc<Mutex<JoinState>>);

struct JoinState {
    assigned: BTreeSet<TopicPartition>,
    /// The time of the last change of the assignment.
    changed_at: Instant,
    total: Duration,
}

impl Joins {
    fn new() -> Self {
        let state =
            JoinState { assigned: BTreeSet::new(), changed_at: Instant::now(), total: Duration::ZERO };
        Self(Arc::new(Mutex::new(state)))
    }

    fn lock(&self) -> MutexGuard<'_, JoinState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RebalanceListener for Joins {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        let state = &mut *self.lock();
        if state.assigned.is_empty() {
            state.total += state.changed_at.elapsed();
        }
        state.assigned.extend(partitions.iter().cloned());
        state.changed_at = Instant::now();
    }

    async fn revoked(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        let mut state = self.lock();
        state.assigned.retain(|partition| !partitions.contains(partition));
        state.changed_at = Instant::now();
    }

    async fn lost(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.revoked(rebalance, partitions).await;
    }
}
