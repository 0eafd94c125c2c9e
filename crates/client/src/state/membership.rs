//! Membership in a classic consumer group, as a state machine: join, sync, heartbeat, rejoin, leave.
//!
//! Owns the member id, the generation and the assignment. It uses no sockets, threads or clocks: the caller performs
//! the [`Action`]s and passes responses back as [`Event`]s, in any order. Responses to an abandoned attempt are
//! recognized by the attempt number.
//!
//! Invariants:
//! - A partition that the group may reassign is removed from `owned`, and the application has released it
//!   ([`Event::Released`]), before a JoinGroup says so: the first one (eager) or the next one (cooperative).
//! - After an error that ends the membership, all owned partitions are lost, never revoked, because offsets can no
//!   longer be committed.
//! - If the application does not poll for `max.poll.interval.ms`, the member leaves the group. It rejoins at the next
//!   poll.

mod requests;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_model::{ErrorCode, Monotonic, NodeId, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::api::leave_group::LeaveGroupRequest;
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::assignors::{self, Assignor, Member, RebalanceProtocol, Topics};

/// What of the configuration concerns membership.
#[derive(Clone, Debug)]
pub struct MembershipConfig {
    pub group_id: Str,
    /// A static member: it may be away for the session timeout without a rebalance.
    pub group_instance_id: Option<Str>,
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// `max.poll.interval.ms`: how long the application may take between polls, and how long a rebalance waits for
    /// it.
    pub max_poll_interval_ms: i32,
    pub retry_backoff_ms: i64,
    /// In the order of preference; not empty.
    pub assignors: Vec<Assignor>,
    pub rack: Option<Str>,
}

/// An input to the membership. A response carries the number of its attempt. `Err` means that there was no response:
/// [`ErrorCode::NetworkException`], or a code that is not retriable if the request cannot be sent at all.
#[derive(Clone, Debug)]
pub enum Event {
    /// The topics that the application wants; none: it unsubscribed.
    Subscribe(Vec<Arc<str>>),
    /// The partitions of the watched topics. Topics that do not exist are absent.
    Topics(Topics),
    Coordinator(Result<NodeId, ErrorCode>),
    Joined(u64, Result<JoinGroupResponse, ErrorCode>),
    Synced(u64, Result<SyncGroupResponse, ErrorCode>),
    Heartbeat(u64, Result<HeartbeatResponse, ErrorCode>),
    /// Another request of this generation to the coordinator, such as a commit, failed with this error.
    CoordinatorError(i32, ErrorCode),
    /// The application has completed one [`Action::Revoke`] or [`Action::Lose`].
    Released,
    /// The application closes its consumer.
    Close,
    Tick,
}

/// What the shell does next.
#[derive(Clone, PartialEq, Debug)]
pub enum Action {
    FindCoordinator,
    Join(u64, JoinGroupRequest),
    Sync(u64, SyncGroupRequest),
    Heartbeat(u64, HeartbeatRequest),
    /// The shell finds the coordinator and retries. The response is not passed back.
    Leave(LeaveGroupRequest),
    /// This member leads: it needs the partitions of these topics, now and whenever they change.
    WatchTopics(Vec<Arc<str>>),
    /// Stop fetching these partitions, commit if configured, call the listener, then send [`Event::Released`].
    Revoke(Vec<TopicPartition>),
    /// As `Revoke`, but they belong to others already: nothing can be committed.
    Lose(Vec<TopicPartition>),
    /// These were added; the whole assignment is [`Membership::owned`].
    Assign(Vec<TopicPartition>),
    /// The coordinator rejected this member; report the error. The next poll retries, unless the member was fenced.
    Fail(ErrorCode),
}

#[derive(Clone, PartialEq, Debug)]
enum State {
    /// The member needs to join or rejoin, and has not started to.
    Unjoined,
    /// About to join: the application is releasing partitions, or the coordinator is being discovered.
    Preparing,
    Joining,
    /// The leader waits for the topics of the group.
    Leading(Vec<Member>),
    Syncing,
    /// The assignment has arrived, and the application is releasing the revoked partitions.
    Completing {
        added: Vec<TopicPartition>,
        rejoin: bool,
    },
    Stable,
    /// Another process has the instance id, or the application closed.
    Over,
}

/// A member of a group; see the module.
#[derive(Debug)]
pub struct Membership {
    config: MembershipConfig,
    state: State,
    coordinator: Option<NodeId>,
    finding: bool,
    attempt: u64,
    member_id: Str,
    generation: i32,
    assignor: Option<Assignor>,
    topics: Vec<Arc<str>>,
    owned: BTreeSet<TopicPartition>,
    /// The last assignment, kept after revocation as input for the sticky assignor.
    last_assigned: Vec<TopicPartition>,
    /// What the leader assigned.
    assigned_topics: Option<Topics>,
    watched: BTreeSet<Arc<str>>,
    rejoin: bool,
    reason: Option<&'static str>,
    callbacks: u32,
    last_poll: Monotonic,
    /// Whether the application has polled since the membership ended or was rejected.
    polled: bool,
    retry_at: Monotonic,
    next_heartbeat: Monotonic,
    heartbeat_sent: bool,
    last_response: Monotonic,
}

impl Membership {
    /// Joins nothing before the first [`Event::Subscribe`] and [`Self::polled`].
    pub fn new(config: MembershipConfig) -> Self {
        Self {
            config,
            state: State::Unjoined,
            coordinator: None,
            finding: false,
            attempt: 0,
            member_id: Str::EMPTY,
            generation: -1,
            assignor: None,
            topics: Vec::new(),
            owned: BTreeSet::new(),
            last_assigned: Vec::new(),
            assigned_topics: None,
            watched: BTreeSet::new(),
            rejoin: false,
            reason: None,
            callbacks: 0,
            last_poll: Monotonic(0),
            polled: false,
            retry_at: Monotonic(0),
            next_heartbeat: Monotonic(0),
            heartbeat_sent: false,
            last_response: Monotonic(0),
        }
    }

