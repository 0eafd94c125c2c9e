//! Accounting and buffer reuse for `buffer.memory`, the limit for all buffered and in-flight records.
//!
//! Waiters are woken when an eighth of the limit has been released, or by the sender a few milliseconds later for any
//! smaller amount. Waking a thread for each buffer would cost both threads more than sending the records.
//!
//! Invariant: buffers in use and pooled buffers together never exceed `buffer.memory`, except for a single record that
//! is larger than the limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::state::accumulator::BatchBuffer;

#[derive(Debug)]
pub(crate) struct Memory {
    bytes_max: usize,
    batch_bytes: usize,
    used: AtomicUsize,
    /// Pooled buffers, all of `batch_bytes`. Their contents are stale.
    unused: Mutex<Vec<Vec<u8>>>,
    released: Notify,
    /// Bytes released since the waiters were last woken.
    released_bytes: AtomicUsize,
    waiting: AtomicUsize,
}

/// A buffer that counts against `buffer.memory` until it is dropped, wherever that happens.
#[derive(Debug)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    charge: usize,
    memory: Arc<Memory>,
}

impl Memory {
    pub fn new(bytes_max: usize, batch_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            batch_bytes,
            used: AtomicUsize::new(0),
            unused: Mutex::default(),
            released: Notify::new(),
            released_bytes: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
        })
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns a buffer with capacity for `bytes`, or `None` if that would exceed the limit.
    pub fn take(self: &Arc<Self>, bytes: usize) -> Option<Buffer> {
        let charge = bytes.max(self.batch_bytes);
        let taken = self.used.try_update(Ordering::AcqRel, Ordering::Acquire, |used| {
            (used + charge <= self.bytes_max || used == 0).then_some(used + charge)
        });
        let used = taken.ok()? + charge;
        let mut unused = self.unused.lock();
        let bytes = match charge == self.batch_bytes {
            true => unused.pop(),
            false => None,
        };
        while used + unused.len() * self.batch_bytes > self.bytes_max && unused.pop().is_some() {}
        drop(unused);
        let mut bytes = bytes.unwrap_or_else(|| Vec::with_capacity(charge));
        bytes.clear();
        Some(Buffer { bytes, charge, memory: Arc::clone(self) })
    }

    /// Charges for bytes that replace a buffer about to be dropped. Never fails.
    pub fn replace(self: &Arc<Self>, bytes: Vec<u8>) -> Buffer {
        let charge = bytes.capacity();
        self.used.fetch_add(charge, Ordering::AcqRel);
        Buffer { bytes, charge, memory: Arc::clone(self) }
    }

    /// Transforms a buffer with `write` into a new one that is no larger than necessary. `write` must overwrite the
    /// existing contents of its output.
    pub fn rewrite(self: &Arc<Self>, buffer: Buffer, write: impl FnOnce(&[u8], &mut Vec<u8>)) -> Buffer {
        let mut bytes = self.unused.lock().pop().unwrap_or_else(|| Vec::with_capacity(self.batch_bytes));
        write(&buffer.bytes, &mut bytes);
        bytes.shrink_to(self.batch_bytes);
        self.replace(bytes)
    }

    /// Registers a waiter for released memory. Register before checking whether there is enough.
    pub fn wait(&self) -> MemoryWait<'_> {
        self.waiting.fetch_add(1, Ordering::AcqRel);
        MemoryWait { memory: self }
    }

    /// Wakes the waiters if any memory has been released. The sender calls this every few milliseconds while
    /// [`Self::is_waited_for`] is true.
    pub fn wake_waiters(&self) {
        if self.released_bytes.swap(0, Ordering::AcqRel) > 0 {
            self.released.notify_waiters();
        }
    }

    /// Returns whether a caller is waiting for memory, in which case batches are sent without lingering.
    pub fn is_waited_for(&self) -> bool {
        self.waiting.load(Ordering::Acquire) > 0
    }
}

