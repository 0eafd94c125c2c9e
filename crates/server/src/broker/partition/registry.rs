//! Owns the broker's shards and the table that finds a partition in them.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_metadata::TopicImage;
use ottla_model::{ErrorCode, NodeId, TopicPartition, Uuid};
use ottla_runtime::loops;
use tokio::sync::Notify;

use super::read_gate::ReadGate;
use super::replica::{PartitionHandle, Shard, ShardState};
use super::table::{PartitionTable, TopicPartitions};
use crate::broker::context::SharedImage;

/// High enough that two busy partitions rarely share a shard, and low enough that appends are batched.
const SHARDS_PER_CORE: usize = 4;

/// All partitions of this broker.
pub struct Partitions {
    pub reads: ReadGate,
    node_id: NodeId,
    image: SharedImage,
    shards: Vec<Arc<Shard>>,
    table: ArcSwap<PartitionTable>,
    /// Wakes all waiters when the table is replaced.
    pub(super) published: Notify,
}

/// A topic as a request names it.
#[derive(Clone, Copy, Debug)]
pub enum TopicRef<'a> {
    Id(Uuid),
    Name(&'a str),
}

impl Partitions {
    /// Returns an empty registry. Must be called inside a runtime.
    pub fn new(node_id: NodeId, image: SharedImage) -> Arc<Self> {
        // A simulation must not depend on the machine.
        let cores = match loops::is_inline() {
            true => 2,
            false => std::thread::available_parallelism().map_or(1, |cores| cores.get()),
        };
        let shards = (0..cores * SHARDS_PER_CORE).map(|_| Shard::new()).collect();
        Arc::new(Self {
            reads: ReadGate::new(),
            node_id,
            image,
            shards,
            table: ArcSwap::default(),
            published: Notify::new(),
        })
    }

    /// Errors: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn by_id(&self, id: Uuid, partition: i32) -> Result<Arc<PartitionHandle>, ErrorCode> {
        let found = self.table.load().by_id(id, partition);
        found.map_err(|error| unless_known(error, self.image.load().topics.by_id(id), partition))
    }

    /// Errors: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn by_name(&self, topic: &str, partition: i32) -> Result<Arc<PartitionHandle>, ErrorCode> {
        let found = self.table.load().by_name(topic, partition);
        found.map_err(|error| unless_known(error, self.image.load().topics.by_name(topic), partition))
    }

    /// Errors: those of [`Self::by_id`] or [`Self::by_name`].
    #[inline]
    pub fn find(&self, topic: TopicRef<'_>, partition: i32) -> Result<Arc<PartitionHandle>, ErrorCode> {
        match topic {
            TopicRef::Id(id) => self.by_id(id, partition),
            TopicRef::Name(name) => self.by_name(name, partition),
        }
    }

    /// Calls `read` with a topic's entry in the table, which spares a lookup and a reference for each partition.
    pub fn with_topic<T>(&self, topic: TopicRef<'_>, read: impl FnOnce(Option<&TopicPartitions>) -> T) -> T {
        let table = self.table.load();
        let found = match topic {
            TopicRef::Id(id) => table.topic_by_id(id),
            TopicRef::Name(name) => table.topic_by_name(name),
        };
        read(found.map(Arc::as_ref))
    }

    /// Returns whether the image makes this broker a partition's leader, and the reconciler has yet to apply that, or
    /// the replica [waits for the tier](PartitionHandle::awaited_epoch).
    pub fn is_pending(&self, topic: TopicRef<'_>, partition: i32) -> bool {
        let image = self.image.load();
        let topic = match topic {
            TopicRef::Id(id) => image.topics.by_id(id),
            TopicRef::Name(name) => image.topics.by_name(name),
        };
        let Some((topic, known)) = topic.and_then(|it| Some((it, it.partitions.get(&partition)?))) else {
            return false;
        };
        known.leader == self.node_id
            && match self.table.load().by_id(topic.id, partition) {
                Ok(handle) => {
                    handle.leadership().epoch < known.leader_epoch || handle.awaited_epoch().is_some()
                }
                // A partition that the table lists without a handle is offline, or has no space for its log.
                Err(error) => error != ErrorCode::NotLeaderOrFollower,
            }
    }

    /// Makes the requests that wait for pending partitions check them again.
    pub fn wake_pending(&self) {
        self.published.notify_waiters();
    }

    /// Calls `read` with the name of the topic that [`Self::by_id`] finds, if there is one.
    pub fn with_topic_name<T>(&self, id: Uuid, read: impl FnOnce(&str) -> T) -> Option<T> {
        match self.table.load().topic_by_id(id) {
            Some(topic) => Some(read(&topic.name)),
            None => self.image.load().topics.by_id(id).map(|topic| read(&topic.name)),
        }
    }

    /// Returns the current table.
    pub fn table(&self) -> Arc<PartitionTable> {
        self.table.load_full()
    }

    /// Replaces the table. Only the reconciler calls this.
    pub fn publish(&self, table: PartitionTable) {
        self.table.store(Arc::new(table));
        self.published.notify_waiters();
    }

    /// Returns the shard for a partition. Consecutive partitions of a topic go to different shards.
    pub fn shard_of(&self, partition: &TopicPartition) -> &Arc<Shard> {
        let hash =
            partition.topic.bytes().fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        &self.shards[hash.wrapping_add(partition.partition as u32) as usize % self.shards.len()]
    }
}

/// A shard and its partitions refer to each other. Emptying the shards frees both, and the directory locks with them.
impl Drop for Partitions {
    fn drop(&mut self) {
        for shard in &self.shards {
            shard.submit(ShardState::forget);
        }
    }
}

/// Returns the error for a partition that is not in the table. If the metadata has the partition, it is either about
/// to be created or stored in a directory that has been offline since the start.
fn unless_known(error: ErrorCode, topic: Option<&Arc<TopicImage>>, partition: i32) -> ErrorCode {
    match topic.and_then(|topic| topic.partitions.get(&partition)) {
        Some(_) => ErrorCode::NotLeaderOrFollower,
        None => error,
    }
}