    /// Returns the assigned partitions, excluding those being revoked.
    pub fn owned(&self) -> &BTreeSet<TopicPartition> {
        &self.owned
    }

    /// Generation and member id that commits carry; -1 and empty outside a group.
    pub fn identity(&self) -> (i32, &Str) {
        (self.generation, &self.member_id)
    }

    /// The group's topics while this member leads; none while another does.
    pub fn watched(&self) -> &BTreeSet<Arc<str>> {
        &self.watched
    }

    pub fn coordinator(&self) -> Option<NodeId> {
        self.coordinator
    }

    /// Records a poll, which lets a member that left or was rejected join again.
    pub fn polled(&mut self, at: Monotonic) {
        self.polled_at(at);
        self.polled = true;
    }

    /// The application polled last at `at`.
    pub fn polled_at(&mut self, at: Monotonic) {
        self.last_poll = self.last_poll.max(at);
    }

    /// Returns whether the membership is blocked until the application polls.
    pub fn waits_for_poll(&self) -> bool {
        !self.polled && self.state != State::Over
    }

    /// Returns the time of the next timer.
    pub fn next_deadline(&self) -> Monotonic {
        let mut deadline = Monotonic::MAX;
        if self.state == State::Preparing && self.callbacks == 0 && !self.finding {
            deadline = deadline.min(self.retry_at);
        }
        if self.in_group() {
            deadline = deadline.min(self.last_poll + i64::from(self.config.max_poll_interval_ms));
        }
        if self.heartbeats() {
            deadline = deadline.min(match self.coordinator {
                None if self.finding => Monotonic::MAX,
                None => self.retry_at,
                Some(_) if self.heartbeat_sent => {
                    self.last_response + i64::from(self.config.session_timeout_ms)
                }
                Some(_) => self.next_heartbeat,
            });
        }
        deadline
    }

    pub fn step(&mut self, now: Monotonic, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.state != State::Over {
            self.handle(now, event, &mut actions);
            self.advance(now, &mut actions);
        }
        actions
    }

