//! Membership in a consumer group (KIP-848) or a share group (KIP-932), as a state machine.
//!
//! The coordinator computes the assignment and returns it in heartbeat responses. The member reconciles: it revokes the
//! partitions that it must give up, takes the new ones, and acknowledges the result in its next heartbeat. A share
//! group's heartbeat has a subset of a consumer group's fields, so both use the messages of consumer groups here.
//!
//! Invariants:
//! - A heartbeat reports a partition as owned until the application has released it ([`Event::Released`]).
//! - Partitions are added only while no revocation is pending, and the member rejoins only after it has released all.
//! - After the membership has ended, partitions are lost, never revoked, because offsets can no longer be committed.
//! - One heartbeat is in flight at a time. A heartbeat that leaves the group replaces it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_model::{ErrorCode, Monotonic, TopicPartition, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatRequestTopicPartitions,
    ConsumerGroupHeartbeatResponse,
};

use super::membership::MembershipConfig;

/// The member epoch with which a member joins.
const JOIN_EPOCH: i32 = 0;
/// The member epoch with which a member leaves, and which it has outside the group.
const LEAVE_EPOCH: i32 = -1;
/// The member epoch with which a static member leaves. Its assignment is kept until its session times out.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A partition by topic id and index.
type PartitionId = (Uuid, i32);

/// An input to the membership.
#[derive(Clone, Debug)]
pub enum Event {
    /// Replaces the subscription with these topics. An empty list unsubscribes.
    Subscribe(Vec<Arc<str>>),
    /// Replaces the subscription with a regular expression that the coordinator evaluates.
    SubscribeRegex(Str),
    /// The successful response to the last [`Action::Heartbeat`], or its error code.
    Heartbeat(Result<ConsumerGroupHeartbeatResponse, ErrorCode>),
    /// The result of [`Action::ResolveTopics`]. Topics that were not found are absent.
    TopicNames(BTreeMap<Uuid, Arc<str>>),
    /// Another request with this member epoch, such as a commit, failed with this error.
    CoordinatorError(i32, ErrorCode),
    /// The application has completed one [`Action::Revoke`] or [`Action::Lose`].
    Released,
    Close,
    Tick,
}

/// A task for the caller.
#[derive(Clone, PartialEq, Debug)]
pub enum Action {
    /// Send this to the coordinator, and discard the response to any earlier heartbeat.
    Heartbeat(Box<ConsumerGroupHeartbeatRequest>),
    /// Look up the names of these topics.
    ResolveTopics(Vec<Uuid>),
    /// Stop fetching these partitions, commit if configured, call the listener, then send [`Event::Released`].
    Revoke(Vec<TopicPartition>),
    /// Like `Revoke`, but other members may already own the partitions.
    Lose(Vec<TopicPartition>),
    /// These partitions were added. [`ModernMembership::owned`] returns the full assignment.
    Assign(Vec<TopicPartition>),
    /// The coordinator rejected this member; report the error. The next poll retries, unless the error is fatal.
    Fail(ErrorCode),
}

/// The fields that the next heartbeat must carry, because the coordinator may not know their values.
#[derive(Clone, Copy, Debug, Default)]
struct Unsent {
    config: bool,
    subscription: bool,
    owned: bool,
}

impl Unsent {
    /// A full heartbeat, to which the coordinator responds with the assignment.
    const ALL: Self = Self { config: true, subscription: true, owned: true };
}

/// A member of a consumer group or a share group.
#[derive(Debug)]
pub struct ModernMembership {
    config: MembershipConfig,
    /// `group.remote.assignor`.
    assignor: Option<Str>,
    /// Chosen by the client, and kept when the member rejoins.
    member_id: Str,
    epoch: i32,
    topics: Vec<Arc<str>>,
    /// Empty after a regular expression was replaced: an absent one would leave it in effect at the coordinator.
    regex: Option<Str>,
    /// The last assignment from the coordinator, or `None` before the first.
    target: Option<BTreeSet<PartitionId>>,
    /// Whether the application has yet to be notified that the target was reached.
    is_target_new: bool,
    /// The partitions of the application, including those in `revoking`.
    owned: BTreeMap<PartitionId, TopicPartition>,
    revoking: BTreeSet<PartitionId>,
    /// The number of [`Event::Released`] that are outstanding.
    callbacks: u32,
    /// The names of the topics in the target, as far as they are known.
    names: BTreeMap<Uuid, Arc<str>>,
    /// When missing names may be looked up, or `None` while a lookup is in flight.
    resolve_at: Option<Monotonic>,
    unsent: Unsent,
    is_in_flight: bool,
    next_heartbeat: Monotonic,
    /// The end of the backoff after an error.
    retry_at: Monotonic,
    last_poll: Monotonic,
    /// Whether the application has polled since the member timed out or was rejected.
    polled: bool,
    /// Whether the consumer was closed, or another process has its instance id.
    is_over: bool,
}

