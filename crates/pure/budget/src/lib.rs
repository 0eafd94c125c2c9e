//! The memory and the work that one request may use.
//!
//! Every step that parses, links, merges, prints, compiles, compares or validates charges the budget of its request
//! before it allocates or works. Counting steps bounds the time without a clock, so a result never depends on the load
//! of the machine.

#![warn(missing_docs)]

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};

/// The work of one request. A step is about 20 ns, so this is about two seconds.
pub const REQUEST_STEPS_MAX: u64 = 100_000_000;
/// The memory of one request.
pub const REQUEST_BYTES_MAX: usize = 128 << 20;
/// The bytes that are allocated, copied, hashed or compared in one step.
const BYTES_PER_STEP: usize = 32;

/// The steps and the memory that are left to one request. A step is about 20 ns.
///
/// One thread at a time draws on it, and any thread may [cancel](Self::cancel) it. After its first failure every charge
/// fails, so code that loses the error cannot continue for long.
#[derive(Debug)]
pub struct Budget {
    steps_max: AtomicU64,
    bytes_max: usize,
    steps: AtomicU64,
    bytes: AtomicUsize,
    bytes_peak: AtomicUsize,
    /// The first [`OverBudget`] as a number, or 0.
    failure: AtomicU8,
    is_cancelled: AtomicBool,
}

/// The reason why work was given up. It says nothing about the validity of a schema, and must not be cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverBudget {
    /// The steps are used up.
    #[error("it needs more work than the limit for one request allows")]
    Steps = 1,
    /// The memory is used up.
    #[error("it needs more memory than the limit for one request allows")]
    Memory,
    /// A comparison or a validation needs deeper recursion than its format allows.
    #[error("it is nested too deeply")]
    Depth,
    /// The request has ended.
    #[error("the request has ended")]
    Cancelled,
}

/// Returns the memory that was charged during its life when it is dropped.
#[derive(Debug)]
#[must_use = "the memory is returned when the scope is dropped"]
pub struct Scope<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(REQUEST_STEPS_MAX, REQUEST_BYTES_MAX)
    }
}

impl Budget {
    /// Returns a budget with these limits.
    #[inline]
    pub fn new(steps_max: u64, bytes_max: usize) -> Self {
        Self {
            steps_max: AtomicU64::new(steps_max),
            bytes_max,
            steps: AtomicU64::new(0),
            bytes: AtomicUsize::new(0),
            bytes_peak: AtomicUsize::new(0),
            failure: AtomicU8::new(0),
            is_cancelled: AtomicBool::new(false),
        }
    }

    /// Returns a budget with all steps of this one, and with the memory that is left.
    pub fn renewed(&self) -> Self {
        Self::new(self.steps_max.load(Relaxed), self.bytes_left())
    }

    /// Charges work before it is done, or in small parts while it is done.
    #[inline]
    pub fn spend(&self, steps: u64) -> Result<(), OverBudget> {
        let spent = self.steps.load(Relaxed).saturating_add(steps);
        if spent > self.steps_max.load(Relaxed)
            || self.failure.load(Relaxed) != 0
            || self.is_cancelled.load(Relaxed)
        {
            return Err(self.fail(OverBudget::Steps));
        }
        self.steps.store(spent, Relaxed);
        Ok(())
    }

    /// Charges one pass over this many bytes that allocates nothing, such as a comparison.
    #[inline]
    pub fn scan(&self, bytes: usize) -> Result<(), OverBudget> {
        self.spend(1 + (bytes / BYTES_PER_STEP) as u64)
    }

    /// Charges memory before it is allocated, and the steps of filling it.
    #[inline]
    pub fn allocate(&self, bytes: usize) -> Result<(), OverBudget> {
        let held = self.bytes.load(Relaxed).saturating_add(bytes);
        if held > self.bytes_max {
            return Err(self.fail(OverBudget::Memory));
        }
        self.spend(2 + (bytes / BYTES_PER_STEP) as u64)?;
        self.bytes.store(held, Relaxed);
        self.bytes_peak.store(self.bytes_peak.load(Relaxed).max(held), Relaxed);
        Ok(())
    }