    fn handle(&mut self, now: Monotonic, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Subscribe(topics) if topics.is_empty() => {
                self.topics.clear();
                self.leave("the consumer unsubscribed from all topics", actions);
                self.release_all(actions);
            }
            Event::Subscribe(mut topics) => {
                topics.sort();
                topics.dedup();
                if topics != self.topics {
                    self.topics = topics;
                    self.want_rejoin("the subscription changed");
                }
            }
            Event::Topics(topics) => self.see_topics(now, topics, actions),
            Event::Coordinator(found) => {
                self.finding = false;
                match found {
                    Ok(node) => {
                        self.coordinator = Some(node);
                        self.last_response = now;
                    }
                    Err(error) if error.is_retriable() => self.back_off(now),
                    Err(error) => self.fail(error, actions),
                }
            }
            Event::Joined(attempt, response) if attempt == self.attempt && self.state == State::Joining => {
                self.joined(now, response, actions);
            }
            Event::Synced(attempt, response) if attempt == self.attempt && self.state == State::Syncing => {
                self.synced(now, response, actions);
            }
            Event::Heartbeat(attempt, response) if attempt == self.attempt => {
                self.heartbeat_sent = false;
                let error =
                    response.map_or_else(|error| error, |response| ErrorCode::from_wire(response.error_code));
                if error.is_ok() || error == ErrorCode::RebalanceInProgress {
                    self.last_response = now;
                }
                // Brokers before 2.5 return this error until the leader has sent the assignment. If another rebalance
                // has really started, the SyncGroup response says so.
                let awaits_assignment = matches!(self.state, State::Leading(_) | State::Syncing);
                if !(awaits_assignment && error == ErrorCode::RebalanceInProgress) {
                    self.on_error(now, error, actions);
                }
            }
            // The error is stale if it is for an earlier generation, or for one that the in-flight JoinGroup is ending.
            Event::CoordinatorError(generation, error)
                if generation == self.generation && self.state != State::Joining =>
            {
                self.on_error(now, error, actions);
            }
            Event::Released => self.callbacks = self.callbacks.saturating_sub(1),
            Event::Close => {
                self.leave("the consumer is being closed", actions);
                self.state = State::Over;
            }
            Event::Joined(..)
            | Event::Synced(..)
            | Event::Heartbeat(..)
            | Event::CoordinatorError(..)
            | Event::Tick => {}
        }
    }

    /// Takes every step that needs nothing from outside.
    fn advance(&mut self, now: Monotonic, actions: &mut Vec<Action>) {
        self.mind_the_clock(now, actions);
        if self.callbacks == 0
            && let State::Completing { added, rejoin } = &mut self.state
        {
            let (added, rejoin) = (std::mem::take(added), *rejoin);
            self.state = State::Stable;
            self.owned.extend(added.iter().cloned());
            actions.push(Action::Assign(added));
            if rejoin {
                self.want_rejoin("partitions were revoked for assignment to other members");
            }
        }
        if self.state == State::Stable && self.rejoin {
            self.state = State::Unjoined;
        }
        if self.state == State::Unjoined && self.polled && !self.topics.is_empty() {
            self.state = State::Preparing;
            self.give_up_before_joining(actions);
        }
        if self.state == State::Preparing && self.callbacks == 0 && now >= self.retry_at {
            if self.coordinator.is_some() {
                self.attempt += 1;
                self.heartbeat_sent = false;
                self.rejoin = false;
                self.state = State::Joining;
                actions.push(Action::Join(self.attempt, self.join_request()));
            } else if !self.finding {
                self.find_coordinator(actions);
            }
        }
        if self.heartbeats() && self.coordinator.is_none() && !self.finding && now >= self.retry_at {
            self.find_coordinator(actions);
        }
    }

    fn mind_the_clock(&mut self, now: Monotonic, actions: &mut Vec<Action>) {
        if self.in_group() && now - self.last_poll >= i64::from(self.config.max_poll_interval_ms) {
            self.leave("the application has not polled for max.poll.interval.ms", actions);
            self.polled = false;
            self.lose_all(actions);
            return;
        }
        if !self.heartbeats() || self.coordinator.is_none() {
            return;
        }
        if now - self.last_response >= i64::from(self.config.session_timeout_ms) {
            // The coordinator or the network path to it has failed, so rediscover it.
            self.lose_coordinator();
        } else if !self.heartbeat_sent && now >= self.next_heartbeat {
            self.heartbeat_sent = true;
            self.next_heartbeat = now + i64::from(self.config.heartbeat_interval_ms);
            actions.push(Action::Heartbeat(self.attempt, self.heartbeat_request()));
        }
    }

    fn in_group(&self) -> bool {
        self.generation >= 0 || self.state == State::Joining
    }

    /// JoinGroup keeps a member alive while it waits; otherwise it is heartbeats.
    fn heartbeats(&self) -> bool {
        self.generation >= 0 && self.state != State::Joining
    }

    fn give_up_before_joining(&mut self, actions: &mut Vec<Action>) {
        if self.generation < 0 {
            return self.lose_all(actions);
        }
        let gone: Vec<TopicPartition> = match Assignor::protocol(&self.config.assignors) {
            RebalanceProtocol::Eager => std::mem::take(&mut self.owned).into_iter().collect(),
            RebalanceProtocol::Cooperative => {
                self.owned.extract_if(.., |partition| !self.topics.contains(&partition.topic)).collect()
            }
        };
        self.release(Action::Revoke, gone, actions);
    }

