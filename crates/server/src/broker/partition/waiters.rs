//! Waiters for changes to a partition: consumers' long polls and followers' fetch sessions.
//!
//! A waiter registers and then re-reads the partition. A writer updates the partition and then checks for waiters. A
//! fence between the two steps on both sides guarantees that at least one side sees the other.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering, fence};
use std::sync::{Arc, Weak};

use ottla_model::{Millis, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Long polls that wait for a partition to change.
#[derive(Default)]
pub struct Waiters {
    any: AtomicBool,
    waiting: Mutex<Vec<Waiter>>,
}

enum Waiter {
    Task(Weak<Notify>),
    /// A consumer's fetch, and its number for the partition.
    Fetch(Weak<ChangeList>, u64),
}

/// The partitions of a consumer's fetch that have changed since it registered with them.
#[derive(Debug, Default)]
pub struct ChangeList {
    positions: Mutex<Vec<u64>>,
    added: Notify,
}

impl Waiters {
    /// Notifies `grown` on the next change of the partition. The caller must re-read the partition afterwards.
    pub fn register(&self, grown: &Arc<Notify>) {
        self.add(Waiter::Task(Arc::downgrade(grown)));
    }

    /// Adds `position` to `changes` on the next change of the partition. The caller must re-read the partition
    /// afterwards.
    pub fn register_fetch(&self, changes: &Arc<ChangeList>, position: u64) {
        self.add(Waiter::Fetch(Arc::downgrade(changes), position));
    }

    fn add(&self, waiter: Waiter) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|known| known.is_alive() && !known.is_same(&waiter));
        waiting.push(waiter);
        self.any.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Wakes all waiters after the partition has changed.
    pub fn wake(&self) {
        fence(Ordering::SeqCst);
        if self.any.load(Ordering::Relaxed) && self.any.swap(false, Ordering::Relaxed) {
            self.waiting.lock().drain(..).for_each(Waiter::wake);
        }
    }
}

impl Waiter {
    fn is_alive(&self) -> bool {
        match self {
            Self::Task(grown) => grown.strong_count() > 0,
            Self::Fetch(changes, _) => changes.strong_count() > 0,
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Task(a), Self::Task(b)) => a.ptr_eq(b),
            (Self::Fetch(a, _), Self::Fetch(b, _)) => a.ptr_eq(b),
            _ => false,
        }
    }

    fn wake(self) {
        match self {
            Self::Task(grown) => grown.upgrade().iter().for_each(|grown| grown.notify_one()),
            Self::Fetch(changes, position) => changes.upgrade().iter().for_each(|list| list.add(position)),
        }
    }
}

impl ChangeList {
    fn add(&self, position: u64) {
        self.positions.lock().push(position);
        self.added.notify_one();
    }

    /// Moves the listed positions to `into`.
    pub fn take(&self, into: &mut Vec<u64>) {
        into.append(&mut self.positions.lock());
    }

    /// Waits until the list is not empty. Only one task may wait at a time.
    pub async fn changed(&self) {
        while self.positions.lock().is_empty() {
            self.added.notified().await;
        }
    }
}

/// How soon followers must receive a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// In the response to their next fetch.
    WithNextFetch,
    /// Soon, but batched with other records under load. Holds the size of the new records in bytes.
    Records(u64),
    AtOnce,
}

/// The follower fetch sessions that include a partition. A partition that changes adds itself to each session's ready
/// list. A follower is woken only if it is waiting for the change.
#[derive(Default)]
pub struct Followers {
    any: AtomicBool,
    subscriptions: Mutex<Vec<Arc<Subscription>>>,
    /// For each follower, the time of its last fetch in a session that no longer includes the partition.
    unsubscribed: Mutex<Vec<(NodeId, Millis)>>,
}

/// A partition's membership in one fetch session.
pub struct Subscription {
    ready: Arc<ReadyList>,
    /// The index of the partition in the session.
    index: u32,
    /// Whether the partition is already on the ready list.
    listed: AtomicBool,
}

/// The changed partitions that a fetch session must read.
#[derive(Default)]
pub struct ReadyList {
    replica: NodeId,
    /// When the session's latest fetch arrived, on the monotonic clock.
    last_fetch: AtomicI64,
    state: Mutex<ReadyState>,
    /// Notified when the list has accumulated the awaited number of bytes.
    pub changed: Notify,
}

