//! Runs the writes of modern groups: the lookup by type, appends, responses, rollback and timers.
//!
//! A group has at most one append in flight, and its later records wait behind it. The log therefore never contains a
//! record whose predecessor failed, and a rollback leads to exactly the state that the log has.

use std::collections::VecDeque;

use ottla_model::{ErrorCode, Now};
use ottla_protocol::Str;

use super::{Group, GroupCoordinator};
use crate::group::body::{Body, Modern, Variant, with_group};
use crate::group::classic::Join;
use crate::group::classic_state::{ClassicGroup, GroupState};
use crate::group::error::GroupError;
use crate::group::group_type::GroupType;
use crate::group::memory::Charge;
use crate::group::modern::{Changes, FollowUp, Write};
use crate::group::outbox::{Effect, ReplyId};
use crate::group::pause::PauseState;
use crate::group::request::Response;
use crate::group::timers::TimerKind;
use crate::machine::{Record, Ticket};

/// Waiting writes are combined into batches of up to this many bytes, if the topic allows that much. A larger write has
/// a batch of its own.
const BATCH_BYTES_MAX: usize = 128 * 1024;
/// The number of uncommitted batches at which a group rejects further writes.
const UNCOMMITTED_BATCHES_MAX: usize = 64;
/// The delay before a timer whose write has failed fires again.
const TIMER_RETRY_MS: i64 = 500;

/// How a request treats a group that does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lookup {
    /// A member joins. It creates the group, or replaces a classic one.
    Create,
    /// A member of the group sends a heartbeat. The error names the group type.
    Member,
    Existing,
}

impl Lookup {
    pub fn of_heartbeat(member_epoch: i32) -> Self {
        match member_epoch {
            0 => Self::Create,
            1.. => Self::Member,
            _ => Self::Existing,
        }
    }
}

/// The records of a group that are not committed yet.
#[derive(Debug)]
pub(crate) struct Uncommitted {
    /// The group without these records.
    pub committed: Option<Body>,
    /// Never empty. The first batch is in flight.
    batches: VecDeque<Batch>,
}

#[derive(Debug)]
struct Batch {
    records: Vec<Record>,
    bytes: usize,
    /// The group after this batch.
    group: Modern,
    replies: VecDeque<ReplyId>,
    follow_ups: Vec<FollowUp>,
    expired_timers: Vec<(Str, TimerKind)>,
}

