//! A shard serializes the writes to many partitions. It has no thread of its own: the calling threads do the work.
//!
//! A caller pushes work onto the shard's queue. If the shard is free, the caller locks it and drains the queue,
//! including work that other threads push in the meantime. A request therefore needs no thread wake-up, and under load
//! many appends are combined into one write. A producer's batch skips the queue if that is empty and the shard is free.
//!
//! Invariants: a partition's log is written only inside its shard. Work runs in the order in which it was queued. After
//! every drain, all staged batches have been written and their waiters notified.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::task::Waker;
use std::time::{Duration, Instant};

use ottla_model::{ErrorCode, Millis, Monotonic};
use ottla_replication::FollowerFetch;
use ottla_transport::Stalls;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::append::StagedAppend;
use super::follower_task::{FollowError, QueuedTask, ShardResults};
use ottla_runtime::{clock, threads};

/// The number of work items that a caller processes before a spawned task takes over. This bounds the delay of the
/// caller's own responses.
const DRAIN_ITEMS_MAX: usize = 1024;

/// The operations on a partition that a shard calls without boxing a task, because every batch needs them.
pub trait ShardedPartition: Send + 'static {
    /// Accepts a batch. Returns whether it is the first since the last [`Self::write_staged`].
    fn stage(&mut self, append: StagedAppend, now: Millis) -> bool;

    /// Writes all staged batches.
    fn write_staged(&mut self, now: Monotonic);

    /// Records a follower's fetch position.
    fn fetched(&mut self, fetch: FollowerFetch, now: Monotonic);

    /// Applies a part of the leader's fetch response. Its result goes to `results`, or later to the task's ticket.
    fn run_task(&mut self, queued: QueuedTask, results: &mut ShardResults, now: Millis);

    /// Applies the outcome of a commit of the journal.
    fn committed(&mut self, now: Monotonic);
}

/// The wake-ups that a thread owes for the work that it has run in shards. Dropping it delivers them.
#[derive(Default)]
pub(super) struct WakeUps(SmallVec<Waker, 1>);

impl WakeUps {
    fn add(&mut self, waker: &Waker) {
        if !self.0.iter().any(|known| known.will_wake(waker)) {
            self.0.push(waker.clone());
        }
    }
}

impl Drop for WakeUps {
    fn drop(&mut self) {
        self.0.iter().for_each(Waker::wake_by_ref);
    }
}

/// A reading of the wall clock and of the monotonic clock.
#[derive(Clone, Copy)]
pub(super) struct Clocks {
    wall: Millis,
    steady: Monotonic,
    /// The real time, for the detection of stalls.
    instant: Instant,
}

/// The index of a partition in its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Slot(pub u32);

/// An entry of a shard's queue.
pub enum Work<P> {
    /// Appends a validated batch and completes its part of a produce request.
    Append { slot: Slot, append: StagedAppend },
    /// Records a follower's fetch position.
    Fetched { slot: Slot, fetch: FollowerFetch },
    /// Writes to a follower's log.
    Follow { slot: Slot, queued: QueuedTask },
    /// Reports a commit of the journal to the partitions in these slots.
    Committed { slots: Vec<u32> },
    /// Any other operation that needs exclusive access to a partition.
    Task(Task<P>),
}

type Task<P> = Box<dyn FnOnce(&mut ShardState<P>) + Send>;

/// A work queue and the partitions that it serves. The partitions' lock is only ever acquired with `try_lock`.
pub struct Shard<P> {
    queue: Mutex<VecDeque<Work<P>>>,
    /// Whether `queue` has work. It changes only while `queue` is locked.
    has_queued: AtomicBool,
    state: Mutex<ShardState<P>>,
    /// The wake-ups of the current drain, and whether there are any. Only the holder of `state` uses them.
    wake_ups: Mutex<WakeUps>,
    has_wake_ups: AtomicBool,
    /// Tracks stalls of the disks that store the partitions.
    stalls: Stalls,
    /// Runs the task that takes over a long drain.
    runtime: Handle,
}

/// The partitions of a shard, in slots.
pub struct ShardState<P> {
    partitions: Vec<Option<Box<P>>>,
    /// Partitions with staged appends that are not written yet.
    staged: Vec<Slot>,
    results: ShardResults,
    batch: VecDeque<Work<P>>,
}

