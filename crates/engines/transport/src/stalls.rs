//! Runs calls that are usually fast but occasionally block on a disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// A call that takes longer than this waited for a disk. Copying memory is faster.
const SLOW: Duration = Duration::from_millis(10);

/// Runs calls on the task's own thread. After a slow call, later calls first hand the thread's other tasks to another
/// worker, until a call is fast again. A stalled disk then delays only the tasks that need it.
#[derive(Debug, Default)]
pub struct Stalls {
    is_slow: AtomicBool,
}

impl Stalls {
    /// Returns whether the next call hands the thread's tasks to another. It never does on a single-threaded runtime.
    #[inline]
    pub fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed) && has_other_threads()
    }

    /// Runs `work`, which may block, and returns its result. In a single-threaded runtime it blocks the runtime.
    pub fn call<T>(&self, work: impl FnOnce() -> T) -> T {
        self.call_at(Instant::now(), work).0
    }

    /// As [`Self::call`], for a caller that has just read the clock. Also returns when the call ended.
    #[inline]
    pub fn call_at<T>(&self, began: Instant, work: impl FnOnce() -> T) -> (T, Instant) {
        let result = match self.is_slow() {
            true => block_in_place(work),
            false => work(),
        };
        let ended = Instant::now();
        let is_slow = ended > began + SLOW;
        if self.is_slow.load(Ordering::Relaxed) != is_slow {
            self.is_slow.store(is_slow, Ordering::Relaxed);
        }
        (result, ended)
    }
}

fn has_other_threads() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_the_call_after_a_slow_one() {
        let calls = tokio::spawn(async {
            let stalls = Stalls::default();
            // Simulates a stalled disk: nothing is sent on this channel.
            let (_disk, wakes) = mpsc::channel::<()>();
            stalls.call(|| wakes.recv_timeout(2 * SLOW).unwrap_err());
            let (other_task, went_on) = mpsc::channel();
            tokio::spawn(async move { other_task.send(()) });
            // The other task is queued on this worker, which is the only one.
            stalls.call(|| went_on.recv_timeout(Duration::from_secs(10)))
        });
        assert_eq!(calls.await.unwrap(), Ok(()));
    }
}
