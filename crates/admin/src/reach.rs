//! What a client can confirm of the brokers' metadata.
//!
//! Brokers list a dead broker as leader and in sync until the controller fences it, which never happens without a
//! quorum. Lists of groups and transactions silently lack those whose coordinator has no leader.

use std::collections::BTreeSet;

use ottla_client::metadata::{Metadata, PartitionMetadata, TopicMetadata};
use ottla_model::{NodeId, TopicPartition};

use crate::health::{Health, NodeState, Quorum};
use crate::selection;

/// The part of a health check by which metadata is judged. The default, for a check that failed, confirms nothing.
#[derive(Clone, Debug, Default)]
pub struct Reach {
    /// The brokers that are in the metadata, but do not respond.
    pub unreachable: BTreeSet<NodeId>,
    /// Whether a controller keeps the metadata current, as far as the cluster reports that to this client.
    pub has_controller: bool,
}

/// The condition of a partition, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// All replicas are in sync and respond.
    Healthy,
    /// A follower is out of sync or does not respond.
    UnderReplicated,
    /// No controller maintains the ISR.
    Unknown,
    /// The leader does not respond.
    Unreachable,
    /// There is no leader.
    Offline,
}

impl Reach {
    /// Returns what a health check has reached.
    pub fn of(health: &Health) -> Self {
        let silent = health.nodes.iter().filter(|(_, node)| matches!(node.state, NodeState::Unreachable(_)));
        Self {
            unreachable: silent.map(|(id, _)| *id).collect(),
            has_controller: !matches!(health.quorum, Quorum::Missing),
        }
    }

    /// Returns whether the metadata can be taken as it is.
    pub fn is_complete(&self) -> bool {
        self.has_controller && self.unreachable.is_empty()
    }

    /// Returns the condition of a partition.
    pub fn partition(&self, partition: &PartitionMetadata) -> Condition {
        let in_sync = partition.isr.iter().filter(|id| !self.unreachable.contains(id)).count();
        match partition.leader {
            None => Condition::Offline,
            Some(leader) if self.unreachable.contains(&leader) => Condition::Unreachable,
            Some(_) if !self.has_controller => Condition::Unknown,
            Some(_) if in_sync < partition.replicas.len() => Condition::UnderReplicated,
            Some(_) => Condition::Healthy,
        }
    }

    /// Returns the condition of a topic's worst partition.
    pub fn topic(&self, topic: &TopicMetadata) -> Condition {
        topic.partitions.iter().map(|partition| self.partition(partition)).max().unwrap_or(Condition::Unknown)
    }

    /// Returns the partitions whose leader does not respond, sorted, with those of internal topics last.
    pub fn unreachable_partitions(&self, metadata: &Metadata) -> Vec<TopicPartition> {
        let mut topics: Vec<_> = metadata.topics.values().collect();
        topics.sort_by_key(|topic| (selection::is_internal(topic), &topic.name));
        let all = topics.into_iter().flat_map(|topic| selection::partitions_of(topic).zip(&topic.partitions));
        all.filter(|(_, state)| self.partition(state) == Condition::Unreachable).map(|(of, _)| of).collect()
    }
}

/// A list that is collected from the coordinators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coordinated {
    /// The groups of all types.
    Groups,
    /// The transactional ids.
    Transactions,
}

impl Coordinated {
    /// Returns the topic whose leaders are the coordinators.
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Groups => "__consumer_offsets",
            Self::Transactions => "__transaction_state",
        }
    }

    /// Returns why the list may be incomplete, if the metadata shows a coordinator without a leader.
    pub fn omission(self, metadata: &Metadata) -> Option<String> {
        let (topic, entries) = (self.topic(), if self == Self::Groups { "groups" } else { "transactions" });
        let partitions = &metadata.topic(topic)?.partitions;
        let (offline, all) = (partitions.iter().filter(|it| it.leader.is_none()).count(), partitions.len());
        (offline > 0).then(|| {
            format!("{topic} has no leader in {offline} of {all} partitions, so {entries} may be missing")
        })
    }
}