impl<P: ShardedPartition> Shard<P> {
    /// Returns an empty shard. Must be called inside a runtime.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::default(),
            has_queued: AtomicBool::default(),
            state: Mutex::new(ShardState {
                partitions: Vec::new(),
                staged: Vec::new(),
                results: ShardResults::default(),
                batch: VecDeque::new(),
            }),
            wake_ups: Mutex::default(),
            has_wake_ups: AtomicBool::default(),
            stalls: Stalls::default(),
            runtime: Handle::current(),
        })
    }

    /// Queues work without running it. [`Shard::enter`] must follow.
    pub fn push(&self, work: Work<P>) {
        let mut queue = self.queue.lock();
        queue.push_back(work);
        self.has_queued.swap(true, Ordering::AcqRel);
    }

    /// Stages an append at once if no other work is queued or running, and otherwise queues it. The caller must hold no
    /// lock, and [`Shard::enter`] must follow.
    #[inline]
    pub(super) fn stage(self: &Arc<Self>, slot: Slot, append: StagedAppend, now: Millis) {
        let is_idle = !self.has_queued.load(Ordering::Acquire) && !self.stalls.is_slow();
        let Some(mut state) = is_idle.then(|| self.state.try_lock()).flatten() else {
            return self.push(Work::Append { slot, append });
        };
        state.stage(slot, append, now);
        drop(state);
        // Another thread has found the shard locked. Its work need not wait for the rest of the caller's request.
        if self.has_queued.load(Ordering::Relaxed) {
            self.enter();
        }
    }

    /// Locks the shard and drains its queue, unless another thread is already doing so.
    pub fn enter(self: &Arc<Self>) {
        self.enter_at(&mut None, &mut WakeUps::default());
    }

    /// Wakes `waker` when the calling thread, which holds this shard, has left all shards of its request.
    pub(super) fn wake_after_drain(&self, waker: &Waker) {
        self.wake_ups.lock().add(waker);
        self.has_wake_ups.store(true, Ordering::Relaxed);
    }

    /// As [`Self::enter`]. Consecutive calls share the reading of the clocks in `now`, unless a write was slow.
    pub(super) fn enter_at(self: &Arc<Self>, now: &mut Option<Clocks>, wake_ups: &mut WakeUps) {
        let mut done = 0;
        // The lock holder re-checks the queue after unlocking, so no work is lost if `try_lock` fails.
        while let Some(mut state) = self.state.try_lock() {
            if self.has_queued.load(Ordering::Acquire) {
                let mut queue = self.queue.lock();
                std::mem::swap(&mut *queue, &mut state.batch);
                self.has_queued.store(false, Ordering::Release);
            }
            if !state.batch.is_empty() || !state.staged.is_empty() {
                let began = now.take().unwrap_or_else(|| Clocks {
                    wall: clock::now(),
                    steady: clock::steady(),
                    instant: Instant::now(),
                });
                let (count, instant) = self.stalls.call_at(began.instant, || state.run(began));
                done += count;
                *now = (!self.stalls.is_slow()).then_some(Clocks { instant, ..began });
            }
            if self.has_wake_ups.load(Ordering::Relaxed) {
                self.has_wake_ups.store(false, Ordering::Relaxed);
                self.wake_ups.lock().0.drain(..).for_each(|waker| wake_ups.add(&waker));
            }
            drop(state);
            // Unlike a load, this either sees a concurrent push, or lets its thread see that the shard is free.
            if !self.has_queued.fetch_or(false, Ordering::AcqRel) {
                return;
            }
            *now = None;
            if done > DRAIN_ITEMS_MAX {
                let shard = Arc::clone(self);
                return drop(threads::current_or(&self.runtime).spawn(async move { shard.enter() }));
            }
        }
    }

    /// Queues `task` in the shard and returns its result.
    pub async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        task: impl FnOnce(&mut ShardState<P>) -> T + Send + 'static,
    ) -> T {
        let (done, result) = oneshot::channel();
        self.submit(move |state| {
            // The caller may have been cancelled, in which case the result is not needed.
            let _ = done.send(task(state));
        });
        result.await.expect("a shard runs every task that was pushed")
    }

    /// Like [`Shard::run`], for threads outside the runtime.
    pub fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        task: impl FnOnce(&mut ShardState<P>) -> T + Send + 'static,
    ) -> T {
        // One type of channel for all callers, because each type compiles to thousands of lines.
        let (done, result) = mpsc::sync_channel::<Box<dyn Any + Send>>(1);
        self.submit(move |state| {
            let _ = done.send(Box::new(task(state)));
        });
        *result
            .recv()
            .ok()
            .and_then(|it| it.downcast().ok())
            .expect("a shard runs every task that was pushed")
    }

    /// Queues `task` in the shard without waiting for it.
    pub fn submit(self: &Arc<Self>, task: impl FnOnce(&mut ShardState<P>) + Send + 'static) {
        self.push(Work::Task(Box::new(task)));
        self.enter();
    }

    /// Runs `task` on the partition in `slot` at `deadline` of the monotonic clock, unless it was removed by then.
    pub fn submit_at(self: &Arc<Self>, slot: Slot, deadline: Monotonic, task: fn(&mut P, Monotonic)) {
        let delay = Duration::from_millis((deadline - clock::steady()).max(0) as u64);
        let shard = Arc::clone(self);
        self.runtime.spawn(async move {
            tokio::time::sleep(delay).await;
            shard.submit(move |state| {
                if let Some(partition) = state.partition(slot) {
                    task(partition, clock::steady().max(deadline));
                }
            });
        });
    }
}

