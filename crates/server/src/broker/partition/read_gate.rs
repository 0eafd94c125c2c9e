//! Keeps fetches that wait for a disk from delaying other connections, and from occupying too many threads.

use ottla_runtime::loops;
use ottla_transport::Stalls;
use tokio::sync::{Semaphore, SemaphorePermit};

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

    /// Waits until `waiter`'s fetch may [read](Self::run). A follower never waits for consumers.
    ///
    /// Consumers are counted only while some thread is blocked, so that reads from memory write to nothing shared.
    pub async fn admit(&self, waiter: &Waiter) -> Option<SemaphorePermit<'_>> {
        let is_counted = (loops::has_long_calls() || self.stalls.is_slow()) && waiter.follower().is_none();
        if is_counted { Box::pin(self.consumers.acquire()).await.ok() } else { None }
    }

    /// Runs reads that may block on a disk.
    pub fn run<T>(&self, reads: impl FnOnce() -> T) -> T {
        self.stalls.call(reads)
    }

    /// Returns the number of consumer fetches that are reading, and their limit.
    pub fn usage(&self) -> Usage {
        (CONSUMER_READS_MAX - self.consumers.available_permits(), CONSUMER_READS_MAX)
    }
}
