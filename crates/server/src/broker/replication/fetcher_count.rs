//! The number of fetchers for one leader if `num.replica.fetchers` is not set.
//!
//! A fetcher receives, verifies and writes in sequence, so it cannot use more than one processor. Each further one
//! makes the fetches smaller, which costs more per record.

use std::time::Duration;

/// The share of a processor above which fetchers are the limit, since they also wait for the leader.
const BUSY: f64 = 0.5;
/// The share at which half as many fetchers would still be far from [`BUSY`].
const LIGHT: f64 = 0.125;
const LIGHT_BEFORE_HALVING: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct FetcherCount {
    /// At least 1.
    pub count: u32,
    /// The running time of all the fetchers at the last sample.
    busy: Duration,
    /// How long the load has been light.
    light_for: Duration,
}

impl Default for FetcherCount {
    fn default() -> Self {
        Self { count: 1, busy: Duration::ZERO, light_for: Duration::ZERO }
    }
}

impl FetcherCount {
    /// Adapts the count to the fetchers' total running time, `elapsed` after the previous sample.
    pub fn sample(&mut self, busy: Duration, elapsed: Duration, count_max: u32) {
        let recent = busy.saturating_sub(std::mem::replace(&mut self.busy, busy));
        let share = recent.div_duration_f64(elapsed) / f64::from(self.count);
        self.light_for = if share < LIGHT { self.light_for + elapsed } else { Duration::ZERO };
        if share > BUSY {
            self.count = (self.count * 2).min(count_max);
        } else if self.light_for >= LIGHT_BEFORE_HALVING {
            (self.count, self.light_for) = (self.count.div_ceil(2), Duration::ZERO);
        }
    }
}
