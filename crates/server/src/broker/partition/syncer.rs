//! Group commit: one sync of a partition's log completes all acknowledgements that are pending when it starts.
//!
//! Each log directory has a few threads, which start on demand. Partitions are synced concurrently because the file
//! system combines concurrent syncs into one journal commit (eight files took 20 ms sequentially and 1 ms
//! concurrently).
//!
//! Invariants: a request made before a sync of its partition starts is served by that sync, and a request made during
//! the sync is served by the next one. A partition is never synced by two threads at once.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;

use ottla_runtime::loops;

/// The maximum number of threads per log directory.
const WORKERS_MAX: usize = 16;

/// A partition whose log a [`Syncer`] can sync.
pub trait Syncable: Send + Sync + 'static {
    /// Syncs the log and reports the outcome to the partition. Blocks.
    fn sync(&self);
}

/// The queue of partitions in one log directory that are waiting for a sync.
pub struct Syncer<P> {
    state: Mutex<State<P>>,
    requested: Condvar,
}

struct State<P> {
    waiting: VecDeque<Arc<P>>,
    running: Vec<Arc<P>>,
    workers: usize,
    idle: usize,
}

impl<P> State<P> {
    /// Removes and returns the first waiting partition that no thread is currently syncing.
    fn take(&mut self) -> Option<Arc<P>> {
        let is_free = |partition: &Arc<P>| !contains(self.running.iter(), partition);
        let at = self.waiting.iter().position(is_free)?;
        let partition = self.waiting.remove(at)?;
        self.running.push(Arc::clone(&partition));
        Some(partition)
    }
}

fn contains<'a, P: 'a>(mut partitions: impl Iterator<Item = &'a Arc<P>>, partition: &Arc<P>) -> bool {
    partitions.any(|known| Arc::ptr_eq(known, partition))
}

impl<P: Syncable> Syncer<P> {
    pub fn new() -> Arc<Self> {
        let state = State { waiting: VecDeque::new(), running: Vec::new(), workers: 0, idle: 0 };
        Arc::new(Self { state: Mutex::new(state), requested: Condvar::new() })
    }

    /// Requests a sync of the data that `partition` has written. The outcome is reported to its shard.
    pub fn request(self: &Arc<Self>, partition: &Arc<P>) {
        let mut state = self.state.lock();
        if contains(state.waiting.iter(), partition) {
            return;
        }
        state.waiting.push_back(Arc::clone(partition));
        if let Some(runtime) = Handle::try_current().ok().filter(loops::is_one_thread) {
            let syncer = Arc::clone(self);
            runtime.spawn(async move {
                loops::await_sync_time().await;
                syncer.sync_waiting();
            });
            return;
        }
        if state.idle >= state.waiting.len() || state.workers == WORKERS_MAX {
            self.requested.notify_one();
            return;
        }
        state.workers += 1;
        drop(state);
        let syncer = Arc::clone(self);
        std::thread::Builder::new()
            .name("ottla-sync".to_owned())
            .spawn(move || syncer.work())
            .expect("start a sync thread");
    }

    /// Syncs all waiting partitions on the calling thread.
    fn sync_waiting(&self) {
        let waiting = std::mem::take(&mut self.state.lock().waiting);
        waiting.iter().for_each(|partition| partition.sync());
    }

    fn work(&self) {
        let mut state = self.state.lock();
        loop {
            let Some(partition) = state.take() else {
                state.idle += 1;
                self.requested.wait(&mut state);
                state.idle -= 1;
                continue;
            };
            drop(state);
            partition.sync();
            state = self.state.lock();
            state.running.retain(|running| !Arc::ptr_eq(running, &partition));
        }
    }
}
