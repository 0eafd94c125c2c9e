//! The requests and responses of clients, kept outside the cluster, and checks that the cluster honours them.
//!
//! Each partition has one idempotent producer. It sends the numbers from 0 upwards and retries each until it is
//! acknowledged, so a record's number equals its offset unless something was lost, duplicated or reordered. A record
//! also carries its topic id, which distinguishes the remains of a deleted topic from a new topic with the same name.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_coordinator::partition_for;
use ottla_metadata::FeaturesImage;
use ottla_metadata::features::KRAFT_VERSION;
use ottla_model::{Offset, Uuid};
use ottla_record::Batches;

use super::topics::OFFSETS_PARTITIONS;

/// A partition by its topic's id and its index.
pub type Place = (Uuid, i32);

/// What the metadata log says about a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartitionState {
    pub leader_epoch: i32,
    /// The size of the ISR.
    pub in_sync: usize,
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// By partition: how many numbers were acknowledged.
    acknowledged: BTreeMap<Place, i64>,
    /// By reader and partition: the last offset that it has read.
    seen: BTreeMap<(i32, Place), i64>,
    /// By group and partition.
    committed: BTreeMap<(String, i32), Committed>,
    /// For each partition of the offsets topic: its coordinator, and the metadata offset at which that was known.
    coordinators: BTreeMap<i32, (Offset, i32)>,
    /// By node and partition: the leader epoch in the node's metadata.
    leader_epochs: BTreeMap<(i32, Place), i32>,
    /// By partition: the newest state that any node has read, with its metadata offset.
    newest_states: BTreeMap<Place, (Offset, PartitionState)>,
    /// By group, generation and partition: the member that owns it.
    owners: BTreeMap<(String, i32, i32), String>,
    /// By node and partition: the highest leader epoch in which it has served.
    epochs: BTreeMap<(i32, Place), i32>,
    /// By node and broker: the epochs of the incarnations that the node has heard of.
    incarnations: BTreeMap<(i32, i32), BTreeSet<i64>>,
    /// By feature: the highest level to which it was raised.
    features: BTreeMap<String, i16>,
    /// Votes that were taken from controllers.
    pub voters_changed: usize,
    /// Every controller has its vote.
    pub all_vote: bool,
    /// By controller: how often its disk was replaced by an empty one.
    new_disks: BTreeMap<i32, u32>,
    /// The controller whose disk is to be replaced next.
    pub to_replace: Option<i32>,
    /// The controller with an empty disk and no vote yet.
    pub newcomer: Option<i32>,
    acknowledgements: usize,
    reads: usize,
    /// Everything heals: operators bring all topics back to all hosts.
    pub winds_down: bool,
    /// The first thing that cannot be.
    broken: Option<String>,
}

/// Offsets of one partition, committed by one group. They only grow: those of a member's generation are above all of
/// the generations before.
#[derive(Debug)]
struct Committed {
    /// The highest offset that a client tried to commit.
    asked: i64,
    /// For each node: the highest offset that it acknowledged or returned from OffsetFetch.
    known: BTreeMap<i32, i64>,
}

impl Default for Committed {
    fn default() -> Self {
        Self { asked: -1, known: BTreeMap::new() }
    }
}

impl Ledger {
    pub fn broken(&self) -> Option<&str> {
        self.broken.as_deref()
    }

    pub fn breaks(&mut self, what: String) {
        self.broken.get_or_insert(what);
    }

    /// A controller is to lose all that it has.
    pub fn replace_disk(&mut self, controller: i32) {
        *self.new_disks.entry(controller).or_default() += 1;
        (self.to_replace, self.newcomer) = (Some(controller), Some(controller));
    }

    /// How often a controller's disk was replaced.
    pub fn new_disks(&self, controller: i32) -> u32 {
        self.new_disks.get(&controller).copied().unwrap_or(0)
    }

    /// Acknowledgements of records and offsets so far.
    pub fn acknowledgements(&self) -> usize {
        self.acknowledgements
    }

    /// Returns the number of records that a partition has acknowledged.
    pub fn acknowledged_in(&self, place: Place) -> i64 {
        self.acknowledged.get(&place).copied().unwrap_or(0)
    }

    pub fn reads(&self) -> usize {
        self.reads
    }

    /// Topics that were written to.
    pub fn topics(&self) -> usize {
        self.acknowledged.keys().map(|(topic, _)| topic).collect::<BTreeSet<_>>().len()
    }

