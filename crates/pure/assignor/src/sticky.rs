//! The `sticky` assignor of streams groups: balances active and standby tasks, and keeps tasks near their state.

use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The input of [`sticky`].
#[derive(Clone, Debug, Default)]
pub struct StreamsGroup {
    pub subtopologies: Vec<Subtopology>,
    /// The number of standby tasks that each stateful task should have.
    pub standby_replicas: usize,
    pub members: Vec<StreamsMember>,
}

/// A part of a topology. It has one task for each partition of its input.
#[derive(Clone, Copy, Debug)]
pub struct Subtopology {
    pub task_count: u32,
    pub is_stateful: bool,
}

/// A stream thread. Tasks that do not exist are ignored.
#[derive(Clone, Debug, Default)]
pub struct StreamsMember {
    /// The application instance, counted from zero. Its members share one state directory.
    pub process: usize,
    /// The member's current assignment.
    pub tasks: Tasks,
    /// The tasks for which the member has local state, each with the sum of its changelog offsets.
    pub offsets: Vec<(Task, i64)>,
}

/// A task of a subtopology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Task {
    /// An index into [`StreamsGroup::subtopologies`].
    pub subtopology: u32,
    pub partition: u32,
}

/// The tasks of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tasks {
    pub active: Vec<Task>,
    pub standby: Vec<Task>,
}

/// Returns the sorted tasks of each member.
///
/// * Each task is active on one member, and the members' numbers of active tasks differ by at most one. Within that
///   bound, a task stays on its member, or else goes to the member with the most recent copy of its state.
/// * Each stateful task has `standby_replicas` standby tasks, or fewer if there are too few processes. No process has a
///   task twice. A standby task moves only to a member that has at least two tasks fewer.
pub fn sticky(group: &StreamsGroup) -> Vec<Tasks> {
    let mut assignment = vec![Tasks::default(); group.members.len()];
    if group.members.is_empty() {
        return assignment;
    }
    let (mut placements, mut loads) = (placements(group), Loads::new(&group.members));
    // A member that must give up tasks keeps some of each subtopology.
    let mut interleaved: Vec<usize> = (0..placements.len()).collect();
    interleaved.sort_by_key(|at| placements[*at].task.partition);
    place_active(&mut placements, &interleaved, &mut loads);
    interleaved.retain(|at| group.subtopologies[placements[*at].task.subtopology as usize].is_stateful);
    place_standby(&mut placements, &interleaved, group.standby_replicas, &mut loads);
    balance_standby(&mut placements, &interleaved, &mut loads);
    for Placement { task, holders, .. } in placements {
        assignment[holders[0]].active.push(task);
        holders[1..].iter().for_each(|member| assignment[*member].standby.push(task));
    }
    assignment
}

/// The members that had a task, and those that get it.
struct Placement {
    task: Task,
    /// The members with state for the task, best first, with their changelog offsets.
    candidates: Vec<(Origin, Reverse<i64>, usize)>,
    /// The member with the active task, and then those with standby tasks.
    holders: Vec<usize>,
}

/// The reason why a member has state for a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Active,
    Standby,
    Disk,
}

/// Returns a placement without holders for each task, in ascending order.
fn placements(group: &StreamsGroup) -> Vec<Placement> {
    let tasks = (0..).zip(&group.subtopologies).flat_map(|(subtopology, it)| {
        (0..it.task_count).map(move |partition| Task { subtopology, partition })
    });
    let mut placements: Vec<Placement> =
        tasks.map(|task| Placement { task, candidates: Vec::new(), holders: Vec::new() }).collect();
    for (index, member) in group.members.iter().enumerate() {
        let standby: BTreeSet<&Task> = member.tasks.standby.iter().collect();
        let origin = |task| if standby.contains(task) { Origin::Standby } else { Origin::Disk };
        let states = (member.tasks.active.iter().map(|task| (task, Origin::Active, 0)))
            .chain(member.tasks.standby.iter().map(|task| (task, Origin::Standby, 0)))
            .chain(member.offsets.iter().map(|(task, offset)| (task, origin(task), *offset)));
        for (task, origin, offset) in states {
            if let Ok(at) = placements.binary_search_by_key(task, |placement| placement.task) {
                placements[at].candidates.push((origin, Reverse(offset), index));
            }
        }
    }
    placements.iter_mut().for_each(|placement| placement.candidates.sort_unstable());
    placements
}

