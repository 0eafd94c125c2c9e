//! Keeps fetches that wait for a disk from delaying other connections, and from occupying too many threads.

use ottla_transport::Stalls;
use tokio::sync::Semaphore;

use super::waiters::Waiter;
use crate::counters::Usage;

const CONSUMER_READS_MAX: usize = 128;

/// The limit on the fetches that read at the same time.
pub struct ReadGate {
    /// Detects slow reads on systems that cannot tell what is in the page cache.
    stalls: Stalls,
    consumers: Semaphore,
}

impl ReadGate {
    pub(super) fn new() -> Self {
        Self { stalls: Stalls::default(), consumers: Semaphore::new(CONSUMER_READS_MAX) }
    }

    /// Runs the reads of `waiter`'s fetch. A follower never waits for consumers.
    pub async fn run<T>(&self, waiter: &Waiter, reads: impl FnOnce() -> T) -> T {
        let _permit = if waiter.follower().is_none() { Some(self.consumers.acquire().await) } else { None };
        self.stalls.call(reads)
    }

    /// Returns the number of consumer fetches that are reading, and their limit.
    pub fn usage(&self) -> Usage {
        (CONSUMER_READS_MAX - self.consumers.available_permits(), CONSUMER_READS_MAX)
    }
}
