//! A bound on the bytes of requests that are held in memory at once, shared by all connections.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, ready};

use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// The bytes of large frames that may be held at once. Small frames are stored in pooled receive chunks, whose number
/// is bounded by the number of connections with requests in progress.
///
/// A frame is charged once, for its full length, as soon as any budget is left. The bound is therefore exceeded by at
/// most one frame, and a connection that holds a charge never waits for another. A peer that stalls in the middle of a
/// frame keeps its charge until its connection is closed: at the idle timeout, or earlier if others are waiting.
#[derive(Debug)]
pub struct Budget {
    available_bytes: AtomicI64,
    capacity_bytes: i64,
    released: Arc<Notify>,
}

impl Budget {
    pub fn new(capacity_bytes: u64) -> Arc<Self> {
        let capacity_bytes = i64::try_from(capacity_bytes).unwrap_or(i64::MAX);
        Arc::new(Self {
            available_bytes: AtomicI64::new(capacity_bytes),
            capacity_bytes,
            released: Arc::default(),
        })
    }

    /// Charges `bytes` as soon as any budget is left. `released` holds the caller's registration as a waiter between
    /// calls.
    pub fn poll_charge(
        self: &Arc<Self>,
        bytes: usize,
        released: &mut Option<Pin<Box<OwnedNotified>>>,
        cx: &mut Context<'_>,
    ) -> Poll<Charge> {
        loop {
            if let Some(charge) = self.try_charge(bytes) {
                *released = None;
                return Poll::Ready(charge);
            }
            match released {
                // Register before the next attempt, so that a release in between is not missed.
                None => *released = Some(Box::pin(Arc::clone(&self.released).notified_owned())),
                Some(waiting) => {
                    ready!(waiting.as_mut().poll(cx));
                    *released = None;
                }
            }
        }
    }

    fn try_charge(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.available_bytes
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |available| {
                (available > 0).then(|| available - bytes)
            })
            .ok()
            .map(|_| Charge { budget: Arc::clone(self), bytes })
    }

    /// Returns whether any connection is waiting for a charge.
    pub(crate) fn is_waited_for(&self) -> bool {
        // Each waiter holds a reference to the `Notify`.
        Arc::strong_count(&self.released) > 1
    }

    /// Returns the bytes currently charged.
    pub fn used_bytes(&self) -> u64 {
        (self.capacity_bytes - self.available_bytes.load(Ordering::Acquire)) as u64
    }
}

/// A part of a [`Budget`], released when dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<Budget>,
    bytes: i64,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.available_bytes.fetch_add(self.bytes, Ordering::AcqRel);
        self.budget.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn charge_waits_until_some_budget_is_left() {
        let budget = Budget::new(100);
        let charge = async |bytes| {
            let mut released = None;
            poll_fn(|cx| budget.poll_charge(bytes, &mut released, cx)).await
        };
        let (first, second) = (charge(60).await, charge(60).await);
        assert_eq!(budget.used_bytes(), 120);
        assert!(budget.try_charge(1).is_none());
        let (oversize, ()) = tokio::join!(charge(1_000), async {
            assert!(budget.is_waited_for());
            drop(first);
        });
        assert!(!budget.is_waited_for());
        assert_eq!(budget.used_bytes(), 1_060);
        drop((second, oversize));
        assert_eq!(budget.used_bytes(), 0);
    }
}
