//! Tasks, and their lists in requests, responses and records.

use std::collections::BTreeSet;

use ottla_protocol::Str;
use ottla_protocol::api::{streams_group_describe, streams_group_heartbeat};
use ottla_protocol::records::group as records;

use crate::group::memory::Footprint;

/// The most tasks of a topology. The assignment of a single member must fit into one batch.
pub(super) const TASKS_MAX: usize = 100_000;

/// The purpose for which a member has a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Processes the input.
    Active,
    /// Keeps a copy of the state.
    Standby,
    /// Builds a copy of the state before the task moves. No assignor produces it, but records may contain it.
    Warmup,
}

impl Role {
    /// In the order of the lists in all messages.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A partition of a subtopology, in one role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub role: Role,
    pub subtopology: Str,
    pub partition: i32,
}

impl Task {
    pub fn in_role(&self, role: Role) -> Self {
        Self { role, ..self.clone() }
    }
}

pub(crate) type Tasks = BTreeSet<Task>;

/// The memory of a task in one set or index, besides its subtopology id.
const TASK_BYTES: usize = 80;

impl Footprint for Task {
    fn bytes(&self) -> usize {
        TASK_BYTES + self.subtopology.len()
    }
}

impl Footprint for Tasks {
    fn bytes(&self) -> usize {
        self.iter().map(Task::bytes).sum()
    }
}

/// The partitions of one subtopology, for which each message has a type of its own.
pub(super) trait TaskIds {
    fn new(subtopology_id: Str, partitions: Vec<i32>) -> Self;
    fn parts(&self) -> (&Str, &[i32]);
}

macro_rules! task_ids {
    ($($list:ty $(; $empty:ident)?),*) => {$(
        impl TaskIds for $list {
            fn new(subtopology_id: Str, partitions: Vec<i32>) -> Self {
                Self { subtopology_id, partitions, $($empty: Some(Vec::new()))? }
            }

            fn parts(&self) -> (&Str, &[i32]) {
                (&self.subtopology_id, &self.partitions)
            }
        }
    )*};
}
task_ids!(
    streams_group_describe::TaskIds,
    streams_group_heartbeat::StreamsGroupHeartbeatRequestTaskIds,
    streams_group_heartbeat::StreamsGroupHeartbeatResponseTaskIds,
    records::StreamsGroupTargetAssignmentMemberValueTaskIds,
    records::StreamsGroupCurrentMemberAssignmentValueTaskIds; assignment_epochs
);

/// Returns the tasks of one list entry, detached from the message.
pub(super) fn tasks_of(role: Role, ids: &impl TaskIds) -> impl Iterator<Item = Task> {
    let (subtopology, partitions) = ids.parts();
    let subtopology = subtopology.detached();
    partitions.iter().map(move |&partition| Task { role, subtopology: subtopology.clone(), partition })
}

/// Returns the tasks in the lists of active, standby and warm-up tasks.
pub(super) fn from_lists<T: TaskIds>(lists: [&Vec<T>; 3]) -> Tasks {
    let lists = Role::ALL.into_iter().zip(lists);
    lists.flat_map(|(role, list)| list.iter().flat_map(move |ids| tasks_of(role, ids))).collect()
}

/// Returns the lists of active, standby and warm-up tasks. `tasks` must be sorted.
pub(super) fn to_lists<'a, T: TaskIds>(tasks: impl IntoIterator<Item = &'a Task>) -> [Vec<T>; 3] {
    let tasks: Vec<&Task> = tasks.into_iter().collect();
    let mut lists = [Vec::new(), Vec::new(), Vec::new()];
    for run in tasks.chunk_by(|a, b| a.role == b.role && a.subtopology == b.subtopology) {
        let partitions = run.iter().map(|task| task.partition).collect();
        lists[run[0].role as usize].push(T::new(run[0].subtopology.clone(), partitions));
    }
    lists
}
