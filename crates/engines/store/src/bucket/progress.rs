//! The progress of a request, on which its timeout depends.
//!
//! `object_store` stands between a request and its connection, and passes nothing through for a part of an upload. The
//! connection therefore finds the [`Progress`] in a task-local variable.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

tokio::task_local! {
    static CURRENT: Progress;
}

/// The time until which a request is known or presumed to transfer bytes.
#[derive(Clone)]
pub(super) struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    /// Runs `request`, and returns `None` once it has made no progress for `timeout`.
    pub async fn watch<T>(timeout: Duration, request: impl Future<Output = T>) -> Option<T> {
        let progress = Self::new();
        let mut request = pin!(CURRENT.scope(progress.clone(), request));
        loop {
            let last = progress.last();
            match timeout_at(last + timeout, &mut request).await {
                Ok(outcome) => return Some(outcome),
                Err(_) if progress.last() == last => return None,
                Err(_) => {}
            }
        }
    }

    /// Returns the progress of the request that is being polled.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_else(|_| Self::new())
    }

    /// Records that bytes have been sent or received.
    pub fn advance(&self) {
        *self.0.lock() = Instant::now();
    }

    /// Records that the connection has taken the last bytes of a body that it began to send at `began`.
    ///
    /// Its buffers may still hold half of a part, and drain unobserved. They get as long as the rest has taken.
    pub fn finish_sending(&self, began: Instant) {
        *self.0.lock() = Instant::now() + began.elapsed();
    }

    fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    fn last(&self) -> Instant {
        *self.0.lock()
    }
}
