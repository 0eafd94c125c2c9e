//! A limit on the average byte rate of background transfers, such as tiering, mirroring and compaction.
//!
//! A transfer of any size may start once the earlier ones are within the rate. Idle time earns no credit.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// How soon a waiting transfer notices another rate.
const RECHECK: Duration = Duration::from_secs(1);
/// The longest wait that one transfer causes, which keeps an instant from overflowing.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// A timer cannot wait for less, so a shorter wait is added to the next one.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// The rate that several transfers share. It is unlimited by default.
#[derive(Debug, Default)]
pub struct Pacer {
    state: Mutex<State>,
    /// Makes the callers of [`Self::admit`] wait in order.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    bytes_per_second: Option<u64>,
    /// When the bytes that have been charged so far are within the rate.
    paid_at: Option<Instant>,
}

impl Pacer {
    /// Sets the rate, or lifts the limit. A change forgets the earlier transfers.
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        let (bytes_per_second, mut state) = (bytes_per_second.map(|rate| rate.max(1)), self.state.lock());
        if state.bytes_per_second != bytes_per_second {
            *state = State { bytes_per_second, paid_at: None };
        }
    }

    /// Returns the bytes per second, if they are limited.
    pub fn rate(&self) -> Option<u64> {
        self.state.lock().bytes_per_second
    }

    /// Returns when the next transfer may start, if that is after `now`.
    pub fn busy_until(&self, now: Instant) -> Option<Instant> {
        self.state.lock().paid_at.filter(|at| *at > now)
    }

    /// Counts a transfer that has started at `began`.
    pub fn charge(&self, bytes: u64, began: Instant) {
        let mut state = self.state.lock();
        if let Some(rate) = state.bytes_per_second {
            let seconds = (bytes as f64 / rate as f64).min(WAIT_MAX.as_secs_f64());
            state.paid_at =
                Some(state.paid_at.map_or(began, |at| at.max(began)) + Duration::from_secs_f64(seconds));
        }
    }

    /// Waits until a transfer may start, and counts it.
    pub async fn admit(&self, bytes: u64) {
        let _turn = self.turn.lock().await;
        while let Some(at) = self.busy_until(Instant::now() + WAIT_MIN) {
            sleep_until(at.min(Instant::now() + RECHECK)).await;
        }
        self.charge(bytes, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfers_keep_to_the_rate_and_resume_when_it_is_raised() {
        let (pacer, began) = (Pacer::default(), Instant::now());
        pacer.set_rate(Some(100));
        for _ in 0..4 {
            pacer.admit(250).await;
        }
        assert_eq!(began.elapsed().as_millis() / 100, 75);
        pacer.set_rate(Some(u64::MAX));
        pacer.admit(1).await;
        assert_eq!(began.elapsed().as_millis() / 100, 75);
    }

    #[test]
    fn concurrent_transfers_add_up_and_idle_time_earns_nothing() {
        let (pacer, now) = (Pacer::default(), Instant::now());
        let after = |seconds| now + Duration::from_secs(seconds);
        pacer.charge(1 << 30, now);
        assert_eq!(pacer.busy_until(now), None);
        pacer.set_rate(Some(1000));
        pacer.charge(500, now);
        pacer.charge(1500, now);
        assert_eq!((pacer.busy_until(now), pacer.busy_until(after(2))), (Some(after(2)), None));
        pacer.charge(1000, after(10));
        assert_eq!(pacer.busy_until(now), Some(after(11)));
    }
}
