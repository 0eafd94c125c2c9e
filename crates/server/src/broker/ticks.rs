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
    timers: Mutex<Option<Vec<Timer>>>,
}

struct Timer {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_share_a_timer_and_end_at_a_multiple_of_the_interval_or_at_the_stop() {
        let mut layers = Layers::default();
        assert!(!Ticks::new(&layers).is_enabled());
        layers.dynamic_default.insert("fetch.coalesce.ms".into(), "5".into());
        let (ticks, begun) = (Ticks::new(&layers), Instant::now());
        let at = |ms| begun + Duration::from_millis(ms);
        assert_eq!([0, 4, 5].map(|ms| ticks.after(at(ms))), [5, 5, 10].map(at));
        tokio::join!(ticks.wait(at(5)), ticks.wait(at(5)));
        assert_eq!((Instant::now(), ticks.timers.lock().as_ref().unwrap().len()), (at(5), 1));
        tokio::join!(ticks.wait(at(10)), async { ticks.stop() }, ticks.wait(at(10)));
        assert_eq!(Instant::now(), at(5));
    }
}
