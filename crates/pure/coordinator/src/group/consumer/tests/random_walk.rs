//! Seeded random runs of clients of both protocols through joins, crashes, lost responses, failed appends, topic
//! changes, pauses, resets and coordinator moves.
//!
//! After every step, no two members consume the same partition. Replaying the log, also a compacted one, yields the
//! live state, and the log passes the checks of Apache Kafka's replay. No member's commit follows a reset before the
//! partition is assigned again. Once the faults stop, exactly the partitions that are not paused are consumed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::configs::pauses::{self, Pauses};
use ottla_model::ConfigResourceType;
use ottla_model::ErrorCode::{
    FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, IllegalGeneration, UnknownMemberId,
};
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::join_group::JoinGroupResponse;
use ottla_protocol::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use ottla_protocol::records::metadata::ConfigRecord;

use super::*;
use crate::group::body::Body;
use crate::group::consumer::member::sorted;
use crate::group::coordinator::random_walk::Rng;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::ModernGroup;
use crate::group::records::Decoded;

const TOPICS: [&str; 3] = ["t1", "t2", "u"];
const REGEX: &str = "t.";
const SEEDS: u64 = 30;
/// The offsets that an operator and a member commit.
const RESET: i64 = 1;
const PROGRESS: i64 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Kind {
    #[default]
    Dynamic,
    Static,
    ByRegex,
    Eager,
    Cooperative,
}

/// The phases of a run: both protocols, only the classic one, and only the consumer protocol.
const KINDS: [&[Kind]; 3] = [
    &[Kind::Dynamic, Kind::Static, Kind::ByRegex, Kind::Eager, Kind::Cooperative],
    &[Kind::Eager, Kind::Cooperative],
    &[Kind::Dynamic, Kind::Static, Kind::ByRegex],
];

/// A consumer. It takes new partitions at once, and gives up revoked ones in a later step.
#[derive(Debug, Default)]
struct Client {
    kind: Kind,
    member_id: Str,
    /// The member epoch or generation.
    epoch: i32,
    topics: Vec<Str>,
    assignment: Vec<Partition>,
    consuming: Vec<Partition>,
    /// What it has consumed as this member and with this subscription. It may commit any of that late.
    consumed: Vec<Partition>,
    pending: Option<Ticket>,
    /// Whether the next request is a full heartbeat, or a JoinGroup request.
    must_refresh: bool,
    must_sync: Option<Vec<SyncGroupRequestAssignment>>,
}

impl Client {
    fn is_classic(&self) -> bool {
        matches!(self.kind, Kind::Eager | Kind::Cooperative)
    }

    fn subscribes_to(&self, topic: &str) -> bool {
        if self.kind == Kind::ByRegex {
            topic.starts_with('t')
        } else {
            self.topics.iter().any(|it| it == topic)
        }
    }

    fn assign(&mut self, assignment: Vec<Partition>) {
        self.consuming = sorted([&self.consuming[..], &assignment].concat());
        self.consumed = sorted([&self.consumed[..], &assignment].concat());
        self.assignment = assignment;
    }

    fn lose_partitions(&mut self) {
        (self.assignment, self.consuming) = Default::default();
    }
}

struct Walk {
    rng: Rng,
    fixture: Fixture,
    /// The index of a static member is its instance id.
    clients: [Option<Client>; 5],
    /// The kinds of clients in the current phase. The others are soon replaced.
    kinds: &'static [Kind],
    has_faults: bool,
    unanswered: BTreeSet<Ticket>,
    /// The length of the log at the last ownership check.
    checked: usize,
}

