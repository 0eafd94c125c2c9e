//! Properties of the assignors on random groups, and examples.

mod sticky;

use std::collections::{BTreeMap, BTreeSet};

use ottla_assignor::{Group, Member, Partition, range, simple, uniform};
use proptest::collection::vec;
use proptest::prelude::*;

/// Groups with up to `subscriptions_max` subscriptions. Previous assignments overlap and name missing partitions.
fn groups(subscriptions_max: usize) -> impl Strategy<Value = Group> {
    (vec(0..12_u32, 1..6), 1..=subscriptions_max).prop_flat_map(|(partition_counts, subscriptions)| {
        let topics = partition_counts.len() as u32;
        let partition = (0..=topics, 0..13_u32).prop_map(|(topic, index)| Partition { topic, index });
        let member = (0..subscriptions, vec(partition, 0..20));
        let member = member.prop_map(|(subscription, owned)| Member { subscription, owned });
        (vec(vec(0..topics, 0..6), subscriptions), vec(member, 0..9)).prop_map(
            move |(subscriptions, members)| Group {
                partition_counts: partition_counts.clone(),
                subscriptions,
                members,
            },
        )
    })
}

fn subscribes(group: &Group, member: usize, topic: u32) -> bool {
    group.subscriptions[group.members[member].subscription].contains(&topic)
}

fn subscribers(group: &Group, topic: u32) -> impl Iterator<Item = usize> {
    (0..group.members.len()).filter(move |member| subscribes(group, *member, topic))
}

fn assert_valid(group: &Group, assignment: &[Vec<Partition>]) {
    assert_eq!(assignment.len(), group.members.len());
    for (member, partitions) in assignment.iter().enumerate() {
        assert!(partitions.is_sorted());
        assert!(partitions.iter().all(|partition| subscribes(group, member, partition.topic)));
    }
    let mut assigned = assignment.concat();
    assigned.sort();
    let topics =
        (0..).zip(&group.partition_counts).filter(|(topic, _)| subscribers(group, *topic).count() > 0);
    let expected = topics.flat_map(|(topic, count)| (0..*count).map(move |index| Partition { topic, index }));
    assert_eq!(assigned, expected.collect::<Vec<_>>());
}

fn with_owned(mut group: Group, assignment: &[Vec<Partition>]) -> Group {
    group.members.iter_mut().zip(assignment).for_each(|(member, owned)| member.owned.clone_from(owned));
    group
}

fn kept(group: &Group, assignment: &[Vec<Partition>]) -> usize {
    let kept = |(member, assigned): (&Member, &Vec<Partition>)| {
        assigned.iter().filter(|partition| member.owned.contains(partition)).count()
    };
    group.members.iter().zip(assignment).map(kept).sum()
}

proptest! {
    #[test]
    fn uniform_leaves_no_chain_of_moves_that_improves_the_balance(group in groups(4)) {
        let assignment = uniform(&group);
        assert_valid(&group, &assignment);
        for (first, partitions) in assignment.iter().enumerate() {
            let mut reachable = BTreeSet::from([first]);
            for _ in &group.members {
                let topics: Vec<u32> = reachable.iter().flat_map(|it| &assignment[*it]).map(|it| it.topic).collect();
                reachable.extend(topics.into_iter().flat_map(|topic| subscribers(&group, topic)));
            }
            prop_assert!(reachable.iter().all(|last| assignment[*last].len() + 1 >= partitions.len()), "{assignment:?}");
        }
    }

    #[test]
    fn uniform_keeps_its_own_result(group in groups(4)) {
        let assignment = uniform(&group);
        prop_assert_eq!(uniform(&with_owned(group, &assignment)), assignment);
    }

    #[test]
    fn uniform_moves_the_fewest_partitions_when_subscriptions_are_equal(mut group in groups(1)) {
        let (topics, counts) = (group.subscriptions[0].clone(), group.partition_counts.clone());
        let mut seen = BTreeSet::new();
        for member in &mut group.members {
            member.owned.retain(|it| topics.contains(&it.topic) && it.index < counts[it.topic as usize] && seen.insert(*it));
        }
        let assignment = uniform(&group);
        let (total, members) = (assignment.concat().len(), group.members.len().max(1));
        // The members that own the most get the larger quotas.
        let mut owned: Vec<usize> = group.members.iter().map(|member| member.owned.len()).collect();
        owned.sort_by(|a, b| b.cmp(a));
        let quota = |rank: usize| total / members + usize::from(rank < total % members);
        let best: usize = owned.iter().enumerate().map(|(rank, owned)| quota(rank).min(*owned)).sum();
        prop_assert_eq!(kept(&group, &assignment), best);
    }

    #[test]
    fn range_splits_each_topic_into_even_ranges_in_member_order(group in groups(4)) {
        let assignment = range(&group);
        assert_valid(&group, &assignment);
        for topic in 0..group.partition_counts.len() as u32 {
            let of_member = |member: usize| assignment[member].iter().filter(|it| it.topic == topic).collect();
            let ranges: Vec<Vec<&Partition>> = subscribers(&group, topic).map(of_member).collect();
            prop_assert!(ranges.concat().is_sorted());
            prop_assert!(ranges.is_sorted_by(|a, b| a.len() >= b.len()));
            prop_assert!(ranges.iter().all(|range| range.len() + 1 >= ranges[0].len()));
        }
    }
}

