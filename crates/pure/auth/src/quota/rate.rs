//! A rate over a sliding window, measured as Apache Kafka measures it, so that clients get the same throttle times.

use std::collections::VecDeque;

use ottla_model::Monotonic;

use super::Window;

/// The amounts recorded in the last window.
#[derive(Debug, Default)]
pub struct Rate {
    samples: VecDeque<Sample>,
    /// The sum over `samples`.
    total: u64,
}

#[derive(Debug)]
struct Sample {
    began: Monotonic,
    last_used: Monotonic,
    amount: u64,
}

impl Rate {
    /// Adds `amount` to the current sample.
    pub fn record(&mut self, amount: u64, window: Window, now: Monotonic) {
        self.total += amount;
        match self.samples.back_mut() {
            Some(sample) if now - sample.began < window.sample_ms => {
                sample.amount += amount;
                sample.last_used = now;
            }
            _ => self.samples.push_back(Sample { began: now, last_used: now, amount }),
        }
    }

    /// Returns the milliseconds after which the rate, with `extra` added, would be back at `per_second`.
    pub fn delay_ms(&mut self, extra: u64, per_second: f64, window: Window, now: Monotonic) -> i32 {
        self.expire(window, now);
        let elapsed = self.samples.front().map_or(0, |oldest| (now - oldest.began).max(0));
        // A client that has just started is measured as if it had been idle for the rest of the window.
        let missing = (window.samples - 1 - elapsed / window.sample_ms).max(0);
        let measured_ms = missing.saturating_mul(window.sample_ms).saturating_add(elapsed).max(1);
        let allowed_ms = (self.total + extra) as f64 * 1000.0 / per_second;
        (allowed_ms - measured_ms as f64).round().max(0.0) as i32
    }

    /// Returns whether nothing was used in the last window.
    pub fn is_idle(&mut self, window: Window, now: Monotonic) -> bool {
        self.expire(window, now);
        self.total == 0
    }

    fn expire(&mut self, window: Window, now: Monotonic) {
        while let Some(old) = self.samples.pop_front_if(|sample| now - sample.last_used >= window.length_ms())
        {
            self.total -= old.amount;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { samples: 11, sample_ms: 1000 };

    #[test]
    fn new_client_may_use_ten_seconds_of_its_quota_at_once() {
        let mut rate = Rate::default();
        rate.record(10_000, WINDOW, Monotonic(0));
        assert_eq!(WINDOW.burst(1000.0), 10_000.0);
        assert_eq!(rate.delay_ms(0, 1000.0, WINDOW, Monotonic(0)), 0);
        assert_eq!(rate.delay_ms(2_500, 1000.0, WINDOW, Monotonic(0)), 2_500);
        assert_eq!(rate.delay_ms(2_500, 1000.0, WINDOW, Monotonic(400)), 2_100);
    }

    #[test]
    fn samples_expire_a_window_after_their_last_use() {
        let mut rate = Rate::default();
        rate.record(20_000, WINDOW, Monotonic(0));
        rate.record(1, WINDOW, Monotonic(900));
        assert_eq!(rate.delay_ms(0, 1000.0, WINDOW, Monotonic(11_500)), 8_501);
        assert!(!rate.is_idle(WINDOW, Monotonic(11_899)));
        assert!(rate.is_idle(WINDOW, Monotonic(11_900)));
    }

    #[test]
    fn client_that_waits_as_told_converges_on_its_quota() {
        let (mut rate, mut now, mut sent) = (Rate::default(), Monotonic(0), 0);
        while now < Monotonic(600_000) {
            rate.record(16_384, WINDOW, now);
            sent += 16_384;
            now = now + 1 + i64::from(rate.delay_ms(0, 100_000.0, WINDOW, now));
        }
        assert!((90_000..110_000).contains(&(sent / 600)), "{} bytes per second", sent / 600);
    }

    #[test]
    fn quota_of_zero_delays_any_use() {
        assert_eq!(Rate::default().delay_ms(1, 0.0, WINDOW, Monotonic(0)), i32::MAX);
        assert_eq!(Rate::default().delay_ms(0, 0.0, WINDOW, Monotonic(0)), 0);
    }
}
