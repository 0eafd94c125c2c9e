//! The totals of remote replication since the broker started.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_replication::DirectCause;

/// The bytes that this broker has replicated as the leader of topics with remote replication, once per follower.
#[derive(Default)]
pub struct RouteCounters {
    by_reference: AtomicU64,
    direct: [AtomicU64; DirectCause::ALL.len()],
}

impl RouteCounters {
    pub fn add_by_reference(&self, bytes: u64) {
        self.by_reference.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn add_direct(&self, cause: DirectCause, bytes: u64) {
        self.direct[cause as usize].fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn by_reference(&self) -> u64 {
        self.by_reference.load(Ordering::Relaxed)
    }

    /// Returns the bytes that were sent directly, for every cause.
    pub fn direct(&self) -> [(DirectCause, u64); DirectCause::ALL.len()] {
        DirectCause::ALL.map(|cause| (cause, self.direct[cause as usize].load(Ordering::Relaxed)))
    }
}

/// The uploads or the downloads of a broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transfers {
    pub count: u64,
    /// Those that failed, timed out or returned wrong bytes.
    pub failures: u64,
    /// Their total duration, including the waits for memory.
    pub time: Duration,
}

impl Transfers {
    pub(super) fn add(&mut self, time: Duration, has_failed: bool) {
        self.count += 1;
        self.failures += u64::from(has_failed);
        self.time += time;
    }
}
