//! Seeded random sequences of requests, commits, append failures and clock advances. Checks that every request gets
//! exactly one response, that the state stays consistent, and that replaying the log restores the committed offsets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ottla_model::{ErrorCode, Now, Offset, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::api::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};

use super::*;
use crate::group::classic_state::GroupState;
use crate::machine::{Append, ClientContext, ImageUpdate, StateMachine};

const GROUPS: [&str; 3] = ["a", "b", "c"];
const TOPICS: [&str; 2] = ["t", "u"];
const PROTOCOLS: [&str; 3] = ["range", "roundrobin", "sticky"];

/// An xorshift64* random number generator.
pub(crate) struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) % bound
    }

    pub fn one_of<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize].clone()
    }

    pub fn percent_true(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

struct Walk {
    rng: Rng,
    coordinator: GroupCoordinator,
    now: Now,
    tickets: u64,
    outstanding: BTreeSet<Ticket>,
    undecided: VecDeque<Append>,
    log: Vec<Record>,
    /// Member ids from JoinGroup responses, with group and generation. Most requests use one of these.
    known: Vec<(Str, Str, i32)>,
}

impl Walk {
    fn new(seed: u64) -> Self {
        let config = CoordinatorConfig { max_size: 4, offsets_retention_ms: 1_000_000, ..Default::default() };
        let mut coordinator = GroupCoordinator::new(config, seed);
        coordinator.on_loaded(Now::at(0), &Default::default());
        Self {
            rng: Rng::new(seed),
            coordinator,
            now: Now::at(0),
            tickets: 0,
            outstanding: BTreeSet::new(),
            undecided: VecDeque::new(),
            log: Vec::new(),
            known: Vec::new(),
        }
    }

    fn take(&mut self, actions: Actions) {
        for (ticket, response) in actions.replies {
            assert!(self.outstanding.remove(&ticket), "{ticket:?} got two responses");
            if let Response::JoinGroup(response) = response
                && !response.member_id.is_empty()
            {
                // The response does not name the group. A wrong guess produces a request from an unknown member.
                let group = Str::from(self.rng.one_of(&GROUPS));
                self.known.push((group, response.member_id, response.generation_id));
            }
        }
        self.undecided.extend(actions.appends);
    }

    fn step(&mut self, event: Event) {
        let actions = self.coordinator.step(self.now, event);
        self.take(actions);
        self.check();
    }

    fn decide(&mut self) {
        let Some(append) = self.undecided.pop_front() else { return };
        if self.rng.percent_true(15) {
            self.step(Event::AppendFailed { append: append.id, error: ErrorCode::NotEnoughReplicas });
        } else {
            let base_offset = Offset(self.log.len() as i64);
            self.log.extend(append.records);
            self.step(Event::Committed { append: append.id, base_offset });
        }
    }

    fn walk(&mut self) {
        match self.rng.below(10) {
            0..=3 => self.decide(),
            4 => {
                let ms = self.rng.one_of(&[10, 1_000, 4_000, 20_000, 600_000]);
                self.now = self.now.after(ms);
                self.step(Event::Tick);
            }
            5 if self.rng.percent_true(5) => {
                let (image, changes) = (&Default::default(), &Default::default());
                let update = ImageUpdate { image, changes, deleted_topics: &[("u".into(), Uuid::ZERO)] };
                let actions = self.coordinator.on_image(self.now, &update);
                self.take(actions);
                self.check();
            }
            _ => {
                self.tickets += 1;
                let ticket = Ticket(self.tickets);
                self.outstanding.insert(ticket);
                let version = self.rng.below(10) as i16;
                let context = ClientContext { version, client_id: "c".into(), client_host: "/h".into() };
                let request = self.request();
                self.step(Event::Request { ticket, context, request });
            }
        }
    }

    fn request(&mut self) -> Request {
        let non_member = (Str::from(self.rng.one_of(&GROUPS)), Str::EMPTY, -1);
        let (mut group_id, member_id, mut generation_id) = match self.known.len() {
            0 => non_member,
            _ if self.rng.percent_true(30) => non_member,
            count => {
                let recent = count.saturating_sub(6) as u64;
                self.known[(recent + self.rng.below(count as u64 - recent)) as usize].clone()
            }
        };
        // If the member belongs to a group, use that group and its current generation.
        for (id, group) in &self.coordinator.groups {
            let Some(group) = group.classic() else { continue };
            if group.members.contains_key(&member_id) || group.pending_members.contains_key(&member_id) {
                (group_id, generation_id) = (id.clone(), group.generation);
            }
        }
        let instance = self.rng.percent_true(20).then(|| Str::from(self.rng.one_of(&["i", "j"])));
        match self.rng.below(12) {
            0..=3 => {
                let protocols = PROTOCOLS.iter().filter(|_| self.rng.percent_true(70));
                let protocols = protocols.map(|name| JoinGroupRequestProtocol {
                    name: (*name).into(),
                    metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff"),
                });
                let protocols = protocols.collect();
                let request = JoinGroupRequest {
                    group_id,
                    session_timeout_ms: self.rng.one_of(&[6_000, 30_000]),
                    rebalance_timeout_ms: self.rng.one_of(&[5_000, 60_000]),
                    member_id,
                    group_instance_id: instance,
                    protocol_type: self.rng.one_of(&["consumer", "consumer", "consumer", "connect"]).into(),
                    protocols,
                    reason: None,
                };
                let member_uuid = (u128::from(self.tickets) << 96).to_be_bytes();
                Request::JoinGroup { request, member_uuid }
            }
            4 | 5 => Request::SyncGroup(SyncGroupRequest {
                group_id,
                generation_id,
                assignments: vec![SyncGroupRequestAssignment {
                    member_id: member_id.clone(),
                    assignment: Bytes::from_static(b"mine"),
                }],
                member_id,
                ..Default::default()
            }),
            6 => Request::Heartbeat(HeartbeatRequest {
                group_id,
                generation_id,
                member_id,
                group_instance_id: instance,
            }),
            7 if self.rng.percent_true(50) => Request::LeaveGroup(LeaveGroupRequest {
                group_id,
                members: vec![MemberIdentity { member_id, group_instance_id: instance, reason: None }],
                ..Default::default()
            }),
            7 => Request::ListGroups(ListGroupsRequest::default()),
            8 | 9 => {
                let partitions = vec![OffsetCommitRequestPartition {
                    partition_index: self.rng.below(3) as i32,
                    committed_offset: self.tickets as i64,
                    ..Default::default()
                }];
                let topic = self.rng.one_of(&TOPICS).into();
                Request::OffsetCommit(OffsetCommitRequest {
                    group_id,
                    generation_id_or_member_epoch: generation_id,
                    member_id,
                    topics: vec![OffsetCommitRequestTopic { name: topic, partitions, ..Default::default() }],
                    ..Default::default()
                })
            }
            10 => {
                let group = OffsetFetchRequestGroup { group_id, ..Default::default() };
                Request::OffsetFetch { group, require_stable: self.rng.percent_true(50) }
            }
            _ if self.rng.percent_true(50) => Request::DeleteGroups(vec![group_id]),
            _ => Request::OffsetDelete(OffsetDeleteRequest {
                group_id,
                topics: vec![OffsetDeleteRequestTopic {
                    name: self.rng.one_of(&TOPICS).into(),
                    partitions: vec![OffsetDeleteRequestPartition { partition_index: 1 }],
                }],
            }),
        }
    }

    /// Checks the invariants that must hold after every step.
    fn check(&self) {
        for (id, group) in &self.coordinator.groups {
            assert!(
                group.body.is_some() || !group.offsets.is_empty() || group.in_flight > 0,
                "{id} has no group, offsets or in-flight commits"
            );
            let Some(group) = group.classic() else { continue };
            let joining = group.members.values().filter(|member| member.joining.is_some()).count();
            assert_eq!(joining, group.joining, "{id}: wrong count of pending JoinGroup requests");
            let instances: BTreeMap<Str, Str> = group
                .members
                .iter()
                .filter_map(|(id, m)| Some((m.instance_id.clone()?, id.clone())))
                .collect();
            assert_eq!(instances, group.static_members, "{id}: static_members does not match the members");
            assert!(
                group.pending_sync.iter().all(|member| group.members.contains_key(member)),
                "{id}: pending_sync contains an unknown member"
            );
            assert!(
                group.pending_members.keys().all(|member| !group.members.contains_key(member)),
                "{id}: a pending member is also a member"
            );
            match group.state {
                GroupState::Empty | GroupState::Dead => {
                    assert!(group.members.is_empty(), "{id}: {}", group.state)
                }
                GroupState::CompletingRebalance | GroupState::Stable => {
                    let leader = group.leader.as_ref().expect("a group with members has a leader");
                    assert!(group.members.contains_key(leader), "{id}: the leader is not a member");
                    assert!(group.select_protocol().is_some(), "{id}: members have no common protocol");
                }
                GroupState::PreparingRebalance => {}
            }
            if group.state != GroupState::CompletingRebalance {
                assert!(
                    group.members.values().all(|member| member.syncing.is_none()),
                    "{id}: a SyncGroup request is pending outside CompletingRebalance"
                );
            }
        }
    }

    /// Checks that a coordinator loaded from the log has the same offsets.
    fn check_replay(&mut self) {
        while !self.undecided.is_empty() {
            self.decide();
        }
        let mut replayed = GroupCoordinator::new(self.coordinator.config.clone(), 1);
        for (offset, record) in self.log.iter().enumerate() {
            replayed.replay(Offset(offset as i64), None, &record.key, record.value.as_ref()).unwrap();
        }
        let offsets = |coordinator: &GroupCoordinator| {
            let of_group = |(id, group): (&Str, &Group)| {
                let offsets = group.offsets.iter().map(|(topic, partition, value)| {
                    ((id.clone(), topic.clone(), partition), (value.offset, value.record_offset))
                });
                offsets.collect::<Vec<_>>()
            };
            coordinator.groups.iter().flat_map(of_group).collect::<BTreeMap<_, _>>()
        };
        assert_eq!(offsets(&replayed), offsets(&self.coordinator));
    }
}

#[test]
fn every_request_gets_one_response_and_state_stays_consistent() {
    for seed in 1..=150 {
        let mut walk = Walk::new(seed);
        for _ in 0..1_000 {
            walk.walk();
        }
        walk.check_replay();
        walk.step(Event::Unload);
        assert!(walk.outstanding.is_empty(), "seed {seed}: no response for {:?}", walk.outstanding);
    }
}
