//! `mirror.replication.throttled.rate`: one byte rate for all fetchers of a broker.

use std::time::Duration;

use ottla_metadata::configs::Layers;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The fetches per second into which the rate is divided, so that they arrive evenly.
const FETCHES_PER_SECOND: u64 = 4;

#[derive(Default)]
pub struct Throttle(Mutex<State>);

#[derive(Default)]
struct State {
    bytes_per_second: Option<u64>,
    /// When the bytes that have been fetched so far are within the rate.
    paid_at: Option<Instant>,
}

impl Throttle {
    pub fn apply_configs(&self, layers: &Layers) {
        let rate = layers.broker("mirror.replication.throttled.rate").and_then(|it| it.as_i64());
        let (bytes_per_second, mut state) = (rate.map(|rate| rate.max(1) as u64), self.0.lock());
        if state.bytes_per_second != bytes_per_second {
            *state = State { bytes_per_second, paid_at: None };
        }
    }

    /// Returns the size limit of a fetch that is sent now, or when the next one may be sent.
    pub fn allowance(&self, now: Instant) -> Result<usize, Instant> {
        let state = self.0.lock();
        match (state.paid_at.filter(|at| *at > now), state.bytes_per_second) {
            (Some(at), _) => Err(at),
            (None, Some(rate)) => Ok((rate / FETCHES_PER_SECOND).max(1) as usize),
            (None, None) => Ok(usize::MAX),
        }
    }

    /// Charges the response to a fetch that was sent at `sent_at`.
    pub fn record(&self, bytes: usize, sent_at: Instant) {
        let mut state = self.0.lock();
        if let Some(rate) = state.bytes_per_second {
            let from = state.paid_at.map_or(sent_at, |at| at.max(sent_at));
            state.paid_at = Some(from + Duration::from_secs_f64(bytes as f64 / rate as f64));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetches_wait_until_all_earlier_bytes_are_within_the_rate() {
        let (throttle, now) = (Throttle::default(), Instant::now());
        throttle.record(1 << 30, now);
        assert_eq!(throttle.allowance(now), Ok(usize::MAX));
        throttle.0.lock().bytes_per_second = Some(1000);
        throttle.record(500, now);
        throttle.record(1500, now);
        let paid_at = now + Duration::from_secs(2);
        assert_eq!((throttle.allowance(now), throttle.allowance(paid_at)), (Err(paid_at), Ok(250)));
    }
}
