//! The pauses between the attempts of a retry (KIP-144, KIP-580).

use std::time::Duration;

/// Pauses that double up to a bound.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
}

impl Backoff {
    const JITTER: f64 = 0.2;

    /// Returns pauses from `initial` to `max`. All are `initial` if that is the longer one.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max }
    }

    /// Returns the pause after a failure that follows `earlier_failures` others in a row.
    pub fn pause(&self, earlier_failures: u32) -> Duration {
        let doubled = self.initial.saturating_mul(2u32.saturating_pow(earlier_failures));
        doubled.min(self.max.max(self.initial))
    }

    /// Returns [`Self::pause`] with a fifth of jitter, so that clients which failed together do not retry together.
    /// `random` is between 0 and 1.
    pub fn delay(&self, earlier_failures: u32, random: f64) -> Duration {
        self.pause(earlier_failures).mul_f64(1.0 + Self::JITTER * (2.0 * random - 1.0))
    }

    /// Returns the pauses of consecutive failures. The sequence has no end.
    pub fn pauses(self) -> Pauses {
        Pauses { backoff: self, failures: 0 }
    }
}

/// The position of one retry loop in its [`Backoff`].
#[derive(Clone, Debug)]
pub struct Pauses {
    backoff: Backoff,
    failures: u32,
}

impl Pauses {
    /// Counts a failure, and returns the pause before the next attempt.
    pub fn after_failure(&mut self) -> Duration {
        let pause = self.backoff.pause(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Starts again with the shortest pause.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

    #[test]
    fn pauses_double_up_to_the_bound_until_a_reset() {
        let mut pauses = BACKOFF.pauses();
        assert_eq!([(); 6].map(|()| pauses.after_failure().as_millis()), [100, 200, 400, 800, 1000, 1000]);
        pauses.reset();
        assert_eq!(pauses.after_failure().as_millis(), 100);
    }

    #[test]
    fn jitter_stays_within_a_fifth_of_the_pause() {
        assert_eq!(BACKOFF.delay(2, 0.5).as_millis(), 400);
        assert_eq!(BACKOFF.delay(0, 0.0).as_millis(), 80);
        assert_eq!(BACKOFF.delay(u32::MAX, 1.0).as_millis(), 1200);
    }
}
