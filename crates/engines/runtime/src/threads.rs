//! The network threads of a node, and the tasks that move between them.
//!
//! Each thread is a tokio runtime with one worker, so it has its own `epoll` instance and timers, and `block_in_place`
//! still works. The first is the runtime that creates [`Threads`]. The others start when a task first needs them.
//!
//! A task moves between two polls: its future is spawned again on the other runtime, with all its state. Its sockets
//! and timers keep working through the old thread until the task registers them again; see [`Seat::take_move`].

mod policy;
mod sampler;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

thread_local! {
    /// Whether this thread belongs to a runtime that [`Threads`] has started.
    static IS_FURTHER: Cell<bool> = const { Cell::new(false) };
}

/// A set of network threads.
#[derive(Debug)]
pub struct Threads {
    placement: Placement,
    first: Handle,
    further: Vec<OnceLock<Started>>,
    /// The running tasks, by the order in which they were spawned. Empty if there is only one thread.
    seats: Mutex<BTreeMap<usize, Arc<Seat>>>,
    spawned: AtomicUsize,
    /// The thread for new tasks under [`Placement::ByLoad`].
    entry: AtomicUsize,
    /// Whether polls are timed. Under a light load they are not.
    is_timing: AtomicBool,
    moves: AtomicU64,
}

/// How tasks are distributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// On the fewest threads that keep up.
    ByLoad,
    /// Each new task goes to the next thread, and stays there.
    InTurn,
    /// For tests: a task moves to the next thread after every few polls.
    Moving,
}

/// The place of one task.
#[derive(Debug, Default)]
pub struct Seat {
    /// The thread that polls the task next.
    target: AtomicUsize,
    /// The thread that polls the task now.
    current: AtomicUsize,
    has_moved: AtomicBool,
    /// The time in timed polls.
    busy_ns: AtomicU64,
    /// `busy_ns` at the last sample.
    sampled_ns: AtomicU64,
}

/// A runtime that can be dropped inside a task.
#[derive(Debug)]
struct Started(Handle, Option<Runtime>);

/// A task with its entry in [`Threads::seats`].
struct Task {
    threads: Arc<Threads>,
    id: usize,
    seat: Arc<Seat>,
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Seat {
    /// Returns the index of the thread that runs the task.
    pub fn thread(&self) -> usize {
        self.current.load(Relaxed)
    }

    /// Returns whether the task has moved since the last call, or has started on another thread than the first. It
    /// then has a new waker, and should register its sockets and timers again.
    #[inline]
    pub fn take_move(&self) -> bool {
        self.has_moved.load(Relaxed) && self.has_moved.swap(false, Relaxed)
    }

    /// Returns the time for which the task has run while the node was busy.
    pub fn busy(&self) -> Duration {
        Duration::from_nanos(self.busy_ns.load(Relaxed))
    }
}

impl Threads {
    /// Returns a set that runs all tasks on the current runtime, whatever its kind.
    pub fn current() -> Arc<Self> {
        Self::new(1, Placement::InTurn)
    }

    /// Returns a set of `count` threads. The current runtime is the first, and should have one worker.
    pub fn start(count: usize, placement: Placement) -> io::Result<Arc<Self>> {
        let threads = Self::new(count, placement);
        if count > 1 {
            sampler::start(&threads)?;
        }
        Ok(threads)
    }

    fn new(count: usize, placement: Placement) -> Arc<Self> {
        Arc::new(Self {
            placement,
            first: Handle::current(),
            further: (1..count).map(|_| OnceLock::new()).collect(),
            seats: Mutex::default(),
            spawned: 0.into(),
            entry: 0.into(),
            is_timing: false.into(),
            moves: 0.into(),
        })
    }

    pub fn placement(&self) -> Placement {
        self.placement
    }

    /// Returns the number of threads, including those that have not started.
    pub fn count(&self) -> usize {
        1 + self.further.len()
    }

    /// Returns [`Self::count`], with each worker of the first runtime as a thread.
    pub fn workers(&self) -> usize {
        self.first.metrics().num_workers() + self.further.len()
    }

    /// Returns the time for which the threads were not idle.
    pub fn busy(&self) -> Duration {
        (0..self.count()).filter_map(|index| self.started(index)).map(busy_time).sum()
    }

    /// Returns how often a task has moved.
    pub fn moves(&self) -> u64 {
        self.moves.load(Relaxed)
    }

    /// Runs a task that may move. `seat` must be new.
    pub fn spawn(self: &Arc<Self>, seat: Arc<Seat>, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        if self.further.is_empty() {
            return drop(self.first.spawn(future));
        }
        let id = self.spawned.fetch_add(1, Relaxed);
        let target =
            if self.placement == Placement::ByLoad { self.entry.load(Relaxed) } else { id % self.count() };
        seat.target.store(target, Relaxed);
        seat.has_moved.store(target != 0, Relaxed);
        self.seats.lock().insert(id, seat.clone());
        Task { threads: self.clone(), id, seat, future }.run_on_target();
    }

