//! Keeps the unsynced data of a log directory small, with one small sync at a time (`log.flush.backlog.bytes`).
//!
//! Appends wake the directory's thread, so it does nothing on a quiet broker. A failed sync takes its log offline, and
//! the directory with it.

use std::sync::Arc;
use std::task::Poll;

use ottla_commit_log::{Backlog, BacklogEntry};
use ottla_model::Uuid;
use ottla_runtime::loops;
use tokio::sync::mpsc;

use super::states::{BrokerDir, LogDirs};

/// The paced syncs of one log directory.
pub struct PacedSyncs {
    dir_id: Uuid,
    log_dirs: Arc<LogDirs>,
    backlog: Backlog,
    entries: mpsc::UnboundedReceiver<BacklogEntry>,
}

impl PacedSyncs {
    pub fn new(log_dirs: Arc<LogDirs>, dir: &BrokerDir, limit_bytes: u64) -> Self {
        let (backlog, (sender, entries)) = (Backlog::new(limit_bytes), mpsc::unbounded_channel());
        dir.dir.report_backlog(&backlog, move |entry| _ = sender.send(entry));
        Self { dir_id: dir.id, log_dirs, backlog, entries }
    }

    /// Runs the syncs until `stop` is signalled or dropped, or the directory fails. Blocks its thread.
    pub async fn run(mut self, mut stop: mpsc::UnboundedReceiver<()>) {
        loop {
            let due = std::future::poll_fn(|cx| {
                if stop.poll_recv(cx).is_ready() {
                    return Poll::Ready(None);
                }
                while let Poll::Ready(Some(entry)) = self.entries.poll_recv(cx) {
                    self.backlog.add(entry);
                }
                self.backlog.take_due().map_or(Poll::Pending, |sync| Poll::Ready(Some(sync)))
            });
            let Some(sync) = due.await else { return };
            loops::await_sync_time().await;
            if let Err(error) = sync.run() {
                return self.log_dirs.fail(self.dir_id, &error);
            }
        }
    }
}
