//! A large consumer group: all members join, and then one more.
//!
//! The members send heartbeats over 16 connections, in rounds that stand for their heartbeat interval. As the Java
//! consumer does, a member sends only the fields that have changed, and acknowledges a new assignment at once. Every
//! response is checked: no partition may have two owners.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_describe::ConsumerGroupDescribeRequest;
use ottla_protocol::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatRequestTopicPartitions as OwnedTopic,
    ConsumerGroupHeartbeatResponse,
};

use crate::connection::{Connection, Topic, retry};
use crate::subject::Subject;

const VERSION: i16 = 1;
/// The number of heartbeats in flight, each on its own connection.
const CONNECTIONS: usize = 16;
/// The pause before a round. It exceeds the default `group.consumer.assignment.interval.ms`, so the interval never
/// delays an assignment, and it is not measured.
const PAUSE: Duration = Duration::from_millis(1100);
const ROUNDS_MAX: usize = 20;
/// The number of rounds that measure heartbeats in the stable group. They have no pauses.
const STABLE_ROUNDS: usize = 10;

/// The result of one run.
pub struct Run {
    /// From the first member's join until the group is stable.
    pub start: Rebalance,
    /// From the join of one more member until the group is stable again.
    pub join: Rebalance,
    /// The node's CPU time for a heartbeat that changes nothing, in microseconds.
    pub stable_us: f64,
}

/// The cost of one rebalance.
pub struct Rebalance {
    pub cpu_ms: f64,
    pub heartbeats: f64,
}

/// Runs a new group whose members subscribe to all `topics`. They leave at the end.
pub fn measure(subject: &Subject, group_id: &str, topics: &[Topic], members: usize) -> Result<Run> {
    let connections = (0..CONNECTIONS).map(|_| Connection::open(subject.address)).collect::<Result<_>>()?;
    let mut group = Group {
        id: group_id.into(),
        topics,
        connections,
        members: Vec::new(),
        owned: HashSet::new(),
        heartbeats: 0,
    };
    group.await_coordinator()?;
    let start = group.grow(subject, members)?;
    let stable = subject.cpu_during(|| (0..STABLE_ROUNDS).try_for_each(|_| group.round()))?;
    let join = group.grow(subject, 1)?;
    group.members.iter_mut().for_each(|member| member.epoch = -1);
    group.round()?;
    Ok(Run { start, join, stable_us: stable.as_secs_f64() * 1e6 / (STABLE_ROUNDS * members) as f64 })
}

type Partition = (Uuid, i32);

struct Group<'a> {
    id: Str,
    topics: &'a [Topic],
    connections: Vec<Connection>,
    /// The newest member comes first.
    members: Vec<Member>,
    /// The partitions of all members.
    owned: HashSet<Partition>,
    heartbeats: usize,
}

#[derive(Default)]
struct Member {
    id: Str,
    epoch: i32,
    /// Sorted.
    owned: Vec<Partition>,
    must_acknowledge: bool,
}

