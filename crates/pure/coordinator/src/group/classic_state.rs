//! The state of a classic group and its members. The request handlers are in `classic`.

mod subscription;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use ottla_metadata::configs::pauses::Pauses;
use ottla_model::{ErrorCode, Millis, Monotonic};
use ottla_protocol::Str;
use ottla_protocol::api::join_group::JoinGroupResponseMember;

use crate::group::timers::{Timer, TimerKey, Timers};
use crate::machine::Ticket;

/// The protocol type of Kafka consumers, the only type whose subscriptions the coordinator can parse.
pub(crate) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum GroupState {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
    /// The group is being deleted, and its tombstones are not committed yet.
    Dead,
}

impl GroupState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An assignment protocol that a member supports, with the member's metadata for the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Protocol {
    pub name: Str,
    pub metadata: Bytes,
}

/// The parameters from a member's JoinGroup request, and its assignment.
#[derive(Clone, Debug)]
pub(crate) struct MemberState {
    pub client_id: Str,
    pub client_host: Str,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The supported protocols in order of preference. Names are unique.
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub instance_id: Option<Str>,
    pub state: MemberState,
    /// The pending JoinGroup request and its version.
    pub joining: Option<(Ticket, i16)>,
    /// The pending SyncGroup request.
    pub syncing: Option<Ticket>,
    /// Whether the member has yet to complete its first join.
    pub is_new: bool,
    pub session: Timer,
}

impl Member {
    pub fn new(instance_id: Option<Str>, state: MemberState) -> Self {
        Self { instance_id, state, joining: None, syncing: None, is_new: false, session: Timer::default() }
    }

    /// Returns whether a pending JoinGroup or SyncGroup keeps the member alive. This does not apply to a new member,
    /// which must complete its join before its timer expires.
    pub fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }

    pub fn metadata(&self, protocol: Option<&Str>) -> Bytes {
        let offered = |name: &Str| self.state.protocols.iter().find(|protocol| protocol.name == *name);
        protocol.and_then(offered).map(|protocol| protocol.metadata.clone()).unwrap_or_default()
    }
}

/// The assignment of one generation.
#[derive(Debug)]
pub(crate) struct Assignment {
    /// By member id.
    pub members: BTreeMap<Str, Bytes>,
    /// Whether the coordinator has removed a paused partition from what the group's leader assigned.
    pub is_reduced: bool,
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub id: Str,
    /// A rebalance reaches `Stable` only from `CompletingRebalance`, and `Empty` only without members.
    pub state: GroupState,
    /// The state before the last transition. A rebalance that follows `Empty` is an initial one.
    pub previous_state: GroupState,
    /// The time of the last state transition. Records written by old brokers do not have it.
    pub state_since: Option<Millis>,
    /// Rises by one, and may wrap, whenever a join phase completes, even without members.
    pub generation: i32,
    /// Set by the first member of an empty group, and required of all others. `None` in a simple group.
    pub protocol_type: Option<Str>,
    /// The protocol selected for `generation`. `None` if that has no members.
    pub protocol_name: Option<Str>,
    /// The member that computes the assignment. It is in `members` when a join phase completes with any.
    pub leader: Option<Str>,
    /// By member id. `static_members`, `joining` and `offers` are derived from it, and change with it.
    pub members: BTreeMap<Str, Member>,
    /// Instance id to member id.
    pub static_members: BTreeMap<Str, Str>,
    /// Member ids that were returned with MEMBER_ID_REQUIRED and have not been used to join yet.
    pub pending_members: BTreeMap<Str, Timer>,
    /// Members of this generation that have not sent SyncGroup.
    pub pending_sync: BTreeSet<Str>,
    /// Ends the join phase, or the current initial delay.
    pub join_timer: Timer,
    /// Removes the members that are still in `pending_sync`.
    pub sync_timer: Timer,
    /// During the initial rebalance: the current delay and the remaining rebalance timeout.
    pub initial_delay: Option<(i64, i64)>,
    /// Whether a member has joined during the current initial delay, which is then extended.
    pub new_member_added: bool,
    /// `None` if unknown: the members are not consumers, or a subscription cannot be parsed.
    pub subscribed_topics: Option<BTreeSet<Str>>,
    /// The number of members with a pending JoinGroup request.
    pub joining: usize,
    /// From a downgrade until the next generation: the epoch that each member had in the consumer group. It is accepted
    /// as the member's generation, so that a member that was behind keeps its partitions and rejoins.
    pub member_epochs: BTreeMap<Str, i32>,
    /// Whether the group comes from a downgrade, and its assignment may be incomplete.
    pub needs_rebalance: bool,
    /// Whether the coordinator has removed a paused partition from the last committed assignment.
    pub is_reduced: bool,
    /// The pauses that the last committed assignment follows, and those that this generation's is going to.
    pub withheld: Pauses,
    pub withholding: Option<Pauses>,
    /// If something is withheld: the partitions of the assignment before that.
    pub previously_assigned: Option<BTreeSet<(Str, i32)>>,
    /// Whether the group's pauses may differ from `withheld`.
    pub must_check_pauses: bool,
    /// The number of members that support each protocol.
    offers: BTreeMap<Str, usize>,
}

