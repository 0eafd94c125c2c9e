//! The controller's event loop without a thread: the caller decides when it runs and supplies the time. It is the
//! production loop, so a single-threaded simulation of many nodes exercises the real code.

use std::sync::{Arc, Mutex};

use ottla_commit_log::{LogView, SyncJob};
use ottla_model::{Monotonic, Now};
use ottla_raft::{Failure, Outgoing, Raft, RequestId};
use tokio::sync::mpsc;

use super::event_loop::{BackgroundJob, ControllerThread, Fault};
use super::handle::{ControllerHandle, Message};
use super::start::{Options, Prepared, StartError, Surroundings, prepare};
use super::syncer::Syncer;
use crate::metadata::MetadataHandle;
use crate::quorum::wire::Reply;

/// A node's quorum and controller. It makes progress only in [`Self::pass`].
pub struct Stepped {
    pub thread: ControllerThread,
    /// Its requests are handled by the next pass.
    pub controller: ControllerHandle,
    pub metadata: MetadataHandle,
    inbox: mpsc::UnboundedSender<Message>,
    requests: Arc<Mutex<Vec<Outgoing>>>,
    background: Arc<Mutex<Vec<BackgroundJob>>>,
    syncs: mpsc::UnboundedReceiver<SyncJob>,
}

impl Stepped {
    /// Opens the node's storage and joins the quorum.
    pub fn open(options: &Options<'_>, now: Now) -> Result<Self, StartError> {
        let inbox = mpsc::unbounded_channel();
        let sender = inbox.0.clone();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let background = Arc::new(Mutex::new(Vec::new()));
        let (sent, queued) = (Arc::clone(&requests), Arc::clone(&background));
        let surroundings = Surroundings {
            now,
            inbox,
            send_request: Box::new(move |outgoing| push(&sent, outgoing)),
            run_in_background: Box::new(move |work| {
                push(&queued, work);
                Ok(())
            }),
            // Without listeners there are no watch connections, and so no probes.
            start_probe: Box::new(drop),
        };
        let Prepared { mut thread, controller, metadata, .. } = prepare(options, surroundings)?;
        let (syncer, syncs) = Syncer::by_hand();
        thread.syncer = options.config.roles.controller.then_some(syncer);
        Ok(Self { thread, controller, metadata, inbox: sender, requests, background, syncs })
    }

    /// Handles the requests and responses received since the last pass, and the timers. An error is fatal.
    pub fn pass(&mut self, now: Now) -> Result<(), Fault> {
        let first = self.thread.inbox.try_recv().ok();
        self.thread.pass(now, first)?;
        for work in take(&self.background) {
            work(now.wall);
        }
        Ok(())
    }

    /// Returns when the next pass is due if no message arrives.
    pub fn deadline(&self) -> Monotonic {
        self.thread.next_deadline()
    }

    /// Takes the requests to other nodes since the last call. Each needs exactly one call of [`Self::answered`].
    pub fn take_requests(&self) -> Vec<Outgoing> {
        take(&self.requests)
    }

    /// Takes a requested sync, which the caller runs with [`Self::sync`], now or later.
    pub fn take_sync(&mut self) -> Option<SyncJob> {
        self.syncs.try_recv().ok()
    }

    pub fn sync(&self, job: SyncJob) {
        let _ = self.inbox.send(Message::Synced(job.run()));
    }

    pub fn answered(&self, id: RequestId, result: Result<Reply, Failure>) {
        // The receiver is this node's own.
        let _ = self.inbox.send(Message::Answered(id, result));
    }

    pub fn raft(&self) -> &Raft {
        self.thread.driver.raft()
    }

    pub fn view(&self) -> LogView {
        self.thread.driver.view()
    }

    /// Returns whether this node is the active controller.
    pub fn is_active(&self) -> bool {
        self.thread.active.is_some()
    }
}

fn push<T>(list: &Mutex<Vec<T>>, item: T) {
    list.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).push(item);
}

fn take<T>(list: &Mutex<Vec<T>>) -> Vec<T> {
    std::mem::take(&mut *list.lock().unwrap_or_else(|poisoned| poisoned.into_inner()))
}
