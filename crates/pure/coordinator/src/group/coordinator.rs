//! The coordinator of one partition of `__consumer_offsets`: request dispatch, pending appends and timers.

mod admin;
mod commit;
mod consumer;
mod deletion;
mod expiry;
mod fetch;
mod long_steps;
mod modern;
#[cfg(test)]
pub(super) mod random_walk;
mod releases;
mod resets;
mod share;
mod streams;
mod summary;
mod validation;

use foldhash::quality::FixedState;
use hashbrown::HashMap;
use ottla_model::{ErrorCode, Monotonic, Now, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse};
use ottla_protocol::api::sync_group::SyncGroupRequest;

use self::deletion::Deletions;
use self::modern::Uncommitted;
pub use self::summary::{CommittedOffset, GroupSummary, Ownership};
use crate::batch_limit::BatchLimit;
use crate::group::body::{Body, Modern};
use crate::group::classic::{Join, Step, join_response, sync_failure};
use crate::group::classic_state::{ClassicGroup, GroupState};
use crate::group::cluster::Cluster;
use crate::group::config::CoordinatorConfig;
use crate::group::consumer::{ConsumerWrite, classic_heartbeat, classic_join, classic_leave, classic_sync};
use crate::group::modern::SoftState;
use crate::group::offsets::{Offsets, Transactions};
use crate::group::outbox::{Effect, Outbox, Pending, append_error};
use crate::group::pause::PauseState;
use crate::group::request::{Actions, Event, Request, Response};
use crate::group::timers::{Timer, TimerKey, Timers};
use crate::group::{GroupError, records};
use crate::machine::{AppendId, ClientContext, Record, Ticket};

/// The state stored under one group id.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The group, with its uncommitted changes. `None` if it does not exist and the entry remains for its offsets.
    pub body: Option<Body>,
    /// The offsets whose records are committed, without those of open transactions.
    pub offsets: Offsets,
    /// The number of offset commits that have neither committed nor failed. The entry stays until it is zero.
    pub in_flight: u32,
    /// The timers and cached values of a modern group.
    soft: Option<Box<SoftState>>,
    /// Set while `body` is a modern group that is ahead of the committed log.
    uncommitted: Option<Box<Uncommitted>>,
    pause: PauseState,
}

impl Group {
    /// Returns the group as the committed records describe it. A classic group has no such snapshot.
    pub fn committed(&self) -> Option<&Body> {
        self.uncommitted.as_ref().map_or(&self.body, |uncommitted| &uncommitted.committed).as_ref()
    }

    /// Returns whether the group's tombstones are appended and not committed yet.
    pub fn is_ending(&self) -> bool {
        self.soft.as_ref().is_some_and(|soft| soft.is_ending)
            || self.classic().is_some_and(|group| group.state == GroupState::Dead)
    }

    /// Returns whether the group has no uncommitted records that a deletion could overtake or repeat.
    pub fn is_settled(&self) -> bool {
        self.uncommitted.is_none() && !self.is_ending()
    }

    fn is_unused(&self) -> bool {
        self.body.is_none() && self.offsets.is_empty() && self.in_flight == 0
    }

    fn commit_decided(&mut self) {
        self.in_flight = self.in_flight.checked_sub(1).expect("invariant: every commit in flight is counted");
    }

    pub fn modern(&self) -> Option<&Modern> {
        match &self.body {
            Some(Body::Modern(group)) => Some(group),
            _ => None,
        }
    }

    pub fn classic(&self) -> Option<&ClassicGroup> {
        match &self.body {
            Some(Body::Classic(group)) => Some(group),
            _ => None,
        }
    }

    pub fn classic_mut(&mut self) -> Option<&mut ClassicGroup> {
        match &mut self.body {
            Some(Body::Classic(group)) => Some(group),
            _ => None,
        }
    }
}

/// The number of groups in each state, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GroupCounts {
    pub empty: usize,
    pub preparing_rebalance: usize,
    pub completing_rebalance: usize,
    pub stable: usize,
    pub dead: usize,
    /// Groups that are not classic groups.
    pub other: usize,
    pub offsets: usize,
}

