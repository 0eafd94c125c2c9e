//! The two marks of the balancer's moves: rates on their brokers, and entries in their topics' throttle lists.
//!
//! Rates are set before entries and removed after them. Wherever an instance dies, each of its entries therefore names
//! brokers with its rates, and the next instance finds all of it. A rate that another tool set is never changed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{Monotonic, NodeId, Uuid};

use crate::action::{Action, ListEdit};
use crate::snapshot::{Partition, PartitionId, Rate, Rates, ReplicaList, Snapshot, ThrottledReplicas, Topic};

/// How long marks that this instance did not set must be unused before it removes them. Another instance may be about
/// to start their move.
pub const GRACE_MS: i64 = 2000;
/// How long removed entries are kept out of the lists that are written, because a broker may still show them.
const TOMBSTONE_MS: i64 = 10_000;

/// The brokers in a partition's leader and follower entries.
pub type Entries = [BTreeSet<NodeId>; 2];

/// Returns the entries of a move. Only its new replicas are throttled as followers, so that a replica that merely fell
/// out of the ISR fetches freely.
pub fn entries_of(sources: &[NodeId], target: &[NodeId]) -> Entries {
    [sources.iter().copied().collect(), target.iter().copied().filter(|id| !sources.contains(id)).collect()]
}

/// Returns the value that the balancer sets for a throttle of `bytes_per_second`. The rate between directories is one
/// more, which identifies the three as the balancer's, whatever throttle was configured when they were set.
fn value_of(rate: Rate, bytes_per_second: u64) -> u64 {
    bytes_per_second.min(i64::MAX as u64 - 1) + u64::from(rate == Rate::LogDir)
}

/// Returns those of a broker's rates that are marks, for an instance that knows these throttles.
pub fn marks(rates: &Rates, known: &BTreeSet<u64>) -> BTreeSet<Rate> {
    let signed = rates.get(&Rate::Leader).copied();
    let signed =
        signed.filter(|it| Rate::ALL.iter().all(|rate| rates.get(rate) == Some(&value_of(*rate, *it))));
    let is_mark =
        |rate: &Rate| known.iter().chain(&signed).any(|it| rates.get(rate) == Some(&value_of(*rate, *it)));
    Rate::ALL.into_iter().filter(is_mark).collect()
}

/// The throttles that the moves of a round need.
#[derive(Debug, Default)]
pub struct Demand {
    /// The entries of the moves that this instance started or starts now.
    pub own: BTreeMap<PartitionId, Entries>,
    /// The brokers of the moves between directories that this instance started or starts now.
    pub dir_brokers: BTreeSet<NodeId>,
    /// The partitions among `own` that start now, and their brokers. Their marks are set even if the snapshot shows
    /// them, because it may be stale.
    pub starting: (BTreeSet<PartitionId>, BTreeSet<NodeId>),
    /// The reassignments of an earlier or concurrent instance.
    pub adopted: BTreeSet<PartitionId>,
    /// Whether this instance imposes its throttle on the adopted moves. One that is off leaves them at theirs.
    pub is_in_charge: bool,
}

/// The changes of a round: `before` precede the moves that start, and `after` follow them.
#[derive(Debug, Default)]
pub struct Changes {
    pub before: Vec<Action>,
    pub after: Vec<Action>,
    /// Whether marks that no move needs are being removed, or will be after the grace period.
    pub is_cleaning: bool,
}

#[derive(Debug)]
struct Claim {
    entries: Entries,
    /// The partition's entries from before its move, which are another tool's.
    kept: Entries,
    /// When the first removal was requested.
    released: Option<Monotonic>,
    /// Whether a snapshot has shown that they are removed.
    is_gone: bool,
}

/// The marks that this instance knows to be the balancer's or not.
#[derive(Debug, Default)]
pub struct Throttles {
    /// Every throttle that was configured during this instance, and the present one.
    known: BTreeSet<u64>,
    bytes_per_second: u64,
    claims: BTreeMap<PartitionId, Claim>,
    /// The brokers whose rates this instance set, and whether it has requested their removal.
    brokers: BTreeMap<NodeId, bool>,
    /// The brokers whose rates were seen to serve the balancer's entries.
    proven: BTreeSet<NodeId>,
    /// The rates that equal the balancer's but were there before it, for another tool's lists.
    foreign_rates: BTreeMap<NodeId, BTreeSet<Rate>>,
    /// The partitions whose entries were there before this instance set a rate.
    foreign_entries: BTreeMap<PartitionId, Entries>,
    unused_entries: BTreeMap<PartitionId, Monotonic>,
    unused_rates: BTreeMap<NodeId, Monotonic>,
}

