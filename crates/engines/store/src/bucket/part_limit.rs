//! The limit on the parts that all long uploads of a store have in flight together.
//!
//! A timeout halves it, because the parts may have starved each other on a slow link. Each part that is quick raises
//! it by one. Parts start in the order in which they began to wait.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

const PARTS_IN_FLIGHT_MAX: usize = 64;

pub(super) struct PartLimit {
    /// A part that takes longer does not show that the link has room for another one.
    quick: Duration,
    state: Mutex<State>,
    /// Held by the first waiter. Tokio's mutex is fair.
    queue: tokio::sync::Mutex<()>,
    changed: Notify,
}

struct State {
    /// From 1 to [`PARTS_IN_FLIGHT_MAX`].
    limit: usize,
    in_flight: usize,
    /// How often the limit has been lowered.
    generation: u64,
}

/// One part in flight, until it is dropped.
pub(super) struct Slot<'a> {
    limit: &'a PartLimit,
    began: Instant,
    generation: u64,
}

impl PartLimit {
    /// Creates the limit for requests with this timeout.
    pub fn new(timeout: Duration) -> Self {
        let state = Mutex::new(State { limit: PARTS_IN_FLIGHT_MAX, in_flight: 0, generation: 0 });
        Self { quick: timeout / 2, state, queue: tokio::sync::Mutex::default(), changed: Notify::new() }
    }

    /// Waits until another part may start.
    pub async fn acquire(&self) -> Slot<'_> {
        let _first = self.queue.lock().await;
        loop {
            if let Some(slot) = self.try_acquire() {
                return slot;
            }
            self.changed.notified().await;
        }
    }

    fn try_acquire(&self) -> Option<Slot<'_>> {
        let mut state = self.state.lock();
        (state.in_flight < state.limit).then(|| {
            state.in_flight += 1;
            Slot { limit: self, began: Instant::now(), generation: state.generation }
        })
    }
}

impl Slot<'_> {
    pub fn succeed(self) {
        if self.began.elapsed() <= self.limit.quick {
            let mut state = self.limit.state.lock();
            state.limit = PARTS_IN_FLIGHT_MAX.min(state.limit + 1);
        }
    }

    /// Lowers the limit, but only once for parts that were in flight together.
    pub fn time_out(self) {
        let mut state = self.limit.state.lock();
        if state.generation == self.generation {
            state.generation += 1;
            state.limit = (state.limit.min(state.in_flight) / 2).max(1);
        }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.limit.state.lock().in_flight -= 1;
        self.limit.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(limit: &PartLimit) -> Vec<Slot<'_>> {
        std::iter::from_fn(|| limit.try_acquire()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn limit_halves_once_per_round_of_timeouts_and_rises_only_with_quick_parts() {
        let limit = PartLimit::new(Duration::from_secs(30));
        for expected in [64, 32, 16, 8, 4, 2, 1, 1] {
            let slots = fill(&limit);
            assert_eq!(slots.len(), expected);
            slots.into_iter().for_each(Slot::time_out);
        }
        for (expected, seconds) in
            [(1, 16), (1, 15), (2, 1), (4, 1), (8, 1), (16, 1), (32, 1), (64, 1), (64, 1)]
        {
            let slots = fill(&limit);
            assert_eq!(slots.len(), expected);
            tokio::time::advance(Duration::from_secs(seconds)).await;
            slots.into_iter().for_each(Slot::succeed);
        }
    }
}
