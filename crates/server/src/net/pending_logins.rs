//! Limits the connections of a listener that have not authenticated yet.
//!
//! At the limit, a new connection waits until another has logged in, or until the oldest has had its time and is
//! closed. So peers that never log in cannot keep others out, and a burst of real clients is queued, not rejected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// The most connections of a listener that are logging in at the same time.
pub const PENDING_MAX: usize = 512;
/// The time for which a connection that is logging in is not closed in favour of another.
const PROTECTED: Duration = Duration::from_secs(3);

/// The connections of one listener that are logging in.
#[derive(Default)]
pub struct PendingLogins {
    /// The start of each login, in arrival order. Dropping the sender evicts the connection.
    logins: Mutex<BTreeMap<u64, (Instant, oneshot::Sender<()>)>>,
    next_number: AtomicU64,
    ended: Notify,
}

/// One connection's place among the pending logins. Dropping it frees the place.
pub struct PendingLogin {
    logins: Arc<PendingLogins>,
    number: u64,
    evicted: oneshot::Receiver<()>,
}

impl PendingLogins {
    /// Waits for a place. Only the listener's accept loop calls this.
    pub async fn begin(self: &Arc<Self>) -> PendingLogin {
        while let Some(oldest) = self.oldest_if_full() {
            if tokio::time::timeout_at(oldest + PROTECTED, self.ended.notified()).await.is_err() {
                self.evict_stalled();
            }
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (sender, evicted) = oneshot::channel();
        self.logins.lock().insert(number, (Instant::now(), sender));
        PendingLogin { logins: Arc::clone(self), number, evicted }
    }

    /// Returns the number of pending logins, and their limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.logins.lock().len(), PENDING_MAX)
    }

    fn oldest_if_full(&self) -> Option<Instant> {
        let logins = self.logins.lock();
        logins.first_key_value().filter(|_| logins.len() >= PENDING_MAX).map(|(_, (began, _))| *began)
    }

    /// Closes the oldest connection, unless it is still protected.
    pub fn evict_stalled(&self) {
        if let Some(oldest) = self.logins.lock().first_entry().filter(|it| it.get().0.elapsed() >= PROTECTED)
        {
            oldest.remove();
        }
    }
}

impl PendingLogin {
    /// Waits until the connection must give way to a newer one. Must not be called again after that.
    pub async fn evicted(&mut self) {
        // Nothing is ever sent.
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.logins.logins.lock().remove(&self.number);
        self.logins.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn new_connection_takes_a_freed_place_at_once_and_the_oldest_place_after_its_protection() {
        let (logins, start) = (Arc::new(PendingLogins::default()), Instant::now());
        let mut pending = Vec::new();
        for _ in 0..PENDING_MAX {
            pending.push(logins.begin().await);
        }
        let (_replacement, ()) = tokio::join!(biased; logins.begin(), async { drop(pending.pop()) });
        assert_eq!(start.elapsed(), Duration::ZERO);

        let _newest = logins.begin().await;
        assert_eq!(start.elapsed(), PROTECTED);
        pending[0].evicted().await;
        assert_eq!(pending[1].evicted.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }
}