impl Throttles {
    pub fn configure(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second;
        self.known.insert(bytes_per_second);
    }

    pub fn is_settled(&self) -> bool {
        self.claims.values().all(|claim| claim.is_gone)
            && self.brokers.is_empty()
            && self.unused_entries.is_empty()
            && self.unused_rates.is_empty()
    }

    /// Returns a broker's marks, if its rates are known.
    pub fn marks_of(&self, snapshot: &Snapshot, id: NodeId) -> Option<BTreeSet<Rate>> {
        let marks = marks(snapshot.brokers.get(&id)?.rates.as_ref()?, &self.known);
        Some(self.foreign_rates.get(&id).map_or_else(|| marks.clone(), |foreign| &marks - foreign))
    }

    /// Returns whether a reassignment has both marks. Lists that are `*` count only with `trusts_wildcards`.
    pub fn is_marked(&self, snapshot: &Snapshot, id: PartitionId, trusts_wildcards: bool) -> bool {
        let Some((lists, partition)) = lists_of(snapshot, id.0).zip(snapshot.partition(id)) else {
            return false;
        };
        let is_listed = |broker: &NodeId| {
            lists.followers.entries.contains(&(id.1, *broker))
                || (lists.followers.is_wildcard && (trusts_wildcards || !lists.leaders.is_wildcard))
        };
        let has =
            |broker: &NodeId, rate: Rate| self.marks_of(snapshot, *broker).map(|marks| marks.contains(&rate));
        !partition.adding.is_empty()
            && partition.adding.len() == partition.removing.len()
            && partition
                .adding
                .iter()
                .all(|broker| is_listed(broker) && has(broker, Rate::Follower) != Some(false))
            && (lists.leaders.is_wildcard || lists.leaders.brokers_of(id.1).next().is_some())
            && partition.replicas.iter().any(|broker| has(broker, Rate::Leader) == Some(true))
    }

    /// Returns the requests that make the marks match `demand`.
    pub fn reconcile(&mut self, now: Monotonic, snapshot: &Snapshot, demand: &Demand) -> Changes {
        let mut changes = Changes::default();
        let mut own_brokers: BTreeSet<NodeId> = demand.own.values().flatten().flatten().copied().collect();
        own_brokers.extend(&demand.dir_brokers);
        let (unused, mut in_use) = self.survey_entries(now, snapshot, demand);
        changes.is_cleaning = !self.unused_entries.is_empty();
        let listed = listed_brokers(snapshot);
        let mut adopted_brokers = BTreeSet::new();
        for (id, topic, partition) in snapshot.partitions() {
            in_use.extend(partition.logs.iter().filter(|log| log.is_future).map(|log| log.broker));
            if demand.adopted.contains(&id) {
                adopted_brokers.extend(&partition.replicas);
            } else if is_throttled_move(topic, id.1, partition) {
                let limits_it = |id: &&NodeId| {
                    self.marks_of(snapshot, **id).is_some_and(|it| it.iter().any(|it| *it != Rate::LogDir))
                };
                in_use.extend(partition.replicas.iter().filter(limits_it));
            } else if !partition.adding.is_empty() {
                // This may be an earlier instance's move whose entries were deleted. Signed rates limit it alone.
                let is_signed = |id: &&NodeId| {
                    self.marks_of(snapshot, **id).is_some_and(|it| it.len() == Rate::ALL.len())
                };
                in_use.extend(partition.replicas.iter().filter(is_signed));
            }
        }
        self.proven.extend(&adopted_brokers);
        for id in own_brokers.union(&adopted_brokers) {
            changes.before.extend(self.set_rates(snapshot, *id, own_brokers.contains(id), demand, &listed));
        }
        in_use.extend(own_brokers.iter().chain(&adopted_brokers));
        changes.is_cleaning |= self.write_lists(now, snapshot, demand, unused, &mut changes.before);
        // An entry that is not visible may name any broker.
        if snapshot.topics.values().all(|topic| topic.throttled.is_some()) {
            changes.is_cleaning |= self.remove_rates(now, snapshot, &in_use, &listed, &mut changes.after);
        } else {
            let is_unused =
                |id: &NodeId| self.marks_of(snapshot, *id).is_some_and(|it| it.contains(&Rate::LogDir));
            changes.is_cleaning |= snapshot.brokers.keys().filter(|id| !in_use.contains(id)).any(is_unused);
        }
        if self.brokers.is_empty() {
            self.foreign_entries.clear();
        }
        changes
    }