    /// `offset` is -1 if the response reported a duplicate.
    pub fn acknowledged(&mut self, place: Place, number: i64, offset: i64) {
        self.acknowledgements += 1;
        self.acknowledged.insert(place, number + 1);
        if offset >= 0 && offset != number {
            self.breaks(format!("{}: number {number} was acknowledged at offset {offset}", text(place)));
        }
    }

    /// A reader got a record.
    pub fn read(&mut self, reader: i32, place: Place, offset: i64, number: i64) {
        self.reads += 1;
        let seen = self.seen.entry((reader, place)).or_insert(-1);
        let before = std::mem::replace(seen, offset);
        if offset != number || offset != before + 1 {
            self.breaks(format!(
                "{}: reader {reader} found number {number} at offset {offset}, after {before}",
                text(place)
            ));
        }
    }

    /// The highest leader epoch in which a node has served a partition; -1 if none.
    pub fn epoch_of(&self, node: i32, place: Place) -> i32 {
        self.epochs.get(&(node, place)).copied().unwrap_or(-1)
    }

    /// Records that a node accepted a request for `epoch`. It had already accepted `before` when that request was sent.
    pub fn served(&mut self, node: i32, place: Place, epoch: i32, before: i32) {
        let highest = self.epochs.entry((node, place)).or_insert(epoch);
        *highest = (*highest).max(epoch);
        if epoch < before {
            self.breaks(format!("node {node} serves {} in epoch {epoch} after {before}", text(place)));
        }
    }

    /// A node knows the broker in this incarnation.
    pub fn knows(&mut self, node: i32, broker: i32, epoch: i64) {
        self.incarnations.entry((node, broker)).or_default().insert(epoch);
    }

    /// The first incarnation of a broker that a node has heard of, and the last, if these are not the same.
    pub fn ended_incarnation(&self, node: i32, broker: i32) -> Option<(i64, i64)> {
        let known = self.incarnations.get(&(node, broker))?;
        let (first, last) = (*known.first()?, *known.last()?);
        (first < last).then_some((first, last))
    }

    pub fn raised(&mut self, feature: &str, level: i16) {
        let known = self.features.entry(feature.to_owned()).or_insert(level);
        *known = level.max(*known);
    }

    /// Levels that were raised.
    pub fn features(&self) -> usize {
        self.features.len()
    }

    /// Whether a host knows what was acknowledged of features. The quorum keeps `kraft.version` to itself.
    pub fn audit_features(&mut self, host: i32, image: &FeaturesImage) {
        let lost =
            self.features.iter().find(|(name, level)| *name != KRAFT_VERSION && image.level(name) < **level);
        if let Some((name, level)) = lost {
            let what = format!("host {host}: {name} is {}, but was raised to {level}", image.level(name));
            self.breaks(what);
        }
    }

    fn committed(&mut self, group: &str, partition: i32) -> &mut Committed {
        self.committed.entry((group.to_owned(), partition)).or_default()
    }

    pub fn commits(&mut self, group: &str, partition: i32, offset: i64) {
        let committed = self.committed(group, partition);
        committed.asked = committed.asked.max(offset);
    }

    fn know(&mut self, node: i32, group: &str, partition: i32, offset: i64) {
        let known = self.committed(group, partition).known.entry(node).or_insert(-1);
        *known = offset.max(*known);
    }

    pub fn commit_acknowledged(&mut self, node: i32, group: &str, partition: i32, offset: i64) {
        self.acknowledgements += 1;
        self.know(node, group, partition, offset);
    }

    /// Records the coordinator of a partition of the offsets topic, according to the metadata log up to `offset`.
    pub fn coordinates(&mut self, offsets_partition: i32, node: i32, offset: Offset) {
        let known = self.coordinators.entry(offsets_partition).or_insert((offset, node));
        *known = (*known).max((offset, node));
    }

    /// Records the state of a partition in a node's metadata, which ends at `offset`.
    pub fn sees(&mut self, node: i32, place: Place, offset: Offset, state: PartitionState) {
        self.leader_epochs.insert((node, place), state.leader_epoch);
        let newest = self.newest_states.entry(place).or_insert((offset, state));
        if newest.0 < offset {
            *newest = (offset, state);
        }
    }

