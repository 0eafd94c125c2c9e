//! What a replica fetcher queues in a shard, and how the results return to it.

use std::sync::Arc;

use ottla_commit_log::{AppendError, LocalStart, StorageError};
use ottla_model::{LeaderEpoch, Offset};
use ottla_record::Batch;
use ottla_replication::EpochEnd;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::Notify;

/// An operation on a follower's log.
pub enum FollowerTask {
    Append(Replicated),
    Correct(LeaderEpoch, Correction),
    /// Only reports the end position of the log.
    Position(LeaderEpoch),
}

/// The end position of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerLog {
    pub end: Offset,
    /// The leader epoch of the last record, or -1 if it is unknown.
    pub last_epoch: LeaderEpoch,
    /// Whether `end` may be reported to the leader. If not, the log must be synced first.
    pub is_durable: bool,
}

/// The data of one partition from the leader's fetch response.
pub struct Replicated {
    /// The leader epoch in which the fetch was sent.
    pub epoch: LeaderEpoch,
    /// Batches whose checksums have been verified.
    pub batches: SmallVec<Batch, 1>,
    pub high_watermark: Offset,
    pub log_start: Offset,
}

/// How a follower's log differs from the leader's log.
#[derive(Clone, Debug)]
pub enum Correction {
    /// The logs diverge. Holds the leader's end offset for the follower's last epoch (or an earlier epoch), and the
    /// leader's log start offset.
    Diverged(EpochEnd, Offset),
    /// The leader's log ends at this offset, before the follower's log end offset.
    EndsAt(Offset),
    /// The leader's log starts at this offset, past the follower's log end offset.
    BeginsAt(Offset),
    /// The follower skips records that are in the tier.
    Tiered(Box<LocalStart>),
}

/// Why a follower could not apply a fetch response.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error("the partition's leader epoch has changed")]
    Fenced,
    /// Some of the batches may have been appended. Holds the end position of the log.
    #[error("the disk is full")]
    DiskFull(FollowerLog),
    /// Holds the end position of the log.
    #[error("the log is outdated, and waits for a new copy")]
    Outdated(FollowerLog),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The index of a partition in its fetcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowedSlot(pub u32);

/// A partition, and the result of its task.
pub type TaskResult = (FollowedSlot, Result<FollowerLog, FollowError>);

/// The mailbox in which shards leave the results of a fetcher's tasks. A fetcher reuses one `FollowerTicket` for all
/// its fetches.
#[derive(Default)]
pub struct FollowerTicket {
    /// The results, and how many of them the fetcher is waiting for.
    state: Mutex<(Vec<TaskResult>, Option<usize>)>,
    completed: Notify,
}

impl FollowerTicket {
    fn complete(&self, completed: impl IntoIterator<Item = TaskResult>) {
        let (results, awaited) = &mut *self.state.lock();
        results.extend(completed);
        if *awaited == Some(results.len()) {
            self.completed.notify_one();
        }
    }

    /// Waits for `count` results, and moves them to `into`. Usually the caller has run the tasks itself.
    pub async fn take(&self, count: usize, into: &mut Vec<TaskResult>) {
        loop {
            {
                let (results, awaited) = &mut *self.state.lock();
                *awaited = (results.len() < count).then_some(count);
                if awaited.is_none() {
                    return into.append(results);
                }
            }
            self.completed.notified().await;
        }
    }
}

/// The results of consecutive tasks of one fetcher, which a shard delivers together.
#[derive(Default)]
pub struct ShardResults {
    ticket: Option<Arc<FollowerTicket>>,
    results: Vec<TaskResult>,
}

impl ShardResults {
    /// Adds a result. [`Self::deliver`] must follow.
    pub fn push(&mut self, ticket: Arc<FollowerTicket>, result: TaskResult) {
        if !self.ticket.as_ref().is_some_and(|last| Arc::ptr_eq(last, &ticket)) {
            self.deliver();
            self.ticket = Some(ticket);
        }
        self.results.push(result);
    }

    #[inline]
    pub fn deliver(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            ticket.complete(self.results.drain(..));
        }
    }
}

/// A queued task, and the recipient of its result.
pub struct QueuedTask {
    pub task: FollowerTask,
    pub followed: FollowedSlot,
    pub ticket: Arc<FollowerTicket>,
}

/// The result of an append that is held back until the journal's commit. Dropping this value delivers the result to the
/// fetcher.
pub struct HeldResult {
    pub epoch: LeaderEpoch,
    pub followed: FollowedSlot,
    pub ticket: Arc<FollowerTicket>,
    /// `None` stands for [`FollowError::Fenced`].
    pub log: Option<FollowerLog>,
}

impl Drop for HeldResult {
    fn drop(&mut self) {
        self.ticket.complete([(self.followed, self.log.ok_or(FollowError::Fenced))]);
    }
}
