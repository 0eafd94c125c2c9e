//! The buffers of uploads. A new one costs more in page faults and zeroing than reading a part into it does.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// An upload has two parts in flight.
const IDLE_MAX: usize = 2;

/// The buffers that no upload uses.
#[derive(Default)]
pub(crate) struct PartBuffers(Mutex<Vec<Vec<u8>>>);

/// The first `len` bytes of a buffer, which returns to its pool when it is dropped.
struct Part {
    buffer: Vec<u8>,
    len: usize,
    pool: Arc<PartBuffers>,
}

impl PartBuffers {
    /// Returns the `len` bytes that `read` has written.
    pub fn fill<E>(
        self: &Arc<Self>,
        len: usize,
        read: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<Bytes, E> {
        let idle = self.0.lock().pop().filter(|buffer| buffer.len() >= len);
        // Segments of one topic differ slightly in size.
        let buffer = idle.unwrap_or_else(|| vec![0; len.next_power_of_two()]);
        let mut part = Part { buffer, len, pool: self.clone() };
        read(&mut part.buffer[..len])?;
        Ok(Bytes::from_owner(part))
    }

    /// Frees the idle buffers.
    pub fn trim(&self) {
        self.0.lock().clear();
    }
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.len]
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let mut idle = self.pool.0.lock();
        if idle.len() < IDLE_MAX {
            idle.push(std::mem::take(&mut self.buffer));
        }
    }
}
