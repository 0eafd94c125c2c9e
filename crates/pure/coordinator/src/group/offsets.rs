//! Committed offsets of a group, and offsets of transactions that are still open.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{Millis, Offset, ProducerId, Uuid};
use ottla_protocol::Str;

/// The committed offset of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OffsetAndMetadata {
    pub offset: i64,
    /// -1 if unknown.
    pub leader_epoch: i32,
    pub metadata: Str,
    pub commit_timestamp: Millis,
    /// When this offset was first committed, without a different one since. No record stores it: after loading, it is
    /// the time of the first such commit that compaction has left, which is never too early.
    pub progress_timestamp: Millis,
    /// Set by old clients that chose a retention time.
    pub expire_timestamp: Option<Millis>,
    /// Zero if unknown.
    pub topic_id: Uuid,
    /// The log offset of the commit record. It orders a transactional commit relative to other commits.
    pub record_offset: Offset,
    /// Whether it was committed from outside the group during a pause. Only the partition's owner can replace it.
    pub is_reset: bool,
}

impl OffsetAndMetadata {
    /// Returns whether the offset belongs to this topic and not to another topic of the same name. A zero id is unknown
    /// and matches any topic.
    pub fn is_of(&self, topic_id: Uuid) -> bool {
        self.topic_id == topic_id || self.topic_id.is_zero() || topic_id.is_zero()
    }
}

/// The offsets of one group, by topic and partition.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    topics: BTreeMap<Str, BTreeMap<i32, OffsetAndMetadata>>,
    /// The number of offsets with the mark of a reset.
    resets: usize,
}

impl Offsets {
    pub fn has_resets(&self) -> bool {
        self.resets > 0
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn len(&self) -> usize {
        self.topics.values().map(BTreeMap::len).sum()
    }

    pub fn get(&self, topic: &str, partition: i32) -> Option<&OffsetAndMetadata> {
        self.topics.get(topic)?.get(&partition)
    }

    /// Returns the stored topic name, or else a copy of `topic`, so that the request's frame is not kept alive.
    pub fn stored_name(&self, topic: &Str) -> Str {
        self.topics.get_key_value(topic).map_or_else(|| topic.detached(), |(name, _)| name.clone())
    }

    /// Stores a commit. One that repeats the current offset is no progress.
    pub fn put(&mut self, topic: Str, partition: i32, mut value: OffsetAndMetadata) {
        self.resets += usize::from(value.is_reset);
        match self.topics.entry(topic).or_default().entry(partition) {
            Entry::Vacant(entry) => _ = entry.insert(value),
            Entry::Occupied(mut entry) => {
                if entry.get().offset == value.offset && entry.get().is_of(value.topic_id) {
                    value.progress_timestamp = entry.get().progress_timestamp;
                }
                self.resets -= usize::from(entry.insert(value).is_reset);
            }
        }
    }

    pub fn remove(&mut self, topic: &str, partition: i32) {
        if let Some(partitions) = self.topics.get_mut(topic) {
            self.resets -= usize::from(partitions.remove(&partition).is_some_and(|it| it.is_reset));
            if partitions.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    pub fn topics(&self) -> impl Iterator<Item = (&Str, &BTreeMap<i32, OffsetAndMetadata>)> {
        self.topics.iter()
    }

    /// Returns the offsets of the topics in `names`. Iterates over whichever has fewer topics.
    pub fn of_topics<'a>(
        &'a self,
        names: &BTreeSet<&Str>,
    ) -> Vec<(&'a Str, &'a BTreeMap<i32, OffsetAndMetadata>)> {
        match names.len() < self.topics.len() {
            true => names.iter().filter_map(|name| self.topics.get_key_value(*name)).collect(),
            false => self.topics.iter().filter(|(name, _)| names.contains(name)).collect(),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Str, i32, &OffsetAndMetadata)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, value)| (topic, *partition, value))
        })
    }
}

/// Group, topic, partition.
pub(crate) type Slot = (Str, Str, i32);

/// Offsets that transactions have written and neither committed nor aborted.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    by_producer: BTreeMap<ProducerId, BTreeMap<Slot, OffsetAndMetadata>>,
    /// The number of open transactions that have an offset for each slot.
    holders: BTreeMap<Slot, usize>,
}

impl Transactions {
    pub fn put(&mut self, producer: ProducerId, slot: Slot, value: OffsetAndMetadata) {
        if self.by_producer.entry(producer).or_default().insert(slot.clone(), value).is_none() {
            *self.holders.entry(slot).or_default() += 1;
        }
    }

    /// Ends the producer's transaction and returns the offsets that it wrote.
    pub fn end(&mut self, producer: ProducerId) -> BTreeMap<Slot, OffsetAndMetadata> {
        let written = self.by_producer.remove(&producer).unwrap_or_default();
        for slot in written.keys() {
            release(&mut self.holders, slot);
        }
        written
    }

    /// Removes a deleted offset from every open transaction.
    pub fn remove(&mut self, group: &Str, topic: &Str, partition: i32) {
        let slot = (group.clone(), topic.clone(), partition);
        if self.holders.remove(&slot).is_some() {
            for written in self.by_producer.values_mut() {
                written.remove(&slot);
            }
        }
    }

    pub fn holds(&self, group: &Str, topic: &Str, partition: i32) -> bool {
        !self.holders.is_empty() && self.holders.contains_key(&(group.clone(), topic.clone(), partition))
    }

    /// Returns whether an open transaction has written to the slot after the log offset `committed_at`. Earlier writes
    /// are superseded, whether the transaction commits or aborts.
    pub fn may_replace(&self, group: &Str, topic: &Str, partition: i32, committed_at: Offset) -> bool {
        self.replacing(group, topic, partition, committed_at).is_some()
    }

    /// Returns the producer of a transaction for which [`Self::may_replace`] holds.
    pub fn replacing(
        &self,
        group: &Str,
        topic: &Str,
        partition: i32,
        committed_at: Offset,
    ) -> Option<ProducerId> {
        let slot = self.holds(group, topic, partition).then(|| (group.clone(), topic.clone(), partition))?;
        let mut written = self.by_producer.iter();
        written
            .find_map(|(producer, all)| (all.get(&slot)?.record_offset > committed_at).then_some(*producer))
    }

    /// Returns the group's topic partitions for which open transactions have offsets.
    pub fn slots_of<'a>(&'a self, group: &'a Str) -> impl Iterator<Item = (&'a Str, i32)> {
        let first = (group.clone(), Str::EMPTY, i32::MIN);
        let of_group = self.holders.range(first..).take_while(move |((owner, ..), _)| owner == group);
        of_group.map(|((_, topic, partition), _)| (topic, *partition))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Slot, &OffsetAndMetadata)> {
        self.by_producer.values().flatten()
    }
}

fn release(holders: &mut BTreeMap<Slot, usize>, slot: &Slot) {
    if let Some(count) = holders.get_mut(slot) {
        *count -= 1;
        if *count == 0 {
            holders.remove(slot);
        }
    }
}
