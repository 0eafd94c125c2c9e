//! The `uniform` assignor.

use std::collections::{BTreeSet, BinaryHeap, VecDeque};

use crate::{Group, Partition};

/// The most comparisons that are spent on moving partitions. It bounds the time for large groups with many overlapping
/// subscriptions, whose assignment is then valid and is balanced further by the next call.
const REBALANCE_STEPS_MAX: usize = 50_000_000;

/// Balances the number of partitions per member, and otherwise keeps the previous assignment.
///
/// In the result, no move of partitions, directly or through other members, takes one from a member and gives one to a
/// member with at least two fewer. If all members have the same topics, their counts therefore differ by at most one,
/// and no balanced assignment moves fewer partitions. That case takes O(partitions + changes × log members).
pub fn uniform(group: &Group) -> Vec<Vec<Partition>> {
    let subscriptions_by_topic = group.subscriptions_by_topic();
    let mut is_taken: Vec<Vec<bool>> =
        group.partition_counts.iter().map(|count| vec![false; *count as usize]).collect();
    let kept = group.members.iter().map(|member| {
        let may_keep = |partition: &Partition| {
            let topic = partition.topic as usize;
            let is_taken = is_taken.get_mut(topic).and_then(|topic| topic.get_mut(partition.index as usize));
            is_taken.is_some_and(|is_taken| {
                subscriptions_by_topic[topic].binary_search(&member.subscription).is_ok()
                    && !std::mem::replace(is_taken, true)
            })
        };
        member.owned.iter().copied().filter(may_keep).collect()
    });
    let mut loads = Loads::new(group, kept.collect(), &subscriptions_by_topic);

    // Topics with few possible owners go first, so that the others can fill up the remaining members.
    let mut topics: Vec<usize> = (0..is_taken.len()).collect();
    topics.sort_by_cached_key(|topic| loads.subscribers(*topic));
    for topic in topics {
        for (index, _) in (0..).zip(&is_taken[topic]).filter(|(_, is_taken)| !**is_taken) {
            let Some((_, member)) = loads.least_loaded(topic) else { break };
            loads.change(member, |partitions| partitions.push(Partition { topic: topic as u32, index }));
        }
    }
    let mut steps_left = REBALANCE_STEPS_MAX;
    while loads.move_directly(&mut steps_left) {}
    while loads.move_along_a_chain(&mut steps_left) {}
    let mut assignment = loads.assignment;
    assignment.iter_mut().for_each(|partitions| partitions.sort_unstable());
    assignment
}

/// A member's number of partitions, and its index.
type Load = (usize, usize);

/// An assignment, with the members of each subscription ordered by their load.
struct Loads<'a> {
    group: &'a Group,
    subscriptions_by_topic: &'a [Vec<usize>],
    /// New partitions are at the end of a member's list, so they are moved before those that it has owned.
    assignment: Vec<Vec<Partition>>,
    by_subscription: Vec<BTreeSet<Load>>,
    /// The first entry of each set in `by_subscription`.
    least: Vec<Load>,
}

impl<'a> Loads<'a> {
    fn new(
        group: &'a Group,
        assignment: Vec<Vec<Partition>>,
        subscriptions_by_topic: &'a [Vec<usize>],
    ) -> Self {
        let mut by_subscription = vec![BTreeSet::new(); group.subscriptions.len()];
        for (at, member) in group.members.iter().enumerate() {
            by_subscription[member.subscription].insert((assignment[at].len(), at));
        }
        let least = by_subscription.iter().map(|loads| loads.first().copied().unwrap_or_default()).collect();
        Self { group, subscriptions_by_topic, assignment, by_subscription, least }
    }

    fn subscribers(&self, topic: usize) -> usize {
        self.subscriptions_by_topic[topic].iter().map(|at| self.by_subscription[*at].len()).sum()
    }

    fn least_loaded(&self, topic: usize) -> Option<Load> {
        self.subscriptions_by_topic[topic].iter().map(|at| self.least[*at]).min()
    }

