//! The partitions that keep a retirement from finishing, because no replica can be copied.

use std::collections::BTreeSet;

use ottla_model::{NodeId, TopicPartition};

use crate::snapshot::Snapshot;
use crate::words;

/// The partitions without a leader that have a replica on a retiring broker. They move once they have a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{} cannot move, for lack of a leader to copy from", words::named("partition", .partitions))]
pub struct Stranded {
    /// The partitions.
    pub partitions: BTreeSet<TopicPartition>,
    /// The number of their replicas on the retiring brokers.
    pub replicas: usize,
    /// The brokers of their replicas that are fenced or not registered.
    pub brokers_down: BTreeSet<NodeId>,
    /// Whether one of them has a log on a running broker, which an unclean election could choose.
    pub has_candidate: bool,
}

impl Stranded {
    /// Returns the stranded partitions of these brokers, if there are any.
    pub fn find(snapshot: &Snapshot, retiring: &BTreeSet<NodeId>) -> Option<Self> {
        let mut found = Self::default();
        for ((_, index), topic, partition) in snapshot.partitions().filter(|(.., it)| it.leader.is_none()) {
            let replicas = partition.replicas.iter().filter(|id| retiring.contains(id)).count();
            if replicas > 0 {
                found.partitions.insert(TopicPartition::new(topic.name.clone(), index));
                found.replicas += replicas;
                found.brokers_down.extend(partition.replicas.iter().filter(|id| !snapshot.is_live(**id)));
                found.has_candidate |= partition.replicas.iter().any(|id| partition.log_on(*id).is_some());
            }
        }
        (found.replicas > 0).then_some(found)
    }
}
