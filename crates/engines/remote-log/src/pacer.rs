//! A limit on the average rate of transfers.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// How soon a waiting transfer notices a higher limit.
const RECHECK: Duration = Duration::from_secs(1);

/// Lets a transfer start once the earlier ones have been paid for at the current rate.
pub(crate) struct Pacer {
    state: Mutex<Debt>,
    /// Makes the transfers wait in order.
    turn: tokio::sync::Mutex<()>,
}

struct Debt {
    bytes: f64,
    bytes_per_second: f64,
    at: Instant,
}

impl Pacer {
    pub fn unlimited() -> Self {
        let debt = Debt { bytes: 0.0, bytes_per_second: f64::MAX, at: Instant::now() };
        Self { state: Mutex::new(debt), turn: Default::default() }
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.state.lock().bytes_per_second = bytes_per_second.max(1) as f64;
    }

    pub async fn admit(&self, bytes: u64) {
        let _turn = self.turn.lock().await;
        while let Some(wait) = self.try_admit(bytes) {
            sleep(wait).await;
        }
    }

    /// Charges a transfer, or returns how long it must wait first.
    fn try_admit(&self, bytes: u64) -> Option<Duration> {
        let (mut debt, now) = (self.state.lock(), Instant::now());
        debt.bytes = (debt.bytes - (now - debt.at).as_secs_f64() * debt.bytes_per_second).max(0.0);
        debt.at = now;
        let seconds = debt.bytes / debt.bytes_per_second;
        if seconds >= 0.001 {
            return Some(Duration::from_secs_f64(seconds.min(RECHECK.as_secs_f64())));
        }
        debt.bytes += bytes as f64;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfers_keep_to_the_rate_and_resume_when_it_is_raised() {
        let (pacer, began) = (Pacer::unlimited(), Instant::now());
        pacer.set_rate(100);
        for _ in 0..4 {
            pacer.admit(250).await;
        }
        assert_eq!(began.elapsed().as_millis() / 100, 75);
        pacer.set_rate(u64::MAX);
        pacer.admit(1).await;
        assert_eq!(began.elapsed().as_millis() / 100, 75);
    }
}
