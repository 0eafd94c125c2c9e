//! The state that the clients of groups share, and requests whose responses the checkers can place in time.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Request;
use ottla_runtime::clock;

use super::TOPICS;
use super::deliveries::{Deliveries, Sent};
use super::findings::{Event, Findings};
use super::ownership::Ownership;
use crate::cluster::journal::Journal;
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::session::{self, Checker, Partition, Phase, group_coordinator};

pub type Session = session::Session<Groups>;

#[derive(Debug, Default)]
pub struct Groups {
    pub findings: Findings,
    pub ownership: Ownership,
    pub deliveries: Deliveries,
    /// The running members of consumer groups, by group and slot.
    pub consumers: BTreeMap<(&'static str, usize), ConsumerStatus>,
    /// The number of members of the migrating group that should use the classic protocol.
    pub classic_slots: usize,
    /// `None` if no group has a dead-letter topic.
    pub dead_letter_min_isr: Option<usize>,
    /// The number of members that have started.
    pub members: usize,
    /// The number of requests with acknowledgements.
    pub acknowledge_requests: usize,
    /// Whether the producers must exit.
    pub is_draining: bool,
    /// The number of tasks that may still add records or partitions.
    pub changing: usize,
}

/// A member of a consumer group, as of its last assignment.
#[derive(Debug)]
pub struct ConsumerStatus {
    pub topics: BTreeSet<&'static str>,
    pub held: BTreeSet<Partition>,
    pub lease_until: i64,
}

impl Checker for Groups {
    fn journal(&mut self) -> &mut Journal {
        &mut self.findings.journal
    }
}

/// What is known about a response of a group coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    pub sent_at: i64,
    /// Whether the coordinator had no successor yet when its response arrived. A deposed coordinator responds from
    /// memory, as Apache Kafka's does, so its responses prove nothing.
    pub is_current: bool,
}

/// Returns the time on the clients' host, in milliseconds.
pub fn now() -> i64 {
    clock::now().0
}

impl Session {
    pub fn count(&self, event: Event) {
        self.state().findings.count(event);
    }

    pub fn fail(&self, violation: String) {
        self.state().findings.fail(violation);
    }

    pub fn note(&self, line: String) {
        self.state().journal().note(line);
    }

    /// Returns true with the given chance, and never after the faults have ended.
    pub fn misbehaves(&mut self, per_thousand: i64) -> bool {
        self.phase() == Phase::Faults && self.chance(per_thousand)
    }

    pub fn next_member_number(&self) -> usize {
        let mut state = self.state();
        state.members += 1;
        state.members
    }

    /// Describes a request about a partition that is about to be sent to `node`.
    pub fn sent(&self, node: i32, partition: Partition) -> Sent {
        let place = (self.topic_id(partition.topic), partition.index);
        Sent { at: now(), node, leader_epoch: self.client.ledger().leader_epoch(node, place) }
    }

    /// Sends a request once.
    pub async fn send_to<R: Request>(&mut self, node: i32, request: &R) -> Option<R::Response> {
        if node <= 0 {
            return None;
        }
        self.client.ask_all(node, CLIENT_PORT, std::slice::from_ref(request), None).await.pop()
    }

    /// Sends a request once to a group's coordinator. `code_of` extracts the error code from a response. After an error
    /// that is retriable, it backs off.
    pub async fn send_to_coordinator<R: Request>(
        &mut self,
        group: &str,
        request: &R,
        code_of: fn(&R::Response) -> i16,
    ) -> Result<(R::Response, Receipt), ErrorCode> {
        let to = group_coordinator(group);
        let sent = self.sent(self.leader(to).node, to);
        let error = match self.send_to(sent.node, request).await {
            Some(response) if code_of(&response) == 0 => {
                let place = (self.topic_id(to.topic), to.index);
                let is_current = sent.leader_epoch == self.client.ledger().newest_state(place).leader_epoch;
                return Ok((response, Receipt { sent_at: sent.at, is_current }));
            }
            Some(response) => session::error_code(code_of(&response)),
            None => ErrorCode::NetworkException,
        };
        if error.is_retriable() {
            self.back_off(to, error).await;
        }
        Err(error)
    }

    /// Converts an assignment by topic ids, and looks up the ids that are new.
    pub async fn resolve(&mut self, topics: Vec<(Uuid, Vec<i32>)>) -> BTreeSet<Partition> {
        let mut partitions = BTreeSet::new();
        for (topic_id, indexes) in topics {
            let topic = loop {
                if let Some(topic) = TOPICS.into_iter().find(|topic| self.topic_id(topic) == topic_id) {
                    break topic;
                }
                let topic = self.pick(&TOPICS);
                self.refresh(topic).await;
            };
            partitions.extend(indexes.into_iter().map(|index| Partition::new(topic, index)));
        }
        partitions
    }
}

/// Groups partitions by their topics.
pub fn by_topic(partitions: impl IntoIterator<Item = Partition>) -> BTreeMap<&'static str, Vec<i32>> {
    let mut topics = BTreeMap::<_, Vec<i32>>::new();
    for partition in partitions {
        topics.entry(partition.topic).or_default().push(partition.index);
    }
    topics
}
