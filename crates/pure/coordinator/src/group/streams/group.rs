//! The state of a streams group: the replay of its records, and the values that are kept in memory only.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use ottla_protocol::records::group::{GroupRecordKey, StreamsGroupMetadataValue, StreamsGroupTopologyKey};
use ottla_protocol::{Message, Str};

use super::config::StreamsConfig;
use super::configured::ConfiguredTopology;
use super::member::Member;
use super::task::{Role, Task, Tasks};
use super::topology::Topology;
use crate::group::modern::{Counts, Membership, StaticMembers, Write, remove_entry};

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
pub(super) const TASK_OFFSET_BYTES: usize = 64;

impl StreamsGroup {
    pub(super) fn topology_key(&self) -> GroupRecordKey {
        GroupRecordKey::StreamsGroupTopology(StreamsGroupTopologyKey { group_id: self.membership.id.clone() })
    }

    pub(super) fn target(&self, member_id: &Str) -> Arc<Tasks> {
        self.membership.targets.get(member_id).cloned().unwrap_or_default()
    }

    /// Changes a member, or adds it. In a compacted log, either of a member's records may come first.
    pub(super) fn change_member(&mut self, member_id: &Str, change: impl FnOnce(&mut Member)) {
        let old = self.membership.members.get(member_id).cloned().unwrap_or_default();
        let mut new = old.clone();
        change(&mut new);
        self.update_indexes(member_id, &old, &new);
        self.membership.set_member(member_id, new);
    }

    pub(super) fn remove_member(&mut self, member_id: &Str) {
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
pub(super) fn detached<M: Message>(value: &M) -> M {
    const INVARIANT: &str = "invariant: a decoded record can be encoded and decoded again";
    let encoded = value.encode_to_bytes(0).expect(INVARIANT);
    M::decode_all(Bytes::copy_from_slice(&encoded), 0).expect(INVARIANT)
}