impl Group<'_> {
    /// Waits until the coordinator has loaded, and does not know the group.
    fn await_coordinator(&mut self) -> Result<()> {
        let request = self.describe_request();
        retry("ConsumerGroupDescribe", || {
            let response = self.connections[0].call(&request, VERSION)?;
            let code = response.groups.first().context("the response lacks the group")?.error_code;
            Ok((if code == ErrorCode::GroupIdNotFound.code() { 0 } else { code }, ()))
        })
    }

    /// Adds members, and runs rounds until the group is stable.
    fn grow(&mut self, subject: &Subject, count: usize) -> Result<Rebalance> {
        let ids = (self.members.len()..).take(count).map(|n| Uuid::from_u128(n as u128).to_string());
        self.members.splice(..0, ids.map(|id| Member { id: id.into(), ..Member::default() }));
        let (heartbeats_before, mut cpu) = (self.heartbeats, Duration::ZERO);
        for _ in 0..ROUNDS_MAX {
            // tidy: thread::sleep, because the pause is part of the load.
            std::thread::sleep(PAUSE);
            cpu += subject.cpu_during(|| self.round())?;
            if self.is_balanced() {
                break;
            }
        }
        ensure!(self.is_balanced(), "group {} is not stable after {ROUNDS_MAX} rounds", self.id);
        self.check_description()?;
        Ok(Rebalance {
            cpu_ms: cpu.as_secs_f64() * 1e3,
            heartbeats: (self.heartbeats - heartbeats_before) as f64,
        })
    }

    /// Sends one heartbeat of each member, and one more for each new assignment.
    fn round(&mut self) -> Result<()> {
        let mut due: VecDeque<usize> = (0..self.members.len()).collect();
        while !due.is_empty() {
            let senders: Vec<usize> = due.drain(..CONNECTIONS.min(due.len())).collect();
            for (connection, &sender) in senders.iter().enumerate() {
                let request = self.request_of(&self.members[sender]);
                self.connections[connection].send(&request, VERSION)?;
            }
            for (connection, &sender) in senders.iter().enumerate() {
                let response =
                    self.connections[connection].receive::<ConsumerGroupHeartbeatRequest>(VERSION)?;
                self.apply(sender, response)?;
                if self.members[sender].must_acknowledge {
                    due.push_front(sender);
                }
            }
            self.heartbeats += senders.len();
        }
        Ok(())
    }

    fn request_of(&self, member: &Member) -> ConsumerGroupHeartbeatRequest {
        let is_joining = member.epoch == 0;
        let owned = member.owned.chunk_by(|a, b| a.0 == b.0).map(|topic| OwnedTopic {
            topic_id: topic[0].0,
            partitions: topic.iter().map(|(_, index)| *index).collect(),
        });
        let names = self.topics.iter().map(|topic| topic.name.as_str().into());
        ConsumerGroupHeartbeatRequest {
            group_id: self.id.clone(),
            member_id: member.id.clone(),
            member_epoch: member.epoch,
            rebalance_timeout_ms: if is_joining { 300_000 } else { -1 },
            subscribed_topic_names: is_joining.then(|| names.collect()),
            topic_partitions: (is_joining || member.must_acknowledge).then(|| owned.collect()),
            ..Default::default()
        }
    }

    fn apply(&mut self, sender: usize, response: ConsumerGroupHeartbeatResponse) -> Result<()> {
        ensure!(response.error_code == 0, "ConsumerGroupHeartbeat: {response:?}");
        let member = &mut self.members[sender];
        (member.epoch, member.must_acknowledge) = (response.member_epoch, false);
        let Some(assignment) = response.assignment else { return Ok(()) };
        let assigned = sorted(assignment.topic_partitions.iter().map(|it| (it.topic_id, &it.partitions)));
        member.must_acknowledge = assigned != member.owned;
        for partition in std::mem::replace(&mut member.owned, assigned) {
            self.owned.remove(&partition);
        }
        for partition in &member.owned {
            ensure!(self.owned.insert(*partition), "partition {partition:?} has two owners");
        }
        Ok(())
    }

    /// Returns whether all members have the same epoch and an equal share of all partitions.
    fn is_balanced(&self) -> bool {
        let partitions: usize = self.topics.iter().map(|topic| topic.partitions as usize).sum();
        let share = partitions / self.members.len()..=partitions.div_ceil(self.members.len());
        self.owned.len() == partitions
            && self
                .members
                .iter()
                .all(|it| it.epoch == self.members[0].epoch && share.contains(&it.owned.len()))
    }

    fn describe_request(&self) -> ConsumerGroupDescribeRequest {
        ConsumerGroupDescribeRequest { group_ids: vec![self.id.clone()], ..Default::default() }
    }

    /// Checks that the coordinator reports a stable group, with the assignment that the members have.
    fn check_description(&mut self) -> Result<()> {
        let request = self.describe_request();
        let group = self.connections[0]
            .call(&request, VERSION)?
            .groups
            .pop()
            .context("the response lacks the group")?;
        ensure!(group.group_state == "Stable", "group {} is {:?}", self.id, group.group_state);
        let described = group.members.into_iter().map(|member| {
            let topics = member.assignment.topic_partitions.iter();
            (member.member_id, sorted(topics.map(|it| (it.topic_id, &it.partitions))))
        });
        let own = self.members.iter().map(|member| (member.id.clone(), member.owned.clone()));
        let is_same = described.collect::<HashSet<_>>() == own.collect();
        ensure!(is_same, "the coordinator and the members of group {} have different assignments", self.id);
        Ok(())
    }
}

fn sorted<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> Vec<Partition> {
    let mut partitions: Vec<_> =
        topics.flat_map(|(topic_id, indexes)| indexes.iter().map(move |index| (topic_id, *index))).collect();
    partitions.sort_unstable();
    partitions
}
