//! A member of a streams group: its metadata and its current assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::records::group::{
    GroupRecordValue, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupCurrentMemberAssignmentValueTaskIds as CurrentTaskIds, StreamsGroupMemberMetadataValue,
};

use super::task::{Role, Task, tasks_of, to_lists};
use crate::group::memory::{Footprint, name_bytes};
use crate::group::modern::STATIC_LEAVE_EPOCH;

/// A member's record. The client tags are sorted by key.
pub(super) type MemberMetadata = StreamsGroupMemberMetadataValue;

/// Tasks, each with the member epoch in which it was assigned. The epoch is zero unless the task is active.
pub(super) type Assigned = BTreeMap<Task, i32>;

/// A stream thread.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    pub(super) metadata: Arc<MemberMetadata>,
    pub(super) current: Arc<CurrentAssignment>,
}

impl Default for Member {
    fn default() -> Self {
        let metadata = MemberMetadata { topology_epoch: -1, ..Default::default() };
        Self { metadata: Arc::new(metadata), current: Arc::default() }
    }
}

impl Footprint for Member {
    fn bytes(&self) -> usize {
        let metadata = &self.metadata;
        let texts = ([&metadata.instance_id, &metadata.rack_id].into_iter().flatten())
            .chain([&metadata.client_id, &metadata.client_host, &metadata.process_id])
            .chain(metadata.user_endpoint.iter().map(|endpoint| &endpoint.host))
            .chain(metadata.client_tags.iter().flat_map(|tag| [&tag.key, &tag.value]));
        // A task is also in the group's two indexes.
        name_bytes(texts) + 3 * self.current.held().map(Task::bytes).sum::<usize>()
    }
}

/// The progress of a member towards its target assignment, with the numbers of the record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has the target assignment of its epoch.
    #[default]
    Stable = 1,
    /// The member must give up tasks before it reaches the target epoch.
    UnrevokedTasks = 2,
    /// The member waits for other members to give up tasks.
    UnreleasedTasks = 3,
    /// The state is from a later version of Kafka.
    Unknown = 127,
}

/// A member's epoch and tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct CurrentAssignment {
    /// The member epoch: the epoch of the last target assignment that the member has moved to.
    pub epoch: i32,
    /// The epoch before the last change. A heartbeat may still carry it after a lost response.
    pub previous_epoch: i32,
    pub state: MemberState,
    /// The tasks that the member may use.
    pub assigned: Assigned,
    /// The tasks that it must give up. It holds them until it confirms that.
    pub pending_revocation: Assigned,
}

impl CurrentAssignment {
    pub fn from_record(value: &StreamsGroupCurrentMemberAssignmentValue) -> Self {
        let with_epochs = |lists: [&Vec<CurrentTaskIds>; 3]| {
            let mut assigned = Assigned::new();
            for (role, list) in Role::ALL.into_iter().zip(lists) {
                for ids in list {
                    // Kafka 4.1 wrote no assignment epochs.
                    let epochs = ids.assignment_epochs.as_ref().filter(|it| it.len() == ids.partitions.len());
                    let epoch = |at: usize| match role {
                        Role::Active => epochs.map_or(value.member_epoch, |epochs| epochs[at]),
                        Role::Standby | Role::Warmup => 0,
                    };
                    assigned.extend(tasks_of(role, ids).zip((0..ids.partitions.len()).map(epoch)));
                }
            }
            assigned
        };
        let known = [MemberState::Stable, MemberState::UnrevokedTasks, MemberState::UnreleasedTasks];
        Self {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            state: known
                .into_iter()
                .find(|state| *state as i8 == value.state)
                .unwrap_or(MemberState::Unknown),
            assigned: with_epochs([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]),
            pending_revocation: with_epochs([
                &value.active_tasks_pending_revocation,
                &value.standby_tasks_pending_revocation,
                &value.warmup_tasks_pending_revocation,
            ]),
        }
    }

    pub fn record(&self) -> GroupRecordValue {
        let with_epochs = |tasks: &Assigned| {
            let mut lists = to_lists::<CurrentTaskIds>(tasks.keys());
            // Active tasks sort first.
            let mut epochs = tasks.values().copied();
            for ids in &mut lists[Role::Active as usize] {
                ids.assignment_epochs = Some(epochs.by_ref().take(ids.partitions.len()).collect());
            }
            lists
        };
        let [active_tasks, standby_tasks, warmup_tasks] = with_epochs(&self.assigned);
        let [active, standby, warmup] = with_epochs(&self.pending_revocation);
        GroupRecordValue::StreamsGroupCurrentMemberAssignment(StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state as i8,
            active_tasks,
            standby_tasks,
            warmup_tasks,
            active_tasks_pending_revocation: active,
            standby_tasks_pending_revocation: standby,
            warmup_tasks_pending_revocation: warmup,
        })
    }

    /// Returns the tasks that the member may be running: those assigned, and those pending revocation.
    pub fn held(&self) -> impl Iterator<Item = &Task> {
        let pending = self.pending_revocation.keys().filter(|task| !self.assigned.contains_key(task));
        self.assigned.keys().chain(pending)
    }

    pub fn holds(&self, task: &Task) -> bool {
        self.assignment_epoch(task).is_some()
    }

    pub fn assignment_epoch(&self, task: &Task) -> Option<i32> {
        self.assigned.get(task).or_else(|| self.pending_revocation.get(task)).copied()
    }

    pub fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Returns whether the member is subject to the rebalance timer.
    pub fn must_revoke(&self) -> bool {
        self.state == MemberState::UnrevokedTasks && self.epoch != STATIC_LEAVE_EPOCH
    }
}