impl<P: ShardedPartition> ShardState<P> {
    fn run(&mut self, Clocks { wall: now, steady, .. }: Clocks) -> usize {
        let count = self.batch.len();
        while let Some(work) = self.batch.pop_front() {
            match work {
                Work::Append { slot, append } => self.stage(slot, append, now),
                Work::Fetched { slot, fetch } => {
                    if let Some(partition) = self.partition(slot) {
                        partition.fetched(fetch, steady);
                    }
                }
                Work::Follow { slot, queued } => match self.partitions.get_mut(slot.0 as usize) {
                    Some(Some(partition)) => partition.run_task(queued, &mut self.results, now),
                    _ => self.results.push(queued.ticket, (queued.followed, Err(FollowError::Fenced))),
                },
                Work::Committed { slots } => {
                    self.write_staged(steady);
                    for slot in slots {
                        if let Some(partition) = self.partition(Slot(slot)) {
                            partition.committed(steady);
                        }
                    }
                }
                Work::Task(task) => {
                    // A task must see all appends that were queued before it as written.
                    self.write_staged(steady);
                    task(self);
                }
            }
        }
        self.write_staged(steady);
        count
    }

    #[inline]
    fn stage(&mut self, slot: Slot, append: StagedAppend, now: Millis) {
        match self.partition(slot) {
            Some(partition) => {
                if partition.stage(append, now) {
                    self.staged.push(slot);
                }
            }
            None => append.reject(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Writes the staged appends, and delivers the results of the fetchers' tasks.
    fn write_staged(&mut self, now: Monotonic) {
        self.results.deliver();
        while let Some(slot) = self.staged.pop() {
            if let Some(partition) = self.partition(slot) {
                partition.write_staged(now);
            }
        }
    }

    /// Returns the partition in `slot`, unless it was removed.
    pub fn partition(&mut self, slot: Slot) -> Option<&mut P> {
        self.partitions.get_mut(slot.0 as usize)?.as_deref_mut()
    }

    /// Adds a partition. Slots are never reused, so late work for a removed partition cannot reach another one.
    pub fn add(&mut self, partition: impl FnOnce(Slot) -> P) -> Slot {
        let slot = Slot(self.partitions.len() as u32);
        self.partitions.push(Some(Box::new(partition(slot))));
        slot
    }

    /// Drops all partitions without closing them.
    pub fn forget(&mut self) {
        self.staged.clear();
        self.partitions.clear();
    }

    /// Removes and returns the partition in `slot`.
    pub fn take(&mut self, slot: Slot) -> Option<P> {
        self.partitions.get_mut(slot.0 as usize)?.take().map(|partition| *partition)
    }
}