impl Walk {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut fixture = Fixture::new(config_with([
            ("group.consumer.assignment.interval.ms", rng.one_of(&["0", "1000"])),
            ("group.consumer.assignors", rng.one_of(&["uniform", "range"])),
            ("group.consumer.migration.policy", rng.one_of(&["bidirectional", "bidirectional", "upgrade"])),
        ]));
        TOPICS.iter().for_each(|topic| fixture.set_topic(topic, 3));
        fixture.holds_appends = true;
        Self {
            rng,
            fixture,
            clients: Default::default(),
            kinds: KINDS[0],
            has_faults: true,
            unanswered: BTreeSet::new(),
            checked: 0,
        }
    }

    fn send(&mut self, request: Request) -> Ticket {
        let ticket = self.fixture.send(9, request);
        self.unanswered.insert(ticket);
        ticket
    }

    fn random_topics(&mut self) -> Vec<Str> {
        TOPICS.into_iter().filter(|_| self.rng.percent_true(75)).map(Str::from).collect()
    }

    fn random_step(&mut self) {
        let at = self.rng.below(self.clients.len() as u64) as usize;
        match self.rng.below(240) {
            200..=203 => self.change_pauses(),
            204..=215 => self.reset(),
            216..=239 => self.commit(at),
            0..=59 => drop(self.fixture.decide(Ok(()))),
            60..=63 => drop(self.fixture.decide(Err(ErrorCode::NotEnoughReplicas))),
            64..=75 => self.fixture.advance(self.rng.one_of(&[100, 1_000, 1_000, 6_000, 16_000])),
            76 => {
                // The next leader may have the records that were in flight.
                let survivors = self.rng.below(self.fixture.undecided.len() as u64 + 1) as usize;
                self.fixture
                    .log
                    .extend(self.fixture.undecided.drain(..survivors).flat_map(|append| append.records));
                self.fixture.reload();
            }
            77 => {
                let topic = self.rng.one_of(&TOPICS);
                match self.rng.below(8) {
                    0..=1 => self.fixture.delete_topic(topic),
                    partitions => self.fixture.set_topic(topic, partitions as i32),
                }
                let classic = self.clients.iter_mut().flatten().filter(|client| client.is_classic());
                classic.for_each(|client| client.must_refresh = true);
            }
            78 => drop(self.send(Request::DeleteGroups(vec![GROUP]))),
            79..=80 => {
                let topics = self.random_topics();
                if let Some(client) = self.clients[at].as_mut().filter(|client| client.pending.is_none()) {
                    (client.topics, client.must_refresh, client.consumed) = (topics, true, Vec::new());
                }
            }
            81..=84 => self.stop_client(at),
            85..=86 => self.kinds = KINDS[self.rng.one_of(&[0, 0, 1, 1, 2])],
            87..=110
                if self.clients[at].as_ref().is_some_and(|client| !self.kinds.contains(&client.kind)) =>
            {
                self.stop_client(at)
            }
            _ if self.clients[at].is_some() => self.run_client(at),
            _ => {
                let (kind, topics) = (self.rng.one_of(self.kinds), self.random_topics());
                self.clients[at] = Some(Client { kind, topics, must_refresh: true, ..Default::default() });
            }
        }
        self.deliver();
    }

    fn change_pauses(&mut self) {
        let end = format!("@{}", self.fixture.now.wall.0 + self.rng.one_of(&[2_000, 30_000]));
        let scopes = ["*", "t1", "t1:0", "t2:1", "t2:2", "u"].into_iter();
        let scopes = Vec::from_iter(scopes.filter(|_| self.rng.percent_true(25)));
        let entries =
            Vec::from_iter(scopes.iter().map(|scope| format!("{scope}{}", self.rng.one_of(&["", &end]))));
        let (name, value) = (pauses::NAME.into(), Some(entries.join(",").into()));
        let record = ConfigRecord {
            resource_type: ConfigResourceType::Group as i8,
            resource_name: GROUP,
            name,
            value,
        };
        self.fixture.publish(vec![record.into()]);
    }

    /// Commits a partition from outside a group with members.
    fn reset(&mut self) {
        let body = self.fixture.coordinator.groups.get(&GROUP).and_then(|group| group.body.as_ref());
        let has_members = body.is_some_and(|body| !body.is_empty());
        let topic_id = self.fixture.image.topics.id(self.rng.one_of(&TOPICS));
        if let Some(topic_id) = topic_id.filter(|_| has_members) {
            let partition = (topic_id, self.rng.below(3) as i32);
            self.send(self.commit_request(Str::EMPTY, -1, &[partition], RESET));
        }
    }

    fn commit(&mut self, at: usize) {
        let Some(client) = self.clients[at].as_ref().filter(|client| client.epoch > 0) else { return };
        let is_subscribed = |(id, _): &Partition| {
            self.fixture.image.topics.by_id(*id).is_some_and(|it| client.subscribes_to(&it.name))
        };
        let partitions = Vec::from_iter(client.consumed.iter().copied().filter(is_subscribed));
        self.send(self.commit_request(client.member_id.clone(), client.epoch, &partitions, PROGRESS));
    }

    fn commit_request(
        &self,
        member_id: Str,
        epoch: i32,
        partitions: &[Partition],
        committed_offset: i64,
    ) -> Request {
        let partition = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        let topics = self.fixture.by_name(partitions).map(|(name, indexes)| OffsetCommitRequestTopic {
            topic_id: self.fixture.image.topics.id(&name).unwrap(),
            name,
            partitions: indexes.into_iter().map(partition).collect(),
        });
        Request::OffsetCommit(OffsetCommitRequest {
            group_id: GROUP,
            member_id,
            generation_id_or_member_epoch: epoch,
            topics: topics.collect(),
            ..Default::default()
        })
    }

    /// Checks that an assignment lies between each reset and the next commit of a member. Returns the number of resets.
    fn check_resets(&self) -> usize {
        let (mut reset, mut count) = (BTreeSet::new(), 0);
        for (at, record) in self.fixture.log.iter().enumerate() {
            let assigned = match records::decode(&record.key, record.value.as_ref()).unwrap() {
                Decoded::Offset { topic, partition, value: Some(value), .. } => {
                    // The assignments of a deleted topic cannot be decoded any more.
                    let is_current = self.fixture.image.topics.id(&topic) == Some(value.topic_id);
                    if value.offset == RESET && is_current {
                        reset.insert((value.topic_id, partition));
                        count += 1;
                    } else {
                        assert!(
                            !reset.contains(&(value.topic_id, partition)),
                            "record {at} undoes {topic}:{partition}"
                        );
                    }
                    continue;
                }
                Decoded::Group { value: Some(value), .. } => value
                    .members
                    .iter()
                    .flat_map(|it| self.fixture.decode_assignment(&it.assignment))
                    .collect(),
                Decoded::Modern {
                    value: Some(GroupRecordValue::ConsumerGroupCurrentMemberAssignment(value)),
                    ..
                } => {
                    flatten(value.assigned_partitions.iter().map(|topic| (topic.topic_id, &topic.partitions)))
                }
                _ => continue,
            };
            reset.retain(|partition| !assigned.contains(partition));
        }
        count
    }

    /// Lets a client leave, or crash.
    fn stop_client(&mut self, at: usize) {
        let Some(client) = self.clients[at].take().filter(|_| self.rng.percent_true(70)) else { return };
        let request = if client.is_classic() {
            let members = vec![MemberIdentity { member_id: client.member_id, ..Default::default() }];
            Request::LeaveGroup(LeaveGroupRequest { group_id: GROUP, members, ..Default::default() })
        } else {
            let instance_id = (client.kind == Kind::Static).then(|| at.to_string().into());
            let request = heartbeat(&client.member_id, if instance_id.is_some() { -2 } else { -1 }, None);
            Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest { instance_id, ..request })
        };
        self.send(request);
    }

    fn run_client(&mut self, at: usize) {
        let revokes = !self.has_faults || self.rng.percent_true(60);
        let Some(client) = self.clients[at].as_mut().filter(|client| client.pending.is_none()) else {
            return;
        };
        if revokes && client.consuming != client.assignment {
            client.consuming.clone_from(&client.assignment);
            client.must_refresh |= client.is_classic();
        }
        let (group_id, generation_id) = (GROUP, client.epoch);
        let request = if !client.is_classic() {
            if client.member_id.is_empty() {
                client.member_id = format!("m{}", self.fixture.tickets).into();
            }
            let mut request = heartbeat(&client.member_id, client.epoch, Some(&client.consuming));
            request.instance_id = (client.kind == Kind::Static).then(|| at.to_string().into());
            if std::mem::take(&mut client.must_refresh) {
                request.rebalance_timeout_ms = 20_000;
                match client.kind {
                    Kind::ByRegex => request.subscribed_topic_regex = Some(REGEX.into()),
                    _ => request.subscribed_topic_names = Some(client.topics.clone()),
                }
            }
            Request::ConsumerGroupHeartbeat(request)
        } else if let Some(assignments) = client.must_sync.take() {
            let member_id = client.member_id.clone();
            Request::SyncGroup(SyncGroupRequest {
                group_id,
                generation_id,
                member_id,
                assignments,
                ..Default::default()
            })
        } else if std::mem::take(&mut client.must_refresh) {
            if client.kind == Kind::Eager {
                client.lose_partitions();
            }
            let request =
                self.fixture.classic_join(client.member_id.clone(), client.topics.clone(), &client.consuming);
            Request::JoinGroup {
                request,
                member_uuid: (u128::from(self.fixture.tickets) << 96).to_be_bytes(),
            }
        } else {
            let member_id = client.member_id.clone();
            Request::Heartbeat(HeartbeatRequest {
                group_id,
                generation_id,
                member_id,
                group_instance_id: None,
            })
        };
        client.pending = Some(Ticket(self.fixture.tickets + 1));
        self.send(request);
    }

    /// Passes the responses to their clients, apart from those that get lost, and checks the ownership.
    fn deliver(&mut self) {
        for (ticket, response) in std::mem::take(&mut self.fixture.replies) {
            assert!(self.unanswered.remove(&ticket), "{ticket:?} got two responses");
            let is_lost = self.has_faults && self.rng.percent_true(4);
            let Some(client) = self.clients.iter_mut().flatten().find(|it| it.pending == Some(ticket)) else {
                continue;
            };
            client.pending = None;
            let error = match response {
                _ if is_lost => ErrorCode::NetworkException.code(),
                Response::ConsumerGroupHeartbeat(outcome) if outcome.response.error_code == 0 => {
                    client.epoch = outcome.response.member_epoch;
                    client.must_refresh |= client.epoch == 0;
                    assignment_of(&outcome.response)
                        .into_iter()
                        .for_each(|assignment| client.assign(assignment));
                    if !outcome.unresolved_regexes.is_empty() {
                        self.fixture.resolve(outcome.unresolved_regexes);
                    }
                    0
                }
                Response::ConsumerGroupHeartbeat(outcome) => outcome.response.error_code,
                Response::JoinGroup(response) if response.error_code == 0 => {
                    client.epoch = response.generation_id;
                    client.must_sync = Some(assign_as_leader(&self.fixture, &response));
                    0
                }
                Response::JoinGroup(response) | Response::JoinMismatch(response, _) => {
                    if response.error_code == ErrorCode::MemberIdRequired.code() {
                        client.member_id = response.member_id;
                    }
                    response.error_code
                }
                Response::SyncGroup(response) => {
                    if response.error_code == 0 {
                        client.assign(self.fixture.decode_assignment(&response.assignment));
                    }
                    response.error_code
                }
                Response::Heartbeat(response) => response.error_code,
                other => panic!("unexpected response {other:?}"),
            };
            let error = ErrorCode::from_code(error).unwrap();
            client.must_refresh |= !error.is_ok();
            if matches!(
                error,
                UnknownMemberId | FencedMemberEpoch | IllegalGeneration | GroupIdNotFound | FencedInstanceId
            ) {
                client.lose_partitions();
                (client.epoch, client.consumed) = (0, Vec::new());
            }
            if error == UnknownMemberId && client.is_classic() {
                client.member_id = Str::EMPTY;
            }
        }
        self.check_ownership();
    }

    fn check_ownership(&mut self) {
        let body = self.fixture.coordinator.groups.get(&GROUP).and_then(|group| group.committed());
        // A member may have been removed and have rejoined in one batch. A downgrade has another order of tombstones.
        let committed = &self.fixture.log[std::mem::replace(&mut self.checked, self.fixture.log.len())..];
        let was_removed = |member_id: &Str| {
            let keys = [Key::Target(member_id), Key::Member(member_id)];
            let removal = keys.map(|key| records::modern(&GroupType::Consumer.key(&GROUP, key), None));
            committed.windows(2).any(|pair| pair == removal)
        };
        let mut consumers = BTreeMap::new();
        for client in self.clients.iter_mut().flatten() {
            // A client that the group has removed stops consuming when its own session timer expires.
            let is_member = match body {
                Some(Body::Classic(group)) => group.members.contains_key(&client.member_id),
                Some(Body::Modern(group)) => group.has_member(&client.member_id),
                None => false,
            };
            if !client.consuming.is_empty()
                && (!is_member || committed.len() > 1 && was_removed(&client.member_id))
            {
                client.lose_partitions();
                (client.must_refresh, client.consumed) = (true, Vec::new());
            }
            for partition in
                client.consuming.iter().filter(|(id, _)| self.fixture.image.topics.by_id(*id).is_some())
            {
                let other = consumers.insert(*partition, client.member_id.clone());
                assert_eq!(other, None, "{partition:?} is also consumed by {}", client.member_id);
            }
        }
    }

    /// Checks that the log yields the committed state, also if the cleaner has processed a random part of it.
    fn check_replay(&mut self) {
        let (fixture, log) = (&self.fixture, &self.fixture.log);
        let [start, end] = [(); 2].map(|()| self.rng.below(log.len() as u64 + 1) as usize);
        for range in [0..0, 0..end, start..log.len(), 0..log.len()] {
            let replayed = fixture.replayed(compacted(log, range.clone()));
            assert_eq!(replayed.committed_group(&GROUP).ok(), fixture.group(), "compacted in {range:?}");
        }
    }

    /// Runs without faults for longer than any timeout, and checks which subscribed partitions are then consumed.
    fn check_convergence(&mut self) {
        (self.has_faults, self.fixture.holds_appends) = (false, false);
        self.fixture.take(Actions::default());
        for _ in 0..50 {
            for at in 0..self.clients.len() {
                self.deliver();
                self.run_client(at);
            }
            self.fixture.advance(2_500);
        }
        let pauses = Pauses::of(&self.fixture.image.configs.group(&GROUP)).at(self.fixture.now.wall);
        for topic in self.fixture.image.topics.iter() {
            let subscribers: Vec<_> =
                self.clients.iter().flatten().filter(|it| it.subscribes_to(&topic.name)).collect();
            for index in topic.partitions.keys().filter(|_| !subscribers.is_empty()) {
                let is_consumed =
                    subscribers.iter().any(|client| client.consuming.contains(&(topic.id, *index)));
                assert_ne!(
                    is_consumed,
                    pauses.covers(&topic.name, *index),
                    "{}:{index}: {:#?}",
                    topic.name,
                    self.clients
                );
            }
        }
        assert!(self.fixture.group().is_none_or(|group| matches!(group.state_name(), "Stable" | "Empty")));
    }
}

