//! The state shared between a consumer and its background tasks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_model::{ErrorCode, Millis, Monotonic, NodeId, Offset, TopicPartition, Uuid};
use ottla_protocol::Str;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::command::Command;
use super::committed::Committed;
use super::config::ConsumerConfig;
use crate::client::{Client, Interest, Lane};
use crate::error::{Error, Result};
use crate::state::fetched::{FetchBuffer, Fetched};
use crate::state::metadata::Metadata;
use crate::state::positions::{Leader, Positions};

/// Shared through an `Arc`. Locks are held briefly and never across an await.
pub(super) struct Shared {
    pub client: Client,
    /// The topics that are subscribed to or manually assigned.
    pub interest: Interest,
    pub config: ConsumerConfig,
    pub core: Mutex<Core>,
    /// There are records, notices or errors for the application.
    pub ready: Notify,
    /// Positions changed: requests may be due.
    pub resolve: Notify,
    /// Partitions may be fetched, or no longer.
    pub fetch: Notify,
    /// Signals partitions that an in-flight fetch may not cover, or not at the right offset.
    pub moved: Notify,
    /// Commands to the group task; `None` without a group.
    pub group: Option<mpsc::UnboundedSender<Command>>,
    pub closed: AtomicBool,
    /// Whether the group manages the assignment. Stays set after leaving the group, until a manual assignment.
    pub subscribed: AtomicBool,
    pub poll: PollClock,
    /// The number of commits in flight.
    commits: watch::Sender<usize>,
    /// Held by a commit until its request is queued, so that commits are sent in call order.
    pub commit_turn: tokio::sync::Mutex<()>,
    /// The number of the last metadata update whose authentication failure the application has received.
    reported_update: AtomicU64,
    /// Why the last lookup of committed offsets for the positions has failed.
    pub committed_failure: Mutex<Option<Error>>,
    started: Instant,
}

/// The mutable state.
pub(super) struct Core {
    pub positions: Positions,
    pub buffer: FetchBuffer,
    pub notices: VecDeque<Notice>,
    /// Nodes with a running fetcher.
    pub fetchers: BTreeSet<NodeId>,
    pub identity: Identity,
}

impl Core {
    /// Buffers a non-retriable error. The application receives it in order, and the partition is not fetched until
    /// then.
    pub fn push_error(&mut self, partition: TopicPartition, run: u64, error: Error) {
        self.positions.failed(&partition, run, Monotonic::MAX);
        self.buffer.push(Fetched::failed(partition, run, error));
    }
}

/// A notification for the application's next poll.
#[derive(Clone)]
pub(super) enum Notice {
    Revoke(Vec<TopicPartition>),
    Lose(Vec<TopicPartition>),
    /// The added partitions and the full assignment.
    Assign(Vec<TopicPartition>, BTreeSet<TopicPartition>),
    Failed(Error),
}

/// The generation or member epoch, and the member id, that commits carry.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub generation: i32,
    pub member_id: Str,
    /// The ids of the assigned topics. `None` unless the consumer is a member with the consumer protocol.
    pub topic_ids: Option<Arc<BTreeMap<Arc<str>, Uuid>>>,
}

impl Identity {
    /// The identity of a consumer that is not a member.
    pub const NONE: Self = Self { generation: -1, member_id: Str::EMPTY, topic_ids: None };

    /// Returns the id with which a topic was assigned, or [`Uuid::ZERO`].
    pub fn topic_id(&self, topic: &str) -> Uuid {
        self.topic_ids.as_ref().and_then(|ids| ids.get(topic).copied()).unwrap_or_default()
    }
}

/// When the application last polled, and whether it is in a poll now.
#[derive(Default)]
pub(super) struct PollClock {
    /// The deadline of the current poll, or 0. A future that is still being polled wakes at this time, so the poll
    /// shows that the application is alive only until then.
    polling_until: AtomicI64,
    last: AtomicI64,
    /// When the running listener callback was called, or 0.
    listening: AtomicI64,
    begun: AtomicU64,
    /// Whether the membership is waiting for a poll and must be notified of it.
    wanted: AtomicBool,
    /// Whether the current poll must return without records.
    interrupted: AtomicBool,
}