    /// Returns memory that was charged and has been freed.
    #[inline]
    pub fn release(&self, bytes: usize) {
        self.bytes.store(self.bytes.load(Relaxed).saturating_sub(bytes), Relaxed);
    }

    /// Starts a scope for temporary values. Nothing that is charged within it may outlive it.
    #[inline]
    pub fn scope(&self) -> Scope<'_> {
        Scope { budget: self, bytes: self.bytes_held() }
    }

    /// Runs a part of the request that may use at most `steps_max` of the steps that are left.
    #[inline]
    pub fn within<T>(&self, steps_max: u64, work: impl FnOnce() -> T) -> T {
        let all = self.steps_max.load(Relaxed);
        self.steps_max.store(all.min(self.steps_spent().saturating_add(steps_max)), Relaxed);
        let result = work();
        self.steps_max.store(all, Relaxed);
        result
    }

    /// Makes every further charge fail.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Returns the first failed charge. If there is one, an error of the same request may have no other cause.
    pub fn failure(&self) -> Option<OverBudget> {
        let all = [OverBudget::Steps, OverBudget::Memory, OverBudget::Cancelled];
        all.into_iter().find(|it| *it as u8 == self.failure.load(Relaxed))
    }

    /// Returns the steps that were charged.
    #[inline]
    pub fn steps_spent(&self) -> u64 {
        self.steps.load(Relaxed)
    }

    /// Returns the steps that are left.
    #[inline]
    pub fn steps_left(&self) -> u64 {
        self.steps_max.load(Relaxed) - self.steps_spent()
    }

    /// Returns the memory that is charged now.
    #[inline]
    pub fn bytes_held(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Returns the memory that is left.
    pub fn bytes_left(&self) -> usize {
        self.bytes_max - self.bytes_held()
    }

    /// Returns the most memory that was charged at once.
    pub fn bytes_peak(&self) -> usize {
        self.bytes_peak.load(Relaxed)
    }

    #[cold]
    fn fail(&self, cause: OverBudget) -> OverBudget {
        let cause = if self.is_cancelled.load(Relaxed) { OverBudget::Cancelled } else { cause };
        let first = self.failure().unwrap_or(cause);
        self.failure.store(first as u8, Relaxed);
        first
    }
}

impl Drop for Scope<'_> {
    #[inline]
    fn drop(&mut self) {
        self.budget.bytes.store(self.bytes.min(self.budget.bytes_held()), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_of_a_scope_is_returned_and_its_steps_are_not() {
        let budget = Budget::new(1000, 1000);
        budget.allocate(100).unwrap();
        for _ in 0..3 {
            let _scope = budget.scope();
            budget.allocate(800).unwrap();
        }
        assert_eq!((budget.bytes_held(), budget.bytes_peak(), budget.steps_spent()), (100, 900, 86));
    }

    #[test]
    fn every_charge_fails_with_the_first_cause_after_one_has_failed() {
        let budget = Budget::new(1000, 1000);
        assert_eq!(budget.allocate(1001), Err(OverBudget::Memory));
        assert_eq!((budget.spend(1), budget.failure()), (Err(OverBudget::Memory), Some(OverBudget::Memory)));
    }

    #[test]
    fn part_of_a_request_has_a_limit_of_its_own() {
        let budget = Budget::new(1000, 1000);
        assert_eq!(
            [100, 100, 101].map(|it| budget.within(100, || budget.spend(it).is_ok())),
            [true, true, false]
        );
        assert_eq!(budget.steps_left(), 800);
    }

    #[test]
    fn cancelled_budget_fails_the_next_charge() {
        let budget = Budget::default();
        budget.cancel();
        assert_eq!(budget.spend(1), Err(OverBudget::Cancelled));
    }
}
