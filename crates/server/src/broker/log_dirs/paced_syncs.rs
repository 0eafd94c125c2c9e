//! Keeps the unsynced data of a log directory small, with one small sync at a time (`log.flush.backlog.bytes`).
//!
//! Appends wake the directory's thread, so it does nothing on a quiet broker. A failed sync takes its log offline, and
//! the directory with it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::task::Poll;
use std::time::Duration;

use ottla_commit_log::{Backlog, BacklogEntry, Pace, PacedSync, SyncSample};
use ottla_model::Uuid;
use ottla_runtime::loops;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::states::{BrokerDir, LogDirs};

const BURST_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A pause ends after 30 s at the latest, so that the disk's rate is measured again.
const BURST_CHECKS_MAX: u32 = 120;

/// The paced syncs of one log directory.
pub struct PacedSyncs {
    dir_id: Uuid,
    log_dirs: Arc<LogDirs>,
    backlog: Backlog,
    pace: Pace,
    entries: mpsc::UnboundedReceiver<BacklogEntry>,
}

impl PacedSyncs {
    pub fn new(log_dirs: Arc<LogDirs>, dir: &BrokerDir, limit_bytes: u64) -> Self {
        let (backlog, (sender, entries)) = (Backlog::new(limit_bytes), mpsc::unbounded_channel());
        dir.dir.report_backlog(&backlog, move |entry| _ = sender.send(entry));
        Self { dir_id: dir.id, log_dirs, backlog, pace: Pace::new(limit_bytes), entries }
    }

    /// Runs the syncs until `stop` is signalled or dropped, or the directory fails. Blocks its thread.
    pub async fn run(mut self, mut stop: mpsc::UnboundedReceiver<()>) {
        while let Some(sync) = self.next_due(&mut stop).await {
            let began = Instant::now();
            loops::await_sync_time().await;
            if let Err(error) = sync.run() {
                return self.log_dirs.fail(self.dir_id, &error);
            }
            let sample = SyncSample {
                synced_bytes: sync.bytes(),
                appended_bytes: self.receive_entries(),
                time: began.elapsed(),
            };
            let rest = sync.rest_after(sample.time);
            drop(sync);
            let waited = match rest {
                // The time of a small sync is mostly its fixed cost, and says little about the disk's rate.
                Some(rest) => sleep(rest, &mut stop).await,
                None if self.pace.is_behind_after(sample) => self.pause_during_burst(&mut stop).await,
                None => ControlFlow::Continue(()),
            };
            if waited.is_break() {
                return;
            }
        }
    }

    /// Waits until a sync is due. Returns `None` after `stop`.
    async fn next_due(&mut self, stop: &mut mpsc::UnboundedReceiver<()>) -> Option<PacedSync> {
        let due = std::future::poll_fn(|cx| {
            if stop.poll_recv(cx).is_ready() {
                return Poll::Ready(None);
            }
            while let Poll::Ready(Some(entry)) = self.entries.poll_recv(cx) {
                self.backlog.add(entry);
            }
            self.backlog.take_due().map_or(Poll::Pending, |sync| Poll::Ready(Some(sync)))
        });
        due.await
    }

    /// Waits until the appends have calmed down. Breaks after `stop`.
    async fn pause_during_burst(&mut self, stop: &mut mpsc::UnboundedReceiver<()>) -> ControlFlow<()> {
        for _ in 0..BURST_CHECKS_MAX {
            sleep(BURST_CHECK_INTERVAL, stop).await?;
            let appended_bytes = self.receive_entries();
            if self.pace.is_calm(appended_bytes, BURST_CHECK_INTERVAL) {
                break;
            }
        }
        ControlFlow::Continue(())
    }

    /// Adds the waiting entries to the backlog, and returns the appended bytes that they report.
    fn receive_entries(&mut self) -> u64 {
        let mut appended_bytes = 0;
        while let Ok(entry) = self.entries.try_recv() {
            appended_bytes += entry.appended_bytes();
            self.backlog.add(entry);
        }
        appended_bytes
    }
}

/// Waits for `time`. Breaks after `stop`.
async fn sleep(time: Duration, stop: &mut mpsc::UnboundedReceiver<()>) -> ControlFlow<()> {
    if time.is_zero() || loops::receive(stop, time).await == Err(RecvTimeoutError::Timeout) {
        return ControlFlow::Continue(());
    }
    ControlFlow::Break(())
}