/// Computes a classic leader's assignment. A partition that another member still owns is assigned to no one.
fn assign_as_leader(fixture: &Fixture, response: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let subscriptions: Vec<ConsumerProtocolSubscription> =
        response.members.iter().map(|member| embedded::decode(&member.metadata).unwrap()).collect();
    let owned: Vec<_> = subscriptions.iter().map(|it| embedded::owned(&fixture.image, it)).collect();
    let mut assignment = vec![Vec::new(); owned.len()];
    for topic in fixture.image.topics.iter() {
        let subscribers =
            (0..owned.len()).filter(|at| subscriptions[*at].topics.iter().any(|it| *it == *topic.name));
        for (index, at) in topic.partitions.keys().zip(subscribers.cycle()) {
            let partition = (topic.id, *index);
            if (0..owned.len()).all(|other| other == at || !owned[other].contains(&partition)) {
                assignment[at].push(partition);
            }
        }
    }
    let assignments =
        response.members.iter().zip(assignment).map(|(member, partitions)| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: fixture.encode_assignment(&sorted(partitions), None),
        });
    assignments.collect()
}

/// Applies the checks with which Apache Kafka would refuse to load the log. Returns the number of upgrades and
/// downgrades in it.
fn check_replay_rules_of_kafka(log: &[Record]) -> (usize, usize) {
    let (mut group, mut has_target_epoch) = (None::<ConsumerGroup>, true);
    let (mut classic_members, mut was_deleted, mut migrations) = (None, false, (0, 0));
    for record in log {
        match records::decode(&record.key, record.value.as_ref()).unwrap() {
            Decoded::Group { value, .. } => {
                assert!(group.is_none(), "a classic record in a consumer group");
                let members = value.map(|value| value.members.len());
                migrations.0 += usize::from(members.is_none() && classic_members > Some(0));
                migrations.1 += usize::from(std::mem::take(&mut was_deleted) && members > Some(0));
                classic_members = members;
            }
            Decoded::Modern { key, value, .. } => {
                assert!(classic_members.is_none(), "a consumer record in a classic group");
                let state = group.get_or_insert_with(|| ConsumerGroup::new(GROUP));
                let membership = &state.membership;
                was_deleted = value.is_none() && matches!(key, GroupRecordKey::ConsumerGroupMetadata(_));
                match (&key, &value) {
                    (GroupRecordKey::ConsumerGroupMemberMetadata(key), None) => {
                        assert!(!membership.targets.contains_key(&key.member_id));
                        assert_eq!(membership.members[&key.member_id].current, Default::default());
                    }
                    (GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(_), _) => {
                        has_target_epoch = value.is_some();
                        assert!(has_target_epoch || membership.targets.is_empty());
                    }
                    _ => assert!(!was_deleted || membership.members.is_empty() && !has_target_epoch),
                }
                state.replay(key, value);
                assert!(state.owners.keys().all(|partition| state.owners.get(partition) == 1), "two owners");
                if was_deleted {
                    (group, has_target_epoch) = (None, true);
                }
            }
            Decoded::Offset { .. } => {}
            _ => panic!("unexpected record {record:?}"),
        }
    }
    migrations
}

#[test]
fn no_partition_has_two_owners_and_replay_equals_the_live_state() {
    let (mut upgrades, mut downgrades, mut resets) = (0, 0, 0);
    for seed in 1..=std::env::var("GROUP_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap()) {
        println!("seed {seed}");
        let mut walk = Walk::new(seed);
        for step in 1..=1_600 {
            walk.random_step();
            if step % 400 == 0 {
                walk.check_replay();
            }
        }
        walk.check_convergence();
        walk.check_replay();
        resets += walk.check_resets();
        let migrations = check_replay_rules_of_kafka(&walk.fixture.log);
        (upgrades, downgrades) = (upgrades + migrations.0, downgrades + migrations.1);
        walk.fixture.reload();
        walk.deliver();
        assert!(walk.unanswered.is_empty(), "no response for {:?}", walk.unanswered);
    }
    assert!(upgrades > 10 && downgrades > 10, "only {upgrades} upgrades and {downgrades} downgrades");
    assert!(resets > 30, "only {resets} resets");
}
