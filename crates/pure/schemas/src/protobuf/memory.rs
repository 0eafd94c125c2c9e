//! Allocates, sorts and searches on a request's budget. Memory is charged before it is allocated.

use std::fmt;
use std::ops::{Deref, DerefMut};

use ottla_budget::{Budget, OverBudget};

/// The memory that the allocator needs for each block.
const BLOCK_OVERHEAD_BYTES: usize = 16;
/// The first node of a B-tree whose entries have up to 32 bytes.
pub const TREE_ROOT_BYTES: usize = 384;
/// The memory for each entry of such a tree, whose nodes may be half empty.
pub const TREE_ENTRY_BYTES: usize = 96;

/// Returns the memory that is charged for a block of this size.
pub fn block_bytes(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { bytes + BLOCK_OVERHEAD_BYTES }
}

fn levels(count: usize) -> usize {
    (count + 1).ilog2() as usize
}

/// The operations of a budget. Their memory stays charged until the caller releases it.
pub trait Charge {
    /// Makes room for `more` items.
    fn reserve<T>(&self, items: &mut Vec<T>, more: usize) -> Result<(), OverBudget>;

    /// Releases the memory of a vector, but not that which its items own.
    fn free<T>(&self, items: Vec<T>);

    /// Joins the parts into a new string.
    fn concat(&self, parts: &[&str]) -> Result<String, OverBudget>;

    /// Charges sorting `count` keys that have `key_bytes` together.
    fn sort(&self, count: usize, key_bytes: usize) -> Result<(), OverBudget>;

    /// Charges finding one key among `count` sorted ones.
    fn search(&self, count: usize, key_bytes: usize) -> Result<(), OverBudget>;

    /// Charges building a B-tree of borrowed keys that have `key_bytes` together.
    fn tree(&self, count: usize, key_bytes: usize) -> Result<(), OverBudget>;

    fn push<T>(&self, items: &mut Vec<T>, item: T) -> Result<(), OverBudget> {
        self.reserve(items, 1).map(|()| items.push(item))
    }

    fn string(&self, text: &str) -> Result<String, OverBudget> {
        self.concat(&[text])
    }

    fn copy<T: Copy>(&self, items: &[T]) -> Result<Vec<T>, OverBudget> {
        let mut copy = Vec::new();
        self.reserve(&mut copy, items.len())?;
        copy.extend_from_slice(items);
        Ok(copy)
    }
}

impl Charge for Budget {
    #[inline]
    fn reserve<T>(&self, items: &mut Vec<T>, more: usize) -> Result<(), OverBudget> {
        let before = items.capacity();
        if more > before - items.len() {
            let capacity = (items.len() + more).max(before + before.div_ceil(2));
            self.allocate(block_bytes(capacity * size_of::<T>()))?;
            items.reserve_exact(capacity - items.len());
            self.release(block_bytes(before * size_of::<T>()));
        }
        Ok(())
    }

    fn free<T>(&self, items: Vec<T>) {
        self.release(block_bytes(items.capacity() * size_of::<T>()));
    }

    fn concat(&self, parts: &[&str]) -> Result<String, OverBudget> {
        self.allocate(block_bytes(parts.iter().map(|it| it.len()).sum()))?;
        Ok(parts.concat())
    }

    fn sort(&self, count: usize, key_bytes: usize) -> Result<(), OverBudget> {
        self.spend(((count + key_bytes / 128) * levels(count)) as u64)
    }

    fn search(&self, count: usize, key_bytes: usize) -> Result<(), OverBudget> {
        self.spend((1 + key_bytes / 32 + (1 + key_bytes / 128) * levels(count)) as u64)
    }

    fn tree(&self, count: usize, key_bytes: usize) -> Result<(), OverBudget> {
        self.allocate(TREE_ROOT_BYTES + count * TREE_ENTRY_BYTES)?;
        self.sort(count, key_bytes)
    }
}

/// A temporary vector, which is charged as it grows and released when it is dropped.
#[derive(Debug)]
pub struct Buffer<'a, T> {
    items: Vec<T>,
    pub budget: &'a Budget,
}

impl<'a, T> Buffer<'a, T> {
    pub fn new(budget: &'a Budget) -> Self {
        Self { items: Vec::new(), budget }
    }

    pub fn collect(items: impl IntoIterator<Item = T>, budget: &'a Budget) -> Result<Self, OverBudget> {
        let (mut all, mut items) = (Self::new(budget), items.into_iter());
        budget.reserve(&mut all.items, items.size_hint().0)?;
        items.try_for_each(|it| all.push(it)).map(|()| all)
    }

    #[inline]
    pub fn push(&mut self, item: T) -> Result<(), OverBudget> {
        self.budget.push(&mut self.items, item)
    }

    pub fn truncate(&mut self, length: usize) {
        self.items.truncate(length);
    }

    /// Sorts the items by keys that have `key_bytes` together. Equal ones keep their order.
    pub fn sort_by_key<K: Ord>(&mut self, key_bytes: usize, key: impl Fn(&T) -> K) -> Result<(), OverBudget> {
        if self.len() > 1 {
            let _scope = self.budget.scope();
            self.budget.allocate(size_of_val(&self.items[..]))?;
            self.budget.sort(self.len(), key_bytes)?;
            self.items.sort_by_key(key);
        }
        Ok(())
    }

    /// Returns the items in a vector of their size, which stays charged.
    pub fn keep(mut self) -> Result<Vec<T>, OverBudget> {
        self.budget.allocate(block_bytes(size_of_val(&self.items[..])))?;
        let mut kept = Vec::with_capacity(self.len());
        kept.append(&mut self.items);
        Ok(kept)
    }
}

impl Buffer<'_, u8> {
    #[inline]
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), OverBudget> {
        self.budget.scan(bytes.len())?;
        self.budget.reserve(&mut self.items, bytes.len())?;
        self.items.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    pub fn text(&mut self, text: &str) -> Result<(), OverBudget> {
        self.append(text.as_bytes())
    }

    /// Appends formatted text, for `write!`.
    pub fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> Result<(), OverBudget> {
        // Only a failed charge stops the formatting, and then the next one fails too.
        let _ = fmt::write(self, text);
        self.budget.spend(2)
    }

    /// Returns the text that was appended, which stays charged.
    pub fn keep_text(self) -> Result<String, OverBudget> {
        self.budget.scan(self.len())?;
        Ok(String::from_utf8(self.keep()?).expect("invariant: only text is appended"))
    }
}

impl fmt::Write for Buffer<'_, u8> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.text(text).map_err(|_| fmt::Error)
    }
}

impl<T> Deref for Buffer<'_, T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.items
    }
}

impl<T> DerefMut for Buffer<'_, T> {
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.items
    }
}

impl<T> Drop for Buffer<'_, T> {
    fn drop(&mut self) {
        self.budget.free(std::mem::take(&mut self.items));
    }
}