    fn release(
        &mut self,
        how: fn(Vec<TopicPartition>) -> Action,
        gone: Vec<TopicPartition>,
        actions: &mut Vec<Action>,
    ) {
        if !gone.is_empty() {
            self.callbacks += 1;
            actions.push(how(gone));
        }
    }

    fn lose_all(&mut self, actions: &mut Vec<Action>) {
        let gone = std::mem::take(&mut self.owned).into_iter().collect();
        self.release(Action::Lose, gone, actions);
    }

    fn release_all(&mut self, actions: &mut Vec<Action>) {
        let gone = std::mem::take(&mut self.owned).into_iter().collect();
        self.release(Action::Revoke, gone, actions);
    }

    fn joined(
        &mut self,
        now: Monotonic,
        response: Result<JoinGroupResponse, ErrorCode>,
        actions: &mut Vec<Action>,
    ) {
        let response = match response {
            Ok(response) if response.error_code == 0 => response,
            Ok(response) if ErrorCode::from_wire(response.error_code) == ErrorCode::MemberIdRequired => {
                self.member_id = response.member_id.detached();
                self.state = State::Preparing;
                return;
            }
            Ok(response) => {
                return self.attempt_failed(now, ErrorCode::from_wire(response.error_code), actions);
            }
            Err(error) => return self.attempt_failed(now, error, actions),
        };
        self.member_id = response.member_id.detached();
        self.generation = response.generation_id;
        self.assignor = response.protocol_name.as_deref().and_then(Assignor::from_name);
        self.last_response = now;
        self.next_heartbeat = now + i64::from(self.config.heartbeat_interval_ms);
        self.reason = None;
        self.assigned_topics = None;
        if self.assignor.is_none() {
            return self.fail(ErrorCode::InconsistentGroupProtocol, actions);
        }
        if response.leader != self.member_id {
            self.watched.clear();
            return self.sync(Vec::new(), actions);
        }
        let Some(members) = requests::members(&response) else {
            return self.fail(ErrorCode::InconsistentGroupProtocol, actions);
        };
        let topics: BTreeSet<Arc<str>> =
            members.iter().flat_map(|member| member.subscription.topics.iter().cloned()).collect();
        self.watched = topics;
        actions.push(Action::WatchTopics(self.watched.iter().cloned().collect()));
        // A static member that came back leads again, but the assignment stands.
        self.state = State::Leading(if response.skip_assignment { Vec::new() } else { members });
    }

    fn see_topics(&mut self, now: Monotonic, mut topics: Topics, actions: &mut Vec<Action>) {
        topics.retain(|topic, _| self.watched.contains(topic));
        // As in the Java client, a leader without a rack assigns with rack awareness but rebalances only when
        // partitions change.
        let mut seen = topics.clone();
        if self.config.rack.is_none() {
            seen.values_mut().flatten().for_each(BTreeSet::clear);
        }
        if let State::Leading(members) = &self.state {
            if self.coordinator.is_none() {
                // The coordinator has moved since the JoinGroup response, so SyncGroup cannot be sent.
                return self.attempt_failed(now, ErrorCode::NotCoordinator, actions);
            }
            let members = members.clone();
            let assignor = self.assignor.unwrap_or(Assignor::Range);
            let assigned = assignor.assign(&topics, &members);
            self.assigned_topics = Some(seen);
            self.last_response = self.last_response.max(now);
            self.sync(members.into_iter().zip(assigned).collect(), actions);
        } else if self.assigned_topics.as_ref().is_some_and(|assigned| *assigned != seen) {
            self.assigned_topics = Some(seen);
            self.want_rejoin("the partitions of the group's topics changed");
        }
    }

    fn sync(&mut self, assigned: Vec<(Member, Vec<TopicPartition>)>, actions: &mut Vec<Action>) {
        self.state = State::Syncing;
        match self.sync_request(assigned) {
            Ok(request) => actions.push(Action::Sync(self.attempt, request)),
            Err(_) => self.fail(ErrorCode::InvalidRequest, actions),
        }
    }