impl ClassicGroup {
    pub fn new(id: Str, now: Millis) -> Self {
        Self {
            id,
            state: GroupState::Empty,
            previous_state: GroupState::Empty,
            state_since: Some(now),
            generation: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_members: BTreeMap::new(),
            pending_sync: BTreeSet::new(),
            join_timer: Timer::default(),
            sync_timer: Timer::default(),
            initial_delay: None,
            new_member_added: false,
            subscribed_topics: None,
            joining: 0,
            needs_rebalance: false,
            is_reduced: false,
            withheld: Pauses::default(),
            withholding: None,
            previously_assigned: None,
            must_check_pauses: true,
            member_epochs: BTreeMap::new(),
            offers: BTreeMap::new(),
        }
    }

    pub fn transition(&mut self, now: Millis, state: GroupState) {
        // Members of an `Empty` group would never be assigned partitions, and a generation needs a leader.
        match state {
            GroupState::Empty => assert!(self.members.is_empty(), "group {} is not empty", self.id),
            GroupState::CompletingRebalance => assert!(
                self.leader.as_ref().is_some_and(|leader| self.members.contains_key(leader)),
                "generation {} of group {} has no leader",
                self.generation,
                self.id
            ),
            GroupState::Stable => assert_eq!(
                self.state,
                GroupState::CompletingRebalance,
                "group {} became stable without an assignment",
                self.id
            ),
            GroupState::PreparingRebalance | GroupState::Dead => {}
        }
        self.previous_state = self.state;
        self.state = state;
        self.state_since = Some(now);
    }

    /// Returns whether `generation` is the current one for this member.
    pub fn is_current(&self, member_id: &str, generation: i32) -> bool {
        generation == self.generation || self.member_epochs.get(member_id) == Some(&generation)
    }

