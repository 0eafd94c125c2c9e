//! Requests that wait until the high watermark has passed what they appended.

use std::collections::VecDeque;

use ottla_model::{Monotonic, Offset};

/// Tickets in the order of the offsets that they wait for. Kept by the partition's owner.
#[derive(Debug)]
pub struct Purgatory<T> {
    waiting: VecDeque<Waiting<T>>,
}

#[derive(Debug)]
struct Waiting<T> {
    last_offset: Offset,
    deadline: Monotonic,
    ticket: T,
}

impl<T> Default for Purgatory<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new() }
    }
}

impl<T> Purgatory<T> {
    /// Holds `ticket` until `last_offset` is below the high watermark, or `deadline` is past.
    pub fn push(&mut self, last_offset: Offset, deadline: Monotonic, ticket: T) {
        // Appends arrive in order. Only a producer's retry of an older batch belongs earlier in the queue.
        let later = self.waiting.iter().rev().take_while(|known| known.last_offset > last_offset).count();
        let index = self.waiting.len() - later;
        self.waiting.insert(index, Waiting { last_offset, deadline, ticket });
        debug_assert!(
            self.waiting.range(index.saturating_sub(1)..).is_sorted_by_key(|known| known.last_offset),
            "the ticket for offset {last_offset} is out of order",
        );
    }

    /// Takes the next ticket that `high_watermark` satisfies.
    pub fn pop_reached(&mut self, high_watermark: Offset) -> Option<T> {
        self.waiting.pop_front_if(|first| first.last_offset < high_watermark).map(|first| first.ticket)
    }

    /// Takes every ticket whose time is over.
    pub fn take_expired(&mut self, now: Monotonic) -> Vec<T> {
        let mut expired = Vec::new();
        let mut left = VecDeque::with_capacity(self.waiting.len());
        for waiting in self.waiting.drain(..) {
            match waiting.deadline <= now {
                true => expired.push(waiting.ticket),
                false => left.push_back(waiting),
            }
        }
        self.waiting = left;
        expired
    }

    /// Takes all tickets, when this replica stops being the leader.
    pub fn take_all(&mut self) -> impl Iterator<Item = T> + '_ {
        self.waiting.drain(..).map(|waiting| waiting.ticket)
    }

    /// Returns the earliest deadline, or `None` if there are no tickets.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.waiting.iter().map(|waiting| waiting.deadline).min()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }
}
