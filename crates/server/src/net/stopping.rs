//! The signal that the node is stopping.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Tells everyone who serves the node's connections that it stops, in the order in which they came. Every request looks
/// whether it does: one load of what nobody changes.
#[derive(Default)]
pub struct Stopping {
    has_begun: AtomicBool,
    begins: Notify,
}

impl Stopping {
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Waits until the node stops.
    pub async fn begun(&self) {
        // Told also if the node stops between the look and the wait.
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
