//! The producer's view of topics: partition queues and the sticky partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering};

use arc_swap::{ArcSwap, Guard};
use hashbrown::HashMap;
use ottla_model::{NodeId, Uuid};
use parking_lot::Mutex;

use super::memory::Buffer;
use crate::state::accumulator::PartitionQueue;
use crate::state::metadata::TopicMetadata;
use crate::state::partitioner::{by_queue, mix};

type TopicMap = HashMap<Arc<str>, Arc<Topic>, foldhash::fast::RandomState>;

const NO_LEADER: i32 = -1;

/// The topics that were sent to. Looked up without a lock.
pub(super) struct Topics {
    map: ArcSwap<TopicMap>,
    /// The numbers of partitions in the sender.
    numbers: AtomicUsize,
    seed: u64,
}

pub(super) struct Topic {
    pub name: Arc<str>,
    id: Uuid,
    pub partitions: Vec<Arc<Partition>>,
    /// All partitions ever seen. Stale metadata may omit one whose sequence numbers must be kept.
    pub seen: Vec<Arc<Partition>>,
    /// Whether the topic is in the current metadata. A topic that was dropped as idle may have changed since.
    pub is_known: AtomicBool,
    pub sticky: Arc<Sticky>,
    pub shrinkage: Arc<Shrinkage>,
}

pub(super) struct Partition {
    /// Its number in the sender.
    pub number: usize,
    pub topic: Arc<str>,
    pub index: i32,
    /// Its leader's id as far as that is known, or [`NO_LEADER`].
    leader: AtomicI32,
    pub queue: Mutex<PartitionQueue<Buffer>>,
    /// The topic's.
    pub shrinkage: Arc<Shrinkage>,
}

/// A topic's compression ratio, in units of 1/[`SHRINKAGE_ONE`].
pub(super) struct Shrinkage(AtomicUsize);

const SHRINKAGE_ONE: usize = 1024;

/// The partition that receives records without a key until it has received a batch's worth of bytes.
pub(super) struct Sticky {
    partition: AtomicUsize,
    turns: AtomicU64,
}

impl Topics {
    pub fn new(seed: u64) -> Self {
        Self { map: ArcSwap::default(), numbers: AtomicUsize::new(0), seed }
    }

    pub fn load(&self) -> Guard<Arc<TopicMap>> {
        self.map.load()
    }

    /// Returns whether the partition still belongs to its topic.
    pub fn has(&self, partition: &Partition) -> bool {
        let topics = self.load();
        let topic = topics.get(&partition.topic);
        let known = topic.and_then(|topic| topic.partitions.get(partition.index as usize));
        known.is_some_and(|known| known.number == partition.number)
    }

    /// Adds a topic or its new partitions. A recreated topic has only its current partitions. A topic whose metadata is
    /// only an error is marked unknown until it reappears.
    pub fn update(&self, metadata: &TopicMetadata) {
        if metadata.partitions.is_empty() {
            if let Some(topic) = self.load().get(&metadata.name) {
                topic.is_known.store(false, Ordering::Relaxed);
            }
            return;
        }
        self.insert(metadata);
        if let Some(topic) = self.load().get(&metadata.name) {
            topic.is_known.store(true, Ordering::Relaxed);
            for (partition, metadata) in topic.partitions.iter().zip(&metadata.partitions) {
                partition.leader.store(metadata.leader.map_or(NO_LEADER, |id| id.0), Ordering::Relaxed);
            }
        }
    }