    /// Sorts the entries that this instance did not set into the balancer's and other tools'. Returns the balancer's
    /// that are due for removal, and the brokers of those that must wait.
    fn survey_entries(
        &mut self,
        now: Monotonic,
        snapshot: &Snapshot,
        demand: &Demand,
    ) -> (BTreeMap<PartitionId, Entries>, BTreeSet<NodeId>) {
        let (mut due, mut waiting, mut unused) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        self.foreign_entries.retain(|id, _| snapshot.partition(*id).is_some());
        for (topic_id, lists) in
            snapshot.topics.iter().filter_map(|(id, it)| Some((*id, it.throttled.as_ref()?)))
        {
            let indexes: BTreeSet<i32> =
                sides(lists).iter().flat_map(|it| &it.entries).map(|entry| entry.0).collect();
            for id in indexes.into_iter().map(|index| (topic_id, index)) {
                if self.claims.get(&id).is_some_and(|claim| !claim.is_gone) || demand.adopted.contains(&id) {
                    continue;
                }
                let all = shown(lists, id.1);
                // The balancer puts no broker into both lists.
                let entries = [&all[0] - &all[1], &all[1] - &all[0]];
                let has_shape =
                    (0..2).all(|side| sides(lists)[side].is_wildcard || !entries[side].is_empty());
                let is_marked = |side: usize| {
                    let marks = entries[side].iter().filter_map(|broker| self.marks_of(snapshot, *broker));
                    marks.map(|marks| !marks.is_empty()).collect::<Vec<_>>()
                };
                let (sources, targets) = (is_marked(0), is_marked(1));
                let has_marks = !targets.contains(&false) && (sources.contains(&true) || !targets.is_empty());
                if !has_shape || !has_marks || self.foreign_entries.get(&id) == Some(&all) {
                    let is_unknown =
                        |id: &NodeId| snapshot.brokers.get(id).is_some_and(|it| it.rates.is_none());
                    if !has_shape || !entries.iter().flatten().any(is_unknown) {
                        self.foreign_entries.insert(id, all);
                    } else if demand.starting.0.contains(&id) && !self.foreign_entries.contains_key(&id) {
                        // Their marks may be on a broker that is down, and they must not mix with the new ones.
                        due.insert(id, entries);
                    }
                    continue;
                }
                self.proven.extend(entries.iter().flatten());
                if snapshot.partition(id).is_some_and(Partition::is_reassigning) {
                    waiting.extend(entries.iter().flatten());
                    continue;
                }
                let since = self.unused_entries.get(&id).copied().unwrap_or(now);
                unused.insert(id, since);
                if now - since >= GRACE_MS || demand.own.contains_key(&id) {
                    due.insert(id, entries);
                } else {
                    waiting.extend(entries.iter().flatten());
                }
            }
        }
        self.unused_entries = unused;
        for (id, claim) in self.claims.iter().filter(|(_, claim)| !claim.is_gone) {
            if snapshot.partition(*id).is_some_and(Partition::is_reassigning) {
                waiting.extend(claim.entries.iter().flatten());
            }
        }
        (due, waiting)
    }

    fn set_rates(
        &mut self,
        snapshot: &Snapshot,
        broker: NodeId,
        is_own: bool,
        demand: &Demand,
        listed: &BTreeSet<NodeId>,
    ) -> Option<Action> {
        let shown = snapshot.brokers.get(&broker)?.rates.as_ref()?;
        let mut marks = self.marks_of(snapshot, broker)?;
        if is_own && !marks.is_empty() && !self.is_removable(broker, &marks, listed) {
            self.foreign_rates.insert(broker, std::mem::take(&mut marks));
        }
        let is_known =
            |rate: Rate| self.known.iter().any(|it| shown.get(&rate) == Some(&value_of(rate, *it)));
        let wanted = Rate::ALL.into_iter().filter(|rate| match shown.contains_key(rate) {
            true => marks.contains(rate) && (is_own || demand.is_in_charge || is_known(*rate)),
            false => is_own,
        });
        let rates: Rates = wanted.map(|rate| (rate, value_of(rate, self.bytes_per_second))).collect();
        if is_own {
            self.brokers.insert(broker, false);
        }
        let differs = rates.iter().any(|(rate, value)| shown.get(rate) != Some(value));
        let is_due = differs || (demand.starting.1.contains(&broker) && !rates.is_empty());
        is_due.then_some(Action::SetRates { broker, rates })
    }

