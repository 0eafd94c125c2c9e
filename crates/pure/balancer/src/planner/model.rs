//! The cluster as indexed arrays, with loads that every step keeps current.
//!
//! The model starts in the state that the moves in progress will produce. It remembers that origin, so a later step can
//! revise an earlier one, and only the net difference becomes a move.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_model::{NodeId, Uuid};

use crate::config::BalancerConfig;
use crate::history::{Cause, History};
use crate::plan::Load;
use crate::snapshot::{Partition, PartitionId, Snapshot, Topic};

/// A broker.
#[derive(Debug)]
pub struct Node {
    pub id: NodeId,
    /// An index of racks. The brokers without a rack share one.
    pub rack: usize,
    /// Whether it is retiring or dead.
    pub is_leaving: bool,
    /// Whether the controller rejects a target that names it, because it is cordoned or not registered.
    pub is_barred: bool,
    /// Whether it can gain replicas. Only such brokers have a fair share.
    pub receives: bool,
    /// Whether goals 4 to 7 may add to it.
    pub is_target: bool,
    pub dirs: Range<usize>,
    pub capacity_bytes: Option<u64>,
    pub load: Load,
    /// The bytes per second of the partitions whose preferred leader it is.
    pub leader_bytes_in: u64,
}

/// A log directory.
#[derive(Clone, Debug)]
pub struct Dir<'a> {
    pub node: usize,
    pub path: &'a str,
    pub receives: bool,
    /// The size of the file system; 0 if unknown.
    pub total_bytes: u64,
    /// The used bytes of the file system.
    pub used_bytes: u64,
    /// The part of `used_bytes` that may belong to deleted replicas.
    pub freed_bytes: u64,
}

impl Dir<'_> {
    /// Returns the used share of the file system with `bytes` more.
    pub fn use_with(&self, bytes: u64) -> f64 {
        if self.total_bytes == 0 {
            0.0
        } else {
            (self.used_bytes as f64 + bytes as f64) / self.total_bytes as f64
        }
    }

    /// Returns the bytes that must leave to reach `percent`.
    pub fn excess_bytes(&self, percent: u32) -> u64 {
        let limit = (u128::from(self.total_bytes) * u128::from(percent) / 100) as u64;
        if self.total_bytes == 0 {
            0
        } else {
            self.used_bytes.saturating_sub(self.freed_bytes).saturating_sub(limit)
        }
    }
}

/// A replica.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slot {
    pub node: usize,
    pub dir: Option<usize>,
    pub bytes: u64,
}

/// Which goals may move a partition. Each variant allows more than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mobility {
    /// None, because it has no leader.
    Leaderless,
    /// None, because it is moving or the loop holds it.
    Busy,
    /// Only a retirement.
    Excluded,
    /// Goals 1 and 2. A throttle would also slow down the replica that is catching up.
    UnderReplicated,
    /// Goals 1 to 5.
    Resting,
    Free,
}

/// A partition.
#[derive(Debug)]
pub struct Part<'a> {
    pub id: PartitionId,
    pub topic: usize,
    pub seen: &'a Partition,
    slots: Range<usize>,
    /// The size of a new replica.
    pub bytes: u64,
    pub bytes_in: u64,
    pub mobility: Mobility,
    /// The earliest cause of the steps that changed its brokers.
    pub cause: Option<Cause>,
    /// The earliest cause of the steps that changed its order.
    pub order_cause: Option<Cause>,
}

/// The cluster. Brokers, directories, topics and partitions are indexes into its vectors.
#[derive(Debug)]
pub struct Model<'a> {
    pub config: &'a BalancerConfig,
    pub snapshot: &'a Snapshot,
    pub history: &'a History,
    pub nodes: Vec<Node>,
    pub dirs: Vec<Dir<'a>>,
    /// Each topic with its partitions.
    pub topics: Vec<(Uuid, &'a Topic, Range<usize>)>,
    /// Sorted by topic and then by size.
    pub parts: Vec<Part<'a>>,
    /// The replicas of each topic on each broker, topic by topic.
    pub topic_counts: Vec<u32>,
    slots: Vec<Slot>,
    origin: Vec<Slot>,
    /// The number of steps so far.
    pub steps: usize,
    /// The number of searches for a step of goals 6 and 7 so far.
    pub searches: usize,
    /// The parts of goals 4 to 7 that have taken a step.
    pub started: BTreeSet<(Cause, Uuid)>,
    /// The parts of goals 4 to 7 that were violated when this or an unfinished plan began.
    pub violated: BTreeSet<Cause>,
}

