//! What a consumer's handle and its tasks share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_model::{ErrorCode, Millis, NodeId, Offset, TopicPartition};
use ottla_protocol::Str;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};

use super::config::ConsumerConfig;
use super::group::Command;
use super::offsets::Committed;
use crate::client::{Client, Interest, Lane};
use crate::error::{Error, Result};
use crate::state::fetched::{FetchBuffer, Fetched};
use crate::state::positions::{Leader, Positions};

/// Shared by reference counting; locks are held for a few steps only, never across a wait.
pub(super) struct Shared {
    pub client: Client,
    /// In the topics that are subscribed to or assigned by hand.
    pub interest: Interest,
    pub config: ConsumerConfig,
    pub core: Mutex<Core>,
    /// There are records, notices or errors for the application.
    pub ready: Notify,
    /// Positions changed: requests may be due.
    pub resolve: Notify,
    /// Partitions may be fetched, or no longer.
    pub fetch: Notify,
    /// Partitions are to be fetched that a request under way may not ask for, or not there.
    pub moved: Notify,
    /// To the task of the group; absent without a group.
    pub group: Option<mpsc::UnboundedSender<Command>>,
    pub closed: AtomicBool,
    /// Assigned by the group, not by hand; also after it was left, until partitions are assigned by hand.
    pub subscribed: AtomicBool,
    pub poll: PollClock,
    /// Commits under way.
    commits: watch::Sender<usize>,
    /// Held by a commit until its request is on its way, so that commits leave in the order in which they were made.
    pub commit_turn: tokio::sync::Mutex<()>,
    started: Instant,
}

/// What tasks and handle change.
pub(super) struct Core {
    pub positions: Positions,
    pub buffer: FetchBuffer,
    pub notices: VecDeque<Notice>,
    /// Nodes with a running fetcher.
    pub fetchers: BTreeSet<NodeId>,
    pub identity: Identity,
}

impl Core {
    /// Waiting does not change this error: the application hears of it when the partition's turn comes, and until then
    /// the partition is not asked for.
    pub fn refuse(&mut self, partition: TopicPartition, run: u64, error: Error) {
        self.positions.failed(&partition, run, Millis::MAX);
        self.buffer.push(Fetched::refused(partition, run, error));
    }
}

/// What an application's next poll hears.
#[derive(Clone)]
pub(super) enum Notice {
    Revoke(Vec<TopicPartition>),
    Lose(Vec<TopicPartition>),
    /// What was added, and the whole.
    Assign(Vec<TopicPartition>, BTreeSet<TopicPartition>),
    Failed(Error),
}

/// What commits carry.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub generation: i32,
    pub member_id: Str,
}

/// When the application last polled, and whether it is in a poll now.
#[derive(Default)]
pub(super) struct PollClock {
    /// When the poll under way is to end, or 0. Whoever still wants its records looks at it then: it is no sign of life
    /// for longer.
    polling_until: AtomicI64,
    last: AtomicI64,
    /// When the listener was called that has not returned yet, or 0.
    listening: AtomicI64,
    begun: AtomicU64,
    /// The membership waits for a poll and has to be told of it.
    wanted: AtomicBool,
    /// The poll under way is to end without records.
    interrupted: AtomicBool,
}

impl PollClock {
    /// `None` before the first poll.
    pub fn last_poll(&self, now: Millis) -> Option<Millis> {
        let listening = self.listening.load(Ordering::Acquire);
        if listening > 0 {
            // A listener's time is the application's own, in however many polls it passes.
            return Some(Millis(listening));
        }
        let polling_until = self.polling_until.load(Ordering::Acquire);
        if polling_until > 0 {
            return Some(now.min(Millis(polling_until)));
        }
        let last = self.last.load(Ordering::Acquire);
        (last > 0).then_some(Millis(last))
    }

    /// How many polls have begun.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// Whether the poll is to end now; told once.
    pub fn is_interrupted(&self) -> bool {
        self.interrupted.swap(false, Ordering::AcqRel)
    }
}

/// Marks a poll; its end, even by a panic or because the future was dropped, is the last sign of life.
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

/// Counts a commit from before it leaves until it is answered.
pub(super) struct Committing<'a>(&'a watch::Sender<usize>);

impl Drop for Committing<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|commits| *commits -= 1);
    }
}

/// Errors: [`Error::Invalid`] for a negative offset, which no record has.
pub(super) fn check_offset(partition: &TopicPartition, offset: Offset) -> Result<()> {
    match offset.0 {
        0.. => Ok(()),
        negative => Err(Error::invalid(format!("{partition} has no offset {negative}"))),
    }
}