impl PollClock {
    /// `None` before the first poll.
    pub fn last_poll(&self, now: Monotonic) -> Option<Monotonic> {
        let listening = self.listening.load(Ordering::Acquire);
        if listening > 0 {
            // Time in a listener callback counts towards `max.poll.interval.ms`, however many polls it spans.
            return Some(Monotonic(listening));
        }
        let polling_until = self.polling_until.load(Ordering::Acquire);
        if polling_until > 0 {
            return Some(now.min(Monotonic(polling_until)));
        }
        let last = self.last.load(Ordering::Acquire);
        (last > 0).then_some(Monotonic(last))
    }

    /// How many polls have begun.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// Returns whether the poll must return now, and clears the flag.
    pub fn is_interrupted(&self) -> bool {
        self.interrupted.swap(false, Ordering::AcqRel)
    }
}

/// Marks a poll in progress. Dropping it, also on a panic or cancellation, records the time of the last poll.
pub(super) struct Polling<'a>(&'a Shared);

impl<'a> Polling<'a> {
    pub fn begin(shared: &'a Shared, timeout: Duration) -> Self {
        let timeout_ms = i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX);
        shared.poll.polling_until.store(shared.now().0.saturating_add(timeout_ms), Ordering::Release);
        shared.begin_poll();
        Self(shared)
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        self.0.poll.last.store(self.0.now().0, Ordering::Release);
        self.0.poll.polling_until.store(0, Ordering::Release);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.client.close_lane(Lane::Coordinator(self.interest.user()));
        self.client.close_lane(Lane::Fetch(self.interest.user()));
    }
}

/// Counts a commit as in flight from before it is sent until its response arrives.
pub(super) struct Committing<'a>(&'a watch::Sender<usize>);

impl Drop for Committing<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|commits| *commits -= 1);
    }
}

/// Returns [`Error::Invalid`] for a negative offset.
pub(crate) fn check_offset(partition: &TopicPartition, offset: Offset) -> Result<()> {
    match offset.0 {
        0.. => Ok(()),
        negative => Err(Error::invalid(format!(
            "invalid offset {negative} for partition {partition}: must not be negative"
        ))),
    }
}

/// Returns [`Error::Invalid`] for a partition that is not assigned.
pub(super) fn check_assigned(partition: &TopicPartition, assigned: bool) -> Result<()> {
    if assigned {
        Ok(())
    } else {
        Err(Error::invalid(format!("partition {partition} is not assigned to this consumer")))
    }
}

/// Returns TOPIC_AUTHORIZATION_FAILED if the metadata has that error for `topic`.
pub(super) fn denial(metadata: &Metadata, topic: &str) -> Option<Error> {
    let code = metadata.topic(topic)?.error.filter(|code| *code == ErrorCode::TopicAuthorizationFailed)?;
    Some(Error::broker(code, Some(topic)))
}

impl Shared {
    pub fn new(
        client: Client,
        config: ConsumerConfig,
        group: Option<mpsc::UnboundedSender<Command>>,
    ) -> Arc<Self> {
        let core = Core {
            positions: Positions::new(config.reset),
            buffer: FetchBuffer::default(),
            notices: VecDeque::new(),
            fetchers: BTreeSet::new(),
            identity: Identity::NONE,
        };
        Arc::new(Self {
            interest: client.interest(config.auto_create),
            client,
            config,
            core: Mutex::new(core),
            ready: Notify::new(),
            resolve: Notify::new(),
            fetch: Notify::new(),
            moved: Notify::new(),
            group,
            closed: AtomicBool::new(false),
            subscribed: AtomicBool::new(false),
            poll: PollClock { wanted: AtomicBool::new(true), ..Default::default() },
            commits: watch::Sender::new(0),
            commit_turn: tokio::sync::Mutex::new(()),
            reported_update: AtomicU64::new(0),
            committed_failure: Mutex::new(None),
            started: Instant::now(),
        })
    }