impl<'a> Model<'a> {
    pub fn new(config: &'a BalancerConfig, snapshot: &'a Snapshot, history: &'a History) -> Self {
        let mut model = Self {
            config,
            snapshot,
            history,
            nodes: Vec::new(),
            dirs: Vec::new(),
            topics: Vec::new(),
            parts: Vec::new(),
            topic_counts: Vec::new(),
            slots: Vec::new(),
            origin: Vec::new(),
            steps: 0,
            searches: 0,
            started: BTreeSet::new(),
            violated: history.pursuit.violated.clone(),
        };
        model.add_brokers();
        model.topic_counts = vec![0; snapshot.topics.len() * model.nodes.len()];
        for (id, topic) in &snapshot.topics {
            let (first, is_excluded) = (model.parts.len(), config.excludes(&topic.name));
            let partitions = topic.partitions.iter().filter(|(_, partition)| !partition.replicas.is_empty());
            let mut partitions: Vec<_> = partitions.map(|(index, it)| (it.bytes(), *index, it)).collect();
            partitions.sort_by_key(|(bytes, index, _)| (*bytes, std::cmp::Reverse(*index)));
            for (bytes, index, partition) in partitions {
                model.add_partition((*id, index), partition, bytes, is_excluded);
            }
            model.topics.push((*id, topic, first..model.parts.len()));
        }
        model.origin = model.slots.clone();
        model
    }

    fn add_brokers(&mut self) {
        let (config, snapshot) = (self.config, self.snapshot);
        let mut ids: BTreeSet<NodeId> = snapshot.brokers.keys().copied().collect();
        ids.extend(snapshot.partitions().flat_map(|(_, _, partition)| &partition.replicas));
        ids.extend(self.history.expected.values().flatten());
        let mut racks = BTreeMap::new();
        for id in ids {
            let broker = snapshot.brokers.get(&id);
            let dirs = broker.and_then(|broker| broker.log_dirs.as_deref()).unwrap_or_default();
            let first = self.dirs.len();
            for (at, dir) in dirs.iter().enumerate() {
                let space = dir.total_bytes.zip(dir.usable_bytes).filter(|_| !dir.is_offline);
                self.dirs.push(Dir {
                    node: self.nodes.len(),
                    path: &dir.path,
                    receives: !dir.is_offline && !dir.is_cordoned,
                    total_bytes: space.map_or(0, |(total, _)| total),
                    used_bytes: space.map_or(0, |(total, usable)| total.saturating_sub(usable)),
                    freed_bytes: self.history.freed.get(&(id, at)).copied().unwrap_or(0),
                });
            }
            let online = || dirs.iter().filter(|dir| !dir.is_offline);
            let has_place = online().any(|dir| !dir.is_cordoned);
            let is_leaving = config.retiring_brokers.contains(&id) || self.history.dead.contains(&id);
            let receives =
                snapshot.is_live(id) && has_place && !is_leaving && !config.maintenance_brokers.contains(&id);
            let next_rack = racks.len();
            self.nodes.push(Node {
                id,
                rack: *racks.entry(broker.and_then(|broker| broker.rack.as_deref())).or_insert(next_rack),
                is_leaving,
                is_barred: broker.is_none() || (online().next().is_some() && !has_place),
                receives,
                is_target: receives,
                dirs: first..self.dirs.len(),
                capacity_bytes: online()
                    .try_fold(0u64, |sum, dir| Some(sum.saturating_add(dir.total_bytes?)))
                    .filter(|sum| *sum > 0),
                load: Load::default(),
                leader_bytes_in: 0,
            });
        }
    }

    fn add_partition(&mut self, id: PartitionId, seen: &'a Partition, bytes: u64, is_excluded: bool) {
        let expected = self.history.expected.get(&id);
        let is_moving =
            seen.is_reassigning() || expected.is_some() || seen.logs.iter().any(|log| log.is_future);
        let target = expected.cloned().unwrap_or_else(|| seen.target());
        if target.is_empty() {
            return;
        }
        let first = self.slots.len();
        for broker in &target {
            let node = self.node_of(*broker).expect("every replica's broker is a node");
            let on_broker = || seen.logs.iter().filter(|log| log.broker == *broker);
            let log = on_broker().find(|log| log.is_future).or_else(|| on_broker().next());
            let dir = log.and_then(|log| self.dir_of(node, log.dir));
            let dir = dir.or_else(|| self.emptiest_dir(node, bytes).filter(|_| is_moving));
            let present = log.map_or(0, |log| log.bytes);
            // A replica that is still copying counts at its full size.
            let is_complete = log.is_some_and(|log| !log.is_future) && seen.isr.contains(broker);
            let full = if is_complete { present } else { present.max(bytes) };
            if let Some(dir) = dir {
                self.dirs[dir].used_bytes = self.dirs[dir].used_bytes.saturating_add(full - present);
            }
            self.slots.push(Slot { node, dir, bytes: full });
        }
        for log in seen.logs.iter().filter(|log| is_moving && !log.is_future) {
            let is_replaced = seen.logs.iter().any(|other| other.is_future && other.broker == log.broker);
            let dir = self.node_of(log.broker).and_then(|node| self.dir_of(node, log.dir));
            if let Some(dir) = dir.filter(|_| is_replaced || !target.contains(&log.broker)) {
                self.dirs[dir].used_bytes = self.dirs[dir].used_bytes.saturating_sub(log.bytes);
            }
        }
        let mobility = if seen.leader.is_none() {
            Mobility::Leaderless
        } else if is_moving || self.history.held.contains(&id) {
            Mobility::Busy
        } else if is_excluded {
            Mobility::Excluded
        } else if seen.replicas.iter().any(|broker| !seen.isr.contains(broker)) {
            Mobility::UnderReplicated
        } else if self.history.resting.contains(&id) {
            Mobility::Resting
        } else {
            Mobility::Free
        };
        self.parts.push(Part {
            id,
            topic: self.topics.len(),
            seen,
            slots: first..self.slots.len(),
            bytes,
            bytes_in: self.history.bytes_in.get(&id).copied().unwrap_or(0),
            mobility,
            cause: None,
            order_cause: None,
        });
        let part = self.parts.len() - 1;
        (first..self.slots.len()).for_each(|at| self.count_replica(part, self.slots[at], 1));
        self.count_leader(part, 1);
    }

