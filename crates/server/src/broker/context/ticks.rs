//! The ticks of `fetch.coalesce.ms`, at which the paused fetches of consumers continue.
//!
//! Each thread has one timer for all its fetches, which exists only while one of them is paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;

use ottla_metadata::broker_key;
use ottla_metadata::configs::Layers;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

pub struct Ticks {
    interval_ms: AtomicU32,
    /// Ticks are at multiples of the interval from this time.
    origin: Instant,
    /// The latest tick for which each thread has a timer. `None` once the node stops.
    pub timers: Mutex<Option<Vec<Timer>>>,
}

pub struct Timer {
    thread: ThreadId,
    at: Instant,
    /// Has no permits, and is closed at the tick.
    passed: Arc<Semaphore>,
}

impl Ticks {
    pub fn new(layers: &Layers) -> Self {
        let ticks = Self { interval_ms: 0.into(), origin: Instant::now(), timers: Some(Vec::new()).into() };
        ticks.configure(layers);
        ticks
    }

    pub fn configure(&self, layers: &Layers) {
        self.interval_ms.store(layers.get(broker_key!("fetch.coalesce.ms")) as u32, Ordering::Relaxed);
    }

    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.interval_ms.load(Ordering::Relaxed) > 0
    }

    /// Returns the first tick after `now`.
    pub fn after(&self, now: Instant) -> Instant {
        let interval_ms = u64::from(self.interval_ms.load(Ordering::Relaxed).max(1));
        let passed = now.duration_since(self.origin).as_millis() as u64 / interval_ms;
        self.origin + Duration::from_millis((passed + 1) * interval_ms)
    }

    /// Waits for a tick, or until the node stops.
    pub async fn wait(&self, at: Instant) {
        if let Some(passed) = self.timer(at) {
            let _closed = passed.acquire().await;
        }
    }

    fn timer(&self, at: Instant) -> Option<Arc<Semaphore>> {
        let (mut timers, thread) = (self.timers.lock(), thread::current().id());
        let timers = timers.as_mut()?;
        timers.retain(|it| !it.passed.is_closed());
        if let Some(timer) = timers.iter().find(|it| (it.thread, it.at) == (thread, at)) {
            return Some(Arc::clone(&timer.passed));
        }
        let passed = Arc::new(Semaphore::new(0));
        timers.push(Timer { thread, at, passed: Arc::clone(&passed) });
        let closing = Arc::clone(&passed);
        tokio::spawn(async move {
            sleep_until(at).await;
            closing.close();
        });
        Some(passed)
    }

    /// Ends all pauses, also later ones.
    pub fn stop(&self) {
        self.timers.lock().take().into_iter().flatten().for_each(|timer| timer.passed.close());
    }
}