    /// Returns the leader epoch of a partition in a node's metadata, or -1.
    pub fn leader_epoch(&self, node: i32, place: Place) -> i32 {
        self.leader_epochs.get(&(node, place)).copied().unwrap_or(-1)
    }

    /// Returns the newest state of a partition that any node has read.
    pub fn newest_state(&self, place: Place) -> PartitionState {
        self.newest_states.get(&place).map(|(_, state)| *state).unwrap_or_default()
    }

    /// Returns the lowest committed offset that a node may report. For a replaced coordinator that does not know it
    /// yet, this is what it knew before: like Apache Kafka's, a coordinator that is cut off responds from memory.
    pub fn must_know(&mut self, node: i32, group: &str, partition: i32) -> i64 {
        let coordinator = self.coordinators.get(&partition_for(group, OFFSETS_PARTITIONS));
        let is_replaced = coordinator.is_some_and(|(_, coordinator)| *coordinator != node);
        let known = &self.committed(group, partition).known;
        let of_whom = known.iter().filter(|(by, _)| !is_replaced || **by == node);
        of_whom.map(|(_, offset)| *offset).max().unwrap_or(-1)
    }

    /// Checks a committed offset that a node reports. It had to know `at_least` when the request was sent.
    pub fn fetched(&mut self, node: i32, group: &str, partition: i32, offset: i64, at_least: i64) {
        self.reads += 1;
        self.know(node, group, partition, offset);
        let asked = self.committed(group, partition).asked;
        if offset < at_least || offset > asked {
            self.breaks(format!(
                "group {group} is at {offset} of partition {partition}, but {at_least} was committed and {asked} requested"
            ));
        }
    }

    /// Records the assignment that a member received in a generation.
    pub fn owns(&mut self, group: &str, generation: i32, member: &str, partitions: &[i32]) {
        for partition in partitions {
            let key = (group.to_owned(), generation, *partition);
            let owner = self.owners.entry(key).or_insert_with(|| member.to_owned());
            if owner != member {
                let what = format!(
                    "group {group}: both {owner} and {member} own partition {partition} in generation {generation}"
                );
                return self.breaks(what);
            }
        }
    }

    /// Generations of all groups in which somebody owned something.
    pub fn generations(&self) -> usize {
        let of_groups: BTreeSet<(&str, i32)> =
            self.owners.keys().map(|(group, generation, _)| (group.as_str(), *generation)).collect();
        of_groups.len()
    }

    /// Whether a replica holds what was acknowledged, each number once and in its place.
    pub fn audit(&mut self, host: i32, place: Place, log: Bytes) {
        let (mut next, name) = (0, text(place));
        for batch in Batches::new(log) {
            let numbers = batch.map_err(|error| error.to_string()).and_then(|batch| numbers(&batch, place.0));
            let numbers = match numbers {
                Ok(numbers) => numbers,
                Err(error) => return self.breaks(format!("host {host}, {name}: {error}")),
            };
            for (offset, number) in numbers {
                if offset != number || offset != next {
                    return self.breaks(format!("host {host}, {name}: number {number} at offset {offset}"));
                }
                next += 1;
            }
        }
        let acknowledged = self.acknowledged.get(&place).copied().unwrap_or(0);
        let seen = self.seen.iter().filter(|((_, of), _)| *of == place).map(|(_, offset)| offset + 1).max();
        if next < acknowledged.max(seen.unwrap_or(0)) {
            self.breaks(format!(
                "host {host}, {name} ends at {next}, but {acknowledged} records were acknowledged"
            ));
        }
    }
}

fn text((topic, partition): Place) -> String {
    format!("partition {partition} of topic {topic}")
}

/// The offsets and numbers of a batch, all of whose records were sent to this topic.
pub fn numbers(batch: &ottla_record::Batch, topic: Uuid) -> Result<Vec<(i64, i64)>, String> {
    batch.verify_crc().map_err(|error| error.to_string())?;
    let mut numbers = Vec::new();
    for record in batch.records().map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        let value = record.value.as_deref().unwrap_or_default();
        let (number, rest) = value.split_first_chunk().ok_or("a record that no producer sent")?;
        if !rest.starts_with(&topic.0) {
            return Err(format!("a record of another topic at offset {}", record.offset));
        }
        numbers.push((record.offset.0, i64::from_be_bytes(*number)));
    }
    Ok(numbers)
}
