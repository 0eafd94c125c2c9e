//! Samples the load of the network threads and applies the policy, on a thread of its own that no task can stall.
//!
//! While the first thread carries a light load alone, a sample reads two of its counters and does not wake it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use tokio::runtime::Handle;

use super::policy::{self, TaskLoad, ThreadLoad};
use super::{Placement, Threads, busy_time};

const LIGHT_INTERVAL: Duration = Duration::from_millis(250);
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
/// The busy share of any thread above which tasks are timed and queueing delays are probed.
const LIGHT: f64 = 0.4;

/// Starts a sampler that ends when `threads` is dropped.
pub fn start(threads: &Arc<Threads>) -> io::Result<()> {
    let gauges = (0..threads.count()).map(|_| Gauge::default()).collect();
    let mut sampler =
        Sampler { gauges, sampled_at: Instant::now(), saturated_at: Instant::now(), is_spread: false };
    let threads = Arc::downgrade(threads);
    let run = move || {
        while let Some(interval) = threads.upgrade().map(|threads| sampler.step(&threads)) {
            // tidy: thread::sleep, because a change of the load is not an event.
            thread::sleep(interval);
        }
    };
    thread::Builder::new().name("ottla-load".to_owned()).spawn(run).map(drop)
}

struct Sampler {
    gauges: Vec<Gauge>,
    sampled_at: Instant,
    saturated_at: Instant,
    /// Whether any task may be on another thread than the first.
    is_spread: bool,
}

/// The measurements of one thread.
#[derive(Default)]
struct Gauge {
    /// A moving average.
    load: ThreadLoad,
    busy_time: Duration,
    /// How often the thread has parked or woken up. It is even while the thread runs.
    transitions: u64,
    /// When a probe was spawned, and when it ran.
    probe: Option<(Instant, Arc<OnceLock<Instant>>)>,
}

impl Sampler {
    /// Takes a sample and acts on it. Returns the time until the next one.
    fn step(&mut self, threads: &Threads) -> Duration {
        let now = Instant::now();
        let elapsed = (now - mem::replace(&mut self.sampled_at, now)).max(BUSY_INTERVAL);
        for (index, gauge) in self.gauges.iter_mut().enumerate() {
            threads.started(index).inspect(|runtime| gauge.sample(runtime, now, elapsed));
            if gauge.load.is_saturated() {
                self.saturated_at = now;
            }
        }
        let is_busy = self.gauges.iter().any(|gauge| gauge.load.busy > LIGHT);
        threads.is_timing.store(is_busy, Relaxed);
        if threads.placement == Placement::ByLoad && (is_busy || self.is_spread) {
            self.place(threads, now - self.saturated_at);
        }
        if is_busy { BUSY_INTERVAL } else { LIGHT_INTERVAL }
    }

    fn place(&mut self, threads: &Threads, calm: Duration) {
        let seats: Vec<_> = threads.seats.lock().values().cloned().collect();
        let tasks = Vec::from_iter(seats.iter().map(|seat| {
            let busy_ns = seat.busy_ns.load(Relaxed);
            TaskLoad {
                thread: seat.target.load(Relaxed),
                weight: busy_ns - seat.sampled_ns.swap(busy_ns, Relaxed),
            }
        }));
        let plan = policy::plan(&Vec::from_iter(self.gauges.iter().map(|gauge| gauge.load)), &tasks, calm);
        plan.moves.iter().for_each(|(task, to)| seats[*task].target.store(*to, Relaxed));
        let former_entry = threads.entry.swap(plan.entry, Relaxed);
        self.is_spread =
            former_entry + plan.entry + plan.moves.len() > 0 || tasks.iter().any(|task| task.thread > 0);
        // Otherwise the averages would still show the moved tasks on their former threads.
        for (index, (gauge, busy)) in self.gauges.iter_mut().zip(plan.busy).enumerate() {
            gauge.load.busy = if busy > 0.0 && threads.get_or_start(index).is_some() { busy } else { 0.0 };
        }
    }
}

impl Gauge {
    fn sample(&mut self, runtime: &Handle, now: Instant, elapsed: Duration) {
        let (total, transitions) = (busy_time(runtime), runtime.metrics().worker_park_unpark_count(0));
        let busy = total.saturating_sub(mem::replace(&mut self.busy_time, total)).div_duration_f64(elapsed);
        // A thread that is stalled in one poll does not update its busy time.
        let has_not_parked =
            mem::replace(&mut self.transitions, transitions) == transitions && transitions % 2 == 0;
        self.load.busy = self.load.busy.midpoint(if has_not_parked { 1.0 } else { busy.min(1.0) });
        let delay = self.probe.as_ref().map(|(spawned, ran)| *ran.get().unwrap_or(&now) - *spawned);
        self.load.delay = (self.load.delay + delay.unwrap_or_default()) / 2;
        self.probe.take_if(|(_, ran)| ran.get().is_some());
        if self.probe.is_none() && self.load.busy > LIGHT {
            let ran = self.probe.insert((now, Arc::default())).1.clone();
            runtime.spawn(async move { ran.set(Instant::now()) });
        }
    }
}