#[derive(Default)]
struct ReadyState {
    indexes: Vec<u32>,
    /// The size of the records added since the list was last taken. An urgent change without records counts as one
    /// byte.
    bytes: u64,
    /// Whether the follower needs a response immediately, even if it carries only a high watermark.
    urgent: bool,
    /// The number of bytes that a pending fetch is waiting for.
    awaited: Option<u64>,
}

impl Followers {
    /// Adds `index` to `ready` whenever the partition changes, until [`Self::unsubscribe`]. The caller must re-read the
    /// partition afterwards.
    pub fn subscribe(&self, ready: &Arc<ReadyList>, index: u32) -> Arc<Subscription> {
        let subscription =
            Arc::new(Subscription { ready: Arc::clone(ready), index, listed: AtomicBool::new(false) });
        self.subscriptions.lock().push(Arc::clone(&subscription));
        self.any.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        subscription
    }

    pub fn unsubscribe(&self, subscription: &Arc<Subscription>) {
        let mut subscriptions = self.subscriptions.lock();
        subscriptions.retain(|known| !Arc::ptr_eq(known, subscription));
        self.any.store(!subscriptions.is_empty(), Ordering::Relaxed);
        let (replica, time) = subscription.ready.last_fetch();
        let mut unsubscribed = self.unsubscribed.lock();
        match unsubscribed.iter_mut().find(|(known, _)| *known == replica) {
            Some((_, known)) => *known = time.max(*known),
            None => unsubscribed.push((replica, time)),
        }
    }

    /// Returns when `replica` last fetched in a session that included the partition.
    pub fn last_fetch(&self, replica: NodeId) -> Option<Millis> {
        let (subscriptions, unsubscribed) = (self.subscriptions.lock(), self.unsubscribed.lock());
        let all =
            subscriptions.iter().map(|known| known.ready.last_fetch()).chain(unsubscribed.iter().copied());
        all.filter(|(known, _)| *known == replica).map(|(_, time)| time).max()
    }

    /// Notifies all subscribed sessions of a change.
    pub fn notify(&self, urgency: Urgency) {
        fence(Ordering::SeqCst);
        if self.any.load(Ordering::Relaxed) {
            for subscription in &*self.subscriptions.lock() {
                subscription.list(urgency);
            }
        }
    }
}

impl Subscription {
    fn list(&self, urgency: Urgency) {
        let known = self.listed.swap(true, Ordering::Relaxed);
        let bytes = match urgency {
            Urgency::WithNextFetch if known => return,
            Urgency::WithNextFetch => 0,
            Urgency::Records(bytes) => bytes,
            Urgency::AtOnce => 1,
        };
        let mut state = self.ready.state.lock();
        if !known {
            state.indexes.push(self.index);
        }
        state.bytes += bytes;
        state.urgent |= urgency == Urgency::AtOnce;
        if state.awaited.is_some_and(|awaited| state.bytes >= awaited) {
            state.awaited = None;
            drop(state);
            self.ready.changed.notify_one();
        }
    }

    /// Marks the partition as removed from the ready list. The caller must re-read the partition afterwards.
    pub fn unlist(&self) {
        self.listed.store(false, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Keeps the partition on the ready list for the next fetch.
    pub fn keep(&self) {
        self.list(Urgency::WithNextFetch);
    }
}

impl ReadyList {
    /// Returns an empty list for a session that `replica` opens at `now`.
    pub fn new(replica: NodeId, now: Millis) -> Self {
        Self { replica, last_fetch: AtomicI64::new(now.0), ..Self::default() }
    }

    /// Records that a fetch of the session has arrived.
    pub fn record_fetch(&self, now: Millis) {
        self.last_fetch.store(now.0, Ordering::Relaxed);
    }

    fn last_fetch(&self) -> (NodeId, Millis) {
        (self.replica, Millis(self.last_fetch.load(Ordering::Relaxed)))
    }

    /// Moves the listed indexes to `into`, in arrival order. Returns whether the follower needs a response immediately.
    pub fn take(&self, into: &mut Vec<u32>) -> bool {
        let mut state = self.state.lock();
        into.append(&mut state.indexes);
        (state.bytes, state.awaited) = (0, None);
        std::mem::take(&mut state.urgent)
    }

    /// Returns whether the caller must wait for [`Self::changed`], because fewer than `awaited_bytes` have arrived
    /// since the list was last taken.
    pub fn begin_wait(&self, awaited_bytes: u64) -> bool {
        let mut state = self.state.lock();
        state.awaited = (state.bytes < awaited_bytes).then_some(awaited_bytes);
        state.awaited.is_some()
    }
}