    fn change<T>(&mut self, member: usize, change: impl FnOnce(&mut Vec<Partition>) -> T) -> T {
        let subscription = self.group.members[member].subscription;
        let (loads, partitions) = (&mut self.by_subscription[subscription], &mut self.assignment[member]);
        loads.remove(&(partitions.len(), member));
        let output = change(partitions);
        loads.insert((partitions.len(), member));
        self.least[subscription] = loads.first().copied().unwrap_or_default();
        output
    }

    /// Moves the partition at position `at` of the donor's list.
    fn transfer(&mut self, donor: usize, at: usize, receiver: usize) {
        let partition = self.change(donor, |partitions| partitions.swap_remove(at));
        self.change(receiver, |partitions| partitions.push(partition));
    }

    /// Considers each partition once, always of the most loaded member, and moves it if that improves the balance.
    /// Returns whether another pass may find more to move.
    fn move_directly(&mut self, steps_left: &mut usize) -> bool {
        let mut unvisited: Vec<usize> = self.assignment.iter().map(Vec::len).collect();
        let load_min = unvisited.iter().copied().min().unwrap_or(0);
        let mut donors: BinaryHeap<Load> = unvisited.iter().copied().zip(0..).collect();
        let mut has_moved = false;
        while let Some((load, donor)) = donors.pop().filter(|(load, _)| *load >= load_min + 2) {
            // The donor may have received partitions since it entered the heap.
            let load = load.max(self.assignment[donor].len());
            while let Some(at) = unvisited[donor].checked_sub(1) {
                unvisited[donor] = at;
                let topic = self.assignment[donor][at].topic as usize;
                let Some(left) = steps_left.checked_sub(self.subscriptions_by_topic[topic].len()) else {
                    return false;
                };
                *steps_left = left;
                if let Some((_, receiver)) = self.least_loaded(topic).filter(|(least, _)| least + 2 <= load) {
                    self.transfer(donor, at, receiver);
                    donors.push((load - 1, donor));
                    has_moved = true;
                    break;
                }
            }
        }
        has_moved
    }

    /// Finds a shortest chain in which each member can pass a partition to the next, and the last has at least two
    /// fewer than the first. Moves those partitions, and returns whether there was such a chain.
    fn move_along_a_chain(&mut self, steps_left: &mut usize) -> bool {
        let mut donors: Vec<Load> = self.assignment.iter().map(Vec::len).zip(0..).collect();
        donors.sort_unstable();
        *steps_left = steps_left.saturating_sub(donors.len());
        let load_min = donors.first().map_or(0, |(load, _)| *load);
        // A member that a more loaded donor has reached in vain is of no use to the later ones.
        let mut is_reached = vec![false; donors.len()];
        let mut is_subscription_reached = vec![false; self.by_subscription.len()];
        let mut receives_from: Vec<Option<(usize, usize)>> = vec![None; donors.len()];
        for &(load, first) in donors.iter().rev().take_while(|(load, _)| *load >= load_min + 2) {
            let mut queue =
                VecDeque::from_iter((!std::mem::replace(&mut is_reached[first], true)).then_some(first));
            while let Some(mut member) = queue.pop_front() {
                if self.assignment[member].len() + 2 <= load {
                    while let Some((donor, at)) = receives_from[member] {
                        self.transfer(donor, at, member);
                        member = donor;
                    }
                    return true;
                }
                for (at, partition) in self.assignment[member].iter().enumerate().rev() {
                    let subscriptions = &self.subscriptions_by_topic[partition.topic as usize];
                    let Some(left) = steps_left.checked_sub(subscriptions.len()) else { return false };
                    *steps_left = left;
                    let new = subscriptions
                        .iter()
                        .filter(|it| !std::mem::replace(&mut is_subscription_reached[**it], true));
                    for &(_, next) in new.flat_map(|subscription| &self.by_subscription[*subscription]) {
                        if !std::mem::replace(&mut is_reached[next], true) {
                            receives_from[next] = Some((member, at));
                            queue.push_back(next);
                        }
                    }
                }
            }
        }
        false
    }
}
