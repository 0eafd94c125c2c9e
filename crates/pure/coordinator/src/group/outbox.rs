//! The output of a step, and the appends whose outcome is not known yet.

use std::collections::{BTreeMap, VecDeque};

use ottla_model::{ErrorCode, Monotonic, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::offset_fetch::OffsetFetchRequestGroup;

use crate::group::classic_state::{Assignment, MemberState};
use crate::group::offsets::OffsetAndMetadata;
use crate::group::request::{Actions, Response};
use crate::machine::{Append, AppendId, Record, Ticket, TransactionalProducer};

/// The state change to apply when an append is committed. Offsets and deletions become visible only then.
#[derive(Debug)]
pub(crate) enum Effect {
    None,
    /// Offsets of one group, in the order of the records.
    Commit {
        group: Str,
        offsets: Vec<(Str, i32, OffsetAndMetadata)>,
        /// The producer whose transaction the offsets belong to.
        producer: Option<TransactionalProducer>,
    },
    /// One batch of tombstones.
    Remove(DeletionId, Vec<Removal>),
    /// The first record of a new group, written for the JoinGroup request `ticket`.
    GroupCreated {
        group: Str,
        ticket: Ticket,
    },
    /// The leader's assignment of one generation.
    Assignment {
        group: Str,
        generation: i32,
        assignment: Assignment,
    },
    /// A static member was replaced without a rebalance. `old` is the state to restore if the append fails.
    StaticReplaced(Box<StaticReplaced>),
    /// The oldest uncommitted batch of this modern group.
    Modern(Str),
}

#[derive(Debug)]
pub(crate) enum Removal {
    Offset {
        group: Str,
        topic: Str,
        partition: i32,
    },
    /// Follows the removals of the group's offsets. The group accepts no changes while this is pending.
    Group(Str),
}

impl Removal {
    pub fn group(&self) -> &Str {
        let (Self::Offset { group, .. } | Self::Group(group)) = self;
        group
    }
}

/// Identifies the batches of tombstones that were appended together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct DeletionId(pub u64);

#[derive(Debug)]
pub(crate) struct StaticReplaced {
    pub group: Str,
    pub instance_id: Str,
    pub old_member_id: Str,
    pub new_member_id: Str,
    pub old: MemberState,
    pub old_leader: Option<Str>,
    pub generation: i32,
    pub version: i16,
}

#[derive(Debug)]
pub(crate) struct Pending {
    pub id: AppendId,
    pub deadline: Monotonic,
    pub effect: Effect,
    /// The response to send if the append is committed.
    pub reply: Option<(Ticket, Response)>,
}

/// A stable read that must observe all earlier appends.
#[derive(Debug)]
pub(crate) struct WaitingFetch {
    /// The read waits until every append below this id has been committed or has failed.
    appends_below: AppendId,
    deadline: Monotonic,
    pub ticket: Ticket,
    pub request: OffsetFetchRequestGroup,
}

/// Identifies a deferred response. Ids ascend.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ReplyId(u64);

#[derive(Debug)]
pub(crate) struct Outbox {
    /// The actions of the current step.
    pub actions: Actions,
    /// The appends that have neither committed nor failed, in ascending order of their ids.
    pub pending: VecDeque<Pending>,
    next_append: u64,
    /// Appends below this id have timed out. Their requests have failed, but the records may still be committed.
    overdue_below: u64,
    /// Pending stable reads, in arrival order.
    pub fetches: VecDeque<WaitingFetch>,
    /// The last committed append and its base offset. Both only increase.
    last_committed: Option<(AppendId, Offset)>,
    /// The responses that wait for deletions or for records of modern groups, with their deadlines.
    deferred: BTreeMap<ReplyId, (Monotonic, Ticket, Response)>,
    next_reply: u64,
}

impl Outbox {
    pub fn new() -> Self {
        Self {
            actions: Actions::default(),
            pending: VecDeque::new(),
            next_append: 0,
            overdue_below: 0,
            fetches: VecDeque::new(),
            last_committed: None,
            deferred: BTreeMap::new(),
            next_reply: 0,
        }
    }

    pub fn reply(&mut self, ticket: Ticket, response: Response) {
        self.actions.replies.push((ticket, response));
    }

    /// Keeps a response until it is released or its deadline has passed.
    pub fn defer(&mut self, deadline: Monotonic, ticket: Ticket, response: Response) -> ReplyId {
        let id = ReplyId(self.next_reply);
        self.next_reply += 1;
        self.deferred.insert(id, (deadline, ticket, response));
        id
    }

    pub fn is_deferred(&self, id: ReplyId) -> bool {
        self.deferred.contains_key(&id)
    }

    /// Sends a deferred response or its failure, unless it has timed out.
    pub fn release(&mut self, id: ReplyId, outcome: Result<(), ErrorCode>) {
        match (self.deferred.remove(&id), outcome) {
            (Some((_, ticket, response)), Ok(())) => self.reply(ticket, response),
            (Some((_, ticket, response)), Err(error)) => self.reply(ticket, response.into_failure(error)),
            (None, _) => {}
        }
    }

    /// Drops the deferred response to a request that will get another. Returns false if it has timed out.
    pub fn cancel_deferred(&mut self, ticket: Ticket) -> bool {
        let id = self.deferred.iter().find(|(_, (_, deferred, _))| *deferred == ticket).map(|(id, _)| *id);
        id.is_some_and(|id| self.deferred.remove(&id).is_some())
    }

    /// Fails the deferred responses whose deadline is at or before `until`.
    pub fn fail_deferred(&mut self, until: Monotonic, error: ErrorCode) {
        while let Some((&id, _)) =
            self.deferred.first_key_value().filter(|(_, (deadline, ..))| *deadline <= until)
        {
            self.release(id, Err(error));
        }
    }

    pub fn append(
        &mut self,
        deadline: Monotonic,
        records: Vec<Record>,
        effect: Effect,
        reply: Option<(Ticket, Response)>,
    ) {
        assert!(!records.is_empty(), "an append must have records");
        let id = AppendId(self.next_append);
        self.next_append += 1;
        let producer = match &effect {
            Effect::Commit { producer, .. } => *producer,
            _ => None,
        };
        self.actions.appends.push(Append { id, producer, records });
        self.pending.push_back(Pending { id, deadline, effect, reply });
    }

    /// Removes and returns an append that was committed at `base_offset`.
    pub fn committed(&mut self, id: AppendId, base_offset: Offset) -> Option<Pending> {
        let pending = self.decided(id)?;
        if let Some((last, last_offset)) = self.last_committed.replace((id, base_offset)) {
            assert!(
                last < id && last_offset < base_offset,
                "appends must commit in order: {id:?} at offset {base_offset} after {last:?} at offset {last_offset}"
            );
        }
        Some(pending)
    }

    /// Removes and returns an append that was committed or has failed. Commits arrive in order, but a failure may
    /// arrive before the outcome of an earlier append.
    pub fn decided(&mut self, id: AppendId) -> Option<Pending> {
        let at = self.pending.binary_search_by_key(&id, |pending| pending.id).ok()?;
        self.pending.remove(at)
    }

    /// Returns the next append that has timed out at `now`. Each append is returned only once.
    pub fn next_overdue(&mut self, now: Monotonic) -> Option<&mut Pending> {
        let at = self.first_not_overdue();
        let pending = self.pending.get_mut(at).filter(|pending| pending.deadline <= now)?;
        self.overdue_below = pending.id.0 + 1;
        Some(pending)
    }

    /// Returns whether a pending append deletes the group or any of its offsets.
    pub fn removes_from(&self, group_id: &str) -> bool {
        self.pending.iter().any(|pending| match &pending.effect {
            Effect::Remove(_, removals) => {
                removals.iter().any(|removal| removal.group().as_str() == group_id)
            }
            _ => false,
        })
    }

    /// Queues a stable read until all currently pending appends have been committed or have failed.
    pub fn wait_to_fetch(&mut self, deadline: Monotonic, ticket: Ticket, request: OffsetFetchRequestGroup) {
        let appends_below = AppendId(self.next_append);
        self.fetches.push_back(WaitingFetch { appends_below, deadline, ticket, request });
    }

    /// Removes and returns the next stable read that has no pending append before it.
    pub fn next_ready_fetch(&mut self) -> Option<WaitingFetch> {
        let undecided = self.pending.front().map(|pending| pending.id);
        self.fetches.pop_front_if(|fetch| undecided.is_none_or(|id| fetch.appends_below <= id))
    }

    /// Removes and returns the next stable read that has timed out at `now`.
    pub fn next_overdue_fetch(&mut self, now: Monotonic) -> Option<WaitingFetch> {
        self.fetches.pop_front_if(|fetch| fetch.deadline <= now)
    }

    pub fn next_deadline(&self) -> Option<Monotonic> {
        let append = self.pending.get(self.first_not_overdue()).map(|pending| pending.deadline);
        let deferred = self.deferred.first_key_value().map(|(_, (deadline, ..))| *deadline);
        [append, deferred, self.fetches.front().map(|fetch| fetch.deadline)].into_iter().flatten().min()
    }

    fn first_not_overdue(&self) -> usize {
        self.pending.partition_point(|pending| pending.id.0 < self.overdue_below)
    }
}

/// Maps the error of a failed append to the error that clients receive.
pub fn append_error(error: ErrorCode) -> ErrorCode {
    use ErrorCode::*;
    match error {
        UnknownTopicOrPartition | NotEnoughReplicas | RequestTimedOut => CoordinatorNotAvailable,
        NotLeaderOrFollower | KafkaStorageError => NotCoordinator,
        NetworkException => CoordinatorLoadInProgress,
        MessageTooLarge | RecordListTooLarge | InvalidFetchSize => UnknownServerError,
        other => other,
    }
}