pub(crate) struct MemoryWait<'a> {
    memory: &'a Memory,
}

impl MemoryWait<'_> {
    pub fn released(&self) -> tokio::sync::futures::Notified<'_> {
        self.memory.released.notified()
    }
}

impl Drop for MemoryWait<'_> {
    fn drop(&mut self) {
        self.memory.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let memory = &self.memory;
        let used = memory.used.fetch_sub(self.charge, Ordering::AcqRel) - self.charge;
        let bytes = std::mem::take(&mut self.bytes);
        if bytes.capacity() == memory.batch_bytes {
            let mut unused = memory.unused.lock();
            if used + (unused.len() + 1) * memory.batch_bytes <= memory.bytes_max {
                unused.push(bytes);
            }
        }
        if memory.is_waited_for() {
            let released_bytes = memory.released_bytes.fetch_add(self.charge, Ordering::AcqRel) + self.charge;
            if released_bytes >= memory.bytes_max / 8 || used == 0 {
                memory.wake_waiters();
            }
        }
    }
}

impl Buffer {
    /// Bytes of `buffer.memory` that it takes.
    pub fn charge(&self) -> usize {
        self.charge
    }
}

impl BatchBuffer for Buffer {
    fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn size_bytes(&self) -> usize {
        self.bytes.len()
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_in_use_and_kept_is_bounded() {
        let memory = Memory::new(100, 40);
        let (first, second) = (memory.take(1).unwrap(), memory.take(40).unwrap());
        assert!(memory.take(1).is_none());
        drop(first);
        assert_eq!(memory.unused.lock().len(), 1);
        let large = memory.take(60).unwrap();
        assert!(memory.unused.lock().is_empty());
        drop((second, large));
        assert_eq!(memory.used.load(Ordering::Relaxed), 0);
        // A single record may exceed the limit.
        assert!(memory.take(1000).is_some());
    }

    #[test]
    fn memory_waiter_wakes_on_large_release_or_sender_tick() {
        let memory = Memory::new(1600, 100);
        let mut taken: Vec<_> = (0..16).map(|_| memory.take(1).unwrap()).collect();
        let wait = memory.wait();
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        for woken_by_sender in [true, false] {
            let mut released = std::pin::pin!(wait.released());
            released.as_mut().enable();
            drop(taken.pop());
            assert!(released.as_mut().poll(&mut context).is_pending());
            match woken_by_sender {
                true => memory.wake_waiters(),
                false => drop(taken.pop()),
            }
            assert!(released.as_mut().poll(&mut context).is_ready());
        }
        // Releasing the last buffer wakes the waiter immediately, because no further release will follow.
        taken.truncate(1);
        memory.wake_waiters();
        let mut released = std::pin::pin!(wait.released());
        released.as_mut().enable();
        drop(taken);
        assert!(released.as_mut().poll(&mut context).is_ready());
    }

    #[test]
    fn rewritten_buffer_is_charged_only_for_its_size() {
        let memory = Memory::new(1000, 100);
        let rewritten = |bytes: usize, to: usize| {
            let mut buffer = memory.take(bytes).unwrap();
            buffer.bytes().extend(std::iter::repeat_n(7, bytes));
            let buffer = memory.rewrite(buffer, |from, out| {
                out.clear();
                out.resize(to, from[0]);
            });
            assert_eq!(buffer.as_ref(), vec![7; to]);
            let used = memory.used.load(Ordering::Relaxed);
            assert_eq!(used, buffer.charge);
            used
        };
        assert_eq!(rewritten(90, 30), 100);
        assert_eq!(rewritten(500, 100), 100);
        assert_eq!(rewritten(500, 101), 101);
        // Incompressible data grows slightly.
        assert_eq!(rewritten(100, 130), 130);
        assert_eq!(memory.used.load(Ordering::Relaxed), 0);
    }
}
