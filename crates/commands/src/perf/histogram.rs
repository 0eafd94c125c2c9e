//! A histogram of latencies in microseconds, precise to three significant digits.

use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Histogram(hdrhistogram::Histogram<u64>);

impl Default for Histogram {
    fn default() -> Self {
        Self(hdrhistogram::Histogram::new(3).expect("three significant digits are supported"))
    }
}

impl Histogram {
    pub fn record(&mut self, duration: Duration) {
        let us = duration.as_micros().min(1 << 60) as u64;
        self.0.record(us).expect("the histogram grows to fit the value");
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn mean(&self) -> f64 {
        self.0.mean()
    }

    pub fn percentile(&self, percent: f64) -> f64 {
        self.0.value_at_percentile(percent) as f64
    }

    /// Returns `(limit, count)` for each power of two from the shortest latency to the longest. A count covers the
    /// latencies below its limit and not below the previous limit.
    pub fn buckets(&self) -> Vec<(u64, u64)> {
        let bits = |us: u64| u64::BITS - us.leading_zeros();
        let limits =
            (bits(self.0.min())..=bits(self.0.max())).filter(|_| !self.is_empty()).map(|bits| 1 << bits);
        limits.map(|limit| (limit, self.0.count_between(limit / 2, limit - 1))).collect()
    }
}