impl GroupCoordinator {
    /// Runs `act` on a group of type `G`, and applies its changes unless it fails.
    ///
    /// Errors: `GROUP_ID_NOT_FOUND`; `COORDINATOR_NOT_AVAILABLE` while the group is being deleted or downgraded, or has
    /// too many uncommitted records; those of [`GroupMemory::check`](crate::group::GroupMemory::check).
    pub(crate) fn write<G: Variant, T>(
        &mut self,
        now: Now,
        group_id: &Str,
        lookup: Lookup,
        act: impl FnOnce(&mut Write<'_, G>) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        if let Some(entry) = self.groups.get_mut(group_id) {
            entry.refresh_pauses(&self.cluster, group_id, now);
        }
        let entry = self.groups.get(group_id);
        let (existing, classic) = match (entry.and_then(|entry| entry.body.as_ref()), lookup) {
            (None, Lookup::Create) => (None, None),
            (None, Lookup::Member) => {
                let message = format!("{} group {group_id} not found.", G::TYPE.title());
                return Err(GroupError::new(ErrorCode::GroupIdNotFound, message));
            }
            (None, Lookup::Existing) => return Err(GroupError::not_found(group_id)),
            (Some(Body::Modern(group)), _) if group.kind() == G::TYPE => (G::of(group).cloned(), None),
            (Some(Body::Classic(classic)), Lookup::Create) if G::TYPE != GroupType::Share => {
                (None, Some(classic))
            }
            (Some(_), _) => return Err(GroupError::wrong_type(group_id, G::TYPE)),
        };
        if entry.is_some_and(Group::is_ending) {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        let size_before = existing.as_ref().map(|group| group.size());
        let group = existing.unwrap_or_else(|| G::new(group_id.detached()).into());
        let soft = entry.and_then(|entry| entry.soft.as_deref());
        let pauses = match entry {
            Some(entry) => &entry.pause.pauses,
            None => &PauseState::read(&self.cluster, group_id, now.wall),
        };
        let mut write = Write::new(now, &self.config, &mut self.cluster, pauses, group, soft);
        if let Some(classic) = classic {
            write.delete_classic_group();
            if classic.state != GroupState::Empty {
                G::upgrade(&mut write, classic)?;
            }
        }
        let output = act(&mut write)?;
        let limits = (write.cluster.config_version(), write.limits);
        let (group, changes) = write.finish();
        if changes.records.is_empty() {
            if entry.is_none_or(|entry| entry.body.is_none()) {
                return Ok(output);
            }
        } else if entry
            .and_then(|entry| entry.uncommitted.as_ref())
            .is_some_and(|uncommitted| uncommitted.batches.len() >= UNCOMMITTED_BATCHES_MAX)
        {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        let size = group.size();
        self.config.memory.check(now.steady, size_before, size)?;
        if classic.is_some() {
            self.with_classic(now, group_id, |classic, step| classic.suspend(step));
        }
        let group = G::wrap(group);
        let entry = self.groups.entry(group.id().clone()).or_default();
        entry.refresh_pauses(&self.cluster, group_id, now);
        let soft = entry.soft.get_or_insert_default();
        soft.limits = Some(limits);
        Charge::update(&mut soft.charge, &self.config.memory, size.bytes);
        self.apply_changes(now, group, changes);
        Ok(output)
    }

    /// Makes `group` the live state, and queues the records that lead to it.
    fn apply_changes(&mut self, now: Now, group: Modern, changes: Changes) {
        let Changes { records, timers, expired, follow_ups, topics_version, is_ending } = changes;
        let group_id = group.id().clone();
        let Some(entry) = self.groups.get_mut(&group_id) else { return };
        let soft = entry.soft.get_or_insert_default();
        (soft.topics_version, soft.is_ending) = (topics_version, is_ending);
        for (id, due) in timers {
            soft.set_timer(&mut self.timers, &group_id, id, due);
        }
        let committed = entry.body.replace(Body::Modern(group.clone()));
        if records.is_empty() && entry.uncommitted.is_none() {
            return follow_ups.into_iter().for_each(|follow_up| self.follow_up(now, follow_up));
        }
        let is_first = entry.uncommitted.is_none();
        let new = || Box::new(Uncommitted { committed, batches: VecDeque::new() });
        let batches = &mut entry.uncommitted.get_or_insert_with(new).batches;
        let bytes = records.iter().map(Record::batch_bytes).sum();
        let room = self.batch_limit.room(BATCH_BYTES_MAX);
        let is_waiting = batches.len() > 1;
        let expired = expired.filter(|_| !records.is_empty());
        match batches.back_mut() {
            Some(last) if records.is_empty() || is_waiting && last.bytes + bytes <= room => {
                last.records.extend(records);
                last.bytes += bytes;
                last.group = group;
                last.follow_ups.extend(follow_ups);
                last.expired_timers.extend(expired);
            }
            _ => {
                let (replies, expired_timers) = (VecDeque::new(), expired.into_iter().collect());
                batches.push_back(Batch { records, bytes, group, replies, follow_ups, expired_timers });
            }
        }
        if is_first {
            let records = std::mem::take(&mut batches[0].records);
            self.append(now, records, Effect::Modern(group_id), None);
        }
    }

    /// Sends `response` once everything that the group has written is committed, because it may depend on any of it.
    pub(crate) fn reply_when_committed(
        &mut self,
        now: Now,
        group_id: &Str,
        ticket: Ticket,
        response: Response,
    ) {
        let uncommitted = self.groups.get_mut(group_id).and_then(|entry| entry.uncommitted.as_mut());
        let Some(last) = uncommitted.and_then(|uncommitted| uncommitted.batches.back_mut()) else {
            return self.outbox.reply(ticket, response);
        };
        // Responses time out oldest first.
        while last.replies.pop_front_if(|id| !self.outbox.is_deferred(*id)).is_some() {}
        last.replies.push_back(self.outbox.defer(now + self.config.write_timeout_ms, ticket, response));
    }

    /// Returns the last committed state of a group of type `G`.
    ///
    /// Errors: `GROUP_ID_NOT_FOUND`.
    pub(crate) fn committed_group<G: Variant>(&self, group_id: &str) -> Result<&G, GroupError> {
        let group = match self.groups.get(group_id).and_then(Group::committed) {
            None => return Err(GroupError::not_found(group_id)),
            Some(Body::Modern(group)) => G::of(group),
            Some(Body::Classic(_)) => None,
        };
        group.map(|group| &**group).ok_or_else(|| GroupError::wrong_type(group_id, G::TYPE))
    }

    /// Releases the responses of the group's committed batch, and appends the next one.
    pub(super) fn batch_committed(&mut self, now: Now, group_id: Str) {
        let Some(entry) = self.groups.get_mut(&group_id) else { return };
        let Some(uncommitted) = &mut entry.uncommitted else { return };
        let Some(batch) = uncommitted.batches.pop_front() else { return };
        uncommitted.committed = Some(Body::Modern(batch.group));
        let next = uncommitted.batches.front_mut().map(|next| std::mem::take(&mut next.records));
        entry.consumers_changed(&self.cluster.image);
        match next {
            Some(records) => self.append(now, records, Effect::Modern(group_id), None),
            None => entry.uncommitted = None,
        }
        for follow_up in batch.follow_ups {
            self.follow_up(now, follow_up);
        }
        for id in batch.replies {
            self.outbox.release(id, Ok(()));
        }
    }

    fn follow_up(&mut self, now: Now, follow_up: FollowUp) {
        match follow_up {
            FollowUp::Downgrade(classic) => {
                let group_id = classic.id.clone();
                self.replace_body(&group_id, Some(Body::Classic(classic)));
                self.with_classic(now, &group_id, |classic, step| classic.loaded(step));
            }
            FollowUp::Join(group_id, join) => {
                if self.outbox.cancel_deferred(join.ticket) {
                    self.with_classic(now, &group_id, |classic, step| classic.join(step, *join));
                }
            }
        }
    }

    /// Replaces an empty group with a classic group. The member joins only when that is committed, because the classic
    /// group's own records would not wait for it.
    pub(super) fn replace_with_classic(
        &mut self,
        now: Now,
        group: Modern,
        join: Join,
    ) -> Result<(), GroupError> {
        fn replace<G: Variant>(
            coordinator: &mut GroupCoordinator,
            now: Now,
            group: &G,
            join: Join,
        ) -> Result<(), GroupError> {
            coordinator.write::<G, _>(now, &group.membership().id, Lookup::Existing, |write| {
                write.downgrade(ClassicGroup::new(write.id(), now.wall));
                write.after_commit(FollowUp::Join(write.id(), Box::new(join)));
                Ok(())
            })
        }
        let ticket = join.ticket;
        with_group!(&group, group => replace(self, now, &**group, join))?;
        // Only the failure of this response is ever sent.
        self.reply_when_committed(now, group.id(), ticket, Response::JoinGroup(Default::default()));
        Ok(())
    }

    /// Returns a group to its committed state after its append has failed, and fails the responses that waited.
    pub(super) fn roll_back(&mut self, now: Now, group_id: &Str, error: ErrorCode) {
        let Some(entry) = self.groups.get_mut(group_id) else { return };
        let Some(uncommitted) = entry.uncommitted.take() else { return };
        let Uncommitted { committed, batches } = *uncommitted;
        for id in batches.iter().flat_map(|batch| &batch.replies) {
            self.outbox.release(*id, Err(error));
        }
        let Some(Body::Modern(group)) = committed else {
            self.replace_body(group_id, committed);
            self.with_classic(now, group_id, |classic, step| classic.resume(step));
            return;
        };
        let soft = entry.soft.get_or_insert_default();
        (soft.topics_version, soft.is_ending) = (None, false);
        for id in batches.into_iter().flat_map(|batch| batch.expired_timers) {
            soft.set_timer(&mut self.timers, group_id, id, Some(now + TIMER_RETRY_MS));
        }
        let applies = |member_id: &Str, kind| kind == TimerKind::Group || group.has_member(member_id);
        soft.retain_timers(&mut self.timers, group_id, applies);
        entry.body = Some(Body::Modern(group));
        entry.consumers_changed(&self.cluster.image);
        self.start_timers(now, group_id);
    }

    /// Starts the timers that a modern group needs and that are not running.
    pub(crate) fn start_timers(&mut self, now: Now, group_id: &Str) {
        fn start<G: Variant>(coordinator: &mut GroupCoordinator, now: Now, group: &G) {
            let started = coordinator.write::<G, _>(now, &group.membership().id, Lookup::Existing, |write| {
                G::start_timers(write);
                Ok(())
            });
            debug_assert_eq!(started, Ok(()));
        }
        if let Some(group) = self.groups.get(group_id).and_then(Group::modern).cloned() {
            with_group!(group, group => start(self, now, &*group));
        }
    }

    /// Passes the timer of a popped entry to its group if it has expired.
    pub(super) fn modern_timer_popped(&mut self, now: Now, group_id: &Str, id: (Str, TimerKind)) {
        fn expire<G: Variant>(
            coordinator: &mut GroupCoordinator,
            now: Now,
            group: &G,
            id: &(Str, TimerKind),
        ) -> bool {
            let group_id = &group.membership().id;
            coordinator.write::<G, _>(now, group_id, Lookup::Existing, |write| write.expire_timer(id)).is_ok()
        }
        let Some(entry) = self.groups.get_mut(group_id) else { return };
        let (Some(Body::Modern(group)), Some(soft)) = (&entry.body, &mut entry.soft) else { return };
        if !soft.has_fired(&mut self.timers, now.steady, group_id, &id)
            || with_group!(group.clone(), group => expire(self, now, &*group, &id))
        {
            return;
        }
        if let Some(soft) = self.groups.get_mut(group_id).and_then(|entry| entry.soft.as_mut()) {
            soft.set_timer(&mut self.timers, group_id, id, Some(now + TIMER_RETRY_MS));
        }
    }
}