    pub fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Adds a member that is not in the group yet.
    pub fn add(&mut self, member_id: Str, member: Member, protocol_type: &Str) {
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member_id.clone());
        }
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        if self.leader.is_none() {
            self.leader = Some(member_id.clone());
        }
        self.count_offers(&member.state.protocols, 1);
        self.joining += usize::from(member.joining.is_some());
        self.members.insert(member_id, member);
    }

    /// Adds a member that was loaded from the group's metadata record.
    pub fn add_loaded(&mut self, id: Str, instance_id: Option<Str>, state: MemberState, protocol_type: &Str) {
        self.add(id, Member::new(instance_id, state), protocol_type);
    }

    /// Removes a member or pending member and stops its timer. If it was the leader, another member takes over.
    pub fn remove(&mut self, timers: &mut Timers, member_id: &str) -> Option<Member> {
        let removed = self.members.remove_entry(member_id);
        if let Some((id, mut member)) = removed {
            timers.clear(&mut member.session, || session_key(&self.id, &id));
            self.count_offers(&member.state.protocols, -1);
            self.joining -= usize::from(member.joining.is_some());
            if let Some(instance_id) = &member.instance_id {
                self.static_members.remove(instance_id);
            }
            if self.is_leader(member_id) {
                self.leader = self.members.keys().next().cloned();
            }
            self.pending_sync.remove(member_id);
            return Some(member);
        }
        self.remove_pending(timers, member_id);
        None
    }

    /// Removes a pending member id. Returns false if the id is not pending.
    pub fn remove_pending(&mut self, timers: &mut Timers, member_id: &str) -> bool {
        let Some((id, mut timer)) = self.pending_members.remove_entry(member_id) else { return false };
        timers.clear(&mut timer, || session_key(&self.id, &id));
        true
    }

    pub fn set_protocols(&mut self, member_id: &str, protocols: Vec<Protocol>) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        let before = std::mem::replace(&mut member.state.protocols, protocols);
        let after = member.state.protocols.clone();
        self.count_offers(&before, -1);
        self.count_offers(&after, 1);
    }

    fn count_offers(&mut self, protocols: &[Protocol], by: isize) {
        for protocol in protocols {
            let count = self.offers.entry(protocol.name.clone()).or_default();
            *count = count.saturating_add_signed(by);
            if *count == 0 {
                self.offers.remove(&protocol.name);
            }
        }
    }

    pub fn set_session(&mut self, timers: &mut Timers, member_id: &str, due: Monotonic) {
        if let Some((id, _)) = self.members.get_key_value(member_id) {
            let id = id.clone();
            if let Some(member) = self.members.get_mut(member_id) {
                timers.set(&mut member.session, due, || session_key(&self.id, &id));
            }
        }
    }

    /// Returns whether a member with this protocol type and these protocols can join.
    pub fn supports(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.state == GroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| self.is_common(&protocol.name))
    }

    pub(crate) fn is_common(&self, protocol: &Str) -> bool {
        self.offers.get(protocol).copied().unwrap_or(0) == self.members.len()
    }

    /// Returns the protocol with the most votes among those that all members support. Ties go to the first by name.
    pub fn select_protocol(&self) -> Option<Str> {
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(choice) =
                member.state.protocols.iter().find(|protocol| self.is_common(&protocol.name))
            {
                *votes.entry(&choice.name).or_default() += 1;
            }
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.clone())
    }

    /// Returns the largest rebalance timeout of any member.
    pub fn rebalance_timeout_ms(&self) -> i64 {
        let longest = self.members.values().map(|member| member.state.rebalance_timeout_ms).max();
        i64::from(longest.unwrap_or(0).max(0))
    }

    pub fn has_all_members_joined(&self) -> bool {
        self.members.len() == self.joining && self.pending_members.is_empty()
    }

    /// Errors: `UNKNOWN_MEMBER_ID` (25), `FENCED_INSTANCE_ID` (82).
    pub fn validate_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(existing) if **existing != *member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Errors: `COORDINATOR_NOT_AVAILABLE` while the group is being deleted, `ILLEGAL_GENERATION`, `UNKNOWN_MEMBER_ID`,
    /// `REBALANCE_IN_PROGRESS`, `FENCED_INSTANCE_ID`.
    pub fn validate_offset_commit(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        if self.state == GroupState::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        if generation < 0 && self.state == GroupState::Empty {
            return Ok(());
        }
        if generation >= 0 || !member_id.is_empty() || instance_id.is_some() {
            self.validate_member(member_id, instance_id)?;
            if !self.is_current(member_id, generation) {
                return Err(ErrorCode::IllegalGeneration);
            }
        } else {
            return Err(ErrorCode::UnknownMemberId);
        }
        if self.state == GroupState::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    pub fn update_subscribed_topics(&mut self) {
        self.subscribed_topics = match (self.uses_consumer_protocol(), &self.protocol_name) {
            (false, _) => None,
            (true, _) if self.members.is_empty() => Some(BTreeSet::new()),
            (true, None) => None,
            (true, protocol) => {
                let metadata = self.members.values().map(|member| member.metadata(protocol.as_ref()));
                metadata
                    .map(|metadata| subscription::topics(&metadata))
                    .collect::<Option<Vec<_>>>()
                    .map(|topics| topics.into_iter().flatten().collect())
            }
        };
    }

    /// Returns whether the group subscribes to `topic`. A consumer group whose subscriptions cannot be parsed is
    /// treated as subscribed to every topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Returns the member list for the leader's JoinGroup response, with the metadata of the selected protocol.
    pub fn join_members(&self) -> Vec<JoinGroupResponseMember> {
        let describe = |(id, member): (&Str, &Member)| JoinGroupResponseMember {
            member_id: id.clone(),
            group_instance_id: member.instance_id.clone(),
            metadata: member.metadata(self.protocol_name.as_ref()),
        };
        self.members.iter().map(describe).collect()
    }
}

pub(crate) fn session_key(group: &Str, member: &Str) -> TimerKey {
    TimerKey::Session { group: group.clone(), member: member.clone() }
}
