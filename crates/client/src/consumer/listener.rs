//! What an application may do when its group gives or takes partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::{Offset, TopicPartition};
use tokio::sync::Mutex;

use super::CLOSE_COMMIT_TIMEOUT;
use super::group::Command;
use super::offsets::Committed;
use super::shared::{Shared, check_assigned, check_offset};
use crate::error::Result;
use crate::state::positions::Position;
use crate::state::reset_policy::OffsetSpec;

/// Hears of rebalances, inside [`Consumer::poll`](super::Consumer::poll). A rebalance waits for it, up to
/// `max.poll.interval.ms`; where a poll is dropped before it returns, the next one goes on with it.
///
/// Its functions may be `async fn`s, in programs without an executor too:
///
/// ```
/// use ottla_client::Producer;
/// use ottla_client::consumer::{Rebalance, RebalanceListener};
/// use ottla_client::model::TopicPartition;
///
/// /// Passes records on. What it has read has arrived before others go on behind it.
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
    /// These partitions are assigned in addition; their positions can be changed before anything is fetched.
    fn assigned(
        &mut self,
        rebalance: &mut Rebalance<'_>,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (rebalance, partitions);
        async {}
    }

    /// These partitions go to others next: the last chance to commit. With automatic commits that was done already.
    fn revoked(
        &mut self,
        rebalance: &mut Rebalance<'_>,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ()> + Send {
        let _ = (rebalance, partitions);
        async {}
    }

    /// These partitions may belong to others already, as the member was away too long: nothing can be committed.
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

/// What a listener hears.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Change {
    Assigned,
    Revoked,
    Lost,
}

/// Belongs to the consumer, and to what is being done for a notice meanwhile.
pub(super) type Listener = Arc<Mutex<dyn AnyListener>>;

/// A listener of whichever type.
pub(super) trait AnyListener: Send {
    fn hear<'a>(
        &'a mut self,
        change: Change,
        rebalance: &'a mut Rebalance<'_>,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

impl<L: RebalanceListener> AnyListener for L {
    fn hear<'a>(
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

/// The consumer as a [`RebalanceListener`] may use it.
pub struct Rebalance<'a> {
    pub(super) shared: &'a Shared,
    pub(super) commits: BTreeMap<TopicPartition, Committed>,
}

impl Rebalance<'_> {
    /// The offset of the next record of the partition, if it is known yet.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.shared.core.lock().positions.position(partition).map(|position| position.offset)
    }

    /// Commits this offset when the listener returns, before the group goes on.
    ///
    /// Errors: [`Error::Invalid`](crate::Error::Invalid) for a negative offset.
    pub fn commit(&mut self, partition: TopicPartition, offset: Offset) -> Result<()> {
        check_offset(&partition, offset)?;
        self.commits.insert(partition, Position::from(offset).into());
        Ok(())
    }

    /// Commits the positions of these partitions, as far as they are known, as [`Self::commit`] does.
    pub fn commit_positions(&mut self, partitions: &[TopicPartition]) {
        let core = self.shared.core.lock();
        for partition in partitions {
            if let Some(position) = core.positions.position(partition) {
                self.commits.insert(partition.clone(), position.into());
            }
        }
    }

    /// Goes on at this offset, as [`Consumer::seek`](super::Consumer::seek) does, and with its errors.
    pub fn seek(&mut self, partition: &TopicPartition, to: impl Into<Position>) -> Result<()> {
        let to = to.into();
        check_offset(partition, to.offset)?;
        check_assigned(partition, self.shared.core.lock().positions.seek(partition, to))
    }

    /// Goes on at the beginning, the end or a time.
    pub fn seek_to(&mut self, partition: &TopicPartition, spec: OffsetSpec) -> Result<()> {
        check_assigned(partition, self.shared.core.lock().positions.seek_to(partition, spec))
    }

    /// Gives no records of this partition until it is resumed, as [`Consumer::pause`](super::Consumer::pause).
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<()> {
        check_assigned(partition, self.shared.core.lock().positions.pause(partition, true))
    }

    /// Gives records of the partition again.
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<()> {
        check_assigned(partition, self.shared.core.lock().positions.pause(partition, false))
    }
}

/// Takes what the group has assigned. Here and below, partitions that were assigned by hand since stay as they are.
pub(super) async fn assign(
    shared: Arc<Shared>,
    listener: Listener,
    added: Vec<TopicPartition>,
    all: BTreeSet<TopicPartition>,
) {
    if !shared.subscribed.load(Ordering::Acquire) {
        return;
    }
    // What is to be given up stays until that is done: it is committed then.
    shared.set_assignment(&shared.assignment().union(&all).cloned().collect());
    tell(&shared, &listener, Change::Assigned, &added).await;
    shared.positions_changed();
}

/// Gives partitions up, after a commit if that happens by itself; then the group goes on.
pub(super) async fn give_up(
    shared: Arc<Shared>,
    listener: Listener,
    mut gone: Vec<TopicPartition>,
    change: Change,
) {
    // Who has unsubscribed has given them up already.
    let (is_subscribed, assigned) = (shared.subscribed.load(Ordering::Acquire), shared.assignment());
    gone.retain(|partition| is_subscribed && assigned.contains(partition));
    if change == Change::Revoked && shared.config.auto_commit_interval.is_some() {
        let mut consumed = shared.consumed();
        consumed.retain(|partition, _| gone.contains(partition));
        if let Err(error) = shared.commit(&consumed, CLOSE_COMMIT_TIMEOUT).await {
            tracing::warn!(%error, "cannot commit before partitions go to others");
        }
    }
    if !gone.is_empty() {
        tell(&shared, &listener, change, &gone).await;
    }
    if change == Change::Revoked {
        // JoinGroup goes by another connection, and a commit that it overtakes is refused.
        shared.commits_answered(CLOSE_COMMIT_TIMEOUT).await;
    }
    if shared.subscribed.load(Ordering::Acquire) {
        let mut left = shared.assignment();
        left.retain(|partition| !gone.contains(partition));
        shared.set_assignment(&left);
    }
    if let Some(group) = &shared.group {
        // The task ends after the handle.
        let _ = group.send(Command::Released);
    }
}

/// Tells the listener, and commits what it wants committed.
pub(super) async fn tell(
    shared: &Arc<Shared>,
    listener: &Mutex<dyn AnyListener>,
    change: Change,
    partitions: &[TopicPartition],
) {
    let mut rebalance = Rebalance { shared, commits: BTreeMap::new() };
    listener.lock().await.hear(change, &mut rebalance, partitions).await;
    if !shared.subscribed.load(Ordering::Acquire) {
        // The group was left: this would count as the commit of an application that needs no membership.
        return;
    }
    if let Err(error) = shared.commit(&rebalance.commits, CLOSE_COMMIT_TIMEOUT).await {
        tracing::warn!(%error, "cannot commit for the listener of rebalances");
    }
}
