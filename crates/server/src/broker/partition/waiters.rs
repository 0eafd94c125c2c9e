//! The one way to wait for partitions: a [`Waiter`] subscribes to them, and each one that changes lists itself there.
//!
//! A waiter takes its list and then reads the partitions. A writer updates a partition and then checks whether it is
//! listed. A fence between the two steps on both sides guarantees that at least one side sees the other.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering, fence};
use std::task::{Poll, Waker};

use ottla_model::{Monotonic, NodeId};
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;

/// The changed partitions of a fetch session or of a task, by the indexes with which it subscribed to them.
#[derive(Default)]
pub struct Waiter {
    /// Set for a follower, which waits for appends. All other waiters wait for the high watermark.
    follower: Option<NodeId>,
    /// When the follower's latest fetch arrived, on the monotonic clock.
    last_fetch: AtomicI64,
    /// How often the list has been taken. It changes only while `changes` is locked.
    round: AtomicU64,
    changes: Mutex<Changes>,
}

/// The changes in the current round of a [`Waiter`].
#[derive(Default)]
struct Changes {
    indexes: Vec<u32>,
    /// The size of the new records. A change of unknown size counts as one byte.
    bytes: u64,
    /// Whether one of them was [`Change::Urgent`].
    is_urgent: bool,
    /// The value of `bytes` that a task is waiting for.
    awaited: Option<u64>,
    /// The waiting task, and any whose fetch it has overtaken.
    wakers: SmallVec<Waker, 1>,
}

/// A change of a partition, by its effect on a waiting fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Wakes no fetch. The next read includes the partition.
    Minor,
    /// Wakes a fetch, which decides whether to respond.
    Visible,
    /// New records of this size in bytes, which a busy follower collects.
    Appended(u64),
    /// A follower needs a response, even if it carries only a high watermark.
    Urgent,
}

impl Waiter {
    /// Returns the waiter of a consumer, or of the fetch session of `follower`.
    pub fn new(follower: Option<NodeId>) -> Arc<Self> {
        Arc::new(Self { follower, ..Self::default() })
    }

    pub fn follower(&self) -> Option<NodeId> {
        self.follower
    }

    /// Records that a fetch of the follower has arrived.
    pub fn record_fetch(&self, now: Monotonic) {
        self.last_fetch.store(now.0, Ordering::Relaxed);
    }

    fn last_fetch(&self) -> Option<(NodeId, Monotonic)> {
        Some((self.follower?, Monotonic(self.last_fetch.load(Ordering::Relaxed))))
    }

    /// Empties the list into `listed`, and returns whether a change was urgent. The caller must read the partitions
    /// afterwards.
    pub fn take(&self, listed: impl FnOnce(&[u32])) -> bool {
        let mut changes = self.changes.lock();
        listed(&changes.indexes);
        changes.indexes.clear();
        changes.wakers.clear();
        (changes.bytes, changes.awaited) = (0, None);
        self.round.store(self.round.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        mem::take(&mut changes.is_urgent)
    }

    /// Returns the size of the changes since the list was taken.
    pub fn changed_bytes(&self) -> u64 {
        self.changes.lock().bytes
    }

    /// Waits until changes of `bytes_min` have arrived since the list was taken. Only one task may wait at a time.
    pub fn changed(&self, bytes_min: u64) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            let mut changes = self.changes.lock();
            if changes.bytes >= bytes_min {
                return Poll::Ready(());
            }
            changes.awaited = Some(bytes_min);
            if !changes.wakers.iter().any(|known| known.will_wake(cx.waker())) {
                changes.wakers.push(cx.waker().clone());
            }
            Poll::Pending
        })
    }

    /// Counts a change that belongs to no partition.
    pub fn wake(&self) {
        let mut changes = self.changes.lock();
        changes.bytes += 1;
        wake_tasks(changes);
    }
}

/// The waiters that have subscribed to a partition.
#[derive(Default)]
pub(super) struct Subscribers {
    /// Whether there are any, so that a partition without readers takes no lock.
    any: AtomicBool,
    state: Mutex<Subscribed>,
}

#[derive(Default)]
struct Subscribed {
    current: Vec<Subscriber>,
    /// For each follower, the time of its last fetch in a session that no longer includes the partition.
    former: Vec<(NodeId, Monotonic)>,
}

struct Subscriber {
    waiter: Arc<Waiter>,
    index: u32,
    /// The waiter's last round in which the partition was listed.
    listed_in: Option<u64>,
}

impl Subscribers {
    /// Lists `index` with `waiter` whenever the partition changes. The caller must read the partition afterwards.
    pub fn add(&self, waiter: Arc<Waiter>, index: u32) {
        let mut state = self.state.lock();
        state.current.push(Subscriber { waiter, index, listed_in: None });
        self.any.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    pub fn remove(&self, waiter: &Arc<Waiter>, index: u32) {
        let Subscribed { current, former } = &mut *self.state.lock();
        let at = current.iter().rposition(|it| Arc::ptr_eq(&it.waiter, waiter) && it.index == index);
        current.swap_remove(at.expect("invariant: a subscription ends once"));
        self.any.store(!current.is_empty(), Ordering::Relaxed);
        if let Some((follower, time)) = waiter.last_fetch() {
            match former.iter_mut().find(|(known, _)| *known == follower) {
                Some((_, known)) => *known = time.max(*known),
                None => former.push((follower, time)),
            }
        }
    }

    /// Returns when `follower` last fetched in a session that included the partition.
    pub fn last_fetch(&self, follower: NodeId) -> Option<Monotonic> {
        let Subscribed { current, former } = &*self.state.lock();
        let all = current.iter().filter_map(|it| it.waiter.last_fetch()).chain(former.iter().copied());
        all.filter(|(known, _)| *known == follower).map(|(_, time)| time).max()
    }

    /// Reports a change, which must already be published.
    pub fn notify(&self, change: Change) {
        fence(Ordering::SeqCst);
        if self.any.load(Ordering::Relaxed) {
            self.state.lock().current.iter_mut().for_each(|subscriber| subscriber.notify(change));
        }
    }
}

impl Subscriber {
    fn notify(&mut self, change: Change) {
        let round = || Some(self.waiter.round.load(Ordering::Relaxed));
        let bytes = match change {
            // Only followers get `Minor`, and only others get `Visible`, so a repetition adds nothing.
            Change::Minor | Change::Visible if self.listed_in == round() => return,
            Change::Minor => 0,
            Change::Visible | Change::Urgent => 1,
            Change::Appended(bytes) => bytes,
        };
        let mut changes = self.waiter.changes.lock();
        if mem::replace(&mut self.listed_in, round()) != self.listed_in {
            changes.indexes.push(self.index);
        }
        changes.bytes += bytes;
        changes.is_urgent |= change == Change::Urgent;
        if changes.awaited.is_some_and(|awaited| changes.bytes >= awaited) {
            wake_tasks(changes);
        }
    }
}

#[inline]
fn wake_tasks(mut changes: MutexGuard<'_, Changes>) {
    changes.awaited = None;
    let last = changes.wakers.pop();
    while let Some(overtaken) = changes.wakers.pop() {
        overtaken.wake();
    }
    // The task may run on another thread at once, and needs the lock.
    drop(changes);
    last.into_iter().for_each(Waker::wake);
}
