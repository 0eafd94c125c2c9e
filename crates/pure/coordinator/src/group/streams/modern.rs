//! A streams group as a [`ModernGroup`]: routes records and timers to the code that handles them.

use std::sync::Arc;

use ottla_model::Uuid;
use ottla_protocol::Str;
use ottla_protocol::records::group::{
    GroupRecordKey, GroupRecordValue, StreamsGroupTargetAssignmentMemberValue,
};

use super::group::{StreamsGroup, StreamsWrite, TASK_OFFSET_BYTES, Unlogged, detached};
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{Committer, Counts, Membership, ModernGroup, StaticMembers};
use crate::group::streams::member::{CurrentAssignment, Member};
use crate::group::streams::task::{Role, Task, Tasks, from_lists, to_lists};
use crate::group::streams::topology::Topology;
use crate::group::streams::{membership, target};
use crate::group::timers::TimerKind;

impl ModernGroup for StreamsGroup {
    const TYPE: GroupType = GroupType::Streams;

    type Member = Member;
    type Target = Arc<Tasks>;

    fn new(id: Str) -> Self {
        Self {
            membership: Membership::new(id),
            metadata: Arc::default(),
            topology: None,
            static_members: StaticMembers::default(),
            active_tasks: Counts::default(),
            process_tasks: Counts::default(),
            unlogged: Unlogged::default(),
        }
    }

    fn membership(&self) -> &Membership<Member, Self::Target> {
        &self.membership
    }

    fn own_bytes(&self) -> usize {
        self.topology.as_ref().map_or(0, |it| it.bytes) + TASK_OFFSET_BYTES * self.unlogged.task_offset_count
    }

    fn replay(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>) {
        use {GroupRecordKey as K, GroupRecordValue as V};
        match (key, value) {
            (_, Some(V::StreamsGroupMetadata(value))) => {
                self.membership.replay_epoch(Some((value.epoch, value.metadata_hash)));
                self.metadata = Arc::new(detached(&value));
            }
            (_, Some(V::StreamsGroupTopology(value))) => {
                (self.topology, self.unlogged.configured) =
                    (Some(Topology::new(detached(&value)).into()), None)
            }
            (K::StreamsGroupTopology(_), _) => (self.topology, self.unlogged.configured) = (None, None),
            (K::StreamsGroupMemberMetadata(key), Some(V::StreamsGroupMemberMetadata(value))) => {
                self.change_member(&key.member_id, |member| member.metadata = Arc::new(detached(&value)))
            }
            (K::StreamsGroupMemberMetadata(key), _) => self.remove_member(&key.member_id),
            (
                K::StreamsGroupCurrentMemberAssignment(key),
                Some(V::StreamsGroupCurrentMemberAssignment(value)),
            ) => {
                let current = Arc::new(CurrentAssignment::from_record(&value));
                self.change_member(&key.member_id, |member| member.current = current)
            }
            (K::StreamsGroupCurrentMemberAssignment(key), _)
                if self.membership.members.contains_key(&key.member_id) =>
            {
                self.change_member(&key.member_id, |member| member.current = Arc::default())
            }
            (_, Some(V::StreamsGroupTargetAssignmentMetadata(value))) => self
                .membership
                .replay_target_metadata(Some((value.assignment_epoch, value.assignment_timestamp))),
            (K::StreamsGroupTargetAssignmentMetadata(_), _) => self.membership.replay_target_metadata(None),
            (
                K::StreamsGroupTargetAssignmentMember(key),
                Some(V::StreamsGroupTargetAssignmentMember(value)),
            ) => {
                let tasks = from_lists([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]);
                self.membership.replay_target(&key.member_id, Some(tasks.into()))
            }
            (K::StreamsGroupTargetAssignmentMember(key), _) => {
                self.membership.replay_target(&key.member_id, None)
            }
            _ => {}
        }
    }

    fn target_value(target: &Self::Target) -> GroupRecordValue {
        let [active_tasks, standby_tasks, warmup_tasks] = to_lists(target.iter());
        let value = StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks, warmup_tasks };
        GroupRecordValue::StreamsGroupTargetAssignmentMember(value)
    }

    fn tombstones(&self) -> Vec<GroupRecordKey> {
        let mut keys = self.membership.tombstones(Self::TYPE);
        keys.extend([Self::TYPE.key(&self.membership.id, Key::Group), self.topology_key()]);
        keys
    }

    fn state_name(&self) -> &'static str {
        let Membership { members, epoch, target_epoch, .. } = &self.membership;
        if members.is_empty() {
            "Empty"
        } else if self.topology.as_ref().is_none_or(|it| it.epoch != self.metadata.validated_topology_epoch) {
            "NotReady"
        } else if epoch > target_epoch {
            "Assigning"
        } else if members.values().any(|member| !member.current.is_reconciled_to(*target_epoch)) {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.membership.members.is_empty()
            && self.topology.as_ref().is_some_and(|it| it.readers.contains_key(topic))
    }

    fn depends_on(&self, topic: &str) -> bool {
        self.topology.as_ref().is_some_and(|topology| topology.topics.contains(topic))
    }

    fn start_timers(write: &mut StreamsWrite<'_>) {
        membership::start_timers(write);
    }

    fn timer_expired(
        write: &mut StreamsWrite<'_>,
        kind: TimerKind,
        member_id: &Str,
    ) -> Result<(), GroupError> {
        match kind {
            TimerKind::Group => target::initial_delay_expired(write),
            _ => membership::timer_expired(write, kind, member_id),
        }
        Ok(())
    }

    fn committer(&self, member_id: &Str) -> Option<Committer> {
        let epoch = self.membership.members.get(member_id)?.current.epoch;
        Some(Committer { epoch, uses_classic_protocol: false })
    }

    fn assignment_epoch(&self, member_id: &Str, topic: &Str, _: Uuid, partition: i32) -> Option<i32> {
        let subtopology = self.topology.as_ref()?.readers.get(topic)?.clone();
        let task = Task { role: Role::Active, subtopology, partition };
        self.membership.members.get(member_id)?.current.assignment_epoch(&task)
    }
}
