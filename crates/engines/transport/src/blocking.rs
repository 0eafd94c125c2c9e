//! Runs work that blocks or takes milliseconds on tokio's blocking threads.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};

/// A bound on the threads that one kind of work occupies, such as the logins of a listener.
#[derive(Debug)]
pub struct Blocking(Arc<Semaphore>);

impl Blocking {
    /// Returns a bound that also counts work whose caller has been cancelled.
    pub fn new(threads_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads_max)))
    }

    /// Runs `work`. It fails only if `work` panics or the runtime stops.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        // The work owns the permit, because it continues if the caller is cancelled. The semaphore is never closed.
        let permit = Arc::clone(&self.0).acquire_owned().await;
        spawn_blocking(move || {
            let _permit = permit;
            work()
        })
        .await
    }
}