fn place_active(placements: &mut [Placement], order: &[usize], loads: &mut Loads) {
    // Every member gets `quota` tasks, and `extra` members get one more.
    let (quota, mut extra) = (placements.len() / loads.counts.len(), placements.len() % loads.counts.len());
    for worst in [Origin::Active, Origin::Standby, Origin::Disk] {
        for at in order {
            let Placement { candidates, holders, .. } = &mut placements[*at];
            let has_room = |member: &usize| loads.counts[*member] < quota + usize::from(extra > 0);
            let mut members = candidates.iter().take_while(|it| it.0 <= worst).map(|it| it.2);
            if holders.is_empty()
                && let Some(member) = members.find(has_room)
            {
                extra -= usize::from(loads.counts[member] == quota);
                loads.change(member, 1);
                holders.push(member);
            }
        }
    }
    for placement in placements.iter_mut().filter(|placement| placement.holders.is_empty()) {
        let member = loads.least_loaded(&[]).expect("invariant: the group has members");
        loads.change(member, 1);
        placement.holders.push(member);
    }
}

fn place_standby(placements: &mut [Placement], order: &[usize], replicas: usize, loads: &mut Loads) {
    for at in order {
        let Placement { candidates, holders, .. } = &mut placements[*at];
        for &(_, _, member) in &*candidates {
            if holders.len() <= replicas && !loads.is_in(loads.process_of[member], holders) {
                loads.change(member, 1);
                holders.push(member);
            }
        }
    }
    for at in order {
        let holders = &mut placements[*at].holders;
        while holders.len() <= replicas
            && let Some(member) = loads.least_loaded(holders)
        {
            loads.change(member, 1);
            holders.push(member);
        }
    }
}

/// Moves standby tasks until no move improves the balance. Members above the average give up theirs first, so that
/// the others need not give up tasks and then take new ones.
fn balance_standby(placements: &mut [Placement], order: &[usize], loads: &mut Loads) {
    let average = loads.counts.iter().sum::<usize>().div_ceil(loads.counts.len());
    for threshold in [average, 0] {
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for at in order {
                let holders = &mut placements[*at].holders;
                for _ in 1..holders.len() {
                    let mut member = holders.remove(1);
                    if loads.counts[member] > threshold
                        && let Some(other) = loads.least_loaded(holders)
                        && loads.counts[other] + 1 < loads.counts[member]
                    {
                        loads.change(member, -1);
                        loads.change(other, 1);
                        (member, has_moved) = (other, true);
                    }
                    holders.push(member);
                }
            }
        }
    }
}

/// The number of tasks of each member and process.
struct Loads {
    process_of: Vec<usize>,
    counts: Vec<usize>,
    processes: Vec<Process>,
    /// The rank and the index of each process that has members.
    ranking: BTreeSet<((usize, u64), usize)>,
}

#[derive(Clone, Default)]
struct Process {
    /// The number of tasks and the index of each member.
    members: BTreeSet<(usize, usize)>,
    task_count: u64,
}

impl Process {
    /// Returns the lowest number of tasks of a member, and the average number as a fixed-point value.
    fn rank(&self) -> Option<(usize, u64)> {
        Some((self.members.first()?.0, (self.task_count << 24) / self.members.len() as u64))
    }
}

impl Loads {
    fn new(members: &[StreamsMember]) -> Self {
        let process_of: Vec<usize> = members.iter().map(|member| member.process).collect();
        let mut processes = vec![Process::default(); process_of.iter().max().map_or(0, |last| last + 1)];
        for (member, process) in process_of.iter().enumerate() {
            processes[*process].members.insert((0, member));
        }
        let ranking = processes.iter().zip(0..).filter_map(|(it, index)| Some((it.rank()?, index))).collect();
        Self { process_of, counts: vec![0; members.len()], processes, ranking }
    }

    fn change(&mut self, member: usize, tasks: isize) {
        let (index, count) = (self.process_of[member], &mut self.counts[member]);
        let process = &mut self.processes[index];
        if let Some(rank) = process.rank() {
            self.ranking.remove(&(rank, index));
        }
        process.members.remove(&(*count, member));
        *count = count.saturating_add_signed(tasks);
        process.task_count = process.task_count.saturating_add_signed(tasks as i64);
        process.members.insert((*count, member));
        self.ranking.extend(process.rank().map(|rank| (rank, index)));
    }

    /// Returns whether one of `members` is in `process`.
    fn is_in(&self, process: usize, members: &[usize]) -> bool {
        members.iter().any(|member| self.process_of[*member] == process)
    }

    /// Returns the member with the fewest tasks outside the processes of `holders`. Ties go to the process with the
    /// fewest tasks per member.
    fn least_loaded(&self, holders: &[usize]) -> Option<usize> {
        let (_, process) = self.ranking.iter().find(|(_, process)| !self.is_in(*process, holders))?;
        self.processes[*process].members.first().map(|(_, member)| *member)
    }
}
