//! The progress lines and summaries of `kafka-producer-perf-test`.

use std::time::{Duration, Instant};

use super::MIB;
use crate::perf::Histogram;

/// The statistics of a run.
pub struct Report {
    interval: Duration,
    total: Period,
    /// The period since the last progress line.
    window: Period,
    /// The period after the warmup, once that has ended.
    steady: Option<Period>,
    /// Whether the next progress line is the first of the steady state.
    announces_steady_state: bool,
}

/// The records that were acknowledged since some moment.
pub struct Period {
    pub start: Instant,
    records: u64,
    bytes: u64,
    latencies: Histogram,
}

impl Report {
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            total: Period::starting_now(),
            window: Period::starting_now(),
            steady: None,
            announces_steady_state: false,
        }
    }

    pub fn begin_steady_state(&mut self) {
        (self.window, self.steady, self.announces_steady_state) =
            (Period::starting_now(), Some(Period::starting_now()), true);
    }

    /// Counts an acknowledged record, and prints the progress if the interval has passed.
    pub fn record(&mut self, sent: Instant, bytes: usize) {
        let now = Instant::now();
        self.total.add(now - sent, bytes);
        match &mut self.steady {
            // A late acknowledgement from the warmup counts only in the total.
            Some(steady) if sent < steady.start => return,
            Some(steady) => steady.add(now - sent, bytes),
            None => {}
        }
        self.window.add(now - sent, bytes);
        if now - self.window.start >= self.interval {
            if std::mem::take(&mut self.announces_steady_state) {
                println!("In steady state.");
            }
            println!("{}", self.window.progress(now));
            self.window = Period::starting_now();
        }
    }

    pub fn print_totals(&self) {
        let now = Instant::now();
        println!("{}", self.total.summary("records", now));
        if let Some(steady) = &self.steady {
            println!("{}", steady.summary("steady state records", now));
        }
    }
}

impl Period {
    pub fn starting_now() -> Self {
        Self { start: Instant::now(), records: 0, bytes: 0, latencies: Histogram::default() }
    }

    pub fn add(&mut self, latency: Duration, bytes: usize) {
        self.records += 1;
        self.bytes += bytes as u64;
        self.latencies.record(latency);
    }

    /// Returns the records and the MiB per second, and the mean and the highest latency in milliseconds.
    fn figures(&self, now: Instant) -> [f64; 4] {
        let seconds = (now - self.start).as_secs_f64().max(1e-9);
        let (mean_ms, max_ms) = (self.latencies.mean() / 1000.0, self.latencies.percentile(100.0) / 1000.0);
        [self.records as f64 / seconds, self.bytes as f64 / MIB / seconds, mean_ms, max_ms]
    }

    pub fn progress(&self, now: Instant) -> String {
        let [rate, mib, mean, max] = self.figures(now);
        format!(
            "{} records sent, {rate:.1} records/sec ({mib:.2} MB/sec), {mean:.1} ms avg latency, {max:.1} ms max \
             latency.",
            self.records
        )
    }

    pub fn summary(&self, label: &str, now: Instant) -> String {
        let [rate, mib, mean, max] = self.figures(now);
        let percentiles = [50.0, 95.0, 99.0, 99.9]
            .map(|percent| format!("{} ms {percent}th", self.latencies.percentile(percent) as u64 / 1000));
        format!(
            "{} {label} sent, {rate:.6} records/sec ({mib:.2} MB/sec), {mean:.2} ms avg latency, {max:.2} ms max \
             latency, {}.",
            self.records,
            percentiles.join(", ")
        )
    }
}