impl ModernMembership {
    /// Creates a member that joins once it has a subscription and the application has polled.
    pub fn new(config: MembershipConfig, assignor: Option<Str>, member_id: Str) -> Self {
        Self {
            config,
            assignor,
            member_id,
            epoch: LEAVE_EPOCH,
            topics: Vec::new(),
            regex: None,
            target: None,
            is_target_new: false,
            owned: BTreeMap::new(),
            revoking: BTreeSet::new(),
            callbacks: 0,
            names: BTreeMap::new(),
            resolve_at: Some(Monotonic(0)),
            unsent: Unsent::ALL,
            is_in_flight: false,
            next_heartbeat: Monotonic(0),
            retry_at: Monotonic(0),
            last_poll: Monotonic(0),
            polled: false,
            is_over: false,
        }
    }

    /// Returns the application's partitions with their topic ids, including those that it is revoking.
    pub fn owned(&self) -> impl Iterator<Item = (Uuid, &TopicPartition)> {
        self.owned.iter().map(|((topic_id, _), partition)| (*topic_id, partition))
    }

    /// Returns the member epoch and the member id for commits, or `None` outside the group.
    pub fn identity(&self) -> Option<(i32, &Str)> {
        (self.epoch > JOIN_EPOCH).then_some((self.epoch, &self.member_id))
    }

    /// Records a poll, which lets a member that timed out or was rejected join again.
    pub fn polled(&mut self, at: Monotonic) {
        self.polled_at(at);
        self.polled = true;
    }

    /// Records the time of the application's last poll.
    pub fn polled_at(&mut self, at: Monotonic) {
        self.last_poll = self.last_poll.max(at);
    }

    /// Returns whether the membership is blocked until the application polls.
    pub fn waits_for_poll(&self) -> bool {
        !self.polled && !self.is_over
    }

    /// Returns when the next [`Event::Tick`] is due.
    pub fn next_deadline(&self) -> Monotonic {
        let resolve_at = self.resolve_at.filter(|_| self.callbacks == 0 && !self.unresolved().is_empty());
        [self.poll_deadline(), self.heartbeat_at(), resolve_at]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(Monotonic::MAX)
    }

    pub fn step(&mut self, now: Monotonic, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.is_over {
            return actions;
        }
        self.handle(now, event, &mut actions);
        if self.poll_deadline().is_some_and(|deadline| now >= deadline) {
            self.polled = false;
            self.leave(&mut actions);
        }
        self.reconcile(now, &mut actions);
        if self.heartbeat_at().is_some_and(|due| now >= due) {
            self.epoch = self.epoch.max(JOIN_EPOCH);
            self.is_in_flight = true;
            actions.push(Action::Heartbeat(Box::new(self.heartbeat_request())));
        }
        actions
    }