    fn insert(&self, metadata: &TopicMetadata) {
        self.map.rcu(|map| {
            let known = map.get(&metadata.name);
            let same = known.filter(|known| known.id == metadata.id);
            if same.is_some_and(|known| known.partitions.len() >= metadata.partitions.len()) {
                return Arc::clone(map);
            }
            let mut seen = known.map_or_else(Vec::new, |known| known.seen.clone());
            let shrinkage = known.map_or_else(Arc::default, |known| Arc::clone(&known.shrinkage));
            for index in seen.len()..metadata.partitions.len() {
                seen.push(Arc::new(Partition {
                    number: self.numbers.fetch_add(1, Ordering::Relaxed),
                    topic: Arc::clone(&metadata.name),
                    index: index as i32,
                    leader: NO_LEADER.into(),
                    queue: Mutex::default(),
                    shrinkage: Arc::clone(&shrinkage),
                }));
            }
            let sticky = || Arc::new(Sticky { partition: usize::MAX.into(), turns: self.seed.into() });
            let topic = Topic {
                name: Arc::clone(&metadata.name),
                id: metadata.id,
                partitions: seen[..metadata.partitions.len()].to_vec(),
                seen,
                is_known: true.into(),
                sticky: known.map_or_else(sticky, |known| Arc::clone(&known.sticky)),
                shrinkage,
            };
            let mut next = TopicMap::clone(map);
            next.insert(Arc::clone(&metadata.name), Arc::new(topic));
            Arc::new(next)
        });
    }
}

impl Default for Shrinkage {
    fn default() -> Self {
        Self(SHRINKAGE_ONE.into())
    }
}

impl Shrinkage {
    /// The longest batch before compression that is likely to be of `batch_bytes` afterwards: as in Kafka, one that
    /// compresses a twentieth worse than those before still is.
    pub fn plain_bytes(&self, batch_bytes: usize) -> usize {
        let shrinkage = self.0.load(Ordering::Relaxed) * 20 / 21;
        batch_bytes.saturating_mul(shrinkage.clamp(SHRINKAGE_ONE, 8 * SHRINKAGE_ONE)) / SHRINKAGE_ONE
    }

    /// Learns from a batch that was compressed; slowly, as one batch says little of the next.
    pub fn learn(&self, bytes: usize, compressed: usize) {
        let known = self.0.load(Ordering::Relaxed);
        let seen = (bytes * SHRINKAGE_ONE / compressed.max(1)).min(8 * SHRINKAGE_ONE);
        self.0.store((known * 3 + seen) / 4, Ordering::Relaxed);
    }
}

impl Sticky {
    /// Returns `None` before the first choice, and if the topic was recreated with fewer partitions.
    pub fn partition(&self, topic: &Topic) -> Option<usize> {
        Some(self.partition.load(Ordering::Relaxed)).filter(|partition| *partition < topic.partitions.len())
    }

    /// Switches to a random partition that has a leader, or to any if none has. With `adaptive`, partitions with
    /// shorter queues are more likely, and unavailable leaders are skipped.
    pub fn turn(&self, topic: &Topic, adaptive: bool, is_available: impl Fn(NodeId) -> bool) -> usize {
        let random = mix(self.turns.fetch_add(1, Ordering::Relaxed));
        let is_led = |partition: &&Arc<Partition>| match partition.leader.load(Ordering::Relaxed) {
            NO_LEADER => false,
            leader => !adaptive || is_available(NodeId(leader)),
        };
        let mut choices: Vec<&Arc<Partition>> = topic.partitions.iter().filter(is_led).collect();
        if choices.is_empty() {
            choices.extend(&topic.partitions);
        }
        let chosen = match adaptive {
            true => {
                let queued: Vec<usize> =
                    choices.iter().map(|partition| partition.queue.lock().batches()).collect();
                by_queue(&queued, random)
            }
            false => (random % choices.len() as u64) as usize,
        };
        let next = choices[chosen].index as usize;
        self.partition.store(next, Ordering::Relaxed);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::metadata::PartitionMetadata;

    #[test]
    fn sticky_partitioner_skips_leaderless_partitions_unless_all_are() {
        let topics = Topics::new(7);
        let turns = |led: [bool; 3]| {
            let leader = |led: bool| led.then_some(NodeId(1));
            let partitions = led.map(|led| PartitionMetadata { leader: leader(led), ..Default::default() });
            topics.update(&TopicMetadata {
                name: "t".into(),
                id: Uuid::ZERO,
                is_internal: false,
                error: None,
                partitions: partitions.into(),
            });
            let topic = Arc::clone(&topics.load()["t"]);
            let mut seen = [false; 3];
            for turn in 0..100 {
                seen[topic.sticky.turn(&topic, turn % 2 == 0, |_| true)] = true;
            }
            seen
        };
        assert_eq!(turns([true, false, true]), [true, false, true]);
        assert_eq!(turns([false; 3]), [true; 3]);
    }
}
