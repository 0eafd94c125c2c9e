//! Callbacks for consumer group rebalances.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::{Offset, TopicPartition};
use tokio::sync::Mutex;

use super::command::Command;
use super::committed::Committed;
use super::shared::{Shared, check_assigned, check_offset};
use crate::error::Result;
use crate::position::Position;
use crate::state::reset_policy::OffsetSpec;

/// Callbacks that run when the group assigns or revokes partitions. Install a listener with
/// [`Consumer::set_listener`](super::Consumer::set_listener).
///
/// The callbacks run inside [`Consumer::poll`](super::Consumer::poll), `unsubscribe` and `close`. The rebalance waits
/// for them for up to `max.poll.interval.ms`. If a poll is dropped during a callback, the next poll resumes the
/// callback. All callbacks do nothing by default.
///
/// They can be written as `async fn`, even in programs without an executor:
///
/// ```
/// use ottla_client::Producer;
/// use ottla_client::consumer::{Rebalance, RebalanceListener};
/// use ottla_client::model::TopicPartition;
///
/// /// Forwards records, and commits their offsets only after they have been delivered.
/// struct Forwarder(Producer);
///
/// impl RebalanceListener for Forwarder {
///     async fn revoked(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
///         if self.0.flush().await.is_ok() {
///             rebalance.commit_positions(partitions);
///         }
///     }
/// }
/// ```
pub trait RebalanceListener: Send {
    /// Called with the newly assigned partitions. Their positions can be changed here before any record is returned.
    fn assigned(
        &mut self,
        rebalance: &mut Rebalance<'_>,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (rebalance, partitions);
        async {}
    }

    /// Called before the partitions are handed to other members. This is the last opportunity to commit their offsets.
    /// With automatic commits, the consumer has already committed them.
    fn revoked(
        &mut self,
        rebalance: &mut Rebalance<'_>,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (rebalance, partitions);
        async {}
    }

    /// Called instead of [`Self::revoked`] if the consumer lost its membership, for example after a timeout. Other
    /// members may already own the partitions, so their offsets cannot be committed.
    fn lost(
        &mut self,
        rebalance: &mut Rebalance<'_>,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (rebalance, partitions);
        async {}
    }
}

/// A listener that does nothing.
impl RebalanceListener for () {}

/// The kind of listener callback.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Change {
    Assigned,
    Revoked,
    Lost,
}

/// Shared between the consumer and the future that processes the current notice.
pub(super) type Listener = Arc<Mutex<dyn AnyListener>>;

/// An object-safe [`RebalanceListener`].
pub(super) trait AnyListener: Send {
    fn call<'a>(
        &'a mut self,
        change: Change,
        rebalance: &'a mut Rebalance<'_>,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

impl<L: RebalanceListener> AnyListener for L {
    fn call<'a>(
        &'a mut self,
        change: Change,
        rebalance: &'a mut Rebalance<'_>,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        match change {
            Change::Assigned => Box::pin(self.assigned(rebalance, partitions)),
            Change::Revoked => Box::pin(self.revoked(rebalance, partitions)),
            Change::Lost => Box::pin(self.lost(rebalance, partitions)),
        }
    }
}

/// The consumer operations that are available to a [`RebalanceListener`].
pub struct Rebalance<'a> {
    pub(super) shared: &'a Shared,
    pub(super) commits: BTreeMap<TopicPartition, Committed>,
}

