//! Who waits for a partition to grow: consumers' long polls, and the fetch sessions of its followers.
//!
//! Who waits says so first and looks at the partition then; who changes it does so first and looks then who waits. A
//! fence between the two on both sides makes sure that at least one sees the other.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Long polls that wait for a partition to change.
#[derive(Default)]
pub struct Waiters {
    any: AtomicBool,
    waiting: Mutex<Vec<Weak<Notify>>>,
}

impl Waiters {
    /// Tells `grown` when the partition changes next. Look at the partition again after this.
    pub fn register(&self, grown: &Arc<Notify>) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|known| known.strong_count() > 0);
        if !waiting.iter().any(|known| known.as_ptr() == Arc::as_ptr(grown)) {
            waiting.push(Arc::downgrade(grown));
        }
        self.any.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// The partition has changed.
    pub fn wake(&self) {
        fence(Ordering::SeqCst);
        if self.any.load(Ordering::Relaxed) && self.any.swap(false, Ordering::Relaxed) {
            for grown in self.waiting.lock().drain(..) {
                if let Some(grown) = grown.upgrade() {
                    grown.notify_one();
                }
            }
        }
    }
}

/// What followers are to learn, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// With whatever they fetch next.
    WithNextFetch,
    /// So many bytes of records: soon, and together with others where there are many.
    Records(u64),
    AtOnce,
}

/// The followers' sessions that a partition belongs to. A partition that changes puts itself on each session's list;
/// only a follower that waits for that is woken.
#[derive(Default)]
pub struct Followers {
    any: AtomicBool,
    subscriptions: Mutex<Vec<Arc<Subscription>>>,
}

/// A partition's place in one session.
pub struct Subscription {
    ready: Arc<ReadyList>,
    /// Which of the session's partitions it is.
    index: u32,
    /// On the list already.
    listed: AtomicBool,
}

/// What a session has to look at.
#[derive(Default)]
pub struct ReadyList {
    state: Mutex<ReadyState>,
    /// Told when as much has come on the list as is awaited.
    pub changed: Notify,
}

#[derive(Default)]
struct ReadyState {
    indexes: Vec<u32>,
    /// Of the records that have come on it; other news count as one.
    bytes: u64,
    /// The follower is to be told at once, if only of a high watermark.
    urgent: bool,
    /// A fetch waits until there is so much.
    awaited: Option<u64>,
}

impl Followers {
    /// Puts the partition on `ready` as `index` whenever it changes, until [`Self::unsubscribe`]. Look at the partition
    /// after this.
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
    }

    /// There is something for the followers.
    pub fn notify(&self, news: Urgency) {
        fence(Ordering::SeqCst);
        if self.any.load(Ordering::Relaxed) {
            for subscription in &*self.subscriptions.lock() {
                subscription.list(news);
            }
        }
    }
}

impl Subscription {
    fn list(&self, news: Urgency) {
        let known = self.listed.swap(true, Ordering::Relaxed);
        let bytes = match news {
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
        state.urgent |= news == Urgency::AtOnce;
        if state.awaited.is_some_and(|awaited| state.bytes >= awaited) {
            state.awaited = None;
            drop(state);
            self.ready.changed.notify_one();
        }
    }

    /// Taken off the list. Look at the partition after this.
    pub fn unlist(&self) {
        self.listed.store(false, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Left for the next fetch.
    pub fn keep(&self) {
        self.list(Urgency::WithNextFetch);
    }
}

impl ReadyList {
    /// Takes what is on the list, in the order in which it came; whether the follower is to be told at once.
    pub fn take(&self, into: &mut Vec<u32>) -> bool {
        let mut state = self.state.lock();
        into.append(&mut state.indexes);
        (state.bytes, state.awaited) = (0, None);
        std::mem::take(&mut state.urgent)
    }

    /// Whether to wait for [`Self::changed`]: since the list was last taken, fewer bytes have come than are awaited.
    pub fn begin_wait(&self, awaited_bytes: u64) -> bool {
        let mut state = self.state.lock();
        state.awaited = (state.bytes < awaited_bytes).then_some(awaited_bytes);
        state.awaited.is_some()
    }
}
