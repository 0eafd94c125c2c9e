//! The state with which the fetches of one connection wait.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep_until};

/// A timer and a signal for one fetch at a time.
#[derive(Debug, Default)]
pub struct LongPoll {
    /// Notified when the peer has sent another request, so that a fetch can stop waiting.
    pub more_received: Notify,
    /// Stays registered between fetches. Postponing a timer is one atomic operation, whereas a new one locks the
    /// runtime's timer wheel and may interrupt its poll with a system call.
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
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            timer.as_mut().poll(cx).map(|()| None)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_wait_ends_at_its_own_deadline() {
        let (long_poll, begun) = (LongPoll::default(), Instant::now());
        let at = |ms| begun + Duration::from_millis(ms);
        assert_eq!(long_poll.until(at(500), sleep_until(at(10))).await, Some(()));
        // An earlier deadline than the last, and then later ones before and after the timer has fired.
        assert_eq!(long_poll.until(at(100), pending::<()>()).await, None);
        assert_eq!(Instant::now(), at(100));
        assert_eq!(long_poll.until(at(200), sleep_until(at(150))).await, Some(()));
        assert_eq!(long_poll.until(at(700), pending::<()>()).await, None);
        assert_eq!(Instant::now(), at(700));
    }
}
