//! The token bucket of the controller mutation quota (KIP-599).

use ottla_model::Monotonic;

use super::Window;

/// A bucket that holds one window's worth of its rate, and may be overdrawn. It starts full.
#[derive(Debug, Default)]
pub struct TokenBucket {
    /// The tokens that were taken and have not been refilled by `updated`.
    taken: f64,
    /// The refill rate at `updated`.
    per_second: f64,
    updated: Monotonic,
}

impl TokenBucket {
    /// Takes `amount` tokens and returns the balance, which is negative if the bucket is overdrawn.
    pub fn take(&mut self, amount: f64, per_second: f64, window: Window, now: Monotonic) -> f64 {
        self.per_second = per_second;
        self.taken = self.taken_at(now) + amount;
        self.updated = now;
        per_second * window.length_ms() as f64 / 1000.0 - self.taken
    }

    /// Returns whether the bucket has been refilled.
    pub fn is_full(&self, now: Monotonic) -> bool {
        self.taken_at(now) == 0.0
    }

    fn taken_at(&self, now: Monotonic) -> f64 {
        (self.taken - self.per_second * (now - self.updated).max(0) as f64 / 1000.0).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdrawn_bucket_refills_at_its_rate_up_to_the_burst() {
        let (mut bucket, window) = (TokenBucket::default(), Window { samples: 10, sample_ms: 1000 });
        assert_eq!(bucket.take(0.0, 2.0, window, Monotonic(1000)), 20.0);
        assert_eq!(bucket.take(30.0, 2.0, window, Monotonic(1000)), -10.0);
        assert_eq!(bucket.take(0.0, 2.0, window, Monotonic(6000)), 0.0);
        assert!(!bucket.is_full(Monotonic(15_000)) && bucket.is_full(Monotonic(16_000)));
        assert_eq!(bucket.take(1.0, 2.0, window, Monotonic(60_000)), 19.0);
    }
}