/// The groups and committed offsets of one partition of `__consumer_offsets`, as a
/// [`StateMachine`](crate::StateMachine).
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(crate) config: CoordinatorConfig,
    /// The groups of all types, which share one namespace.
    pub(crate) groups: HashMap<Str, Group, FixedState>,
    /// The offsets of open transactions. A commit marker moves them to `groups`, unless those have newer ones.
    pub(crate) transactions: Transactions,
    /// The timers of all groups, and `expiry_timer`. Each step ends by firing those that are due.
    pub(crate) timers: Timers,
    /// The next scan for expired offsets and groups.
    pub(crate) expiry_timer: Timer,
    /// The metadata and configs that modern groups read.
    pub(crate) cluster: Cluster,
    /// Deleted topics, kept until a scan finds no more offsets for them.
    pub(crate) deleted_topics: Vec<(Str, Uuid)>,
    /// During loading: the modern group that the previous record has deleted.
    pub(crate) just_deleted: Option<Str>,
    /// The actions of the current step, the appends in flight, and the responses that wait for them.
    pub(crate) outbox: Outbox,
    /// The largest batch that the partition accepts.
    pub(crate) batch_limit: BatchLimit,
    /// The deletions whose tombstones are not all committed or failed yet.
    deletions: Deletions,
    /// The time of the previous step. It never decreases.
    last_step: Monotonic,
}

impl GroupCoordinator {
    /// Creates an empty coordinator. `hash_seed` must be random and secret, because clients choose the group ids.
    pub fn new(config: CoordinatorConfig, hash_seed: u64) -> Self {
        Self {
            cluster: Cluster::new(&config, Default::default()),
            config,
            groups: HashMap::with_hasher(FixedState::with_seed(hash_seed)),
            transactions: Transactions::default(),
            timers: Timers::default(),
            expiry_timer: Timer::default(),
            deleted_topics: Vec::new(),
            just_deleted: None,
            outbox: Outbox::new(),
            batch_limit: BatchLimit::NONE,
            deletions: Deletions::default(),
            last_step: Monotonic(i64::MIN),
        }
    }

    /// Replaces the configs, with effect from the next step.
    pub fn set_config(&mut self, config: CoordinatorConfig) {
        self.cluster.reconfigure(&config);
        self.config = config;
    }

    pub fn counts(&self) -> GroupCounts {
        let mut counts = GroupCounts::default();
        for group in self.groups.values() {
            counts.offsets += group.offsets.len();
            let count = match &group.body {
                None => continue,
                Some(Body::Modern(_)) => &mut counts.other,
                Some(Body::Classic(group)) => match group.state {
                    GroupState::Empty => &mut counts.empty,
                    GroupState::PreparingRebalance => &mut counts.preparing_rebalance,
                    GroupState::CompletingRebalance => &mut counts.completing_rebalance,
                    GroupState::Stable => &mut counts.stable,
                    GroupState::Dead => &mut counts.dead,
                },
            };
            *count += 1;
        }
        counts
    }

    /// Returns the time of the next timer or write timeout.
    pub(super) fn earliest_deadline(&self) -> Option<Monotonic> {
        [self.timers.next(), self.outbox.next_deadline()].into_iter().flatten().min()
    }

    /// Applies one event. The resulting actions collect in the outbox.
    pub(super) fn apply(&mut self, now: Now, event: Event) {
        match event {
            Event::Request { ticket, context, request } => self.request(now, ticket, &context, request),
            Event::Committed { append, base_offset } => self.committed(now, append, base_offset),
            Event::AppendFailed { append, error } => self.append_failed(now, append, error),
            Event::Response { .. } => unreachable!("the group coordinator sends no requests"),
            Event::Tick => {}
            Event::Unload => self.unload(now),
        }
    }

    /// Fires the timers that are due and returns everything that the step has produced.
    pub(super) fn finish_step(&mut self, now: Now) -> Actions {
        assert!(
            now.steady >= self.last_step,
            "step time went backwards from {:?} to {now:?}",
            self.last_step
        );
        self.last_step = now.steady;
        self.fire(now);
        std::mem::take(&mut self.outbox.actions)
    }

