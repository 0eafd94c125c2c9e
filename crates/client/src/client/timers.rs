//! Timers that can be awaited on any thread and any executor.
//!
//! A consumer sets a timer at each poll and cancels it a moment later. Both are therefore cheap: one insertion and one
//! removal. The timer task is woken only when a new deadline is earlier than all others.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The longest sleep. The cap keeps `Instant` arithmetic from overflowing.
const SLEEP_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Default)]
pub(super) struct Timers {
    state: Mutex<State>,
    sooner: Notify,
}

#[derive(Default)]
struct State {
    /// Keyed by deadline and by a sequence number that separates equal deadlines.
    waiting: BTreeMap<(Instant, u64), Waker>,
    number: u64,
    /// When the timer task wakes next.
    wakes_at: Option<Instant>,
    ended: bool,
}

impl Timers {
    /// Returns the timer task. Dropping it, even before its first poll, wakes all sleepers.
    pub fn run(self: Arc<Self>) -> impl Future<Output = ()> {
        let end = End(self);
        async move {
            let timers = &end.0;
            loop {
                match timers.wake_due() {
                    Some(wakes_at) => {
                        let _ = tokio::time::timeout_at(wakes_at.into(), timers.sooner.notified()).await;
                    }
                    None => timers.sooner.notified().await,
                }
            }
        }
    }

    /// Wakes the sleepers that are due and returns the next deadline.
    fn wake_due(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        let now = Instant::now();
        let later = state.waiting.split_off(&(now, u64::MAX));
        let due = std::mem::replace(&mut state.waiting, later);
        state.wakes_at = state.waiting.first_key_value().map(|((at, _), _)| *at);
        let wakes_at = state.wakes_at;
        drop(state);
        due.into_values().for_each(Waker::wake);
        wakes_at
    }

    /// Returns a future that completes after `duration`, or when the timer task is dropped.
    pub fn sleep(self: &Arc<Self>, duration: Duration) -> Sleep {
        let at = Instant::now() + duration.min(SLEEP_MAX);
        let mut state = self.state.lock();
        state.number += 1;
        Sleep { timers: Arc::clone(self), key: (at, state.number) }
    }
}

struct End(Arc<Timers>);

impl Drop for End {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.ended = true;
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_values().for_each(Waker::wake);
    }
}

pub(super) struct Sleep {
    timers: Arc<Timers>,
    key: (Instant, u64),
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.timers.state.lock();
        let at = self.key.0;
        if state.ended || Instant::now() >= at {
            return Poll::Ready(());
        }
        // Drop the old waker after unlocking: it may own another `Sleep`, whose drop takes this lock.
        let before = state.waiting.insert(self.key, cx.waker().clone());
        let is_first = state.wakes_at.is_none_or(|wakes_at| at < wakes_at);
        if is_first {
            state.wakes_at = Some(at);
        }
        drop(state);
        drop(before);
        if is_first {
            self.timers.sooner.notify_one();
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let waker = self.timers.state.lock().waiting.remove(&self.key);
        drop(waker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleep_ends_at_its_deadline_or_when_the_timer_task_stops() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let timers = Arc::new(Timers::default());
        let run = runtime.spawn(Arc::clone(&timers).run());
        runtime.block_on(async {
            let begun = Instant::now();
            let long = timers.sleep(Duration::MAX);
            let mut long = std::pin::pin!(long);
            let given_up = tokio::time::timeout(Duration::from_millis(1), &mut long).await;
            assert!(given_up.is_err());
            // A cancelled timer, then one that is earlier than the task's next wake-up.
            drop(timers.sleep(Duration::from_millis(5)));
            timers.sleep(Duration::from_millis(20)).await;
            assert!(begun.elapsed() >= Duration::from_millis(20));
            assert_eq!(timers.state.lock().waiting.len(), 1);
            run.abort();
            long.await;
            timers.sleep(Duration::MAX).await;
        });
        assert!(timers.state.lock().waiting.is_empty());
    }
}