    fn started(&self, index: usize) -> Option<&Handle> {
        index.checked_sub(1).map_or(Some(&self.first), |at| self.further[at].get().map(|it| &it.0))
    }

    /// Returns `None` if the thread cannot start, as when descriptors have run out.
    fn get_or_start(&self, index: usize) -> Option<&Handle> {
        self.started(index).or_else(|| {
            let mut builder = Builder::new_multi_thread();
            builder
                .worker_threads(1)
                .thread_name(format!("ottla-{index}"))
                .on_thread_start(|| IS_FURTHER.set(true));
            let runtime = builder.enable_all().build().ok()?;
            let _ = self.further[index - 1].set(Started(runtime.handle().clone(), Some(runtime)));
            self.started(index)
        })
    }
}

/// Returns the runtime of the calling network thread, or `first` on any other thread.
pub fn current_or(first: &Handle) -> Handle {
    IS_FURTHER.get().then(Handle::try_current).and_then(Result::ok).unwrap_or_else(|| first.clone())
}

fn busy_time(runtime: &Handle) -> Duration {
    let metrics = runtime.metrics();
    (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum()
}

impl Task {
    fn run_on_target(mut self) {
        let target = self.seat.target.load(Relaxed);
        let (index, runtime) =
            self.threads.get_or_start(target).map_or((0, &self.threads.first), |it| (target, it));
        if index != target {
            self.seat.target.store(index, Relaxed);
        }
        self.seat.current.store(index, Relaxed);
        runtime.clone().spawn(async move {
            // Registering a socket again takes a poll of its own, so a task that moved after each would never read.
            let mut polls_left = match self.threads.placement {
                Placement::Moving => 3 + self.threads.moves() % 5,
                Placement::ByLoad | Placement::InTurn => u64::MAX,
            };
            let must_move = poll_fn(|cx| {
                if polls_left == 0 {
                    self.seat.target.store((index + 1) % self.threads.count(), Relaxed);
                }
                if self.seat.target.load(Relaxed) != index {
                    return Poll::Ready(true);
                }
                polls_left -= 1;
                self.poll(cx).map(|()| false)
            });
            if must_move.await {
                self.threads.moves.fetch_add(1, Relaxed);
                self.seat.has_moved.store(true, Relaxed);
                self.run_on_target();
            }
        });
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let began = self.threads.is_timing.load(Relaxed).then(Instant::now);
        let polled = self.future.as_mut().poll(cx);
        if let Some(began) = began {
            self.seat.busy_ns.fetch_add(began.elapsed().as_nanos() as u64, Relaxed);
        }
        polled
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.threads.seats.lock().remove(&self.id);
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        self.1.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::thread;

    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;

    /// Spawns a task that reports its thread after each step. A step is work while `is_busy`, and otherwise a wait.
    fn spawn_stepping(
        threads: &Arc<Threads>,
        is_busy: Arc<AtomicBool>,
    ) -> mpsc::UnboundedReceiver<(usize, thread::ThreadId)> {
        let ((report, reports), seat) = (mpsc::unbounded_channel(), Arc::<Seat>::default());
        let own = seat.clone();
        let task = async move {
            while report.send((own.thread(), thread::current().id())).is_ok() {
                let end = Instant::now() + Duration::from_millis(2);
                if is_busy.load(Relaxed) {
                    while Instant::now() < end {}
                    tokio::task::yield_now().await;
                } else {
                    tokio::time::sleep_until(end.into()).await;
                }
            }
        };
        threads.spawn(seat, Box::pin(task));
        reports
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn tasks_that_are_dealt_in_turn_use_every_thread() {
        let (threads, mut seen) = (Threads::start(8, Placement::InTurn).unwrap(), HashSet::new());
        for _ in 0..16 {
            seen.insert(spawn_stepping(&threads, Arc::default()).recv().await.unwrap().1);
        }
        assert_eq!((seen.len(), threads.moves()), (8, 0));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn busy_tasks_spread_and_return_to_the_first_thread_when_the_load_falls() {
        let (threads, is_busy) =
            (Threads::start(2, Placement::ByLoad).unwrap(), Arc::new(AtomicBool::new(true)));
        let [mut one, mut other] = [(); 2].map(|()| spawn_stepping(&threads, is_busy.clone()));
        for (load, sum_of_indexes) in [(true, 0), (true, 1), (false, 0)] {
            is_busy.store(load, Relaxed);
            let placed = async {
                while one.recv().await.unwrap().0 + other.recv().await.unwrap().0 != sum_of_indexes {}
            };
            timeout(Duration::from_secs(120), placed).await.expect("the tasks move in time");
        }
    }
}