impl Rebalance<'_> {
    /// Returns the offset of the next record to be consumed, or `None` if it is not known yet.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.shared.core.lock().positions.position(partition).map(|position| position.offset)
    }

    /// Schedules an offset to be committed when the callback returns, before the rebalance continues. If that commit
    /// fails, the error is logged.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) if the offset is negative.
    pub fn commit(&mut self, partition: TopicPartition, offset: Offset) -> Result<()> {
        check_offset(&partition, offset)?;
        self.commits.insert(partition, Position::from(offset).into());
        Ok(())
    }

    /// Schedules the current positions of these partitions to be committed, like [`Self::commit`]. Skips partitions
    /// whose position is not known.
    pub fn commit_positions(&mut self, partitions: &[TopicPartition]) {
        let core = self.shared.core.lock();
        for partition in partitions {
            if let Some(position) = core.positions.position(partition) {
                self.commits.insert(partition.clone(), position.into());
            }
        }
    }

    /// Sets the position of a partition. See [`Consumer::seek`](super::Consumer::seek), also for the errors.
    pub fn seek(&mut self, partition: &TopicPartition, to: impl Into<Position>) -> Result<()> {
        let to = to.into();
        check_offset(partition, to.offset)?;
        check_assigned(partition, self.shared.core.lock().positions.seek(partition, to))
    }

    /// Seeks to the log start, the log end or a timestamp. See [`Consumer::seek_to`](super::Consumer::seek_to).
    pub fn seek_to(&mut self, partition: &TopicPartition, spec: OffsetSpec) -> Result<()> {
        check_assigned(partition, self.shared.core.lock().positions.seek_to(partition, spec))
    }

    /// Pauses a partition. See [`Consumer::pause`](super::Consumer::pause).
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<()> {
        check_assigned(partition, self.shared.core.lock().positions.pause(partition, true))
    }

    /// Resumes a paused partition. See [`Consumer::resume`](super::Consumer::resume).
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<()> {
        check_assigned(partition, self.shared.core.lock().positions.pause(partition, false))
    }
}

/// Applies the group's assignment. Like `give_up`, it leaves a manual assignment made in the meantime unchanged.
pub(super) async fn assign(
    shared: Arc<Shared>,
    listener: Listener,
    added: Vec<TopicPartition>,
    all: BTreeSet<TopicPartition>,
) {
    if !shared.subscribed.load(Ordering::Acquire) {
        return;
    }
    // Partitions with a pending revocation stay assigned until it runs, so that their positions are committed.
    shared.set_assignment(&shared.assignment().union(&all).cloned().collect());
    notify(&shared, &listener, Change::Assigned, &added).await;
    shared.positions_changed();
}

/// Releases partitions, after an automatic commit if enabled, and then lets the rebalance continue.
pub(super) async fn give_up(
    shared: Arc<Shared>,
    listener: Listener,
    mut gone: Vec<TopicPartition>,
    change: Change,
) {
    // A consumer that has unsubscribed has already released them.
    let (is_subscribed, assigned) = (shared.subscribed.load(Ordering::Acquire), shared.assignment());
    gone.retain(|partition| is_subscribed && assigned.contains(partition));
    if change == Change::Revoked && shared.config.auto_commit_interval.is_some() {
        let mut consumed = shared.consumed();
        consumed.retain(|partition, _| gone.contains(partition));
        if let Err(error) = shared.commit(&consumed, shared.config.close_timeout).await {
            tracing::warn!(%error, "failed to commit offsets before revoking partitions");
        }
    }
    if !gone.is_empty() {
        notify(&shared, &listener, change, &gone).await;
    }
    if change == Change::Revoked {
        // If the JoinGroup or the acknowledging heartbeat overtook a commit, the coordinator would reject the commit.
        shared.wait_for_commits(shared.config.close_timeout).await;
    }
    if shared.subscribed.load(Ordering::Acquire) {
        let mut left = shared.assignment();
        left.retain(|partition| !gone.contains(partition));
        shared.set_assignment(&left);
    }
    shared.send_command(Command::Released);
}

/// Calls the listener, then commits the offsets that it scheduled.
pub(super) async fn notify(
    shared: &Arc<Shared>,
    listener: &Mutex<dyn AnyListener>,
    change: Change,
    partitions: &[TopicPartition],
) {
    let mut rebalance = Rebalance { shared, commits: BTreeMap::new() };
    listener.lock().await.call(change, &mut rebalance, partitions).await;
    if !shared.subscribed.load(Ordering::Acquire) {
        // The consumer has left the group. The coordinator would accept this as a commit of a standalone consumer.
        return;
    }
    if let Err(error) = shared.commit(&rebalance.commits, shared.config.close_timeout).await {
        tracing::warn!(%error, "failed to commit the offsets scheduled by the rebalance listener");
    }
}
