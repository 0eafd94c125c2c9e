//! The clock, random names, blocking calls, and the pauses between attempts.

use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use ottla_admin::utc::Timestamp;
use ottla_model::Backoff;
use ottla_schemas::Guid;
use tokio::sync::oneshot;
use tracing::{debug, info, warn};

use crate::error::Error;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// The least time between two warnings of one kind about one table.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// The number of consecutive conflicts that are retried without a warning.
const QUIET_CONFLICTS: u32 = 5;

pub fn now_ms() -> i64 {
    Timestamp::now().0
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the operating system provides randomness");
    bytes
}

/// Returns a UUID of version 4.
pub fn uuid() -> String {
    let mut bytes: [u8; 16] = random();
    (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x40, bytes[8] & 0x3f | 0x80);
    Guid(bytes).to_string()
}

pub fn snapshot_id() -> i64 {
    (i64::from_le_bytes(random()) & i64::MAX).max(1)
}

/// Runs `work` on a thread that may block. A table has at most one such call in progress.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller next.
        Err(Err(_)) => std::future::pending().await,
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// A thread that runs jobs in order. It starts with the first job, and ends when this value is dropped.
#[derive(Default)]
pub struct OwnThread(OnceLock<mpsc::Sender<Job>>);

impl OwnThread {
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let jobs = self.0.get_or_init(|| {
            let (jobs, queue) = mpsc::channel::<Job>();
            std::thread::spawn(|| queue.into_iter().for_each(|job| job()));
            jobs
        });
        let (sender, result) = oneshot::channel();
        let _ = jobs.send(Box::new(|| drop(sender.send(work()))));
        result.await.expect("invariant: no job panics")
    }
}

/// The time of the last warning of one kind.
#[derive(Default)]
pub struct Warned(Option<Instant>);

impl Warned {
    /// Returns whether a warning may be logged now. If so, the interval starts again, so the caller must log the
    /// warning.
    pub fn is_due(&mut self) -> bool {
        let is_due = self.0.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        self.0 = if is_due { Some(Instant::now()) } else { self.0 };
        is_due
    }
}

/// The consecutive failures of a step that is repeated without end.
#[derive(Default)]
pub struct Retries {
    failures: u32,
    warned: Warned,
}

impl Retries {
    /// Logs a failure, and waits before the next attempt.
    pub async fn failed(&mut self, topic: Option<&str>, error: &Error) {
        let is_expected = matches!(error, Error::Changed(_)) && self.failures < QUIET_CONFLICTS;
        if !is_expected && self.warned.is_due() {
            warn!(topic, "{error}; retrying");
        } else {
            debug!(topic, "{error}; retrying");
        }
        tokio::time::sleep(BACKOFF.delay(self.failures, f64::from(random::<1>()[0]) / 255.0)).await;
        self.failures = self.failures.saturating_add(1);
    }

    pub fn succeeded(&mut self, topic: Option<&str>) {
        if std::mem::take(self).warned.0.is_some() {
            info!(topic, "recovered");
        }
    }
}
