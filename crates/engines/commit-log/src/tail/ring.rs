//! The last bytes of a segment in a ring buffer, addressed by their position in the file.

use std::cell::RefCell;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

/// The size of the allocations that the copies of a thread share.
const COPIES_BYTES: usize = 32 << 10;

thread_local! {
    /// The room for further copies. It is reused once all earlier ones have been dropped.
    static COPIES: RefCell<BytesMut> = RefCell::default();
}

#[derive(Debug, Default)]
pub(super) struct Ring {
    /// Empty, or a power of two long.
    bytes: Box<[u8]>,
    /// The file positions whose bytes are in the ring.
    held: Range<u64>,
}

impl Ring {
    pub fn capacity(&self) -> usize {
        self.bytes.len()
    }

    /// Raises the capacity to a power of two.
    pub fn grow(&mut self, capacity: usize) {
        let mut grown = Self { bytes: vec![0; capacity].into(), held: self.held.start..self.held.start };
        self.slices(self.held.clone()).iter().for_each(|slice| grown.write(grown.held.end, slice));
        *self = grown;
    }

    /// Adds at most [`Self::capacity`] bytes. Earlier bytes stay only if they end at `position`.
    #[inline]
    pub fn write(&mut self, position: u64, bytes: &[u8]) {
        let at = self.index(position);
        let (first, wrapped) = bytes.split_at(bytes.len().min(self.capacity() - at));
        self.bytes[at..at + first.len()].copy_from_slice(first);
        if !wrapped.is_empty() {
            self.bytes[..wrapped.len()].copy_from_slice(wrapped);
        }
        let (start, end) = (
            if self.held.end == position { self.held.start } else { position },
            position + bytes.len() as u64,
        );
        self.held = start.max(end.saturating_sub(self.capacity() as u64))..end;
    }

    /// Returns the bytes at `positions` in two parts, if the ring has all of them. The second part is usually empty.
    #[inline]
    pub fn get(&self, positions: Range<u64>) -> Option<[&[u8]; 2]> {
        (positions.start >= self.held.start && positions.end <= self.held.end).then(|| self.slices(positions))
    }

    /// Returns a copy of the result of [`Self::get`].
    pub fn copy(&self, positions: Range<u64>) -> Option<Bytes> {
        let [first, wrapped] = self.get(positions)?;
        COPIES.with_borrow_mut(|copies| {
            let len = first.len() + wrapped.len();
            if !copies.try_reclaim(len) {
                *copies = BytesMut::with_capacity(len.max(COPIES_BYTES));
            }
            copies.extend_from_slice(first);
            copies.extend_from_slice(wrapped);
            Some(copies.split().freeze())
        })
    }

    #[inline]
    fn slices(&self, positions: Range<u64>) -> [&[u8]; 2] {
        let (wrapped, first) = self.bytes.split_at(self.index(positions.start));
        let len = (positions.end - positions.start) as usize;
        [&first[..len.min(first.len())], &wrapped[..len.saturating_sub(first.len())]]
    }

    fn index(&self, position: u64) -> usize {
        position as usize & self.capacity().saturating_sub(1)
    }
}
