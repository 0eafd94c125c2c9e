//! Bounds the memory of large responses that their peers have not read yet.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A response of at most this size is not counted, so that ordinary ones always work.
const UNCOUNTED_BYTES_MAX: usize = 256 << 10;

/// The budget of a service's large responses.
#[derive(Debug)]
pub struct Unsent {
    free: Arc<Semaphore>,
    bytes_max: u32,
}

impl Unsent {
    /// Returns a budget of this size.
    pub fn new(bytes_max: u32) -> Self {
        Self { free: Arc::new(Semaphore::new(bytes_max as usize)), bytes_max }
    }

    /// Counts the body of a response until it has been sent, or returns `None` if the budget is used up. A body that
    /// exceeds the budget by itself is sent alone.
    pub fn count(&self, body: Bytes) -> Option<Bytes> {
        if body.len() <= UNCOUNTED_BYTES_MAX {
            return Some(body);
        }
        let bytes = body.len().min(self.bytes_max as usize) as u32;
        let _permit = self.free.clone().try_acquire_many_owned(bytes).ok()?;
        Some(Bytes::from_owner(Counted { body, _permit }))
    }
}

struct Counted {
    body: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