/// Errors: [`Error::Invalid`] for a partition that is not assigned.
pub(super) fn check_assigned(partition: &TopicPartition, assigned: bool) -> Result<()> {
    if assigned { Ok(()) } else { Err(Error::invalid(format!("{partition} is not assigned"))) }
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
            identity: Identity { generation: -1, member_id: Str::EMPTY },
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
            started: Instant::now(),
        })
    }

    /// Milliseconds of this consumer's life, from 1 on.
    pub fn now(&self) -> Millis {
        Millis(self.started.elapsed().as_millis() as i64 + 1)
    }

    pub fn wall_clock() -> Millis {
        Millis(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64))
    }

    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire) || self.client.is_closed()
    }

    /// What a commit carries now. Who is subscribed commits as a member or not at all: without a generation the group
    /// would take the offsets for those of an application that needs no membership, and they may be behind.
    pub fn committer(&self) -> Result<Identity> {
        let identity = self.core.lock().identity.clone();
        if self.subscribed.load(Ordering::Acquire) && identity.generation < 0 {
            return Err(Error::broker(
                ErrorCode::UnknownMemberId,
                Some("not a member of the group at present"),
            ));
        }
        Ok(identity)
    }

    pub fn begin_commit(&self) -> Committing<'_> {
        self.commits.send_modify(|commits| *commits += 1);
        Committing(&self.commits)
    }

    /// Waits until no commit is under way, for at most `timeout`.
    pub async fn commits_answered(&self, timeout: Duration) {
        let mut commits = self.commits.subscribe();
        self.client.timeout(timeout, commits.wait_for(|commits| *commits == 0)).await;
    }

    /// What keeps a partition from having a position, as far as metadata tells.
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
        failure.or_else(|| code.map(|code| Error::broker(code, Some(partition.to_string()))))
    }

    /// Lets the poll under way end as soon as it has heard what there is to hear.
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

    /// The membership goes on when the application polls next. It may have begun to since there were `begun` polls.
    pub fn want_poll(&self, begun: u64) {
        self.poll.wanted.store(true, Ordering::SeqCst);
        if self.poll.begun() != begun {
            self.tell_of_poll();
        }
    }

    pub fn listener_called(&self) {
        self.poll.listening.store(self.now().0, Ordering::Release);
    }

    /// The poll goes on, as if it began now: the member may have left meanwhile.
    pub fn listener_returned(&self) {
        self.poll.listening.store(0, Ordering::Release);
        self.begin_poll();
    }

    fn begin_poll(&self) {
        self.poll.begun.fetch_add(1, Ordering::SeqCst);
        self.tell_of_poll();
    }

    fn tell_of_poll(&self) {
        if self.poll.wanted.swap(false, Ordering::SeqCst)
            && let Some(group) = &self.group
        {
            let _ = group.send(Command::Polled);
        }
    }

    /// Partitions or positions changed by the application's or the group's doing.
    pub fn positions_changed(&self) {
        self.see_leaders();
        self.resolve.notify_one();
        self.fetch.notify_waiters();
        self.moved.notify_waiters();
    }

    /// Tells the positions who leads.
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

    /// Makes the whole assignment known to everybody.
    pub fn set_assignment(&self, partitions: &BTreeSet<TopicPartition>) {
        {
            let mut core = self.core.lock();
            let Core { positions, buffer, .. } = &mut *core;
            positions.assign(partitions);
            buffer.retain(|fetched| positions.is_current(&fetched.partition, fetched.run));
        }
        self.positions_changed();
    }

    /// The application hears of an error that a partition brought. What else was refused with it need not be told, and
    /// all of it is asked for again after a pause.
    pub fn told(&self, failed: &Fetched, error: &Error) {
        let retry_at = self.now() + self.config.retry_backoff_ms;
        {
            let mut core = self.core.lock();
            let Core { positions, buffer, .. } = &mut *core;
            positions.told(&failed.partition, failed.run, retry_at);
            buffer.retain(|other| {
                let is_told = other.refusal() == Some(error);
                if is_told {
                    positions.told(&other.partition, other.run, retry_at);
                }
                !is_told
            });
        }
        self.positions_changed();
    }

    /// What the polls so far gave, as it is committed.
    pub fn consumed(&self) -> BTreeMap<TopicPartition, Committed> {
        let core = self.core.lock();
        core.positions.consumed().map(|(partition, position)| (partition.clone(), position.into())).collect()
    }

    /// Drops what was buffered for runs that are over.
    pub fn drop_stale(&self) {
        let mut core = self.core.lock();
        let Core { positions, buffer, .. } = &mut *core;
        buffer.retain(|fetched| positions.is_current(&fetched.partition, fetched.run));
    }

    /// The coordinator or the group said something about this member of this generation, beside its own requests.
    pub fn coordinator_said(&self, generation: i32, code: ErrorCode) {
        if let Some(group) = &self.group {
            let _ = group.send(Command::CoordinatorSaid(generation, code));
        }
    }
}
