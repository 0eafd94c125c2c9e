//! A bound on the bytes that many connections together hold in memory for one purpose.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, ready};

use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// The bytes that may be held at once, such as those of large frames or of unsent responses.
///
/// A caller that waits is charged once, in full, as soon as any budget is left. Waiting callers therefore exceed the
/// bound by at most one charge, and none needs a second charge to finish. A peer that stalls in the middle of a frame
/// keeps its charge until its connection is closed: at the idle timeout, or earlier if others are waiting.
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

    /// Charges `bytes` as soon as any budget is left.
    pub async fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut released = None;
        poll_fn(|cx| self.poll_charge(bytes, &mut released, cx)).await
    }

    /// Returns a charge of zero bytes, for a caller that grows it without waiting.
    pub fn empty_charge(self: &Arc<Self>) -> Charge {
        Charge { budget: Arc::clone(self), bytes: 0 }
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
            .try_update(Ordering::AcqRel, Ordering::Acquire, |available| {
                (available > 0).then(|| available - bytes)
            })
            .ok()
            .map(|_| Charge { budget: Arc::clone(self), bytes })
    }

    /// Returns whether any caller is waiting for a charge.
    pub fn is_waited_for(&self) -> bool {
        // Each waiter holds a reference to the `Notify`.
        Arc::strong_count(&self.released) > 1
    }

    /// Returns whether no budget is left.
    pub fn is_exhausted(&self) -> bool {
        self.available_bytes.load(Ordering::Acquire) <= 0
    }

    pub fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes as u64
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

impl Charge {
    /// Raises the charge to `bytes` even beyond the bound, for memory that is already allocated.
    pub fn grow_to(&mut self, bytes: usize) {
        let added = self.missing(bytes);
        self.budget.available_bytes.fetch_sub(added, Ordering::AcqRel);
        self.bytes += added;
    }

    /// Raises the charge to `bytes` if that fits within the bound. Returns whether the charge now covers `bytes`.
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        let added = self.missing(bytes);
        let take = |available: i64| (available >= added).then(|| available - added);
        let fits = added == 0
            || self.budget.available_bytes.try_update(Ordering::AcqRel, Ordering::Acquire, take).is_ok();
        if fits {
            self.bytes += added;
        }
        fits
    }

    /// Returns the whole charge to the budget.
    pub fn release(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        // Callers wait only while nothing is left.
        if bytes > 0 && self.budget.available_bytes.fetch_add(bytes, Ordering::AcqRel) <= 0 {
            self.budget.released.notify_waiters();
        }
    }

    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    fn missing(&self, bytes: usize) -> i64 {
        (i64::try_from(bytes).unwrap_or(i64::MAX) - self.bytes).max(0)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_forced_growth_exceeds_the_bound() {
        let budget = Budget::new(100);
        let (mut first, mut second) = (budget.empty_charge(), budget.empty_charge());
        assert!(first.try_grow_to(60) && !second.try_grow_to(41) && second.try_grow_to(40));
        assert!(budget.is_exhausted());
        second.grow_to(90);
        assert!(first.try_grow_to(10), "a charge covers a smaller size, and does not shrink");
        assert_eq!(budget.used_bytes(), 150);
        first.release();
        drop((first, second));
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test]
    async fn charge_waits_until_some_budget_is_left() {
        let budget = Budget::new(100);
        let charge = |bytes| budget.charge(bytes);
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
