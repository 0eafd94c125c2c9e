//! The bounded queue of labelled pushes, and the thread that sends them to the collector.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_runtime::log_limit::LogLimit;
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;
use tracing::{info, warn};

use super::collector::{Collector, FailureKind};
use crate::counters::Usage;

/// The most bytes that wait in the queue. An empty queue accepts a push of any size.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Pushes are joined into requests of up to this size.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The waits before the further attempts to send a request to an unavailable collector.
const BACKOFFS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
/// The minimum interval between two warnings about dropped pushes.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The time that the queue may delay the node's shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The handle to the queue. Dropping it stops the thread once the queue is empty or a request fails.
pub struct Exporter {
    shared: Arc<Shared>,
    /// Closed when the thread exits.
    running: watch::Receiver<()>,
}

/// What has become of a push that the broker has accepted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Exported,
    QueueFull,
    ExportFailed,
}

struct Shared {
    collector: Collector,
    queue: Mutex<Queue>,
    changed: Condvar,
    warnings: LogLimit,
}

#[derive(Default)]
struct Queue {
    pushes: VecDeque<Vec<u8>>,
    bytes: usize,
    is_closed: bool,
    /// The number of pushes by [`Fate`].
    totals: [u64; 3],
}

impl Exporter {
    pub(super) fn start(collector: Collector) -> Result<Self, String> {
        info!("forwarding client metrics to the OTLP collector at {}", collector.address());
        let warnings = LogLimit::new(WARNING_INTERVAL);
        let shared =
            Arc::new(Shared { collector, queue: Mutex::default(), changed: Condvar::new(), warnings });
        let ((alive, running), of_thread) = (watch::channel(()), Arc::clone(&shared));
        let thread = std::thread::Builder::new().name("telemetry".into()).spawn(move || {
            while let Some(pushes) = of_thread.next_pushes() {
                of_thread.export(&pushes);
            }
            drop(alive);
        });
        thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Self { shared, running })
    }

    /// Queues an encoded request, or drops it if the queue is full. Never waits for the collector.
    pub(super) fn offer(&self, mut push: Vec<u8>) {
        if push.is_empty() {
            return;
        }
        push.shrink_to_fit();
        let mut queue = self.shared.queue.lock();
        if !queue.pushes.is_empty() && queue.bytes + push.len() > QUEUE_BYTES_MAX {
            drop(queue);
            return self.shared.count_drops(Fate::QueueFull, 1, "it is too slow, and the queue is full");
        }
        queue.bytes += push.len();
        queue.pushes.push_back(push);
        self.shared.changed.notify_one();
    }

    /// Returns the number of pushes with this fate.
    pub fn total(&self, fate: Fate) -> u64 {
        self.shared.queue.lock().totals[fate as usize]
    }

    /// Returns the use of the queue in bytes.
    pub fn usage(&self) -> Usage {
        (self.shared.queue.lock().bytes, QUEUE_BYTES_MAX)
    }

    /// Stops the thread, and waits briefly for it to send the queued pushes.
    pub async fn stop(&self) {
        self.close();
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.running.clone().changed()).await;
    }

    fn close(&self) {
        self.shared.queue.lock().is_closed = true;
        self.shared.changed.notify_one();
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    /// Waits for the pushes of the next request. Returns `None` once the queue is closed and empty.
    fn next_pushes(&self) -> Option<Vec<Vec<u8>>> {
        let mut queue = self.queue.lock();
        self.changed.wait_while(&mut queue, |queue| queue.pushes.is_empty() && !queue.is_closed);
        let mut pushes = vec![queue.pushes.pop_front()?];
        let mut bytes = pushes[0].len();
        while let Some(push) = queue.pushes.pop_front_if(|push| bytes + push.len() <= REQUEST_BYTES_MAX) {
            bytes += push.len();
            pushes.push(push);
        }
        queue.bytes -= bytes;
        Some(pushes)
    }

    fn export(&self, pushes: &[Vec<u8>]) {
        let (request, mut backoffs) = (pushes.concat(), BACKOFFS.into_iter());
        let failure = loop {
            let Err(failure) = self.collector.export(&request) else {
                self.queue.lock().totals[Fate::Exported as usize] += pushes.len() as u64;
                return;
            };
            match backoffs.next().filter(|_| failure.kind == FailureKind::Unavailable) {
                Some(backoff) if self.stays_open_for(backoff) => {}
                _ => break failure,
            }
        };
        if failure.kind == FailureKind::Invalid && pushes.len() > 1 {
            // One client's invalid metrics must not cost the others theirs.
            let (first, second) = pushes.split_at(pushes.len() / 2);
            self.export(first);
            return self.export(second);
        }
        let mut queue = self.queue.lock();
        let mut dropped = pushes.len();
        if queue.is_closed && failure.kind != FailureKind::Invalid {
            dropped += std::mem::take(&mut queue.pushes).len();
            queue.bytes = 0;
        }
        drop(queue);
        self.count_drops(Fate::ExportFailed, dropped as u64, &failure.cause);
    }

    /// Waits for `time`, and returns `false` early if the queue is closed.
    fn stays_open_for(&self, time: Duration) -> bool {
        let mut queue = self.queue.lock();
        self.changed.wait_while_for(&mut queue, |queue| !queue.is_closed, time);
        !queue.is_closed
    }

    fn count_drops(&self, fate: Fate, count: u64, cause: &str) {
        let mut queue = self.queue.lock();
        queue.totals[fate as usize] += count;
        if !self.warnings.is_due(()) {
            return;
        }
        let dropped = queue.totals[Fate::QueueFull as usize] + queue.totals[Fate::ExportFailed as usize];
        drop(queue);
        let address = self.collector.address();
        warn!(
            "dropping client metrics for the OTLP collector at {address}: {cause}; pushes dropped so far: {dropped}"
        );
    }
}