    /// Adds and removes entries. Returns whether it removes any.
    fn write_lists(
        &mut self,
        now: Monotonic,
        snapshot: &Snapshot,
        demand: &Demand,
        mut removals: BTreeMap<PartitionId, Entries>,
        actions: &mut Vec<Action>,
    ) -> bool {
        self.claims.retain(|id, claim| {
            let is_forgotten = claim.is_gone && claim.released.is_some_and(|at| now - at >= TOMBSTONE_MS);
            snapshot.topics.contains_key(&id.0) && !is_forgotten
        });
        let mut topics: BTreeSet<Uuid> = removals.keys().chain(&demand.starting.0).map(|id| id.0).collect();
        let mut is_removing = !removals.is_empty();
        for (id, entries) in &removals {
            self.claims.insert(
                *id,
                Claim {
                    entries: entries.clone(),
                    kept: Entries::default(),
                    released: Some(now),
                    is_gone: false,
                },
            );
        }
        for (id, claim) in &mut self.claims {
            let Some(lists) = lists_of(snapshot, id.0) else { continue };
            let is_moving = snapshot.partition(*id).is_some_and(Partition::is_reassigning);
            if demand.starting.0.contains(id) || !(is_moving || demand.own.contains_key(id)) {
                let visible = shown(lists, id.1);
                if claim.released.is_none() {
                    // A concurrent balancer instance may have added entries for a move of this partition from the same
                    // source. Claim those too: if only the shared half were removed, the rest would look like another
                    // tool's entries.
                    (0..2).for_each(|side| claim.entries[side].extend(&visible[side] - &claim.kept[side]));
                }
                let is_visible = (0..2).any(|side| !claim.entries[side].is_disjoint(&visible[side]));
                claim.is_gone |= claim.released.is_some() && !is_visible;
                claim.released.get_or_insert(now);
                if !claim.is_gone {
                    topics.insert(id.0);
                    is_removing = true;
                }
                let removal = removals.entry(*id).or_default();
                (0..2).for_each(|side| removal[side].extend(&claim.entries[side]));
            }
        }
        for (id, wanted) in &demand.own {
            let Some(lists) = lists_of(snapshot, id.0) else { continue };
            let visible = shown(lists, id.1);
            let missing = [0, 1].map(|side| match sides(lists)[side].is_wildcard {
                true => BTreeSet::new(),
                false => &wanted[side] - &visible[side],
            });
            if demand.starting.0.contains(id) {
                // What this request removes stays claimed, because the request may fail.
                let entries = removals.get(id).cloned().unwrap_or_default();
                let kept = [0, 1].map(|side| &visible[side] - &entries[side]);
                self.claims.insert(*id, Claim { entries, kept, released: None, is_gone: false });
            }
            let Some(claim) = self.claims.get_mut(id) else { continue };
            // The entries of two moves must not mix, or the next instance could not tell them from an operator's.
            let removal = removals.entry(*id).or_default();
            for side in 0..2 {
                let ours = &visible[side] - &claim.kept[side];
                claim.entries[side].extend(ours.union(&missing[side]));
                removal[side].extend(ours.difference(&wanted[side]));
                if !missing[side].is_empty() || !ours.is_subset(&wanted[side]) {
                    topics.insert(id.0);
                }
            }
        }
        let edits: Vec<_> =
            topics.into_iter().filter_map(|id| list_edits(snapshot, id, &removals, demand)).collect();
        let is_needed = |edit: &&ListEdit| edit.configs().next().is_some();
        actions
            .extend(edits.iter().map(|[removal, _]| removal).filter(is_needed).cloned().map(Action::Unlist));
        actions
            .extend(edits.iter().map(|[_, addition]| addition).filter(is_needed).cloned().map(Action::List));
        is_removing
    }

    /// Returns whether a broker's marks are surely the balancer's. Without its rate between directories, they may
    /// instead be an operator's rates that equal the balancer's and serve the operator's lists.
    fn is_removable(&self, broker: NodeId, marks: &BTreeSet<Rate>, listed: &BTreeSet<NodeId>) -> bool {
        marks.contains(&Rate::LogDir)
            || self.brokers.contains_key(&broker)
            || self.proven.contains(&broker)
            || !listed.contains(&broker)
    }