    /// Lets a retirement move the partitions that are only busy for now.
    pub fn release_busy_partitions(&mut self) {
        for part in self.parts.iter_mut().filter(|part| part.mobility == Mobility::Busy) {
            part.mobility = Mobility::Excluded;
        }
    }

    fn node_of(&self, id: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }

    fn dir_of(&self, node: usize, index: usize) -> Option<usize> {
        self.nodes[node].dirs.clone().nth(index)
    }

    /// Returns the brokers that can gain replicas.
    pub fn receivers(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].receives)
    }

    /// Returns a partition's replicas, with the preferred leader first.
    pub fn slots(&self, part: usize) -> &[Slot] {
        &self.slots[self.parts[part].slots.clone()]
    }

    /// Returns a partition's replicas before the first step.
    pub fn origin(&self, part: usize) -> &[Slot] {
        &self.origin[self.parts[part].slots.clone()]
    }

    pub fn slot_on(&self, part: usize, node: usize) -> Option<Slot> {
        self.slots(part).iter().copied().find(|slot| slot.node == node)
    }

    pub fn origin_on(&self, part: usize, node: usize) -> Option<Slot> {
        self.origin(part).iter().copied().find(|slot| slot.node == node)
    }

    pub fn topic_count(&self, topic: usize, node: usize) -> u32 {
        self.topic_counts[topic * self.nodes.len() + node]
    }

    /// Returns the number of racks that have a replica of a partition.
    pub fn racks_of(&self, part: usize) -> usize {
        let (slots, rack) = (self.slots(part), |slot: &Slot| self.nodes[slot.node].rack);
        (0..slots.len())
            .filter(|at| slots[..*at].iter().all(|other| rack(other) != rack(&slots[*at])))
            .count()
    }

    /// Returns the number of racks that have a broker that can gain replicas.
    pub fn rack_count(&self) -> usize {
        self.receivers().map(|node| self.nodes[node].rack).collect::<BTreeSet<_>>().len()
    }

    /// Returns by how much a partition's number of racks changes if its replica on `from` goes to `to`.
    pub fn rack_gain(&self, part: usize, from: usize, to: usize) -> i8 {
        let others = || self.slots(part).iter().filter(|slot| slot.node != from);
        let is_alone = |node: usize| others().all(|slot| self.nodes[slot.node].rack != self.nodes[node].rack);
        i8::from(is_alone(to)) - i8::from(is_alone(from))
    }

    /// Returns whether the controller would reject the partition's target even without the replica on `from`.
    pub fn is_barred_without(&self, part: usize, from: usize) -> bool {
        self.slots(part).iter().any(|slot| slot.node != from && self.nodes[slot.node].is_barred)
    }

    /// Returns the directory of a broker that is least used with `bytes` more.
    pub fn emptiest_dir(&self, node: usize, bytes: u64) -> Option<usize> {
        let open = self.nodes[node].dirs.clone().filter(|dir| self.dirs[*dir].receives);
        open.min_by(|a, b| self.dirs[*a].use_with(bytes).total_cmp(&self.dirs[*b].use_with(bytes)))
    }

    /// Returns the replica that a broker would gain, and the used share of its directory then. A replica that returns
    /// to its origin needs no copy.
    pub fn arrival(&self, part: usize, node: usize) -> Option<(Slot, f64)> {
        if !self.nodes[node].receives || self.slot_on(part, node).is_some() {
            return None;
        }
        let bytes = self.parts[part].bytes;
        let slot = self.origin_on(part, node);
        let slot = slot.unwrap_or_else(|| Slot { node, dir: self.emptiest_dir(node, bytes), bytes });
        Some((slot, self.dirs[slot.dir?].use_with(slot.bytes)))
    }

    /// Returns `balancer.disk.max.percent` as a share.
    pub fn disk_limit(&self) -> f64 {
        f64::from(self.config.disk_max_percent) / 100.0
    }

    pub fn tolerance(&self) -> f64 {
        f64::from(self.config.tolerance_percent) / 100.0
    }

    /// Returns the replica that `to` would gain, if goals 1 to 3 let a later goal move it there. Such a move stays half
    /// of the tolerance below the disk limit, so that a little growth does not send the replica back.
    pub fn optional_arrival(&self, part: usize, from: usize, to: usize, needed: Mobility) -> Option<Slot> {
        let is_allowed = self.parts[part].mobility >= needed
            && self.rack_gain(part, from, to) >= 0
            && (self.nodes[to].is_target || self.origin_on(part, to).is_some())
            && !self.is_barred_without(part, from);
        let (slot, used) = is_allowed.then(|| self.arrival(part, to))??;
        (used <= self.disk_limit() * (1.0 - self.tolerance().min(0.1) / 2.0)).then_some(slot)
    }

    /// Returns by how many copies of the partition the plan grows if its replica on `from` goes to `to`.
    pub fn added_copies(&self, part: usize, from: usize, to: usize) -> i8 {
        i8::from(self.origin_on(part, to).is_none()) - i8::from(self.origin_on(part, from).is_none())
    }

    /// Replaces the replica on `from`, which may be the broker of `to`.
    pub fn shift(&mut self, part: usize, from: usize, to: Slot, cause: Cause) {
        let range = self.parts[part].slots.clone();
        let at = range.clone().find(|at| self.slots[*at].node == from).expect("the replica exists");
        self.count_leader(part, -1);
        let left = std::mem::replace(&mut self.slots[at], to);
        for (slot, sign) in [(left, -1), (to, 1)] {
            self.count_replica(part, slot, sign);
            if let Some(dir) = slot.dir {
                self.dirs[dir].used_bytes = add(self.dirs[dir].used_bytes, slot.bytes, sign);
            }
        }
        if self.slots(part).iter().all(|slot| self.origin_on(part, slot.node).is_some()) {
            let origin = &self.origin[range.clone()];
            self.slots[range].sort_by_key(|slot| origin.iter().position(|it| it.node == slot.node));
            self.parts[part].cause = None;
        } else if from != to.node {
            self.parts[part].cause = Some(self.parts[part].cause.map_or(cause, |first| first.min(cause)));
        }
        self.count_leader(part, 1);
        self.steps += 1;
    }

    /// Takes back all steps of a partition.
    pub fn restore(&mut self, part: usize) {
        for slot in self.origin(part).to_vec() {
            let added = self.slots(part).iter().find(|it| self.origin_on(part, it.node).is_none());
            if let Some(added) = added.filter(|_| self.slot_on(part, slot.node).is_none()) {
                self.shift(part, added.node, slot, Cause::Evacuation);
            }
        }
    }

    /// Makes a replica the preferred leader. The others keep their order of the origin.
    pub fn lead(&mut self, part: usize, node: usize, cause: Cause) {
        let range = self.parts[part].slots.clone();
        self.count_leader(part, -1);
        let origin = &self.origin[range.clone()];
        let rank = |slot: &Slot| origin.iter().position(|it| it.node == slot.node).unwrap_or(usize::MAX);
        self.slots[range].sort_by_key(|slot| (slot.node != node, rank(slot)));
        self.count_leader(part, 1);
        let first = &mut self.parts[part].order_cause;
        *first = Some(first.map_or(cause, |first| first.min(cause)));
        self.steps += 1;
    }

    fn count_replica(&mut self, part: usize, slot: Slot, sign: i8) {
        let part = &self.parts[part];
        let count = &mut self.topic_counts[part.topic * self.nodes.len() + slot.node];
        *count = count.saturating_add_signed(sign.into());
        let load = &mut self.nodes[slot.node].load;
        load.replicas = load.replicas.saturating_add_signed(sign.into());
        load.bytes = add(load.bytes, slot.bytes, sign);
        load.bytes_in_per_second = add(load.bytes_in_per_second, part.bytes_in, sign);
    }

    fn count_leader(&mut self, part: usize, sign: i8) {
        let leader = self.slots(part)[0].node;
        let node = &mut self.nodes[leader];
        node.load.leaders = node.load.leaders.saturating_add_signed(sign.into());
        node.leader_bytes_in = add(node.leader_bytes_in, self.parts[part].bytes_in, sign);
    }
}

fn add(sum: u64, amount: u64, sign: i8) -> u64 {
    if sign < 0 { sum.saturating_sub(amount) } else { sum.saturating_add(amount) }
}
