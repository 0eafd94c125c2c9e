//! Topics and the state of their partitions.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{NodeId, Uuid};
use ottla_protocol::records::metadata::{PartitionRecord, TopicRecord};
use serde::Deserialize;

use super::Translator;

pub(super) const REASSIGNING: &str =
    "a reassignment is in progress. Start the brokers, and let it finish or cancel it";

/// Broker ids by partition.
type Assignment = BTreeMap<i32, Vec<i32>>;

#[derive(Deserialize)]
struct Topic {
    /// Absent if `inter.broker.protocol.version` is below 2.8.
    topic_id: Option<String>,
    partitions: Assignment,
    #[serde(default)]
    adding_replicas: Assignment,
    #[serde(default)]
    removing_replicas: Assignment,
}

#[derive(Deserialize)]
struct PartitionState {
    leader_epoch: i32,
    isr: Vec<i32>,
    #[serde(default)]
    leader_recovery_state: i8,
}

impl Translator<'_> {
    pub(super) fn topics(&mut self) {
        for (name, path) in self.children("/brokers/topics") {
            if self.znodes.contains_key(&format!("/admin/delete_topics/{name}")) {
                self.warn(path, "the topic is marked for deletion and is left out");
            } else if let Some(topic) = self.json(path) {
                self.topic(name, path, topic);
            }
        }
    }

    fn topic(&mut self, name: &str, path: &str, topic: Topic) {
        if topic.adding_replicas.values().chain(topic.removing_replicas.values()).any(|ids| !ids.is_empty()) {
            self.block(path, REASSIGNING);
        }
        let topic_id = match topic.topic_id.as_deref().map(str::parse::<Uuid>) {
            Some(Err(_)) => return self.block(path, "topic_id is not a topic id"),
            Some(Ok(id)) if !id.is_zero() => id,
            _ => self.derived_id(&[path, &self.znodes[path].stat.czxid.to_string()]),
        };
        let is_valid = |(expected, (index, replicas)): (i32, (&i32, &Vec<i32>))| {
            let distinct: BTreeSet<_> = replicas.iter().filter(|id| **id >= 0).collect();
            *index == expected && !replicas.is_empty() && distinct.len() == replicas.len()
        };
        if !(0..).zip(&topic.partitions).all(is_valid) {
            return self
                .block(path, "the partitions must be numbered from 0, and each needs distinct replicas");
        }
        self.add(path, TopicRecord { name: name.into(), topic_id });
        for (partition_id, replicas) in topic.partitions {
            let mut record = PartitionRecord {
                topic_id,
                partition_id,
                isr: replicas.clone(),
                replicas,
                // The controller elects leaders as the brokers register.
                leader: NodeId::NONE.0,
                leader_epoch: 0,
                partition_epoch: 0,
                ..PartitionRecord::default()
            };
            let path = format!("{path}/partitions/{partition_id}/state");
            // A partition without this znode has never had a leader.
            if let Some(znode) = self.znodes.get(&path)
                && let Some(state) = self.json::<PartitionState>(&path)
            {
                record.isr = state.isr.into_iter().filter(|id| record.replicas.contains(id)).collect();
                record.leader_epoch = state.leader_epoch.saturating_add(1);
                record.partition_epoch = znode.stat.version.saturating_add(1);
                record.leader_recovery_state = state.leader_recovery_state;
                if record.isr.is_empty() {
                    self.warn(
                        &path,
                        "no replica is in the ISR, so the partition needs an unclean leader election",
                    );
                }
            }
            self.add(&path, record);
        }
        self.topic_configs(name);
    }
}