    /// Removes the marks of the brokers that no throttled move involves. Returns whether any remain to be removed.
    fn remove_rates(
        &mut self,
        now: Monotonic,
        snapshot: &Snapshot,
        in_use: &BTreeSet<NodeId>,
        listed: &BTreeSet<NodeId>,
        actions: &mut Vec<Action>,
    ) -> bool {
        // A broker that is down keeps its marks, by which it is cleaned up when it returns.
        self.brokers.retain(|id, _| snapshot.is_live(*id));
        let mut unused = BTreeMap::new();
        for (&broker, it) in snapshot.brokers.iter().filter(|(id, _)| !in_use.contains(id)) {
            let Some((shown, marks)) = it.rates.as_ref().zip(self.marks_of(snapshot, broker)) else {
                continue;
            };
            let is_released = self.brokers.get(&broker).copied();
            let rates: Vec<Rate> = match is_released {
                // The snapshot may not show yet what this instance has set.
                Some(false) => {
                    Rate::ALL.into_iter().filter(|it| marks.contains(it) || !shown.contains_key(it)).collect()
                }
                _ if self.is_removable(broker, &marks, listed) => marks.into_iter().collect(),
                _ => Vec::new(),
            };
            if rates.is_empty() {
                self.brokers.remove(&broker);
                self.proven.remove(&broker);
                self.foreign_rates.remove(&broker);
                continue;
            }
            let since = self.unused_rates.get(&broker).copied().unwrap_or(now);
            unused.insert(broker, since);
            if is_released.is_some() || now - since >= GRACE_MS {
                self.brokers.entry(broker).and_modify(|is_released| *is_released = true);
                actions.push(Action::RemoveRates { broker, rates });
            }
        }
        self.unused_rates = unused;
        // This includes the brokers that did not describe their configs in this round.
        !self.unused_rates.is_empty() || self.brokers.keys().any(|id| !in_use.contains(id))
    }
}

/// Returns whether a partition is being reassigned and is in a throttle list.
pub fn is_throttled_move(topic: &Topic, index: i32, partition: &Partition) -> bool {
    let is_listed =
        |lists| sides(lists).iter().any(|it| it.is_wildcard || it.brokers_of(index).next().is_some());
    partition.is_reassigning() && topic.throttled.as_ref().is_some_and(is_listed)
}

/// Returns the brokers that any throttle list covers.
fn listed_brokers(snapshot: &Snapshot) -> BTreeSet<NodeId> {
    let mut brokers = BTreeSet::new();
    for topic in snapshot.topics.values() {
        for list in topic.throttled.iter().flat_map(sides) {
            brokers.extend(list.entries.iter().map(|entry| entry.1));
            if list.is_wildcard {
                brokers.extend(snapshot.brokers.keys());
            }
        }
    }
    brokers
}

/// Returns the edit that takes `removals` out of a topic's lists, and the one that puts `additions` in.
fn list_edits(
    snapshot: &Snapshot,
    topic_id: Uuid,
    removals: &BTreeMap<PartitionId, Entries>,
    demand: &Demand,
) -> Option<[ListEdit; 2]> {
    let topic = snapshot.topics.get(&topic_id)?;
    let lists = sides(topic.throttled.as_ref()?);
    let of_side = |all: &BTreeMap<PartitionId, Entries>, side: usize| -> BTreeSet<(i32, NodeId)> {
        let of_topic =
            all.range((topic_id, i32::MIN)..=(topic_id, i32::MAX)).filter(|_| !lists[side].is_wildcard);
        of_topic.flat_map(|(id, entries)| entries[side].iter().map(|broker| (id.1, *broker))).collect()
    };
    let added = [0, 1].map(|side| of_side(&demand.own, side));
    // The entries of a running move stay, so that it remains throttled. Before a new move of a partition, all its old
    // entries are removed, because this instance may die between the two requests.
    let stays = |side: usize, entry: &(i32, NodeId)| {
        added[side].contains(entry) && !demand.starting.0.contains(&(topic_id, entry.0))
    };
    let removed =
        [0, 1].map(|side| of_side(removals, side).into_iter().filter(|it| !stays(side, it)).collect());
    let edit = |entries: [BTreeSet<(i32, NodeId)>; 2]| {
        let is_whole = lists.iter().any(|list| !list.entries.is_empty())
            && (0..2).all(|side| lists[side].entries.is_subset(&entries[side]));
        let [leaders, followers] = entries.map(|entries| ReplicaList { is_wildcard: false, entries });
        ListEdit {
            topic_id,
            topic: topic.name.clone(),
            entries: ThrottledReplicas { leaders, followers },
            is_whole,
        }
    };
    Some([edit(removed), edit(added)])
}

fn lists_of(snapshot: &Snapshot, topic: Uuid) -> Option<&ThrottledReplicas> {
    snapshot.topics.get(&topic)?.throttled.as_ref()
}

fn sides(lists: &ThrottledReplicas) -> [&ReplicaList; 2] {
    [&lists.leaders, &lists.followers]
}

fn shown(lists: &ThrottledReplicas, index: i32) -> Entries {
    sides(lists).map(|list| list.brokers_of(index).collect())
}
