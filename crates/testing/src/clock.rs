//! The wall clock of a test broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_model::Millis;
use ottla_runtime::clock::Clock;

/// A wall clock that follows the system time plus an offset that the test can increase. Clones share the offset.
#[derive(Clone, Debug, Default)]
pub struct TestClock {
    ahead_ms: Arc<AtomicI64>,
}

impl TestClock {
    /// Returns the broker's current time, in milliseconds since the Unix epoch.
    pub fn now(&self) -> Millis {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Millis(since_epoch.as_millis() as i64 + self.ahead_ms.load(Ordering::Relaxed))
    }

    /// Advances only the wall clock, which determines retention. Timers do not fire any sooner; use
    /// [`TestBroker::advance`](crate::TestBroker::advance) to advance both.
    pub fn advance(&self, time: Duration) {
        self.ahead_ms.fetch_add(time.as_millis() as i64, Ordering::Relaxed);
    }
}

impl Clock for TestClock {
    fn now(&self) -> Millis {
        Self::now(self)
    }
}
