//! The load that clients put on a node: by connection, by partition, and over time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::Millis;
use ottla_protocol::api::diagnose::LoadSample;
use ottla_runtime::clock;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::clients::ClientTable;
use super::traffic::TrafficTable;

/// One day at the default interval.
const SAMPLES_MAX: usize = 1440;

/// The counters that every node has. They exclude replication.
pub struct Load {
    pub clients: ClientTable,
    pub traffic: Arc<TrafficTable>,
    /// When the counters were zero, by the wall clock and by the monotonic clock.
    pub start_time: Millis,
    pub started: Instant,
    history: Mutex<VecDeque<LoadSample>>,
}

/// A node's counts since its start. The bytes are those of record batches.
#[derive(Clone, Copy, Default)]
pub struct Totals {
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub records_in: u64,
    pub requests: u64,
}

impl Load {
    pub fn start() -> Arc<Self> {
        Arc::new(Self {
            clients: ClientTable::default(),
            traffic: Arc::default(),
            start_time: clock::now(),
            started: Instant::now(),
            history: Mutex::default(),
        })
    }

    pub fn totals(&self) -> Totals {
        let (traffic, _) = self.traffic.totals();
        Totals {
            bytes_in: traffic.bytes_in(),
            bytes_out: traffic.bytes_out(),
            records_in: traffic.records_in(),
            requests: self.clients.requests(),
        }
    }

    /// Returns the samples from `since` on, oldest first.
    pub fn history(&self, since: Millis) -> Vec<LoadSample> {
        self.history.lock().iter().filter(|sample| sample.time_ms >= since.0).cloned().collect()
    }

    /// Adds a sample to the history after each interval. Never returns.
    pub async fn keep_history(self: Arc<Self>, interval: Duration) {
        let mut before = (Instant::now(), self.totals());
        loop {
            tokio::time::sleep(interval).await;
            let (now, totals) = (Instant::now(), self.totals());
            let seconds = (now - before.0).as_secs_f64();
            let rate =
                |count: fn(Totals) -> u64| count(totals).saturating_sub(count(before.1)) as f64 / seconds;
            let sample = LoadSample {
                time_ms: clock::now().0,
                bytes_in_per_second: rate(|it| it.bytes_in),
                bytes_out_per_second: rate(|it| it.bytes_out),
                records_in_per_second: rate(|it| it.records_in),
                requests_per_second: rate(|it| it.requests),
            };
            let mut history = self.history.lock();
            if history.len() == SAMPLES_MAX {
                history.pop_front();
            }
            history.push_back(sample);
            before = (now, totals);
        }
    }
}
