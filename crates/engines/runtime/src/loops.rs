//! Background loops and long-running work.
//!
//! Each loop has its own thread and may block it. On a single-threaded runtime, where nothing else would run in the
//! meantime, loops are tasks and long-running work runs inline.

use std::cell::Cell;
use std::io;
use std::panic::Location;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinError;
use tokio::time::Instant;

use crate::clock;

/// The timeout that stands for an unlimited wait.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);

/// The threads of the process that are in [`run_long_here`].
static LONG_CALLS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The time at which to poll the loop again without a wake-up. Set only on a loop's own thread.
    static WAKE_AT: Cell<Option<WakeAt>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
enum WakeAt {
    Never,
    Time(Instant),
}

/// A handle to a running loop.
pub struct Loop {
    ended: oneshot::Receiver<()>,
}

impl Loop {
    /// Waits until the loop has exited or panicked.
    pub async fn ended(self) {
        let _ = self.ended.await;
    }
}

/// Returns whether `runtime` is single-threaded.
pub fn is_one_thread(runtime: &Handle) -> bool {
    runtime.runtime_flavor() == RuntimeFlavor::CurrentThread
}

/// Starts a loop. Must be called inside a runtime, on which the loop may spawn tasks. The loop may await channels and
/// [`receive`], but not timers.
pub fn spawn(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<Loop> {
    spawn_boxed(name, Box::pin(work))
}

fn spawn_boxed(name: &str, work: Pin<Box<dyn Future<Output = ()> + Send>>) -> io::Result<Loop> {
    let (end, ended) = oneshot::channel();
    let work = async move {
        work.await;
        drop(end);
    };
    let runtime = Handle::current();
    if is_one_thread(&runtime) {
        runtime.spawn(work);
    } else {
        let (clock, inherit_timers) = (clock::of_thread(), ottla_timers::inherited());
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            clock::set_for_thread(clock);
            inherit_timers();
            let _inside = runtime.enter();
            block_on(work);
        })?;
    }
    Ok(Loop { ended })
}

/// Runs long-running work without blocking other tasks.
#[track_caller]
pub fn run_long<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let site = Location::caller();
    async move {
        if !is_one_thread(&Handle::current()) {
            return run_blocking(work).await;
        }
        delay_at(site).await;
        let result = work();
        delay_at(site).await;
        Ok(result)
    }
}

/// Marks a place where other threads can overtake this one. A simulation has only one thread, and may let its other
/// tasks run here. Anywhere else this does nothing.
#[track_caller]
pub fn interleave() -> impl Future<Output = ()> {
    delay_at(Location::caller())
}

async fn delay_at(site: &'static Location<'static>) {
    pause_if_inline(clock::delay_at(site)).await;
}

/// Runs work on a blocking thread of any runtime, with this thread's clock. It may wait for the runtime's tasks.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let clock = clock::of_thread();
    tokio::task::spawn_blocking(move || {
        clock::set_for_thread(clock);
        work()
    })
    .await
}

/// Sleeps for the simulated sync latency on a single-threaded runtime, where the sync itself runs inline.
pub async fn await_sync_time() {
    pause_if_inline(clock::sync_time()).await;
}

/// Returns whether loops are tasks of the calling thread, which they must not block.
pub fn is_inline() -> bool {
    is_one_thread(&Handle::current())
}

/// Sleeps in place of a wait that would block a single-threaded runtime. On any other runtime it returns at once.
pub async fn pause_if_inline(time: Duration) {
    if !time.is_zero() && is_inline() {
        tokio::time::sleep(time).await;
    }
}

/// Runs long-running work like [`run_long`], but on the calling thread, so that the work can borrow. The thread need
/// not belong to a runtime.
pub fn run_long_here<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().is_ok_and(|runtime| !is_one_thread(&runtime)) {
        true => {
            LONG_CALLS.fetch_add(1, Ordering::Relaxed);
            let result = tokio::task::block_in_place(work);
            LONG_CALLS.fetch_sub(1, Ordering::Relaxed);
            result
        }
        false => work(),
    }
}

