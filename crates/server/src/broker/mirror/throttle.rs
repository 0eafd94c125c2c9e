//! `mirror.replication.throttled.rate`: one byte rate for all fetchers of a broker.

use ottla_metadata::broker_key;
use ottla_metadata::configs::Layers;
use ottla_runtime::pacer::Pacer;
use tokio::time::Instant;

/// The fetches per second into which the rate is divided, so that they arrive evenly.
const FETCHES_PER_SECOND: u64 = 4;

#[derive(Default)]
pub struct Throttle(pub Pacer);

impl Throttle {
    pub fn apply_configs(&self, layers: &Layers) {
        let rate = layers.get(broker_key!("mirror.replication.throttled.rate"));
        self.0.set_rate(rate.map(|rate| rate.max(1) as u64));
    }

    /// Returns the size limit of a fetch that is sent now, or when the next one may be sent.
    pub fn allowance(&self, now: Instant) -> Result<usize, Instant> {
        let bytes = self.0.rate().map_or(usize::MAX, |rate| (rate / FETCHES_PER_SECOND).max(1) as usize);
        self.0.busy_until(now).map_or(Ok(bytes), Err)
    }

    /// Charges the response to a fetch that was sent at `sent_at`.
    pub fn record(&self, bytes: usize, sent_at: Instant) {
        self.0.charge(bytes as u64, sent_at);
    }
}
