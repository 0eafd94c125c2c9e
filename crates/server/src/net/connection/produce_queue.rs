//! Pipelining: the produce requests of a connection that have started and have no response yet.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::api::PendingProduce;

const REQUESTS_MAX: usize = 128;
/// The number of entries in all requests at which the connection stops reading.
const ENTRIES_MAX: usize = 16_384;

/// The pending produce requests, in order of arrival.
#[derive(Default)]
pub struct ProduceQueue<'a> {
    /// Notified when a request completes.
    pub completed: Arc<Notify>,
    /// With the times at which they were read, on a node that has metrics.
    requests: VecDeque<(Box<PendingProduce<'a>>, Option<Instant>)>,
    /// The sum of the entries of `requests`.
    entries: usize,
    /// How many of the newest requests may have batches that are still queued in their shards.
    unwritten: usize,
}

impl<'a> ProduceQueue<'a> {
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn has_room(&self) -> bool {
        self.requests.len() < REQUESTS_MAX && self.entries < ENTRIES_MAX
    }

    pub fn unwritten(&self) -> usize {
        self.unwritten
    }

    /// Adds a request. [`Self::enter_shards`] must follow.
    pub fn push(&mut self, request: Box<PendingProduce<'a>>, read_at: Option<Instant>) {
        self.entries += request.entries();
        self.unwritten += 1;
        self.requests.push_back((request, read_at));
    }

    /// Drains the shard queues of the requests that were added since the last call.
    pub fn enter_shards(&mut self) {
        let first = self.requests.len().saturating_sub(std::mem::take(&mut self.unwritten));
        self.requests.range(first..).for_each(|(request, _)| request.enter_shards());
    }

    /// Removes the oldest request if it is complete.
    pub fn pop_complete(&mut self) -> Option<(Box<PendingProduce<'a>>, Option<Instant>)> {
        let oldest = self.requests.pop_front_if(|(request, _)| request.is_complete());
        oldest.inspect(|(request, _)| self.entries -= request.entries())
    }
}
