//! How the fetches of consumers, followers and share groups wait for records.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use ottla_model::Millis;
use ottla_runtime::clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};

use crate::broker::partition::Waiter;

/// The cap on `max_wait_ms`. A peer that vanished without closing its connection is detected only by sending to it.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The waiting time of one fetch.
pub struct Wait<'a> {
    /// `None` for a request without a connection of its own.
    long_poll: Option<&'a LongPoll>,
    pub deadline: Instant,
    now: Instant,
}

impl<'a> Wait<'a> {
    pub fn new(long_poll: Option<&'a LongPoll>, max_wait_ms: i32) -> Self {
        let now = Instant::now();
        Self {
            long_poll,
            now,
            deadline: now + Duration::from_millis(max_wait_ms.max(0) as u64).min(WAIT_MAX),
        }
    }

    /// Returns the time at which the fetch began or last woke up.
    pub fn now(&self) -> Instant {
        self.now
    }

    pub fn is_over(&self) -> bool {
        self.now >= self.deadline
    }

    /// Waits for a tick, but not past the deadline or the peer's next request.
    pub async fn pause(&mut self, tick: impl Future<Output = ()>) {
        if let Some(long_poll) = self.long_poll.filter(|_| !self.is_over()) {
            tokio::select! {
                biased;
                _ = long_poll.until(self.deadline, tick) => {}
                () = long_poll.more_received.notified() => {}
            }
            self.now = Instant::now();
        }
    }

    /// Waits for a change, the deadline or the wall-clock time `due`, after which the caller reads again. Returns
    /// `false` at once if the time was already over. A follower ends its time by sending another request.
    pub async fn for_change(&mut self, waiter: &Waiter, due: Millis) -> bool {
        let deadline = if due == Millis::MAX { self.deadline } else { self.deadline.min(instant_of(due)) };
        let changed = waiter.changed(1);
        match self.long_poll {
            _ if self.is_over() => return false,
            None => _ = Box::pin(timeout_at(deadline, changed)).await,
            Some(long_poll) if waiter.follower().is_none() => _ = long_poll.until(deadline, changed).await,
            Some(long_poll) => tokio::select! {
                biased;
                _ = long_poll.until(deadline, changed) => {}
                () = long_poll.more_received.notified() => self.deadline = self.now,
            },
        }
        self.now = Instant::now();
        true
    }
}

#[cold]
fn instant_of(due: Millis) -> Instant {
    let left = Duration::from_millis((due - clock::now()).max(1) as u64);
    Instant::now() + left.min(WAIT_MAX)
}

/// A connection's timer and signal, for one fetch at a time.
#[derive(Debug, Default)]
pub struct LongPoll {
    /// Notified when the peer has sent another request, so that a fetch can stop waiting.
    pub more_received: Notify,
    /// The tick until which the next fetch of a consumer pauses.
    pub next_tick: Mutex<Option<Instant>>,
    /// Stays registered between fetches, and is postponed only when it fires too early. A new one would lock the
    /// runtime's timer wheel, and may interrupt its poll with a system call.
    timer: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl LongPoll {
    /// Waits for `event`. Returns `None` if it has not happened by `deadline`.
    pub async fn until<T>(&self, deadline: Instant, event: impl Future<Output = T>) -> Option<T> {
        let mut event = pin!(event);
        poll_fn(|cx| {
            if let Poll::Ready(output) = event.as_mut().poll(cx) {
                return Poll::Ready(Some(output));
            }
            let mut timer = self.timer.lock();
            let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            if timer.deadline() > deadline {
                timer.as_mut().reset(deadline);
            }
            while timer.as_mut().poll(cx).is_ready() {
                if timer.deadline() == deadline {
                    return Poll::Ready(None);
                }
                timer.as_mut().reset(deadline);
            }
            Poll::Pending
        })
        .await
    }
}
