//! Charges a budget for the kinds of memory and work that all JSON modules have.
//!
//! A [`Scope`](ottla_budget::Scope) also forgets the growth of older collections. So only the entry points open one,
//! and a temporary value that lives beside such collections has a [`Lease`].

use ottla_budget::{Budget, OverBudget};

/// The memory that the allocator adds to a small allocation.
pub const OVERHEAD_BYTES: usize = 16;
/// The bytes that a loop over single bytes reads in one step.
const BYTES_PER_STEP: usize = 12;

/// The reason why a text was not parsed or linked.
#[derive(Debug)]
pub enum Fault {
    /// The text is at fault, so the same attempt always fails.
    Invalid(String),
    OverBudget(OverBudget),
}

impl From<OverBudget> for Fault {
    fn from(cause: OverBudget) -> Self {
        Self::OverBudget(cause)
    }
}

/// Memory that is charged until this value is dropped.
pub struct Lease<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl<'a> Lease<'a> {
    /// Charges `bytes`.
    pub fn new(bytes: usize, budget: &'a Budget) -> Result<Self, OverBudget> {
        budget.allocate(bytes).map(|()| Self { budget, bytes })
    }

    /// Returns a lease without memory.
    pub fn empty(budget: &'a Budget) -> Self {
        Self { budget, bytes: 0 }
    }

    /// Charges `bytes` more.
    pub fn grow(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.budget.allocate(bytes).map(|()| self.bytes += bytes)
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

/// Charges a loop that reads this many bytes one by one.
#[inline]
pub fn read(bytes: usize, budget: &Budget) -> Result<(), OverBudget> {
    budget.spend(1 + (bytes / BYTES_PER_STEP) as u64)
}

/// Charges a binary search for a text of `bytes` bytes among `count` others.
#[inline]
pub fn search(count: usize, bytes: usize, budget: &Budget) -> Result<(), OverBudget> {
    budget.spend(u64::from(2 + (count | 1).ilog2()) * (2 + bytes as u64 / 64) / 3)
}

/// Charges the sorting of `count` texts that have `bytes` bytes together.
#[inline]
pub fn sort(count: usize, bytes: usize, budget: &Budget) -> Result<(), OverBudget> {
    // The passes over many texts miss the processor's caches, and count twice.
    let passes = (count | 1).ilog2();
    budget.spend((count + bytes / 128) as u64 * u64::from(passes + passes.saturating_sub(14)))
}

/// Makes room for `more` items in a list whose capacity is charged.
#[inline]
pub fn reserve<T>(list: &mut Vec<T>, more: usize, budget: &Budget) -> Result<(), OverBudget> {
    if list.capacity() - list.len() >= more { Ok(()) } else { grow(list, more, budget) }
}

#[cold]
fn grow<T>(list: &mut Vec<T>, more: usize, budget: &Budget) -> Result<(), OverBudget> {
    let old = list.capacity();
    let new = (list.len() + more).max(old + old / 2).max(128 / size_of::<T>());
    budget.allocate(new * size_of::<T>())?;
    list.reserve_exact(new - list.len());
    budget.release(old * size_of::<T>());
    Ok(())
}

/// Appends to a list whose capacity is charged.
#[inline]
pub fn push<T>(list: &mut Vec<T>, item: T, budget: &Budget) -> Result<(), OverBudget> {
    reserve(list, 1, budget).map(|()| list.push(item))
}

/// Returns the memory of a text or a slice that has an allocation of its own.
pub fn heap_bytes<T: ?Sized>(value: &T) -> usize {
    match size_of_val(value) {
        0 => 0,
        bytes => bytes + OVERHEAD_BYTES,
    }
}

/// Copies a text, and leaves the copy charged.
pub fn copy(text: &str, budget: &Budget) -> Result<Box<str>, OverBudget> {
    budget.allocate(heap_bytes(text)).map(|()| text.into())
}