#[test]
fn uniform_takes_from_as_few_members_as_needed_when_one_joins_a_large_group() {
    let members = vec![Member::default(); 1_000];
    let group = Group { partition_counts: vec![100; 100], subscriptions: vec![(0..100).collect()], members };
    let before = uniform(&group);
    assert!(before.iter().all(|partitions| partitions.len() == 10));
    let mut group = with_owned(group, &before);
    group.members.push(Member::default());
    let after = uniform(&group);
    assert_eq!(after[1_000].len(), 9);
    assert_eq!(before.iter().zip(&after).filter(|(before, after)| before != after).count(), 9);
}

#[test]
fn uniform_spreads_partitions_along_a_chain_of_subscriptions() {
    // Member 1 owns everything, and shares one topic with each neighbour.
    let all = (0..2).flat_map(|topic| (0..6).map(move |index| Partition { topic, index })).collect();
    let members = [(0, Vec::new()), (1, all), (2, Vec::new())];
    let members = members.map(|(subscription, owned)| Member { subscription, owned }).to_vec();
    let group =
        Group { partition_counts: vec![6, 6], subscriptions: vec![vec![0], vec![0, 1], vec![1]], members };
    let loads: Vec<usize> = uniform(&group).iter().map(Vec::len).collect();
    assert_eq!(loads, [4, 4, 4]);
}

/// A group whose members have no previous assignment and subscribe to one topic.
fn share_group(members: usize, partitions: u32) -> Group {
    Group {
        partition_counts: vec![partitions],
        subscriptions: vec![vec![0]],
        members: vec![Member::default(); members],
    }
}

fn members_by_partition(assignment: &[Vec<Partition>]) -> BTreeMap<Partition, usize> {
    let mut counts = BTreeMap::new();
    assignment.iter().flatten().for_each(|partition| *counts.entry(*partition).or_default() += 1);
    counts
}

proptest! {
    #[test]
    fn simple_covers_all_partitions_and_members_and_is_stable(group in groups(3)) {
        let assignment = simple(&group);
        let counts = members_by_partition(&assignment);
        for (topic, &count) in (0..).zip(&group.partition_counts) {
            let assigned = counts.keys().filter(|partition| partition.topic == topic).map(|it| it.index);
            let expected = if subscribers(&group, topic).count() > 0 { count } else { 0 };
            prop_assert!(assigned.eq(0..expected));
            prop_assert!(count == 0 || subscribers(&group, topic).all(|member| !assignment[member].is_empty()));
        }
        for (member, partitions) in assignment.iter().enumerate() {
            prop_assert!(partitions.is_sorted_by(|a, b| a < b));
            prop_assert!(partitions.iter().all(|partition| subscribes(&group, member, partition.topic)));
        }
        prop_assert_eq!(simple(&with_owned(group, &assignment)), assignment);
    }

    #[test]
    fn simple_balances_members_and_partitions_of_one_subscription(group in groups(1)) {
        let assignment = simple(&group);
        let counts = members_by_partition(&assignment);
        prop_assert!(counts.values().all(|count| *count == group.members.len().div_ceil(counts.len())));
        let loads = || assignment.iter().map(Vec::len);
        prop_assert!(loads().max().unwrap_or(0) <= loads().min().unwrap_or(0) + 1);
    }
}

#[test]
fn simple_moves_few_partitions_when_a_member_joins() {
    for partitions in 1..=12 {
        let mut before = simple(&share_group(1, partitions));
        for members in 2..=40 {
            let after = simple(&with_owned(share_group(members, partitions), &before));
            let kept = |member: usize| before[member].iter().filter(|it| after[member].contains(it)).count();
            let lost: usize = (0..members - 1).map(|member| before[member].len() - kept(member)).sum();
            assert!(lost <= after[members - 1].len(), "{before:?} became {after:?}");
            assert!((0..members - 1).all(|member| kept(member) > 0), "{before:?} became {after:?}");
            before = after;
        }
    }
}
