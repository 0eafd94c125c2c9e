//! Requests of groups whose responses the checkers can place in time.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::{ApiKey, Request};

use super::TOPICS;
use crate::cluster::combined::deliveries::Sent;
use crate::cluster::combined::state::{Session, now};
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::session::{self, Partition, group_coordinator};

/// What is known about a response of a group coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    pub sent_at: i64,
    /// The earliest time at which the coordinator can have restarted the member's session timer.
    pub renewed_at: i64,
    /// Whether the coordinator had no successor yet when its response arrived. A deposed coordinator responds from
    /// memory, as Apache Kafka's does, so its responses prove nothing. Nor does a classic heartbeat before the
    /// coordinator has loaded its partition, because it accepts all of them until then.
    pub is_current: bool,
}

impl Session {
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
        let was_loaded = self.state().loaded_epochs.get(group) == Some(&sent.leader_epoch);
        let error = match self.send_to(sent.node, request).await {
            Some(response) if code_of(&response) == 0 => {
                let place = (self.topic_id(to.topic), to.index);
                let is_current = sent.leader_epoch == self.client.ledger().newest_state(place).leader_epoch;
                if is_current
                    && [ApiKey::SyncGroup, ApiKey::OffsetCommit, ApiKey::OffsetFetch].contains(&R::KEY)
                {
                    self.state().loaded_epochs.insert(group.to_owned(), sent.leader_epoch);
                }
                let is_current = is_current && (was_loaded || R::KEY != ApiKey::Heartbeat);
                return Ok((response, Receipt { sent_at: sent.at, renewed_at: sent.at, is_current }));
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