/// Calls `work`, which may block, for each item on up to `threads_max` threads, and returns when all calls have. On a
/// single-threaded runtime, or if no thread can start, the calls are sequential.
pub fn for_each_concurrently<T: Sync>(items: &[T], threads_max: usize, work: impl Fn(&T) + Sync) {
    let (runtime, clock, next) = (Handle::current(), clock::of_thread(), AtomicUsize::new(0));
    let drain = || {
        clock::set_for_thread(clock.clone());
        let _inside = runtime.enter();
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            work(item);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..if is_one_thread(&runtime) { 1 } else { threads_max.min(items.len()) } {
            let _ = std::thread::Builder::new().spawn_scoped(scope, drain);
        }
        drain();
    });
}

/// Returns whether any thread has handed its tasks to another in [`run_long_here`].
#[inline]
pub fn has_long_calls() -> bool {
    LONG_CALLS.load(Ordering::Relaxed) > 0
}

/// Receives the next message, waiting for at most `timeout`.
pub async fn receive<T>(
    inbox: &mut mpsc::UnboundedReceiver<T>,
    timeout: Duration,
) -> Result<T, RecvTimeoutError> {
    let timeout = timeout.min(FOREVER);
    if WAKE_AT.get().is_none() {
        let received = tokio::time::timeout(timeout, inbox.recv()).await;
        return received.map_err(|_| RecvTimeoutError::Timeout)?.ok_or(RecvTimeoutError::Disconnected);
    }
    let deadline = Instant::now() + timeout;
    std::future::poll_fn(|cx| match inbox.poll_recv(cx) {
        Poll::Ready(message) => Poll::Ready(message.ok_or(RecvTimeoutError::Disconnected)),
        Poll::Pending if Instant::now() >= deadline => Poll::Ready(Err(RecvTimeoutError::Timeout)),
        Poll::Pending => {
            WAKE_AT.set(Some(WakeAt::Time(deadline)));
            Poll::Pending
        }
    })
    .await
}

/// Wakes a loop's thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a loop on this thread. It does not use the runtime's timers, so a wait costs one system call.
fn block_on(work: impl Future<Output = ()>) {
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut work = pin!(work);
    loop {
        WAKE_AT.set(Some(WakeAt::Never));
        if work.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return;
        }
        match WAKE_AT.get() {
            Some(WakeAt::Time(time)) => {
                std::thread::park_timeout(time.saturating_duration_since(Instant::now()));
            }
            _ => std::thread::park(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that a loop receives a message, then times out, then sees the channel close.
    async fn check_receive_timeout_and_close() {
        let (sender, mut inbox) = mpsc::unbounded_channel();
        let (result_sender, results) = oneshot::channel();
        let waiting = spawn("loop", async move {
            let first = receive(&mut inbox, Duration::MAX).await;
            let second = receive(&mut inbox, Duration::from_millis(1)).await;
            let third = receive(&mut inbox, Duration::MAX).await;
            result_sender.send((first, second, third)).unwrap();
        })
        .unwrap();
        sender.send(7).unwrap();
        // Keep the channel open until the second receive has timed out, on either kind of runtime.
        tokio::time::sleep(Duration::from_millis(50)).await;
        drop(sender);
        waiting.ended().await;
        let expected = (Ok(7), Err(RecvTimeoutError::Timeout), Err(RecvTimeoutError::Disconnected));
        assert_eq!(results.await.unwrap(), expected);
    }

    #[tokio::test]
    async fn loop_runs_as_task_on_single_threaded_runtime() {
        check_receive_timeout_and_close().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn loop_runs_on_own_thread_on_multi_threaded_runtime() {
        check_receive_timeout_and_close().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn concurrent_calls_overlap_and_cover_each_item_once() {
        let (barrier, sum) = (std::sync::Barrier::new(4), AtomicUsize::new(0));
        for_each_concurrently(&[1, 2, 4, 8, 16, 32, 64, 128], 4, |item| {
            barrier.wait();
            sum.fetch_add(*item, Ordering::Relaxed);
        });
        assert_eq!(sum.into_inner(), 255);
    }
}
