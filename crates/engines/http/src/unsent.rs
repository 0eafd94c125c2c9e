//! Bounds the memory of large responses that their peers have not read yet.

use bytes::Bytes;

use crate::fair_queue::{FairQueue, Place};
use crate::party::Party;

/// A response of at most this size is not counted, so that ordinary ones always work.
const UNCOUNTED_BYTES_MAX: usize = 256 << 10;

/// The budget of a service's large responses, with a share for each party.
#[derive(Debug)]
pub struct Unsent(FairQueue);

impl Unsent {
    /// Returns a budget of this size.
    pub fn new(bytes_max: u32) -> Self {
        Self(FairQueue::new(bytes_max as usize))
    }

    /// Counts the body of a response until it has been sent, or returns `None` if the party's share is used up. A body
    /// that exceeds the budget by itself is sent alone.
    pub fn count(&self, party: &Party, body: Bytes) -> Option<Bytes> {
        if body.len() <= UNCOUNTED_BYTES_MAX {
            return Some(body);
        }
        let _place = self.0.try_acquire_many(party, body.len())?;
        Some(Bytes::from_owner(Counted { body, _place }))
    }
}

struct Counted {
    body: Bytes,
    _place: Place,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
