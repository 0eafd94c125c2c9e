//! Runs futures whose polls take long without delaying the other tasks of the runtime.
//!
//! Before each poll the thread hands its other tasks to another thread. A future that waits occupies no thread. On a
//! single-threaded runtime the future runs like any other, so a simulation stays deterministic.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::task::Poll;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

use crate::loops::is_one_thread;

thread_local! {
    /// Whether this thread is polling an offloaded future.
    static IS_OFFLOADED: Cell<bool> = const { Cell::new(false) };
}

/// A bound on the threads that poll offloaded futures at the same time.
#[derive(Debug)]
pub struct Offload {
    threads: Semaphore,
    threads_max: usize,
}

impl Offload {
    pub fn new(threads_max: usize) -> Self {
        Self { threads: Semaphore::new(threads_max), threads_max }
    }

    /// Returns the number of threads in use, and their limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.threads_max - self.threads.available_permits(), self.threads_max)
    }

    /// Runs `work` to completion. Inside another offloaded future it uses that future's thread.
    pub async fn run<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        if IS_OFFLOADED.get() || is_one_thread(&Handle::current()) {
            return work.await;
        }
        loop {
            // The semaphore is never closed.
            let permit = self.threads.acquire().await;
            let polled = poll_fn(|cx| {
                Poll::Ready(block_in_place(|| {
                    let _marked = Marked::new();
                    work.as_mut().poll(cx)
                }))
            });
            if let Poll::Ready(output) = polled.await {
                return output;
            }
            drop(permit);
            // `work` has registered the task's waker, so the next poll of the task follows its wake-up.
            let mut is_woken = false;
            poll_fn(|_| if mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending })
                .await;
        }
    }
}

/// Sets [`IS_OFFLOADED`] until it is dropped, which a panic also does.
struct Marked;

impl Marked {
    fn new() -> Self {
        IS_OFFLOADED.set(true);
        Self
    }
}

impl Drop for Marked {
    fn drop(&mut self) {
        IS_OFFLOADED.set(false);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_an_offloaded_future_blocks_the_only_worker() {
        let blocking = tokio::spawn(async {
            let work = async {
                let (sender, received) = mpsc::channel();
                tokio::spawn(async move { sender.send(()) });
                received.recv_timeout(Duration::from_secs(10))
            };
            Offload::new(1).run(work).await
        });
        assert_eq!(blocking.await.unwrap(), Ok(()));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn waiting_and_nested_futures_need_no_second_thread() {
        let offload = Offload::new(1);
        let (sender, received) = oneshot::channel();
        let nested = offload.run(offload.run(async { sender.send(7) }));
        assert_eq!(tokio::join!(offload.run(received), nested), (Ok(7), Ok(())));
    }

    #[tokio::test]
    async fn future_runs_inline_on_a_single_threaded_runtime() {
        assert!(!Offload::new(0).run(async { IS_OFFLOADED.get() }).await);
    }
}
