//! The table that looks up a partition by topic id or name. It is replaced as a whole when the metadata changes, and is
//! read without a lock.

use std::sync::Arc;

use foldhash::fast::{FixedState, RandomState};
use hashbrown::HashMap;
use ottla_model::{ErrorCode, Uuid};

use super::replica::PartitionHandle;

/// All topics of the cluster, with the partitions that this broker hosts.
#[derive(Clone, Default)]
pub struct PartitionTable {
    /// A fixed hasher keeps the iteration order over all partitions deterministic. This is safe because clients cannot
    /// choose topic ids to cause collisions.
    by_id: HashMap<Uuid, Arc<TopicPartitions>, FixedState>,
    by_name: HashMap<Arc<str>, Arc<TopicPartitions>, RandomState>,
}

/// A topic and the handles of the partitions that this broker hosts, indexed by partition.
#[derive(Clone)]
pub struct TopicPartitions {
    pub name: Arc<str>,
    pub id: Uuid,
    pub partitions: Vec<Option<Arc<PartitionHandle>>>,
}

impl PartitionTable {
    /// Errors: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn by_id(&self, id: Uuid, partition: i32) -> Result<Arc<PartitionHandle>, ErrorCode> {
        self.by_id.get(&id).ok_or(ErrorCode::UnknownTopicId)?.partition(partition)
    }

    /// Errors: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn by_name(&self, name: &str, partition: i32) -> Result<Arc<PartitionHandle>, ErrorCode> {
        self.by_name.get(name).ok_or(ErrorCode::UnknownTopicOrPartition)?.partition(partition)
    }

    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicPartitions>> {
        self.by_id.get(&id)
    }

    /// Inserts a topic, or replaces its previous entry.
    pub fn insert(&mut self, topic: TopicPartitions) {
        let topic = Arc::new(topic);
        self.by_name.insert(Arc::clone(&topic.name), Arc::clone(&topic));
        self.by_id.insert(topic.id, topic);
    }

    pub fn remove(&mut self, id: Uuid) -> Option<Arc<TopicPartitions>> {
        let topic = self.by_id.remove(&id)?;
        // A topic of the same name may have been created since.
        if self.by_name.get(&topic.name).is_some_and(|known| known.id == id) {
            self.by_name.remove(&topic.name);
        }
        Some(topic)
    }

    /// Returns all partitions that this broker hosts.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<PartitionHandle>> {
        self.by_id.values().flat_map(|topic| topic.partitions.iter().flatten())
    }
}

impl TopicPartitions {
    fn partition(&self, index: i32) -> Result<Arc<PartitionHandle>, ErrorCode> {
        match usize::try_from(index).ok().and_then(|index| self.partitions.get(index)) {
            Some(Some(handle)) => Ok(Arc::clone(handle)),
            Some(None) => Err(ErrorCode::NotLeaderOrFollower),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }
}
