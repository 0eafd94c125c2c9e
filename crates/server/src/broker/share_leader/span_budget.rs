//! The memory of waiting records: the spans of wide windows, and the pauses that outlast their share-partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_delivery::{SPAN_BYTES, SPANS_MAX};

/// The spans that a share-partition gets even if the budget is spent, so that it always makes progress.
pub const SPANS_MIN: usize = 16;

/// The spans of a broker, and their limit.
pub struct SpanBudget {
    count: AtomicUsize,
    count_max: usize,
}

/// One holder's part of a [`SpanBudget`], until it is dropped.
pub struct SpanCharge {
    budget: Arc<SpanBudget>,
    count: usize,
}

impl SpanBudget {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), count_max: bytes_max / SPAN_BYTES })
    }

    /// Returns the number of spans and its limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.count.load(Ordering::Relaxed), self.count_max)
    }

    /// Charges spans that already exist, even past the limit.
    pub fn charge(self: &Arc<Self>, count: usize) -> SpanCharge {
        let mut charge = SpanCharge { budget: self.clone(), count: 0 };
        charge.set(count);
        charge
    }
}

impl SpanCharge {
    pub fn set(&mut self, count: usize) {
        if count != self.count {
            self.budget.count.fetch_add(count.wrapping_sub(self.count), Ordering::Relaxed);
            self.count = count;
        }
    }

    /// Returns how far the holder may grow: to half of what the others leave, so that it cannot take all of that.
    pub fn spans_max(&self) -> usize {
        let (count, count_max) = self.budget.usage();
        ((count_max + self.count).saturating_sub(count) / 2).clamp(SPANS_MIN, SPANS_MAX)
    }

    /// Returns the limit for one of a group's `partitions` in key order, whose indexes fill with any backlog. Each
    /// takes half of that, so the group leaves half of the budget to others.
    pub fn equal_share(&self, partitions: usize) -> usize {
        (self.budget.count_max / partitions.max(1)).clamp(SPANS_MIN, self.spans_max())
    }
}

impl Drop for SpanCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}