    fn handle(&mut self, now: Monotonic, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Subscribe(mut topics) => {
                topics.sort();
                topics.dedup();
                self.subscribe(topics, self.regex.as_ref().map(|_| Str::EMPTY), actions);
            }
            Event::SubscribeRegex(regex) => self.subscribe(Vec::new(), Some(regex), actions),
            Event::Heartbeat(response) => {
                self.is_in_flight = false;
                match response {
                    // The member has left since it sent the heartbeat.
                    _ if self.epoch < JOIN_EPOCH => {}
                    Ok(response) => self.on_response(now, response),
                    Err(error) => self.on_error(now, error, actions),
                }
            }
            Event::TopicNames(names) => {
                self.names.extend(names);
                self.resolve_at = Some(now + self.config.retry_backoff_ms.max(1));
            }
            Event::CoordinatorError(epoch, error) if epoch == self.epoch => match error {
                ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                    self.on_error(now, error, actions)
                }
                // A heartbeat returns the current epoch, or the reason why the member has none.
                _ => self.next_heartbeat = now,
            },
            Event::Released => {
                self.callbacks = self.callbacks.saturating_sub(1);
                for partition in std::mem::take(&mut self.revoking) {
                    self.owned.remove(&partition);
                    self.unsent.owned = true;
                }
            }
            Event::Close => {
                self.owned.clear();
                self.leave(actions);
                self.is_over = true;
            }
            Event::CoordinatorError(..) | Event::Tick => {}
        }
    }

    fn subscribe(&mut self, topics: Vec<Arc<str>>, regex: Option<Str>, actions: &mut Vec<Action>) {
        self.unsent.subscription |= topics != self.topics || regex != self.regex;
        (self.topics, self.regex) = (topics, regex);
        if !self.is_subscribed() {
            self.leave(actions);
        }
    }

    fn is_subscribed(&self) -> bool {
        !self.topics.is_empty() || self.regex.as_ref().is_some_and(|regex| !regex.is_empty())
    }

    fn poll_deadline(&self) -> Option<Monotonic> {
        (self.epoch >= JOIN_EPOCH).then(|| self.last_poll + i64::from(self.config.max_poll_interval_ms))
    }

    /// Returns when the next heartbeat is due, or `None` if it waits for an event.
    fn heartbeat_at(&self) -> Option<Monotonic> {
        let may_join = self.is_subscribed() && self.polled && self.callbacks == 0 && !self.is_over;
        if self.is_in_flight || (self.epoch < JOIN_EPOCH && !may_join) {
            return None;
        }
        let has_changes = self.unsent.subscription || self.unsent.owned;
        Some(if has_changes { self.retry_at } else { self.next_heartbeat.max(self.retry_at) })
    }

    fn on_response(&mut self, now: Monotonic, response: ConsumerGroupHeartbeatResponse) {
        if response.member_epoch <= JOIN_EPOCH {
            // A successful response always has an epoch. Retry as if the response had been lost.
            return self.back_off(now);
        }
        self.epoch = response.member_epoch;
        self.next_heartbeat = now + i64::from(response.heartbeat_interval_ms.max(1));
        let Some(assignment) = response.assignment else { return };
        let topics = assignment.topic_partitions.iter();
        let target: BTreeSet<PartitionId> =
            topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect();
        if self.target.as_ref() == Some(&target) {
            return;
        }
        // The coordinator also waits for the revocation of partitions that the application never received.
        let mut previous = self.target.iter().flatten();
        self.unsent.owned |= previous.any(|old| !target.contains(old) && !self.owned.contains_key(old));
        self.names.retain(|id, _| assignment.topic_partitions.iter().any(|topic| topic.topic_id == *id));
        self.target = Some(target);
        self.is_target_new = true;
    }

    fn on_error(&mut self, now: Monotonic, error: ErrorCode, actions: &mut Vec<Action>) {
        self.back_off(now);
        let is_member = self.epoch > JOIN_EPOCH;
        match error {
            _ if error.is_retriable() => {}
            // The coordinator still has the member, and rejects a join while its instance id is in use.
            ErrorCode::FencedMemberEpoch if self.config.group_instance_id.is_some() => self.leave(actions),
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => self.end_membership(actions),
            // The group was deleted. In the response to a join, this error means that the group has another type.
            ErrorCode::GroupIdNotFound if is_member => self.end_membership(actions),
            _ => {
                self.is_over = error == ErrorCode::FencedInstanceId;
                self.polled = false;
                match is_member && !self.is_over {
                    true => self.leave(actions),
                    false => self.end_membership(actions),
                }
                actions.push(Action::Fail(error));
            }
        }
    }

    /// Delays the next heartbeat and makes it a full one, because the last may or may not have been processed.
    fn back_off(&mut self, now: Monotonic) {
        self.retry_at = now + self.config.retry_backoff_ms;
        self.unsent = Unsent::ALL;
    }

    /// Takes the next step from the owned partitions towards the target.
    fn reconcile(&mut self, now: Monotonic, actions: &mut Vec<Action>) {
        let Some(target) = self.target.as_ref().filter(|_| self.callbacks == 0) else { return };
        self.revoking = self.owned.keys().filter(|id| !target.contains(id)).copied().collect();
        if !self.revoking.is_empty() {
            self.callbacks += 1;
            return actions
                .push(Action::Revoke(sorted(self.revoking.iter().map(|id| self.owned[id].clone()))));
        }
        let unresolved = self.unresolved();
        let is_complete = unresolved.is_empty();
        match self.resolve_at {
            _ if is_complete => {}
            None => return,
            Some(due) if now >= due => {
                self.resolve_at = None;
                return actions.push(Action::ResolveTopics(unresolved.into_iter().collect()));
            }
            // A topic that was not found does not delay the others.
            Some(_) => {}
        }
        let named = |&(topic_id, partition): &PartitionId| {
            let topic = self.names.get(&topic_id)?.clone();
            Some(((topic_id, partition), TopicPartition { topic, partition }))
        };
        let added: Vec<_> =
            target.iter().filter(|id| !self.owned.contains_key(id)).filter_map(named).collect();
        if !added.is_empty() || (self.is_target_new && is_complete) {
            self.is_target_new = false;
            self.unsent.owned |= !added.is_empty();
            actions.push(Action::Assign(sorted(added.iter().map(|(_, partition)| partition.clone()))));
            self.owned.extend(added);
        }
    }

    /// Returns the topics in the target whose names are not known.
    fn unresolved(&self) -> BTreeSet<Uuid> {
        let topic_ids = self.target.iter().flatten().map(|(topic_id, _)| *topic_id);
        topic_ids.filter(|topic_id| !self.names.contains_key(topic_id)).collect()
    }

    /// Ends the membership, and notifies the coordinator if it may know the member.
    fn leave(&mut self, actions: &mut Vec<Action>) {
        if self.epoch >= JOIN_EPOCH {
            let is_static = self.config.group_instance_id.is_some();
            self.is_in_flight = true;
            let epoch = if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
            actions.push(Action::Heartbeat(Box::new(self.request(epoch))));
        }
        self.end_membership(actions);
    }

    fn end_membership(&mut self, actions: &mut Vec<Action>) {
        (self.epoch, self.target, self.unsent) = (LEAVE_EPOCH, None, Unsent::ALL);
        // The application has already been asked to release the partitions that it is revoking.
        let revoking = std::mem::take(&mut self.revoking);
        let owned = std::mem::take(&mut self.owned).into_iter();
        let lost = sorted(owned.filter(|(id, _)| !revoking.contains(id)).map(|(_, partition)| partition));
        if !lost.is_empty() {
            self.callbacks += 1;
            actions.push(Action::Lose(lost));
        }
    }

    /// Returns a heartbeat with only the fields that identify the member.
    fn request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.config.group_id.clone(),
            member_id: self.member_id.clone(),
            member_epoch,
            instance_id: self.config.group_instance_id.clone(),
            ..Default::default()
        }
    }

    /// Returns the next heartbeat, and marks its fields as sent.
    fn heartbeat_request(&mut self) -> ConsumerGroupHeartbeatRequest {
        let (unsent, mut request) = (std::mem::take(&mut self.unsent), self.request(self.epoch));
        if unsent.config {
            request.rack_id = self.config.rack.clone();
            request.rebalance_timeout_ms = self.config.max_poll_interval_ms;
            request.server_assignor = self.assignor.clone();
        }
        if unsent.subscription {
            request.subscribed_topic_names =
                Some(self.topics.iter().map(|topic| Str::from(&**topic)).collect());
            request.subscribed_topic_regex = self.regex.clone();
        }
        if unsent.owned {
            let topics = by_topic(self.owned.keys().copied());
            let topic = |(topic_id, partitions)| ConsumerGroupHeartbeatRequestTopicPartitions {
                topic_id,
                partitions,
            };
            request.topic_partitions = Some(topics.map(topic).collect());
        }
        request
    }
}

/// Groups the entries of partitions by topic id, as requests list them.
pub fn by_topic<T>(partitions: impl IntoIterator<Item = (Uuid, T)>) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    for (topic_id, partition) in partitions {
        topics.entry(topic_id).or_default().push(partition);
    }
    topics.into_iter()
}

fn sorted(partitions: impl Iterator<Item = TopicPartition>) -> Vec<TopicPartition> {
    let mut partitions: Vec<_> = partitions.collect();
    partitions.sort();
    partitions
}

#[cfg(test)]
mod tests;
