//! A channel that holds the latest value and lets receivers wait for a change.
//!
//! Unlike `tokio::sync::watch`, it wakes waiters in arrival order. Tokio distributes waiters randomly over several
//! lists, which would make simulations irreproducible.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// The sending half of the channel. Dropping it wakes all waiters.
#[derive(Debug)]
pub struct Sender<T>(Arc<Shared<T>>);

/// The receiving half of the channel. Each receiver tracks which version of the value it has seen.
#[derive(Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// The error returned when the sender has been dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

#[derive(Debug)]
struct Shared<T> {
    /// The number of changes so far, and the value.
    value: RwLock<(u64, T)>,
    changed: Notify,
    closed: AtomicBool,
}

pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let (value, changed, closed) = (RwLock::new((0, value)), Notify::new(), AtomicBool::new(false));
    let shared = Arc::new(Shared { value, changed, closed });
    (Sender(Arc::clone(&shared)), Receiver { shared, seen: 0 })
}

impl<T> Sender<T> {
    pub fn borrow(&self) -> MappedRwLockReadGuard<'_, T> {
        self.0.borrow()
    }

    pub fn send_replace(&self, value: T) -> T {
        let mut before = Some(value);
        self.send_if_modified(|known| {
            before = before.take().map(|value| std::mem::replace(known, value));
            true
        });
        before.expect("invariant: the closure stored the previous value")
    }

    /// Calls `modify` on the value, and notifies the waiters if it returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) {
        let mut value = self.0.value.write();
        if modify(&mut value.1) {
            value.0 += 1;
            drop(value);
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.closed.store(true, Ordering::Release);
        self.0.changed.notify_waiters();
    }
}

impl<T> Shared<T> {
    fn borrow(&self) -> MappedRwLockReadGuard<'_, T> {
        RwLockReadGuard::map(self.value.read(), |(_, value)| value)
    }
}

impl<T> Receiver<T> {
    pub fn borrow(&self) -> MappedRwLockReadGuard<'_, T> {
        self.shared.borrow()
    }

    /// Waits for a value that this receiver has not seen.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        let seen = self.seen;
        self.wait(|version, _| version != seen).await
    }

    /// Waits until the value satisfies `is_wanted`. The current value is checked first.
    pub async fn wait_for(&mut self, mut is_wanted: impl FnMut(&T) -> bool) -> Result<(), Closed> {
        self.wait(|_, value| is_wanted(value)).await
    }

    async fn wait(&mut self, mut is_over: impl FnMut(u64, &T) -> bool) -> Result<(), Closed> {
        let shared = Arc::clone(&self.shared);
        loop {
            let mut changed = pin!(shared.changed.notified());
            // Register before checking the value, so that a change in between is not missed.
            changed.as_mut().enable();
            let closed = shared.closed.load(Ordering::Acquire);
            {
                let known = shared.value.read();
                if is_over(known.0, &known.1) {
                    self.seen = known.0;
                    return Ok(());
                }
            }
            if closed {
                return Err(Closed);
            }
            changed.await;
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), seen: self.seen }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_receiver_sees_a_change_once_and_then_the_close() {
        let (sender, mut first) = channel(1);
        let mut second = first.clone();
        assert_eq!(sender.send_replace(2), 1);
        first.changed().await.unwrap();
        sender.send_if_modified(|_| false);
        let (waited, ()) = tokio::join!(first.wait_for(|value| *value == 3), async {
            second.changed().await.unwrap();
            assert_eq!(*second.borrow(), 2);
            sender.send_replace(3);
        });
        assert_eq!(waited, Ok(()));
        drop(sender);
        assert_eq!(first.changed().await, Err(Closed));
        assert_eq!(second.changed().await, Ok(()), "a change before the close is still delivered");
        assert_eq!(second.wait_for(|value| *value == 4).await, Err(Closed));
    }
}
