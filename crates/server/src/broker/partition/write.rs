//! The one way to append to a partition that this broker leads.

use std::sync::Arc;

use ottla_model::{Millis, Monotonic};
use ottla_record::ValidBatch;
use ottla_replication::FollowerFetch;
use smallvec::SmallVec;
use tokio::sync::Notify;

use super::append::{Acks, AppendOutcome, Completion, ProduceTicket, StagedAppend};
use super::replica::{PartitionHandle, Shard, Work};
use super::shard::{Clocks, WakeUps};

impl PartitionHandle {
    /// Queues a batch behind the partition's earlier work. `completion` receives the outcome when the batch is
    /// replicated as `acks` requires, when it has failed, or at `deadline` of the monotonic clock.
    ///
    /// The caller may hold a lock. It must enter the returned shard afterwards, without one. The batches that are
    /// queued by then share a write.
    #[must_use = "the batch is not written until its shard is entered"]
    #[inline]
    pub fn append(
        &self,
        batch: ValidBatch,
        acks: Acks,
        deadline: Monotonic,
        completion: Completion,
    ) -> &Arc<Shard> {
        let append = StagedAppend { batch, acks, deadline, completion };
        self.shard.push(Work::Append { slot: self.slot, append });
        &self.shard
    }

    /// As [`Self::append`], for a caller that holds no lock. The batch may then skip the shard's queue. `now` is the
    /// wall-clock time.
    #[must_use = "the batch is not written until its shard is entered"]
    #[inline]
    pub fn stage(&self, append: StagedAppend, now: Millis) -> &Arc<Shard> {
        self.shard.stage(self.slot, append, now);
        &self.shard
    }

    /// Queues a follower's fetch position, which may commit appends. The caller must enter the returned shard.
    #[must_use = "the position has no effect until its shard is entered"]
    pub fn fetched(&self, fetch: FollowerFetch) -> &Arc<Shard> {
        self.shard.push(Work::Fetched { slot: self.slot, fetch });
        &self.shard
    }

    /// Appends a batch as a producer with `acks=all` would, and waits for its commit.
    pub async fn produce(&self, batch: ValidBatch, deadline: Monotonic) -> AppendOutcome {
        let completed = Arc::new(Notify::new());
        let ticket = ProduceTicket::new(1, None, completed.clone());
        ticket.seal();
        self.append(batch, Acks::All, deadline, Completion::Produce { ticket: ticket.clone(), index: 0 })
            .enter();
        completed.notified().await;
        ticket.take_outcomes().next().expect("invariant: a complete ticket has all its outcomes")
    }
}

/// The shards in which a caller has queued work.
#[derive(Default)]
pub struct ShardSet(SmallVec<Arc<Shard>, 8>);

impl ShardSet {
    pub fn insert(&mut self, shard: &Arc<Shard>) {
        if !self.0.iter().any(|known| Arc::ptr_eq(known, shard)) {
            self.0.push(Arc::clone(shard));
        }
    }

    /// Locks each shard and drains its queue.
    pub fn enter(&self) {
        let mut now: Option<Clocks> = None;
        // Waking the journal after the first shard would split the request over two commits.
        let mut wake_ups = WakeUps::default();
        self.0.iter().for_each(|shard| shard.enter_at(&mut now, &mut wake_ups));
    }
}
