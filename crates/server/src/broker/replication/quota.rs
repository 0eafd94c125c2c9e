//! Replication quotas (KIP-73): one rate for the data that this broker sends as a leader, and one for the data that it
//! fetches as a follower. Log directory moves are measured in the same way.
//!
//! Only out-of-sync replicas are throttled, because a replica that has caught up fetches no more than is produced.

use std::collections::VecDeque;

use ottla_metadata::broker_key;
use ottla_metadata::configs::BrokerKey;
use ottla_model::Monotonic;
use parking_lot::Mutex;

use crate::broker::context::BrokerContext;
use crate::broker::partition::Side;

/// The byte rates of throttled replicas in both directions.
#[derive(Default)]
pub struct ReplicationQuotas {
    sent: Meter,
    fetched: Meter,
}

impl ReplicationQuotas {
    fn meter(&self, side: Side) -> &Meter {
        match side {
            Side::Leader => &self.sent,
            Side::Follower => &self.fetched,
        }
    }

    pub fn record(&self, side: Side, bytes: u64, now: Monotonic) {
        self.meter(side).record(bytes, now);
    }

    /// Returns whether throttled, out-of-sync replicas must currently wait.
    pub fn is_exceeded(&self, broker: &BrokerContext, side: Side, now: Monotonic) -> bool {
        let rate = match side {
            Side::Leader => broker_key!("leader.replication.throttled.rate"),
            Side::Follower => broker_key!("follower.replication.throttled.rate"),
        };
        let window = [
            broker_key!("replication.quota.window.num"),
            broker_key!("replication.quota.window.size.seconds"),
        ];
        self.meter(side).is_exceeded(broker, rate, window, now)
    }
}

/// A byte rate over a sliding window of samples.
#[derive(Default)]
pub struct Meter {
    /// The start time and byte count of each sample.
    pub samples: Mutex<VecDeque<(Monotonic, u64)>>,
}

/// The sample resolution, which is finer than any configurable sample size.
pub const GRAIN_MS: i64 = 100;
/// About a quarter of an hour. The cap is needed because old samples are otherwise dropped only when the rate is
/// queried, which does not happen while all replicas are in sync.
pub const SAMPLES_MAX: usize = 10_000;

impl Meter {
    /// Returns whether the rate exceeds the config `rate`. `window` has the configs for the number of samples and for
    /// the seconds per sample.
    pub fn is_exceeded(
        &self,
        broker: &BrokerContext,
        rate: BrokerKey<i64>,
        window: [BrokerKey<i32>; 2],
        now: Monotonic,
    ) -> bool {
        let layers = broker.layers();
        let [samples, seconds] = window.map(|key| i64::from(layers.get(key)));
        self.rate(samples, seconds * 1000, now) > layers.get(rate) as f64
    }

    pub fn record(&self, bytes: u64, now: Monotonic) {
        let mut samples = self.samples.lock();
        match samples.back_mut() {
            Some((began, sum)) if now - *began < GRAIN_MS => *sum += bytes,
            _ => samples.push_back((now, bytes)),
        }
        if samples.len() > SAMPLES_MAX {
            samples.pop_front();
        }
    }

    /// Returns bytes per second over the window, or since the window's first byte, but over at least one sample.
    pub fn rate(&self, count: i64, sample_ms: i64, now: Monotonic) -> f64 {
        let window_ms = count.saturating_mul(sample_ms);
        let mut samples = self.samples.lock();
        while samples.pop_front_if(|(began, _)| now - *began >= window_ms).is_some() {}
        let Some((first, _)) = samples.front() else { return 0.0 };
        let elapsed_ms = (now - *first).max(sample_ms);
        let bytes: u64 = samples.iter().map(|(_, bytes)| bytes).sum();
        bytes as f64 * 1000.0 / elapsed_ms as f64
    }
}