    fn request(&mut self, now: Now, ticket: Ticket, context: &ClientContext, request: Request) {
        match request {
            Request::JoinGroup { request, member_uuid } => {
                self.join(now, ticket, context, &request, member_uuid)
            }
            Request::SyncGroup(request) => self.sync(now, ticket, &request),
            Request::Heartbeat(request) => self.heartbeat(now, ticket, &request),
            Request::LeaveGroup(request) => self.leave(now, ticket, &request),
            Request::ConsumerGroupHeartbeat(request) => {
                self.consumer_heartbeat(now, ticket, context, &request)
            }
            Request::ResolvedRegexes { group_id, resolved } => {
                self.store_regexes(now, ticket, &group_id, resolved)
            }
            Request::ConsumerGroupDescribe { group_ids, image } => {
                let described =
                    group_ids.into_iter().map(|id| self.describe_consumer_group(id, &image)).collect();
                self.outbox.reply(ticket, Response::ConsumerGroupDescribe(described));
            }
            Request::DescribeGroups(groups) => {
                let described = groups.iter().map(|group| self.describe(group, context.version)).collect();
                self.outbox.reply(ticket, Response::DescribeGroups(described));
            }
            Request::StreamsGroupHeartbeat(request) => self.streams_heartbeat(now, ticket, context, &request),
            Request::StreamsGroupDescribe(groups) => {
                let described = groups.into_iter().map(|id| self.describe_streams_group(id)).collect();
                self.outbox.reply(ticket, Response::StreamsGroupDescribe(described));
            }
            Request::ListGroups(request) => {
                let listed = self.list(&request);
                self.outbox.reply(ticket, Response::ListGroups(listed));
            }
            Request::DeleteGroups(groups) => self.delete(now, ticket, groups),
            Request::OffsetCommit(request) => {
                self.commit_offsets(now, ticket, context.version, request, None)
            }
            Request::TxnOffsetCommit { request, producer } => {
                self.commit_offsets(now, ticket, context.version, request, Some(producer))
            }
            Request::OffsetFetch { group, require_stable } => {
                self.fetch_offsets(now, ticket, group, require_stable)
            }
            Request::OffsetDelete(request) => self.delete_offsets(now, ticket, request),
            Request::Share { group_id, operation } => {
                self.share_request(now, ticket, context, &group_id, operation)
            }
        }
    }

