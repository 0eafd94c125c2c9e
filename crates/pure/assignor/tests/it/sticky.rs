//! Properties of the task assignor on random streams groups, and examples.

use std::collections::BTreeSet;

use ottla_assignor::{StreamsGroup, StreamsMember, Subtopology, Task, Tasks, sticky};
use proptest::collection::vec;
use proptest::prelude::*;

/// Groups whose previous assignments overlap and name missing tasks.
fn groups() -> impl Strategy<Value = StreamsGroup> {
    let task = || (0..4_u32, 0..9_u32).prop_map(|(subtopology, partition)| Task { subtopology, partition });
    let subtopology = (1..8_u32, any::<bool>())
        .prop_map(|(task_count, is_stateful)| Subtopology { task_count, is_stateful });
    let member = (0..5_usize, vec(task(), 0..10), vec(task(), 0..10), vec((task(), -2..5_i64), 0..4))
        .prop_map(|(process, active, standby, offsets)| StreamsMember {
            process,
            tasks: Tasks { active, standby },
            offsets,
        });
    (vec(subtopology, 0..4), 0..4_usize, vec(member, 1..9)).prop_map(
        |(subtopologies, standby_replicas, members)| StreamsGroup {
            subtopologies,
            standby_replicas,
            members,
        },
    )
}

fn tasks_of(group: &StreamsGroup) -> Vec<Task> {
    let subtopologies = (0..).zip(&group.subtopologies);
    subtopologies.flat_map(|(at, it)| (0..it.task_count).map(move |partition| task(at, partition))).collect()
}

fn task(subtopology: u32, partition: u32) -> Task {
    Task { subtopology, partition }
}

/// Returns the process of each copy of a task.
fn processes_with(group: &StreamsGroup, assignment: &[Tasks], task: Task) -> Vec<usize> {
    let copies = |(member, tasks): (&StreamsMember, &Tasks)| {
        vec![member.process; tasks.active.iter().chain(&tasks.standby).filter(|it| **it == task).count()]
    };
    group.members.iter().zip(assignment).flat_map(copies).collect()
}

/// Makes the group's assignment its members' current one.
fn settled(mut group: StreamsGroup) -> StreamsGroup {
    let assignment = sticky(&group);
    group.members.iter_mut().zip(assignment).for_each(|(member, tasks)| member.tasks = tasks);
    group
}

proptest! {
    #[test]
    fn every_task_is_active_once_and_counts_differ_by_at_most_one(group in groups()) {
        let assignment = sticky(&group);
        prop_assert!(assignment.iter().all(|tasks| tasks.active.is_sorted() && tasks.standby.is_sorted()));
        let mut active: Vec<Task> = assignment.iter().flat_map(|tasks| tasks.active.clone()).collect();
        active.sort();
        prop_assert_eq!(active, tasks_of(&group));
        let counts = || assignment.iter().map(|tasks| tasks.active.len());
        prop_assert!(counts().max().unwrap() - counts().min().unwrap() <= 1);
    }

    #[test]
    fn stateful_tasks_have_their_replicas_in_distinct_processes(group in groups()) {
        let assignment = sticky(&group);
        let processes = group.members.iter().map(|member| member.process).collect::<BTreeSet<_>>().len();
        for task in tasks_of(&group) {
            let is_stateful = group.subtopologies[task.subtopology as usize].is_stateful;
            let expected = if is_stateful { processes.min(group.standby_replicas + 1) } else { 1 };
            let holders = processes_with(&group, &assignment, task);
            prop_assert_eq!((holders.len(), BTreeSet::from_iter(holders).len()), (expected, expected));
        }
    }

    #[test]
    fn no_move_of_a_standby_task_improves_the_balance(group in groups()) {
        let assignment = sticky(&group);
        let members = || group.members.iter().zip(&assignment);
        let count = |tasks: &Tasks| tasks.active.len() + tasks.standby.len();
        for (from, tasks) in members() {
            for task in &tasks.standby {
                let taken = processes_with(&group, &assignment, *task);
                let eligible = members().filter(|(to, _)| to.process == from.process || !taken.contains(&to.process));
                prop_assert!(eligible.map(|(_, tasks)| count(tasks)).min().unwrap() + 1 >= count(tasks));
            }
        }
    }

    #[test]
    fn assignment_of_an_unchanged_group_stays_the_same(group in groups()) {
        let group = settled(group);
        prop_assert_eq!(sticky(&group), group.members.iter().map(|member| member.tasks.clone()).collect::<Vec<_>>());
    }

    #[test]
    fn active_tasks_move_only_to_a_joining_member(group in groups(), process in 0..6_usize) {
        let mut group = settled(group);
        group.members.push(StreamsMember { process, ..Default::default() });
        for (member, tasks) in group.members.iter().zip(sticky(&group)).rev().skip(1) {
            prop_assert!(tasks.active.iter().all(|task| member.tasks.active.contains(task)));
        }
    }

    #[test]
    fn active_tasks_move_only_from_a_leaving_member(group in groups()) {
        let mut group = settled(group);
        group.members.pop();
        for (member, tasks) in group.members.iter().zip(sticky(&group)) {
            prop_assert!(member.tasks.active.iter().all(|task| tasks.active.contains(task)));
        }
    }
}

fn group(task_counts: &[u32], standby_replicas: usize, processes: &[usize]) -> StreamsGroup {
    let subtopologies = task_counts.iter().map(|&task_count| Subtopology { task_count, is_stateful: true });
    let members = processes.iter().map(|&process| StreamsMember { process, ..Default::default() });
    StreamsGroup { subtopologies: subtopologies.collect(), standby_replicas, members: members.collect() }
}

#[test]
fn tasks_spread_over_processes_when_there_are_more_members_than_tasks() {
    let counts: Vec<_> =
        sticky(&group(&[2], 0, &[0, 0, 1, 1])).iter().map(|tasks| tasks.active.len()).collect();
    assert_eq!(counts, [1, 0, 1, 0]);
}

#[test]
fn member_keeps_tasks_of_each_subtopology_when_another_joins() {
    let mut group = settled(group(&[2, 2], 0, &[0]));
    group.members.push(StreamsMember { process: 1, ..Default::default() });
    assert_eq!(sticky(&group)[0].active, [task(0, 0), task(1, 0)]);
}

#[test]
fn task_without_owner_goes_to_its_standby_and_else_to_the_highest_offset() {
    let mut group = group(&[1], 0, &[0, 1, 2, 3]);
    let owner = |group: &StreamsGroup| sticky(group).iter().position(|tasks| !tasks.active.is_empty());
    group.members[1].offsets = vec![(task(0, 0), 10)];
    group.members[2].offsets = vec![(task(0, 0), 20)];
    assert_eq!(owner(&group), Some(2));
    group.members[3].tasks.standby = vec![task(0, 0)];
    assert_eq!(owner(&group), Some(3));
}

#[test]
fn previous_owner_keeps_a_standby_of_the_task_that_it_gives_up() {
    let mut group = group(&[3], 1, &[0, 1, 2]);
    group.members[2].tasks.active = vec![task(0, 0), task(0, 1)];
    let tasks = &sticky(&group)[2];
    assert_eq!((&tasks.active[..], &tasks.standby[..]), (&[task(0, 0)][..], &[task(0, 1)][..]));
}
