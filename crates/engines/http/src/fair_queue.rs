//! Places that callers share, of which one caller cannot take all.
//!
//! A key gets places only if it then holds no more than were free before. One key therefore gets about half of them,
//! the next a quarter, and a key without any gets the last. Waiting keys are served round-robin, and the waiters of one
//! key in the order of their arrival.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::{JoinError, spawn_blocking};

use crate::party::Party;

/// A number of places, or of bytes, with a share for each key. Its callers bound the number of waiters.
#[derive(Debug)]
pub struct FairQueue<K = Party>(Arc<Mutex<State<K>>>);

/// Places of a [`FairQueue`], which are released when dropped.
#[derive(Debug)]
pub struct Place<K: Clone + Eq + Hash = Party> {
    state: Arc<Mutex<State<K>>>,
    key: K,
    /// Identifies the waiter until the places are granted.
    id: u64,
    amount: usize,
}

#[derive(Debug)]
struct State<K> {
    capacity: usize,
    share_max: usize,
    free: usize,
    /// Has no entry for a key without places.
    held: HashMap<K, usize>,
    /// The keys in the order of their turns. None is without waiters.
    waiting: VecDeque<(K, VecDeque<Waiter>)>,
    last_id: u64,
}

#[derive(Debug)]
struct Waiter {
    id: u64,
    amount: usize,
    granted: oneshot::Sender<()>,
}

impl<K: Clone + Eq + Hash> FairQueue<K> {
    /// Returns a queue with `capacity` places.
    pub fn new(capacity: usize) -> Self {
        Self::with_share(capacity, capacity)
    }

    /// Returns a queue in which no key holds more than `share_max` places.
    pub fn with_share(capacity: usize, share_max: usize) -> Self {
        let (held, waiting) = Default::default();
        Self(Arc::new(Mutex::new(State { capacity, share_max, free: capacity, held, waiting, last_id: 0 })))
    }

    /// Waits for one place. Dropping the future leaves the queue.
    pub async fn acquire(&self, key: &K) -> Place<K> {
        self.acquire_many(key, 1).await
    }

    /// Waits for `amount` places, or for as many as a key can have if that is less.
    pub async fn acquire_many(&self, key: &K, amount: usize) -> Place<K> {
        let (granted, grant) = oneshot::channel();
        let place = {
            let mut state = self.0.lock();
            let place = self.place(&mut state, key, amount);
            let waiter = Waiter { id: place.id, amount: place.amount, granted };
            match state.turn_of(key) {
                Some(turn) => state.waiting[turn].1.push_back(waiter),
                None => state.waiting.push_back((key.clone(), [waiter].into())),
            }
            state.serve_waiters();
            place
        };
        grant.await.expect("invariant: only a grant or the drop of its place removes a waiter");
        place
    }

    /// Returns places like [`Self::acquire_many`], or `None` if the key would have to wait.
    pub fn try_acquire_many(&self, key: &K, amount: usize) -> Option<Place<K>> {
        let mut state = self.0.lock();
        let amount = state.capped(amount);
        state.admits(key, amount).then(|| {
            state.take(key, amount);
            self.place(&mut state, key, amount)
        })
    }

    /// Returns the number of places that are held, and the number of all.
    pub fn usage(&self) -> (usize, usize) {
        let state = self.0.lock();
        (state.capacity - state.free, state.capacity)
    }

    fn place(&self, state: &mut State<K>, key: &K, amount: usize) -> Place<K> {
        state.last_id += 1;
        Place {
            state: Arc::clone(&self.0),
            key: key.clone(),
            id: state.last_id,
            amount: state.capped(amount),
        }
    }
}

impl FairQueue {
    /// Runs `work` on a blocking thread once `party` has a place. The work keeps the place until it ends, even if the
    /// caller is cancelled. Fails only if `work` panics or the runtime stops.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        party: &Party,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let place = self.acquire(party).await;
        spawn_blocking(move || {
            let _place = place;
            work()
        })
        .await
    }
}

impl<K: Clone + Eq + Hash> State<K> {
    fn capped(&self, amount: usize) -> usize {
        amount.min(self.capacity).min(self.share_max).max(1)
    }