    /// Runs `act` on the classic group with this id, if there is one.
    pub(crate) fn with_classic<T>(
        &mut self,
        now: Now,
        group_id: &str,
        act: impl FnOnce(&mut ClassicGroup, &mut Step<'_>) -> T,
    ) -> Option<T> {
        let Self { groups, config, cluster, timers, outbox, .. } = self;
        let entry = groups.get_mut(group_id)?;
        entry.refresh_pauses(cluster, group_id, now);
        let Some(Body::Classic(group)) = &mut entry.body else { return None };
        let (image, pauses, was_synced) = (&*cluster.image, &entry.pause.pauses, group.is_synced());
        let result = act(
            group,
            &mut Step { now, config, image, level: cluster.metadata_version, pauses, timers, outbox },
        );
        if group.is_synced() && !was_synced {
            entry.release_paused(image);
        }
        Some(result)
    }

    /// Replaces or drops a group, but keeps the offsets committed under its id. Stops the timers of a modern group.
    pub(crate) fn replace_body(&mut self, group_id: &Str, body: Option<Body>) {
        let Some(group) = self.groups.get_mut(group_id) else { return };
        if let Some(mut soft) = group.soft.take() {
            soft.retain_timers(&mut self.timers, group_id, |_, _| false);
        }
        group.body = body;
        if group.is_unused() {
            self.groups.remove(group_id);
        }
    }

    /// Appends records that the coordinator generated, with the configured write timeout.
    pub(crate) fn append(
        &mut self,
        now: Now,
        records: Vec<Record>,
        effect: Effect,
        reply: Option<(Ticket, Response)>,
    ) {
        self.outbox.append(now + self.config.write_timeout_ms, records, effect, reply);
    }

    fn join(
        &mut self,
        now: Now,
        ticket: Ticket,
        context: &ClientContext,
        request: &JoinGroupRequest,
        member_uuid: [u8; 16],
    ) {
        let session_timeouts = self.config.min_session_timeout_ms..=self.config.max_session_timeout_ms;
        let rejection = if request.group_id.is_empty() {
            Some(ErrorCode::InvalidGroupId)
        } else if !session_timeouts.contains(&request.session_timeout_ms) {
            Some(ErrorCode::InvalidSessionTimeout)
        } else {
            None
        };
        if let Some(error) = rejection {
            return self.reject_join(ticket, context, Str::from(&*request.member_id), error);
        }
        let mut join = Join::new(ticket, context, request, member_uuid);
        self.void_claims(&request.group_id, &mut join);
        if self.is_active_consumer_group(&request.group_id) {
            let respond = |response| join_response(response, context.version);
            let failure = |error: GroupError| match error.code {
                ErrorCode::InconsistentGroupProtocol => {
                    join.mismatch(Str::EMPTY, &error.message_or_default())
                }
                code => respond(JoinGroupResponse { error_code: code.code(), ..Default::default() }),
            };
            let act = |write: &mut ConsumerWrite<'_>| classic_join(write, &join).map(respond);
            return self.classic_request(now, ticket, &request.group_id, act, failure);
        }
        let group = self.groups.get(&request.group_id);
        let is_new = group.is_none_or(|group| group.classic().is_none());
        // An empty consumer or streams group makes way for the classic group.
        let replaced = group.and_then(Group::modern).cloned();
        if let Some(other) = replaced.as_ref().filter(|it| !it.is_empty() || !it.has_offsets()) {
            let mismatch = join.mismatch(Str::EMPTY, &format!("is a {} group", other.kind().name()));
            return self.outbox.reply(ticket, mismatch);
        }
        if is_new {
            if !request.member_id.is_empty() {
                return self.reject_join(ticket, context, join.member_id, ErrorCode::UnknownMemberId);
            }
            if let Some(replaced) = replaced {
                if let Err(error) = self.replace_with_classic(now, replaced, join) {
                    self.reject_join(ticket, context, Str::EMPTY, error.code);
                }
                return;
            }
            self.create_classic(now, &request.group_id);
        }
        self.with_classic(now, &request.group_id, |group, step| {
            if is_new {
                // The group is first written without members, as generation 0.
                let effect = Effect::GroupCreated { group: group.id.clone(), ticket };
                step.append(vec![records::new_group(group, step.level)], effect, None);
            }
            group.join(step, join);
        });
    }

    fn reject_join(&mut self, ticket: Ticket, context: &ClientContext, member_id: Str, error: ErrorCode) {
        let response = JoinGroupResponse { member_id, error_code: error.code(), ..Default::default() };
        self.outbox.reply(ticket, join_response(response, context.version));
    }

    pub(crate) fn create_classic(&mut self, now: Now, group_id: &str) {
        let id = Str::from(group_id);
        let group = self.groups.entry(id.clone()).or_default();
        group.body = Some(Body::Classic(Box::new(ClassicGroup::new(id, now.wall))));
    }

    fn sync(&mut self, now: Now, ticket: Ticket, request: &SyncGroupRequest) {
        if request.group_id.is_empty() {
            return self.outbox.reply(ticket, sync_failure(ErrorCode::InvalidGroupId));
        }
        if self.is_active_consumer_group(&request.group_id) {
            let act = |write: &mut ConsumerWrite<'_>| classic_sync(write, request).map(Response::SyncGroup);
            return self
                .classic_request(now, ticket, &request.group_id, act, |error| sync_failure(error.code));
        }
        let found =
            self.with_classic(now, &request.group_id, |group, step| group.sync(step, ticket, request));
        if found.is_none() {
            self.outbox.reply(ticket, sync_failure(ErrorCode::UnknownMemberId));
        }
    }

    fn heartbeat(&mut self, now: Now, ticket: Ticket, request: &HeartbeatRequest) {
        let respond = |error: ErrorCode| {
            Response::Heartbeat(HeartbeatResponse { error_code: error.code(), ..Default::default() })
        };
        if request.group_id.is_empty() {
            return self.outbox.reply(ticket, respond(ErrorCode::InvalidGroupId));
        }
        match self.with_classic(now, &request.group_id, |group, step| group.heartbeat(step, request)) {
            Some(outcome) => self.outbox.reply(ticket, respond(outcome.err().unwrap_or_default())),
            None if self.is_active_consumer_group(&request.group_id) => {
                let act = |write: &mut ConsumerWrite<'_>| classic_heartbeat(write, request).map(respond);
                self.classic_request(now, ticket, &request.group_id, act, |error| respond(error.code));
            }
            None => self.outbox.reply(ticket, respond(ErrorCode::UnknownMemberId)),
        }
    }

    fn leave(&mut self, now: Now, ticket: Ticket, request: &LeaveGroupRequest) {
        let failure = |error: ErrorCode| {
            Response::LeaveGroup(LeaveGroupResponse { error_code: error.code(), ..Default::default() })
        };
        if request.group_id.is_empty() {
            return self.outbox.reply(ticket, failure(ErrorCode::InvalidGroupId));
        }
        if self.is_active_consumer_group(&request.group_id) {
            let act = |write: &mut ConsumerWrite<'_>| {
                Ok(Response::LeaveGroup(classic_leave(write, &request.members)))
            };
            return self.classic_request(now, ticket, &request.group_id, act, |error| failure(error.code));
        }
        let appends_before = self.outbox.pending.len();
        let left =
            self.with_classic(now, &request.group_id, |group, step| group.leave(step, &request.members));
        let response = left.unwrap_or_else(|| {
            let unknown = request.members.iter().map(|member| MemberResponse {
                member_id: member.member_id.clone(),
                group_instance_id: member.group_instance_id.clone(),
                error_code: ErrorCode::UnknownMemberId.code(),
            });
            LeaveGroupResponse { members: unknown.collect(), ..Default::default() }
        });
        let reply = (ticket, Response::LeaveGroup(response));
        match self.outbox.pending.get_mut(appends_before) {
            // The last member left, so the response waits for the record of the empty group.
            Some(pending) => pending.reply = Some(reply),
            None => self.outbox.reply(reply.0, reply.1),
        }
    }

