//! Reused memory for received bytes, so that steady traffic neither allocates nor faults pages.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use crate::budget::{Budget, Charge};

/// Size of the buffer that small frames are received into, many at a time.
pub(crate) const CHUNK_BYTES: usize = 128 * 1024;
/// The least room for a receive before the peer has authenticated, when buffers grow on the heap instead of coming from
/// the pool.
pub(crate) const SMALL_RECEIVE_BYTES: usize = 2 * 1024;
/// Pooled large buffers have power-of-two sizes between these bounds. Larger buffers are not reused.
const POOLED_BYTES_MIN: usize = 128 * 1024;
const POOLED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The most unused chunks of a pool. A connection holds one only while it handles requests.
const CHUNKS_MAX: usize = 32;

/// Unused buffers: chunks for small frames and larger ones for single frames.
#[derive(Debug)]
#[repr(align(128))]
pub struct BufferPool {
    chunks: Mutex<Vec<BytesMut>>,
    chunks_max: usize,
    large: Mutex<Unused>,
    /// The limit that this pool shares with the others of its group.
    large_bytes_max: usize,
}

/// Unused large buffers, the most recently returned last.
#[derive(Debug)]
struct Unused {
    /// Each with whether it was returned since the last trim.
    buffers: VecDeque<(Vec<u8>, bool)>,
    bytes: usize,
    /// The most that `bytes` has been since the last trim, so that steady traffic does not write to the shared budget.
    charge: Charge,
}

impl BufferPool {
    /// Returns a pool that keeps at most `bytes_max` of unused memory.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Self::group(1, bytes_max).remove(0)
    }

    /// Returns `count` pools, one for each thread, that keep at most `bytes_max` together, or two chunks each.
    pub fn group(count: usize, bytes_max: usize) -> Vec<Arc<Self>> {
        let (chunks_max, large_bytes_max) =
            ((bytes_max / 4 / count / CHUNK_BYTES).clamp(2, CHUNKS_MAX), bytes_max / 4 * 3);
        let budget = Budget::new(large_bytes_max as u64);
        let pool = |_| {
            let large =
                Mutex::new(Unused { buffers: VecDeque::new(), bytes: 0, charge: budget.empty_charge() });
            Arc::new(Self { chunks: Mutex::default(), chunks_max, large, large_bytes_max })
        };
        (0..count).map(pool).collect()
    }

    /// Returns the bytes of the unused buffers of a group, and their limit.
    pub fn usage(group: &[Arc<Self>]) -> (usize, usize) {
        let used = group.iter().map(|pool| pool.chunks.lock().len() * CHUNK_BYTES + pool.large.lock().bytes);
        let limit =
            group.first().map(|pool| group.len() * pool.chunks_max * CHUNK_BYTES + pool.large_bytes_max);
        (used.sum(), limit.unwrap_or(0))
    }

    /// Frees the large buffers that were not used since the previous call, and half of the spare chunks.
    pub fn trim(&self) {
        // Declared before the guards, so that the memory is freed after unlocking.
        let (_spare, mut idle): (Vec<_>, _);
        let (mut chunks, mut unused) = (self.chunks.lock(), self.large.lock());
        let half = chunks.len() / 2;
        (_spare, idle) = (chunks.drain(..half).collect(), Vec::new());
        let Unused { buffers, bytes, charge } = &mut *unused;
        while let Some((buffer, _)) = buffers.pop_front_if(|(_, is_recent)| !*is_recent) {
            *bytes -= buffer.len();
            idle.push(buffer);
        }
        buffers.iter_mut().for_each(|(_, is_recent)| *is_recent = false);
        charge.release();
        charge.grow_to(*bytes);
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
        let index = unused.buffers.iter().rposition(|(buffer, _)| buffer.len() == size)?;
        unused.bytes -= size;
        unused.buffers.remove(index).map(|(buffer, _)| buffer)
    }

    /// Returns a buffer to the pool and evicts the oldest ones, so that sizes no longer in use do not fill the pool.
    fn give_back_large(&self, buffer: Vec<u8>) {
        if buffer.len() > POOLED_BYTES_MAX.min(self.large_bytes_max) {
            return;
        }
        // Declared before the guard, so that the memory is freed after unlocking.
        let mut evicted = Vec::new();
        let Unused { buffers, bytes, charge } = &mut *self.large.lock();
        *bytes += buffer.len();
        buffers.push_back((buffer, true));
        while !charge.try_grow_to(*bytes)
            && let Some((oldest, _)) = buffers.pop_front()
        {
            *bytes -= oldest.len();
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
        let sizes = || pool.large.lock().buffers.iter().map(|(it, _)| it.len() >> 20).collect::<Vec<_>>();
        drop([pool.large(8 << 20), pool.large(4 << 20), pool.large(16 << 20)]);
        assert_eq!(sizes(), [8, 4]);
        drop([pool.large(1 << 20), pool.large(1 << 20)]);
        assert_eq!(sizes(), [4, 1, 1]);
    }

    #[test]
    fn idle_pool_frees_its_buffers_and_leaves_the_shared_limit_to_the_others() {
        let pools = BufferPool::group(2, 16 << 20);
        let kept = || [0, 1].map(|at| pools[at].unused().1);
        drop([pools[0].large(8 << 20), pools[1].large(8 << 20)]);
        pools[0].trim();
        assert_eq!(kept(), [1, 0]);
        pools[0].trim();
        drop(pools[1].large(8 << 20));
        assert_eq!((kept(), BufferPool::usage(&pools)), ([0, 1], (8 << 20, 16 << 20)));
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
