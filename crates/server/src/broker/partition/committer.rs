//! The threads of a log directory's journal. One commits and reports to the shards, and one maintains the files.
//!
//! They start with the first small write to an fsync topic, and exit when the committer is dropped. The committing
//! thread holds no lock of the journal while it enters a shard, because it may run a truncation there.

use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, OnceLock, Weak};
use std::task::Wake;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_commit_log::{Journal, Outbox};
use ottla_runtime::{clock, loops};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::shard::{Shard, ShardedPartition, WakeUps, Work};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs one journal. Waking it commits the outboxes.
pub struct Committer<P> {
    journal: Arc<Journal>,
    outboxes: Arc<Outboxes<P>>,
    /// Wakes the committing thread, once that has started.
    requests: OnceLock<UnboundedSender<()>>,
    runtime: Handle,
}

/// The outbox of each shard that has had a partition of an fsync topic in the directory.
type Outboxes<P> = ArcSwap<Vec<(Weak<Shard<P>>, Arc<Outbox>)>>;

impl<P: ShardedPartition> Committer<P> {
    /// Must be called inside a runtime.
    pub fn new(journal: Arc<Journal>) -> Arc<Self> {
        Arc::new(Self {
            journal,
            outboxes: Arc::default(),
            requests: OnceLock::new(),
            runtime: Handle::current(),
        })
    }

    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Returns the outbox of a shard, which the caller holds. Its tokens are the shard's slots.
    pub(super) fn outbox_of(&self, shard: &Arc<Shard<P>>) -> Arc<Outbox> {
        let shard = Arc::downgrade(shard);
        if let Some((_, outbox)) = self.outboxes.load().iter().find(|(known, _)| known.ptr_eq(&shard)) {
            return outbox.clone();
        }
        let outbox = self.journal.add_outbox();
        self.outboxes.rcu(|known| [&known[..], &[(shard.clone(), outbox.clone())]].concat());
        outbox
    }

    fn start(&self) -> UnboundedSender<()> {
        let _inside = self.runtime.enter();
        let ((commits, commit_requests), (upkeep, upkeep_requests)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let committing = commit(self.journal.clone(), self.outboxes.clone(), commit_requests, upkeep);
        loops::spawn("ottla-journal", committing)
            .and_then(|_| {
                loops::spawn("ottla-journal-files", maintain(self.journal.clone(), upkeep_requests))
            })
            .expect("start the threads of the journal");
        commits
    }
}

impl<P: ShardedPartition> Wake for Committer<P> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.journal.take_commit_due() {
            // It fails only when the runtime shuts down.
            let _ = self.requests.get_or_init(|| self.start()).send(());
        }
    }
}

async fn commit<P: ShardedPartition>(
    journal: Arc<Journal>,
    outboxes: Arc<Outboxes<P>>,
    mut requests: UnboundedReceiver<()>,
    upkeep: UnboundedSender<()>,
) {
    while requests.recv().await.is_some() {
        loops::await_sync_time().await;
        while requests.try_recv().is_ok() {}
        journal.commit();
        let (mut now, mut wake_ups) = (None, WakeUps::default());
        for (shard, outbox) in outboxes.load_full().iter() {
            let slots = outbox.take_completed();
            if !slots.is_empty()
                && let Some(shard) = shard.upgrade()
            {
                shard.push(Work::Committed { slots });
                shard.enter_at(&mut now, &mut wake_ups);
            }
        }
        if journal.take_maintenance_due() {
            let _ = upkeep.send(());
        }
    }
}

async fn maintain(journal: Arc<Journal>, mut requests: UnboundedReceiver<()>) {
    while loops::receive(&mut requests, MAINTENANCE_INTERVAL).await != Err(RecvTimeoutError::Disconnected) {
        loops::await_sync_time().await;
        while requests.try_recv().is_ok() {}
        journal.maintain(clock::steady());
    }
}