    fn committed(&mut self, now: Now, append: AppendId, base_offset: Offset) {
        let Some(Pending { effect, reply, .. }) = self.outbox.committed(append, base_offset) else { return };
        match effect {
            Effect::None | Effect::GroupCreated { .. } => {}
            Effect::Commit { group, offsets, producer } => {
                self.offsets_committed(now, group, offsets, producer.map(|it| it.id), base_offset)
            }
            Effect::Remove(id, removals) => self.tombstones_decided(now, id, removals, Ok(())),
            Effect::Modern(group) => self.batch_committed(now, group),
            Effect::Assignment { group, generation, assignment } => {
                let is_stored = self.with_classic(now, &group, |group, step| {
                    group.assignment_stored(step, generation, assignment)
                });
                if is_stored == Some(true) {
                    self.classic_assigned(&group);
                }
            }
            Effect::StaticReplaced(replaced) => {
                self.with_classic(now, &replaced.group.clone(), |group, step| {
                    group.static_replaced(step, &replaced)
                });
            }
        }
        if let Some((ticket, response)) = reply {
            self.outbox.reply(ticket, response);
        }
        self.complete_fetches();
    }

    fn append_failed(&mut self, now: Now, append: AppendId, cause: ErrorCode) {
        let Some(Pending { effect, reply, .. }) = self.outbox.decided(append) else { return };
        let error = append_error(cause);
        match effect {
            Effect::Commit { group, .. } => {
                let entry = self
                    .groups
                    .get_mut(&group)
                    .expect("invariant: a commit in flight keeps its group's entry");
                entry.commit_decided();
                if entry.is_unused() {
                    self.groups.remove(&group);
                }
            }
            Effect::Remove(id, removals) => self.tombstones_decided(now, id, removals, Err(cause)),
            Effect::Modern(group) => {
                tracing::warn!(
                    group = group.as_str(),
                    "rolling back the group because its append failed with {}",
                    cause.name()
                );
                self.roll_back(now, &group, error);
            }
            effect => self.abandon_effect(now, effect, error),
        }
        if let Some((ticket, response)) = reply {
            self.outbox.reply(ticket, response.into_failure(error));
        }
        self.complete_fetches();
    }

