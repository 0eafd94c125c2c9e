//! The thread that syncs the metadata log, so that a slow disk does not delay responses.

use ottla_commit_log::SyncJob;
use tokio::sync::mpsc;

use super::handle::Message;
use ottla_runtime::loops::{self, Loop};

/// Hands jobs to the thread, which ends when this is dropped.
pub struct Syncer {
    /// No sync is in progress.
    pub is_idle: bool,
    jobs: mpsc::UnboundedSender<SyncJob>,
    thread: Option<Loop>,
}

impl Syncer {
    /// Outcomes go to `inbox`.
    pub fn spawn(inbox: mpsc::UnboundedSender<Message>) -> std::io::Result<Self> {
        let (jobs, mut to_do) = mpsc::unbounded_channel::<SyncJob>();
        let thread = loops::spawn("metadata-sync", async move {
            while let Some(job) = to_do.recv().await {
                loops::await_sync_time().await;
                // The controller thread may have stopped; it syncs again before it closes the log.
                let _ = inbox.send(Message::Synced(job.run()));
            }
        })?;
        Ok(Self { is_idle: true, jobs, thread: Some(thread) })
    }

    /// Creates a syncer without a thread. The caller runs the jobs from the receiver and sends [`Message::Synced`].
    pub fn by_hand() -> (Self, mpsc::UnboundedReceiver<SyncJob>) {
        let (jobs, to_do) = mpsc::unbounded_channel();
        (Self { is_idle: true, jobs, thread: None }, to_do)
    }

    pub fn start(&mut self, job: SyncJob) {
        self.is_idle = false;
        // Without a thread, the receiver may have been dropped.
        let _ = self.jobs.send(job);
    }

    /// Stops the thread after the job in progress.
    pub async fn end(self) {
        let Self { jobs, thread, .. } = self;
        drop(jobs);
        if let Some(thread) = thread {
            thread.ended().await;
        }
    }
}
