//! Reused memory for received bytes, so that steady traffic neither allocates nor faults pages.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use crate::budget::Charge;

/// Size of the buffer that small frames are received into, many at a time.
pub(crate) const CHUNK_BYTES: usize = 128 * 1024;
/// The least room for a receive before the peer has authenticated, when buffers grow on the heap instead of coming from
/// the pool.
pub(crate) const SMALL_RECEIVE_BYTES: usize = 2 * 1024;
/// Pooled large buffers have power-of-two sizes between these bounds. Larger buffers are not reused.
const POOLED_BYTES_MIN: usize = 128 * 1024;
const POOLED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Unused buffers of a node, bounded in number: chunks for small frames and larger ones for single frames.
#[derive(Debug)]
pub struct BufferPool {
    chunks: Mutex<Vec<BytesMut>>,
    chunks_max: usize,
    large: Mutex<Unused>,
    large_bytes_max: usize,
}

/// Unused large buffers, the most recently returned last.
#[derive(Debug, Default)]
struct Unused {
    buffers: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl BufferPool {
    /// A pool that keeps at most `bytes_max` of unused memory.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            chunks: Mutex::new(Vec::new()),
            chunks_max: (bytes_max / 4 / CHUNK_BYTES).max(2),
            large: Mutex::default(),
            large_bytes_max: bytes_max / 4 * 3,
        })
    }

    /// Returns the bytes of the unused buffers, and their limit.
    pub fn usage(&self) -> (usize, usize) {
        let chunk_bytes = self.chunks.lock().len() * CHUNK_BYTES;
        (chunk_bytes + self.large.lock().bytes, self.chunks_max * CHUNK_BYTES + self.large_bytes_max)
    }

    fn chunk(&self) -> BytesMut {
        self.chunks.lock().pop().unwrap_or_else(|| BytesMut::with_capacity(CHUNK_BYTES))
    }

    /// Moves the contents of `buffer` to the start of a chunk from the pool.
    pub(crate) fn renew(&self, buffer: &mut BytesMut) {
        let mut chunk = self.chunk();
        chunk.extend_from_slice(buffer);
        self.give_back(std::mem::replace(buffer, chunk));
    }

    /// Takes a chunk back, and leaves its contents in an allocation of their own size.
    pub(crate) fn release(&self, chunk: &mut BytesMut) {
        let contents = BytesMut::from(&chunk[..]);
        self.give_back(std::mem::replace(chunk, contents));
    }

    /// Returns the number of unused chunks and of unused large buffers.
    #[cfg(test)]
    pub(crate) fn unused(&self) -> (usize, usize) {
        (self.chunks.lock().len(), self.large.lock().buffers.len())
    }

    /// Takes a chunk back if no frame in it is still in use.
    pub(crate) fn give_back(&self, mut chunk: BytesMut) {
        chunk.clear();
        if !chunk.try_reclaim(CHUNK_BYTES) {
            return;
        }
        let mut chunks = self.chunks.lock();
        if chunks.len() < self.chunks_max {
            chunks.push(chunk);
        }
    }

    /// A zeroed or reused buffer of at least `len` bytes.
    pub(crate) fn large(self: &Arc<Self>, len: usize) -> LargeBuffer {
        let size = len.next_power_of_two().max(POOLED_BYTES_MIN);
        let bytes = match size <= POOLED_BYTES_MAX {
            true => self.take_large(size).unwrap_or_else(|| vec![0; size]),
            false => vec![0; len],
        };
        LargeBuffer { bytes, pool: Arc::clone(self), charge: None }
    }

    fn take_large(&self, size: usize) -> Option<Vec<u8>> {
        let mut unused = self.large.lock();
        let index = unused.buffers.iter().rposition(|buffer| buffer.len() == size)?;
        unused.bytes -= size;
        unused.buffers.remove(index)
    }

    /// Returns a buffer to the pool and evicts the oldest ones, so that sizes no longer in use do not fill the pool.
    fn give_back_large(&self, buffer: Vec<u8>) {
        if buffer.len() > POOLED_BYTES_MAX.min(self.large_bytes_max) {
            return;
        }
        // Declared before the guard, so that the memory is freed after unlocking.
        let mut evicted = Vec::new();
        let mut unused = self.large.lock();
        unused.bytes += buffer.len();
        unused.buffers.push_back(buffer);
        while unused.bytes > self.large_bytes_max
            && let Some(oldest) = unused.buffers.pop_front()
        {
            unused.bytes -= oldest.len();
            evicted.push(oldest);
        }
    }
}

/// Memory for one large frame; goes back to its pool, and its charge to the budget, when dropped.
#[derive(Debug)]
pub(crate) struct LargeBuffer {
    pub(crate) bytes: Vec<u8>,
    pool: Arc<BufferPool>,
    pub(crate) charge: Option<Charge>,
}

impl LargeBuffer {
    /// The first `len` bytes as shared memory.
    pub(crate) fn freeze(self, len: usize) -> Bytes {
        Bytes::from_owner(self).slice(..len)
    }
}

impl AsRef<[u8]> for LargeBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LargeBuffer {
    fn drop(&mut self) {
        self.pool.give_back_large(std::mem::take(&mut self.bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pool's limit applies to unused bytes, not to the total that has passed through it.
    #[test]
    fn a_dropped_buffer_is_used_again() {
        let pool = BufferPool::new(64 * 1024 * 1024);
        let first = pool.large(900 * 1024);
        let address = first.bytes.as_ptr();
        assert_eq!(first.bytes.len(), 1024 * 1024);
        drop(first.freeze(900 * 1024));
        for _ in 0..100 {
            let again = pool.large(1024 * 1024);
            assert_eq!(again.bytes.as_ptr(), address);
            drop(again);
        }
    }

    #[test]
    fn oldest_buffers_are_evicted_when_the_pool_is_full() {
        let pool = BufferPool::new(16 << 20);
        let sizes = || pool.large.lock().buffers.iter().map(|buffer| buffer.len() >> 20).collect::<Vec<_>>();
        drop([pool.large(8 << 20), pool.large(4 << 20), pool.large(16 << 20)]);
        assert_eq!(sizes(), [8, 4]);
        drop([pool.large(1 << 20), pool.large(1 << 20)]);
        assert_eq!(sizes(), [4, 1, 1]);
    }

    #[test]
    fn a_chunk_with_a_frame_in_use_is_not_given_out_again() {
        let pool = BufferPool::new(0);
        let mut chunk = pool.chunk();
        chunk.extend_from_slice(b"frame");
        let frame = chunk.split_to(5).freeze();
        pool.give_back(chunk);
        assert!(pool.chunks.lock().is_empty());
        assert_eq!(&frame[..], b"frame");
    }
}
