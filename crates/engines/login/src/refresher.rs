//! A thread that reloads a key set or a token, on a schedule and on demand.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Instant;

use tokio::sync::oneshot;

/// The number of logins that can wait for a reload. Further ones continue at once with the old value.
const WAITERS_MAX: usize = 4096;

/// The reason for a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    Schedule,
    Demand,
}

/// The handle of the thread, which exits when the handle is dropped.
pub struct Refresher(SyncSender<oneshot::Sender<()>>);

impl Refresher {
    /// Starts the thread. `job` publishes its own results, and returns the time of its next scheduled run.
    pub fn start(
        name: &str,
        mut next: Option<Instant>,
        mut job: impl FnMut(Trigger) -> Option<Instant> + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, demands) = mpsc::sync_channel(WAITERS_MAX);
        thread::Builder::new().name(name.into()).spawn(move || {
            loop {
                let demand = match next {
                    Some(next) => demands.recv_timeout(next.saturating_duration_since(Instant::now())),
                    None => demands.recv().map_err(RecvTimeoutError::from),
                };
                if matches!(demand, Err(RecvTimeoutError::Disconnected)) {
                    return;
                }
                let waiters: Vec<_> =
                    demand.into_iter().chain(demands.try_iter().take(WAITERS_MAX)).collect();
                // A stream of demands, which the job may skip, must not postpone a scheduled run.
                let is_due = waiters.is_empty() || next.is_some_and(|next| next <= Instant::now());
                next = job(if is_due { Trigger::Schedule } else { Trigger::Demand });
                drop(waiters);
            }
        })?;
        Ok(Self(sender))
    }

    /// Waits for the end of a run that starts after this call. Concurrent callers share a run.
    pub async fn demand(&self) {
        let (waiter, finished) = oneshot::channel();
        // Either way the waiter is dropped, which is the signal.
        drop(self.0.try_send(waiter));
        let _ = finished.await;
    }
}
