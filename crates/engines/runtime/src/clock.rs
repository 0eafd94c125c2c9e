//! The time sources for state machines and logs: wall-clock time for timestamps, and a monotonic clock for timeouts.

use std::cell::RefCell;
use std::panic::Location;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_model::{Millis, Monotonic, Now};
use rustix::time::{ClockId, clock_gettime};

/// A replacement for the system clock.
pub trait Clock: Send + Sync {
    /// Returns the wall-clock time.
    fn now(&self) -> Millis;

    /// Returns the monotonic time. See [`steady`].
    fn steady(&self) -> Monotonic {
        Monotonic(self.now().0)
    }

    /// Returns the simulated latency of a file sync that starts now, in addition to the time that the disk takes.
    fn sync_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns how long a simulation delays a task at this source location, so that other tasks can overtake it. It is
    /// zero by default.
    fn delay_at(&self, _site: &'static Location<'static>) -> Duration {
        Duration::ZERO
    }
}

thread_local! {
    static THREAD_CLOCK: RefCell<Option<Arc<dyn Clock>>> = const { RefCell::new(None) };
}

/// Returns the wall-clock time. A system clock set before 1970 reads as 0.
pub fn now() -> Millis {
    THREAD_CLOCK.with_borrow(|clock| match clock {
        Some(clock) => clock.now(),
        None => Millis(since_epoch().as_millis() as i64),
    })
}

/// Returns the monotonic time: the wall-clock time of the first call plus the time elapsed since then.
///
/// It does not jump when the system clock is set, which must not expire sessions or start elections.
pub fn steady() -> Monotonic {
    static BEGAN: LazyLock<(Instant, Duration)> = LazyLock::new(|| (Instant::now(), since_epoch()));
    THREAD_CLOCK.with_borrow(|clock| match clock {
        Some(clock) => clock.steady(),
        None => {
            let (began, at) = *BEGAN;
            Monotonic((at + began.elapsed()).as_millis() as i64)
        }
    })
}

/// Reads both clocks.
pub fn read() -> Now {
    Now { wall: now(), steady: steady() }
}

/// Returns the CPU time that the calling thread has used. It is always zero with a replaced clock.
pub fn thread_cpu_time() -> Duration {
    if THREAD_CLOCK.with_borrow(Option::is_some) {
        return Duration::ZERO;
    }
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Returns [`Clock::sync_time`] of this thread's clock, or zero for the system clock.
pub(crate) fn sync_time() -> Duration {
    THREAD_CLOCK.with_borrow(|clock| clock.as_ref().map_or(Duration::ZERO, |clock| clock.sync_time()))
}

/// Returns [`Clock::delay_at`] of this thread's clock, or zero for the system clock.
pub(crate) fn delay_at(site: &'static Location<'static>) -> Duration {
    THREAD_CLOCK.with_borrow(|clock| clock.as_ref().map_or(Duration::ZERO, |clock| clock.delay_at(site)))
}

fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Sets the clock of this thread and of the loops started from it. `None` selects the system clock.
pub fn set_for_thread(clock: Option<Arc<dyn Clock>>) {
    THREAD_CLOCK.set(clock);
}

/// Returns this thread's clock, or `None` if it uses the system clock.
pub(crate) fn of_thread() -> Option<Arc<dyn Clock>> {
    THREAD_CLOCK.with_borrow(Clone::clone)
}