    /// Returns the milliseconds since the consumer was created, starting at 1.
    pub fn now(&self) -> Monotonic {
        Monotonic(self.started.elapsed().as_millis() as i64 + 1)
    }

    /// Returns the time from now until `deadline`, but at most an hour.
    pub fn time_until(&self, deadline: Monotonic) -> Duration {
        Duration::from_millis((deadline - self.now()).clamp(0, 3_600_000) as u64)
    }

    pub fn wall_clock() -> Millis {
        Millis(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64))
    }

    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire) || self.client.is_closed()
    }

    /// Returns the identity for a commit. A subscribed consumer commits as a member or not at all: without a
    /// generation, the coordinator would accept possibly stale offsets as those of a standalone consumer.
    pub fn committer(&self) -> Result<Identity> {
        let identity = self.core.lock().identity.clone();
        if self.subscribed.load(Ordering::Acquire) && identity.generation < 0 {
            return Err(Error::broker(
                ErrorCode::UnknownMemberId,
                Some("cannot commit because the consumer is not currently a member of its group"),
            ));
        }
        Ok(identity)
    }

    pub fn begin_commit(&self) -> Committing<'_> {
        self.commits.send_modify(|commits| *commits += 1);
        Committing(&self.commits)
    }

    /// Waits up to `timeout` until no commit is in flight.
    pub async fn wait_for_commits(&self, timeout: Duration) {
        let mut commits = self.commits.subscribe();
        self.client.timeout(timeout, commits.wait_for(|commits| *commits == 0)).await;
    }

    /// Returns why a partition has no position, as far as the metadata and the coordinator show.
    pub fn obstacle(&self, partition: &TopicPartition) -> Option<Error> {
        let failure = self.client.metadata_failure();
        let metadata = self.client.metadata();
        let code = match metadata.topic(&partition.topic) {
            None => Some(ErrorCode::UnknownTopicOrPartition),
            Some(topic) => topic.error.or(match topic.partitions.get(partition.partition as usize) {
                None => Some(ErrorCode::UnknownTopicOrPartition),
                Some(known) if known.leader.is_none() => Some(ErrorCode::LeaderNotAvailable),
                Some(_) => None,
            }),
        };
        let of_metadata =
            failure.or_else(|| code.map(|code| Error::broker(code, Some(partition.to_string()))));
        of_metadata.or_else(|| self.committed_failure.lock().clone())
    }

    /// Fails once for each metadata update that could not authenticate.
    pub fn check_authentication(&self) -> Result<()> {
        let failure = self.client.authentication_failure();
        let is_new =
            |(number, _): &(u64, Error)| self.reported_update.swap(*number, Ordering::Relaxed) != *number;
        failure.filter(is_new).map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Fails if the client is not allowed to learn the leader of `partition`.
    pub fn check_access(&self, partition: &TopicPartition) -> Result<()> {
        self.check_authentication()?;
        denial(&self.client.metadata(), &partition.topic).map_or(Ok(()), Err)
    }

    /// Makes the current poll return as soon as it has processed the pending notices.
    pub fn interrupt(&self) {
        self.poll.interrupted.store(true, Ordering::Release);
        self.ready.notify_one();
    }

    pub fn notify(&self, notice: Notice) {
        self.core.lock().notices.push_back(notice);
        self.ready.notify_one();
    }

    pub fn fail(&self, error: Error) {
        self.notify(Notice::Failed(error));
    }

    /// Requests a notification of the next poll, or notifies now if one has started since the count was `begun`.
    pub fn want_poll(&self, begun: u64) {
        self.poll.wanted.store(true, Ordering::SeqCst);
        if self.poll.begun() != begun {
            self.notify_poll();
        }
    }

    pub fn listener_called(&self) {
        self.poll.listening.store(self.now().0, Ordering::Release);
    }

    /// Continues the poll as if it had just started, because the member may have left the group meanwhile.
    pub fn listener_returned(&self) {
        self.poll.listening.store(0, Ordering::Release);
        self.begin_poll();
    }

    fn begin_poll(&self) {
        self.poll.begun.fetch_add(1, Ordering::SeqCst);
        self.notify_poll();
    }

    fn notify_poll(&self) {
        if self.poll.wanted.swap(false, Ordering::SeqCst) {
            self.send_command(Command::Polled);
        }
    }

    /// Wakes the tasks after the application or the group has changed partitions or positions.
    pub fn positions_changed(&self) {
        self.see_leaders();
        self.resolve.notify_one();
        self.fetch.notify_waiters();
        self.moved.notify_waiters();
    }

    /// Updates the positions with the leaders in the current metadata.
    pub fn see_leaders(&self) {
        let metadata = self.client.metadata();
        let mut core = self.core.lock();
        let partitions: Vec<TopicPartition> = core.positions.partitions().cloned().collect();
        for partition in partitions {
            let leader = || {
                let topic = metadata.topic(&partition.topic)?;
                let known = metadata.partition(&partition.topic, partition.partition)?;
                Some(Leader { topic: topic.id, node: known.leader?, epoch: known.leader_epoch })
            };
            core.positions.see_leader(&partition, leader(), Self::wall_clock());
        }
    }

    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.core.lock().positions.partitions().cloned().collect()
    }

    /// Replaces the assignment and wakes the tasks.
    pub fn set_assignment(&self, partitions: &BTreeSet<TopicPartition>) {
        {
            let mut core = self.core.lock();
            let Core { positions, buffer, .. } = &mut *core;
            positions.assign(partitions);
            buffer.retain(|fetched| positions.is_current(&fetched.partition, fetched.run));
        }
        self.positions_changed();
    }

    /// Records that a partition's error was returned to the application. Drops the same error for other partitions, and
    /// retries all of them after a backoff.
    pub fn error_reported(&self, failed: &Fetched, error: &Error) {
        let retry_at = self.now() + self.config.retry_backoff_ms;
        {
            let mut core = self.core.lock();
            let Core { positions, buffer, .. } = &mut *core;
            positions.error_reported(&failed.partition, failed.run, retry_at);
            buffer.retain(|other| {
                let is_same = other.error() == Some(error);
                if is_same {
                    positions.error_reported(&other.partition, other.run, retry_at);
                }
                !is_same
            });
        }
        self.positions_changed();
    }

    /// Returns the current positions in the form in which they are committed.
    pub fn consumed(&self) -> BTreeMap<TopicPartition, Committed> {
        let core = self.core.lock();
        core.positions.consumed().map(|(partition, position)| (partition.clone(), position.into())).collect()
    }

    /// Drops buffered data of runs that have ended.
    pub fn drop_stale(&self) {
        let mut core = self.core.lock();
        let Core { positions, buffer, .. } = &mut *core;
        buffer.retain(|fetched| positions.is_current(&fetched.partition, fetched.run));
    }

    /// Sends a command to the group task, if there is one.
    pub fn send_command(&self, command: Command) {
        if let Some(group) = &self.group {
            // The task ends when the consumer is closed.
            let _ = group.send(command);
        }
    }

    /// Stops the background tasks. The receiver completes when the consumer has left the group.
    pub fn close(&self) -> Option<oneshot::Receiver<()>> {
        if self.closed.swap(true, Ordering::AcqRel) {
            return None;
        }
        self.resolve.notify_one();
        self.fetch.notify_waiters();
        let (closed, left) = oneshot::channel();
        self.group.as_ref()?.send(Command::Close(closed)).ok()?;
        Some(left)
    }
}