    /// Reverts the changes that depended on a failed or timed-out append, and fails the requests waiting for it.
    fn abandon_effect(&mut self, now: Now, effect: Effect, error: ErrorCode) {
        match effect {
            Effect::None | Effect::Commit { .. } | Effect::Remove(..) | Effect::Modern(_) => {}
            Effect::GroupCreated { group, ticket } => {
                self.with_classic(now, &group, |group, step| group.creation_failed(step, ticket, error));
            }
            Effect::Assignment { group, generation, .. } => {
                self.with_classic(now, &group, |group, step| {
                    group.assignment_failed(step, generation, error)
                });
            }
            Effect::StaticReplaced(replaced) => {
                self.with_classic(now, &replaced.group.clone(), |group, step| {
                    group.static_replacement_failed(step, *replaced, error);
                });
            }
        }
    }

    /// Fires the timers that are due, and times out overdue appends and stable reads.
    fn fire(&mut self, now: Now) {
        while let Some(key) = self.timers.pop(now.steady) {
            self.timer_popped(now, key);
        }
        while let Some(pending) = self.outbox.next_overdue(now.steady) {
            // The append timed out, so its request fails now. Offset commits, deletions and the records of modern
            // groups may still be committed later, so their effects stay pending.
            let error = append_error(ErrorCode::RequestTimedOut);
            let reply = pending.reply.take();
            let effect = match &mut pending.effect {
                Effect::Commit { .. } | Effect::Remove(..) | Effect::Modern(_) => Effect::None,
                other => std::mem::replace(other, Effect::None),
            };
            if let Some((ticket, response)) = reply {
                self.outbox.reply(ticket, response.into_failure(error));
            }
            self.abandon_effect(now, effect, error);
        }
        self.outbox.fail_deferred(now.steady, append_error(ErrorCode::RequestTimedOut));
        while let Some(fetch) = self.outbox.next_overdue_fetch(now.steady) {
            // As in Kafka: older consumers do not retry after COORDINATOR_NOT_AVAILABLE.
            self.outbox.reply(fetch.ticket, fetch::fetch_failure(&fetch.request, ErrorCode::NotCoordinator));
        }
    }

    fn timer_popped(&mut self, now: Now, key: TimerKey) {
        match key.clone() {
            TimerKey::Expiry => {
                if self.timers.fired(&mut self.expiry_timer, now.steady, key) {
                    self.expire_offsets(now);
                }
            }
            TimerKey::Modern { group, member, kind } => self.modern_timer_popped(now, &group, (member, kind)),
            TimerKey::Join { group } => {
                self.with_classic(now, &group, |group, step| {
                    if step.timers.fired(&mut group.join_timer, now.steady, key) {
                        group.join_expired(step);
                    }
                });
            }
            TimerKey::Sync { group } => {
                self.with_classic(now, &group, |group, step| {
                    if step.timers.fired(&mut group.sync_timer, now.steady, key) {
                        group.sync_expired(step);
                    }
                });
            }
            TimerKey::Session { group, member } => {
                self.with_classic(now, &group, |group, step| {
                    let session = match group.members.get_mut(&member) {
                        Some(member) => Some(&mut member.session),
                        None => group.pending_members.get_mut(&member),
                    };
                    if session.is_some_and(|session| step.timers.fired(session, now.steady, key)) {
                        group.session_expired(step, &member);
                    }
                });
            }
        }
    }

    /// Fails all pending requests with `NOT_COORDINATOR`, so that clients find the new coordinator, and drops the
    /// groups.
    fn unload(&mut self, now: Now) {
        let error = ErrorCode::NotCoordinator;
        for pending in std::mem::take(&mut self.outbox.pending) {
            if let Some((ticket, response)) = pending.reply {
                self.outbox.reply(ticket, response.into_failure(error));
            }
        }
        self.outbox.fail_deferred(Monotonic::MAX, error);
        for fetch in std::mem::take(&mut self.outbox.fetches) {
            self.outbox.reply(fetch.ticket, fetch::fetch_failure(&fetch.request, error));
        }
        let (Self { groups, config, cluster, timers, outbox, .. }, pauses) =
            (&mut *self, &Default::default());
        let mut step = Step {
            now,
            config,
            image: &cluster.image,
            level: cluster.metadata_version,
            pauses,
            timers,
            outbox,
        };
        for group in groups.values_mut().filter_map(Group::classic_mut) {
            group.fail_all(&mut step, error);
        }
        self.groups.clear();
        self.timers = Timers::default();
        self.expiry_timer = Timer::default();
    }
}