    fn synced(
        &mut self,
        now: Monotonic,
        response: Result<SyncGroupResponse, ErrorCode>,
        actions: &mut Vec<Action>,
    ) {
        let response = match response {
            Ok(response) if response.error_code == 0 => response,
            Ok(response) => {
                return self.attempt_failed(now, ErrorCode::from_wire(response.error_code), actions);
            }
            Err(error) => return self.attempt_failed(now, error, actions),
        };
        self.last_response = now;
        let Ok(assigned) = assignors::decode_assignment(response.assignment) else {
            return self.fail(ErrorCode::InconsistentGroupProtocol, actions);
        };
        let all = assigned.len();
        // The subscription may have changed since the leader received it.
        let assigned: BTreeSet<_> = assigned.into_iter().filter(|p| self.topics.contains(&p.topic)).collect();
        if assigned.len() < all {
            self.want_rejoin("the subscription changed during the rebalance");
        }
        self.last_assigned = assigned.iter().cloned().collect();
        let gone: Vec<_> = self.owned.extract_if(.., |partition| !assigned.contains(partition)).collect();
        let added = assigned.into_iter().filter(|partition| !self.owned.contains(partition)).collect();
        self.state = State::Completing { added, rejoin: !gone.is_empty() };
        self.release(Action::Revoke, gone, actions);
    }

    /// JoinGroup or SyncGroup failed.
    fn attempt_failed(&mut self, now: Monotonic, error: ErrorCode, actions: &mut Vec<Action>) {
        self.state = State::Unjoined;
        self.back_off(now);
        match error {
            // Another member started a rebalance, so rejoin without a backoff.
            ErrorCode::RebalanceInProgress => self.retry_at = now,
            _ => self.on_error(now, error, actions),
        }
        if self.state == State::Unjoined {
            self.rejoin = true;
        }
    }

    /// Forgets the coordinator. A pending SyncGroup is abandoned at once, instead of timing out on a vanished host: the
    /// new coordinator may know the assignment, and a new JoinGroup obtains it.
    fn lose_coordinator(&mut self) {
        self.coordinator = None;
        self.heartbeat_sent = false;
        if self.state == State::Syncing {
            self.attempt += 1;
            self.state = State::Unjoined;
            self.rejoin = true;
        }
    }

    /// Handles an error from the coordinator, whichever request it was for.
    fn on_error(&mut self, now: Monotonic, error: ErrorCode, actions: &mut Vec<Action>) {
        match error {
            ErrorCode::None | ErrorCode::CoordinatorLoadInProgress => {}
            ErrorCode::RebalanceInProgress => self.want_rejoin("the group is rebalancing"),
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => {
                // After ILLEGAL_GENERATION the coordinator still knows the member, so it keeps its id.
                self.end_generation(error == ErrorCode::UnknownMemberId);
                self.reason = Some(error.name());
                self.lose_all(actions);
            }
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NetworkException
            | ErrorCode::RequestTimedOut => {
                self.lose_coordinator();
                self.back_off(now);
            }
            error if error.is_retriable() => {}
            error => self.fail(error, actions),
        }
    }

    fn fail(&mut self, error: ErrorCode, actions: &mut Vec<Action>) {
        self.end_generation(error == ErrorCode::FencedInstanceId);
        self.lose_all(actions);
        self.polled = false;
        if error == ErrorCode::FencedInstanceId {
            self.state = State::Over;
        }
        actions.push(Action::Fail(error));
    }

    fn leave(&mut self, reason: &'static str, actions: &mut Vec<Action>) {
        // A static member's place waits for it until its session ends.
        if self.config.group_instance_id.is_none() && !self.member_id.is_empty() {
            actions.push(Action::Leave(self.leave_request(reason)));
        }
        self.end_generation(true);
    }

    fn end_generation(&mut self, forget_member: bool) {
        self.generation = -1;
        self.attempt += 1;
        self.heartbeat_sent = false;
        self.assigned_topics = None;
        self.watched.clear();
        self.state = State::Unjoined;
        if forget_member {
            self.member_id = Str::EMPTY;
        }
    }

    fn want_rejoin(&mut self, reason: &'static str) {
        self.rejoin = true;
        self.reason.get_or_insert(reason);
    }

    fn back_off(&mut self, now: Monotonic) {
        self.retry_at = now + self.config.retry_backoff_ms;
    }

    fn find_coordinator(&mut self, actions: &mut Vec<Action>) {
        self.finding = true;
        actions.push(Action::FindCoordinator);
    }
}

#[cfg(test)]
mod tests;
