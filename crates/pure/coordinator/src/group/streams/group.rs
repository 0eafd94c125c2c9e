//! The state of a streams group: the replay of its records, and the values that are kept in memory only.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use ottla_model::Uuid;
use ottla_protocol::records::group::{
    GroupRecordKey, GroupRecordValue, StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTopologyKey,
};
use ottla_protocol::{Message, Str};

use super::config::StreamsConfig;
use super::configured::ConfiguredTopology;
use super::member::{CurrentAssignment, Member};
use super::task::{Role, Task, Tasks, from_lists, to_lists};
use super::topology::Topology;
use super::{membership, target};
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{Committer, Counts, Membership, ModernGroup, StaticMembers, Write, remove_entry};
use crate::group::timers::TimerKind;

/// A change of a streams group.
pub(crate) type StreamsWrite<'a> = Write<'a, StreamsGroup>;

/// A streams group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamsGroup {
    pub(super) membership: Membership<Member, Arc<Tasks>>,
    /// The group's last metadata record. Its description epochs belong to a plug-in of Kafka, and are passed on.
    pub(super) metadata: Arc<StreamsGroupMetadataValue>,
    /// `None` only before the first join, and in the middle of a compacted log.
    pub(super) topology: Option<Arc<Topology>>,
    pub(super) static_members: StaticMembers,
    /// The number of members that hold each active task. It exceeds one only in the middle of a compacted log.
    pub(super) active_tasks: Counts<Task>,
    /// The number of members that hold each task in each process.
    pub(super) process_tasks: Counts<(Str, Task)>,
    pub(super) unlogged: Unlogged,
}

/// The state that no record covers. A new coordinator starts without it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Unlogged {
    pub config: Option<Arc<StreamsConfig>>,
    pub configured: Option<Arc<ConfiguredTopology>>,
    /// Rises when a member's endpoint, or the tasks behind it, change.
    pub endpoint_epoch: i32,
    /// The first member that has requested a shutdown since the group was last empty.
    pub shutdown_requester: Option<Str>,
    /// The changelog offsets and end offsets that each member has last reported.
    pub task_offsets: OrdMap<Str, [Arc<TaskOffsets>; 2]>,
    /// The number of offsets in `task_offsets`.
    pub task_offset_count: usize,
}

/// Sums of changelog offsets, by subtopology and partition.
pub(super) type TaskOffsets = BTreeMap<(Str, i32), i64>;

/// The memory of an entry of [`TaskOffsets`].
const TASK_OFFSET_BYTES: usize = 64;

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

impl StreamsGroup {
    pub(super) fn topology_key(&self) -> GroupRecordKey {
        GroupRecordKey::StreamsGroupTopology(StreamsGroupTopologyKey { group_id: self.membership.id.clone() })
    }

    pub(super) fn target(&self, member_id: &Str) -> Arc<Tasks> {
        self.membership.targets.get(member_id).cloned().unwrap_or_default()
    }

    /// Changes a member, or adds it. In a compacted log, either of a member's records may come first.
    fn change_member(&mut self, member_id: &Str, change: impl FnOnce(&mut Member)) {
        let old = self.membership.members.get(member_id).cloned().unwrap_or_default();
        let mut new = old.clone();
        change(&mut new);
        self.update_indexes(member_id, &old, &new);
        self.membership.set_member(member_id, new);
    }

    fn remove_member(&mut self, member_id: &Str) {
        let Some(old) = self.membership.remove_member(member_id) else { return };
        self.update_indexes(member_id, &old, &Member::default());
        for offsets in remove_entry(&mut self.unlogged.task_offsets, member_id).into_iter().flatten() {
            self.unlogged.task_offset_count -= offsets.len();
        }
        if self.membership.members.is_empty() {
            self.unlogged.shutdown_requester = None;
        }
    }

    /// Updates the indexes by the difference between two states of a member.
    fn update_indexes(&mut self, member_id: &Str, old: &Member, new: &Member) {
        let [old_instance, new_instance] = [old, new].map(|member| member.metadata.instance_id.as_ref());
        if old_instance != new_instance {
            self.static_members.replace(member_id, old_instance, new_instance);
        }
        let (old_process, new_process) = (&old.metadata.process_id, &new.metadata.process_id);
        let has_moved = old_process != new_process;
        for task in old.current.held().filter(|task| has_moved || !new.current.holds(task)) {
            self.process_tasks.remove(&(old_process.clone(), task.clone()));
            self.active_tasks.remove(task);
        }
        for task in new.current.held().filter(|task| has_moved || !old.current.holds(task)) {
            self.process_tasks.add(&(new_process.clone(), task.clone()));
            if task.role == Role::Active {
                self.active_tasks.add(task);
            }
        }
    }
}

/// Returns a copy of a record whose strings share one buffer of their own.
fn detached<M: Message>(value: &M) -> M {
    const INVARIANT: &str = "invariant: a decoded record can be encoded and decoded again";
    let encoded = value.encode_to_bytes(0).expect(INVARIANT);
    M::decode_all(Bytes::copy_from_slice(&encoded), 0).expect(INVARIANT)
}
