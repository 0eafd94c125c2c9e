//! The `simple` assignor of share groups, whose members can share a partition.

use std::collections::{BTreeMap, VecDeque};

use crate::{Group, Partition};

/// Gives every partition at least one member and every member at least one partition, and otherwise keeps the previous
/// assignment.
///
/// Topics with the same subscribers are assigned together. Their partitions all get the same, smallest possible number
/// of members, and the subscribers' counts of them differ by at most one.
pub fn simple(group: &Group) -> Vec<Vec<Partition>> {
    let mut pools: BTreeMap<Vec<usize>, Vec<Partition>> = BTreeMap::new();
    for ((topic, &count), subscriptions) in
        (0..).zip(&group.partition_counts).zip(group.subscriptions_by_topic())
    {
        if count > 0 && !subscriptions.is_empty() {
            pools
                .entry(subscriptions)
                .or_default()
                .extend((0..count).map(|index| Partition { topic, index }));
        }
    }
    let pools: Vec<_> = pools.into_iter().collect();
    let mut pool_of_topic = vec![None; group.partition_counts.len()];
    for (pool, (_, partitions)) in pools.iter().enumerate() {
        partitions.iter().for_each(|partition| pool_of_topic[partition.topic as usize] = Some(pool));
    }
    // The previous assignments by pool and member, as positions in the pool.
    let mut owned: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    for (at, member) in group.members.iter().enumerate() {
        for partition in &member.owned {
            if let Some(&Some(pool)) = pool_of_topic.get(partition.topic as usize) {
                owned.entry((pool, at)).or_default().extend(pools[pool].1.binary_search(partition));
            }
        }
    }
    let mut assignment = vec![Vec::new(); group.members.len()];
    for (pool, (subscriptions, partitions)) in pools.iter().enumerate() {
        let subscribes = |at: &usize| subscriptions.binary_search(&group.members[*at].subscription).is_ok();
        let mut members: Vec<usize> = (0..group.members.len()).filter(subscribes).collect();
        // The first members get the remainder of an uneven split.
        members.sort_by_key(|at| assignment[*at].len());
        let owned = members.iter().map(|at| owned.remove(&(pool, *at)).unwrap_or_default()).collect();
        for (at, positions) in members.iter().zip(split(partitions.len(), owned)) {
            assignment[*at].extend(positions.into_iter().map(|position| partitions[position]));
        }
    }
    assignment.iter_mut().for_each(|partitions| partitions.sort_unstable());
    assignment
}

/// Assigns the partitions `0..count` to members that previously `owned` some of them. Neither may be empty.
fn split(count: usize, mut owned: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    let members = owned.len();
    let members_per_partition = members.div_ceil(count);
    let (quota, mut remainder) =
        (members_per_partition * count / members, members_per_partition * count % members);
    let mut vacancies = vec![members_per_partition; count];
    let mut assignment = vec![Vec::new(); members];

    // Members keep their quota before any member keeps one more.
    for owned in &mut owned {
        owned.sort_unstable_by(|a, b| b.cmp(a));
        owned.dedup();
    }
    let mut keep_one = |member: usize| {
        let partition =
            std::iter::from_fn(|| owned[member].pop()).find(|partition| vacancies[*partition] > 0)?;
        vacancies[partition] -= 1;
        Some(partition)
    };
    for (member, partitions) in assignment.iter_mut().enumerate() {
        partitions.extend((0..quota).map_while(|_| keep_one(member)));
    }
    for (member, partitions) in assignment.iter_mut().enumerate() {
        if remainder > 0
            && let Some(partition) = keep_one(member)
        {
            partitions.push(partition);
            remainder -= 1;
        }
    }

    // Members take turns, so that each gets a part of every topic. If partitions are shared, the quota is one, so a
    // member below it cannot have the partition already.
    let mut vacant = (0..count).flat_map(|partition| std::iter::repeat_n(partition, vacancies[partition]));
    let mut waiting: VecDeque<usize> =
        (0..members).filter(|member| assignment[*member].len() < quota).collect();
    while let Some(member) = waiting.pop_front() {
        assignment[member].push(vacant.next().expect("invariant: the vacancies cover all quotas"));
        if assignment[member].len() < quota {
            waiting.push_back(member);
        }
    }
    waiting.extend((0..members).filter(|member| assignment[*member].len() == quota));
    for partition in vacant {
        let is_new = |member: &usize| members_per_partition == 1 || !assignment[*member].contains(&partition);
        let member = waiting.iter().position(is_new).and_then(|at| waiting.remove(at));
        assignment[member.expect("invariant: more members are at their quota than share a partition")]
            .push(partition);
    }
    assignment
}