    fn turn_of(&self, key: &K) -> Option<usize> {
        self.waiting.iter().position(|(other, _)| other == key)
    }

    fn admits(&self, key: &K, amount: usize) -> bool {
        self.held.get(key).unwrap_or(&0) + amount <= self.free.min(self.share_max)
    }

    fn take(&mut self, key: &K, amount: usize) {
        self.free -= amount;
        *self.held.entry(key.clone()).or_default() += amount;
    }

    fn release(&mut self, key: &K, amount: usize) {
        self.free += amount;
        let held = self.held.get_mut(key).expect("invariant: a granted place is counted");
        *held -= amount;
        if *held == 0 {
            self.held.remove(key);
        }
    }

    fn serve_waiters(&mut self) {
        while let Some(turn) = self.waiting.iter().position(|(key, own)| self.admits(key, own[0].amount))
            && let Some((key, mut own)) = self.waiting.remove(turn)
            && let Some(waiter) = own.pop_front()
        {
            self.take(&key, waiter.amount);
            // If the waiter has been cancelled, the drop of its place releases the grant.
            let _ = waiter.granted.send(());
            if !own.is_empty() {
                self.waiting.push_back((key, own));
            }
        }
    }
}

impl<K: Clone + Eq + Hash> Drop for Place<K> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        // The key has had its turn, so it goes to the end.
        let own = state.turn_of(&self.key).and_then(|turn| state.waiting.remove(turn));
        let mut own = own.map(|(_, own)| own).unwrap_or_default();
        match own.iter().position(|waiter| waiter.id == self.id) {
            Some(index) => drop(own.remove(index)),
            None => state.release(&self.key, self.amount),
        }
        if !own.is_empty() {
            state.waiting.push_back((self.key.clone(), own));
        }
        state.serve_waiters();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    pub fn poll<T>(future: &mut Pin<Box<impl Future<Output = T>>>) -> Option<T> {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[test]
    fn each_key_gets_half_of_the_places_that_the_others_leave() {
        let queue = FairQueue::new(16);
        let take_all = |key| Vec::from_iter(std::iter::from_fn(|| queue.try_acquire_many(&key, 1)));
        let held = ['a', 'b', 'c', 'd', 'e', 'f'].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [8, 4, 2, 1, 1, 0]);
        drop(held);
        assert_eq!(queue.usage(), (0, 16));
        assert!(queue.0.lock().held.is_empty());
    }

    #[test]
    fn waiting_keys_are_served_in_turn() {
        let (queue, keys) = (FairQueue::new(1), ['a', 'a', 'a', 'b', 'b', 'c']);
        let (mut held, mut order) = (queue.try_acquire_many(&'a', 1), String::new());
        let mut waiters = Vec::from_iter(keys.iter().map(|key| Box::pin(queue.acquire(key))));
        assert!(waiters.iter_mut().all(|waiter| poll(waiter).is_none()));
        while !waiters.is_empty() {
            drop(held.take());
            waiters.retain_mut(|waiter| poll(waiter).map(|place| held = Some(place)).is_none());
            order.push(held.as_ref().unwrap().key);
        }
        assert_eq!(order, "bcabaa");
    }

    #[test]
    fn cancelled_waiter_holds_nothing_whether_or_not_it_was_granted() {
        let queue = FairQueue::new(1);
        let held = queue.try_acquire_many(&'a', 1);
        let mut waiters = [&'b', &'c', &'d'].map(|key| Box::pin(queue.acquire(key)));
        assert!(waiters.iter_mut().all(|waiter| poll(waiter).is_none()));
        let [granted, waiting, mut last] = waiters;
        drop((held, waiting, granted));
        assert!(poll(&mut last).is_some());
        assert_eq!(queue.usage(), (0, 1));
    }

    #[test]
    fn amount_above_the_capacity_takes_all_places_once_they_are_free() {
        let queue = FairQueue::new(10);
        let (small, mut large) = (queue.try_acquire_many(&'a', 1), Box::pin(queue.acquire_many(&'b', 99)));
        assert!(poll(&mut large).is_none());
        drop(small);
        let large = poll(&mut large);
        assert!(large.is_some() && queue.usage() == (10, 10));
    }
}
