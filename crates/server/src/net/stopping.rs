//! The signal that a node or one of its listeners is stopping.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// The stop signal for the tasks that serve connections. It wakes waiters in arrival order. Every request checks it,
/// which costs one atomic load of a value that changes only once.
#[derive(Default)]
pub struct Stopping {
    has_begun: AtomicBool,
    begins: Notify,
}

impl Stopping {
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Waits until the stop begins.
    pub async fn begun(&self) {
        // Create the future before checking the flag, so that a stop in between is not missed.
        let begins = self.begins.notified();
        if !self.has_begun() {
            begins.await;
        }
    }

    pub fn begin(&self) {
        self.has_begun.store(true, Ordering::Release);
        self.begins.notify_waiters();
    }
}
