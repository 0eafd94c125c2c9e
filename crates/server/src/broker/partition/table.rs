//! The table that looks up a partition by topic id or name. It is read without a lock. A metadata change publishes a
//! new table, which shares most of its memory with the previous one.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use foldhash::fast::{FixedState, RandomState};
use hashbrown::HashTable;
use ottla_model::{ErrorCode, Uuid};

use super::replica::PartitionHandle;

/// The number of parts of a [`SplitMap`]. A change copies this many pointers and one part: 80 of 10,000 topics.
const PARTS: usize = 128;

/// All topics of the cluster, with the partitions that this broker hosts. Cheap to clone.
#[derive(Clone, Default)]
pub struct PartitionTable {
    /// A fixed hasher keeps the iteration order over all partitions deterministic. This is safe because clients cannot
    /// choose topic ids to cause collisions.
    pub by_id: SplitMap<Uuid, FixedState>,
    by_name: SplitMap<Arc<str>, RandomState>,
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

    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<TopicPartitions>> {
        self.by_name.get(name)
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
        if self.by_name.get(&*topic.name).is_some_and(|known| known.id == id) {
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
    /// Returns a partition if this broker leads it.
    pub fn led(&self, index: i32) -> Option<&PartitionHandle> {
        self.partitions.get(usize::try_from(index).ok()?)?.as_deref().filter(|it| it.leadership().leads)
    }

    fn partition(&self, index: i32) -> Result<Arc<PartitionHandle>, ErrorCode> {
        match usize::try_from(index).ok().and_then(|index| self.partitions.get(index)) {
            Some(Some(handle)) => Ok(Arc::clone(handle)),
            Some(None) => Err(ErrorCode::NotLeaderOrFollower),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }
}

/// A copy-on-write hash map of topics. Clones share its parts, and a change copies only the part that it affects.
///
/// A lookup hashes the key once and follows one more pointer than in a plain hash map, whatever the number of topics. A
/// persistent trie would follow one pointer per level, for every partition of every produce and fetch request.
#[derive(Clone)]
pub struct SplitMap<K, S> {
    hasher: S,
    parts: [Arc<Part<K>>; PARTS],
}

type Part<K> = HashTable<(K, Arc<TopicPartitions>)>;

impl<K, S: Default> Default for SplitMap<K, S> {
    fn default() -> Self {
        let empty = Arc::new(HashTable::new());
        Self { hasher: S::default(), parts: std::array::from_fn(|_| Arc::clone(&empty)) }
    }
}

impl<K: Clone + Eq + Hash, S: BuildHasher> SplitMap<K, S> {
    fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&Arc<TopicPartitions>>
    where
        K: Borrow<Q>,
    {
        let hash = self.hasher.hash_one(key);
        self.parts[part_of(hash)].find(hash, |(known, _)| known.borrow() == key).map(|(_, topic)| topic)
    }

    fn insert(&mut self, key: K, topic: Arc<TopicPartitions>) {
        let hash = self.hasher.hash_one(&key);
        let part = Arc::make_mut(&mut self.parts[part_of(hash)]);
        let entry = part.entry(hash, |(known, _)| *known == key, |(known, _)| self.hasher.hash_one(known));
        entry.insert((key, topic));
    }

    fn remove(&mut self, key: &K) -> Option<Arc<TopicPartitions>> {
        let hash = self.hasher.hash_one(key);
        let part = Arc::make_mut(&mut self.parts[part_of(hash)]);
        let ((_, topic), _) = part.find_entry(hash, |(known, _)| known == key).ok()?.remove();
        Some(topic)
    }

    pub fn values(&self) -> impl Iterator<Item = &Arc<TopicPartitions>> {
        self.parts.iter().flat_map(|part| part.iter()).map(|(_, topic)| topic)
    }
}

/// Selects a part by the middle bits of a hash, because each part uses the lowest and highest bits itself.
fn part_of(hash: u64) -> usize {
    (hash >> 32) as usize % PARTS
}
