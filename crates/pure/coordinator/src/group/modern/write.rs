//! One atomic change of a modern group.

use std::sync::Arc;

use ottla_metadata::configs::pauses::Pauses;
use ottla_model::{ErrorCode, Millis, Monotonic, Now};
use ottla_protocol::Str;
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue};

use super::{ModernGroup, SoftState};
use crate::group::classic::Join;
use crate::group::classic_state::ClassicGroup;
use crate::group::cluster::Cluster;
use crate::group::cluster::GroupLimits;
use crate::group::config::CoordinatorConfig;
use crate::group::error::GroupError;
use crate::group::group_type::Key;
use crate::group::records;
use crate::group::timers::TimerKind;
use crate::machine::Record;

/// A working copy of a group, with the records and timer changes that lead to it.
///
/// Each record is replayed when it is added, so later steps of a request see the earlier ones. Nothing takes effect if
/// the request fails. A write without records does not copy the group.
pub(crate) struct Write<'a, G> {
    pub now: Now,
    pub config: &'a CoordinatorConfig,
    pub cluster: &'a mut Cluster,
    pub limits: GroupLimits,
    /// The group's pauses that have not ended.
    pub pauses: &'a Pauses,
    group: Arc<G>,
    soft: Option<&'a SoftState>,
    changes: Changes,
}

/// The output of a [`Write`].
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub records: Vec<Record>,
    /// The new deadlines of timers, in order. `None` cancels a timer.
    pub timers: Vec<((Str, TimerKind), Option<Monotonic>)>,
    /// The timer that caused the write. It fires again if the write is rolled back.
    pub expired: Option<(Str, TimerKind)>,
    pub follow_ups: Vec<FollowUp>,
    pub topics_version: Option<u64>,
    /// Whether the records delete the group.
    pub is_ending: bool,
}

/// Work that waits until the records of a write are committed. It is dropped if they are rolled back.
#[derive(Debug)]
pub(crate) enum FollowUp {
    /// Replaces the group with a classic group.
    Downgrade(Box<ClassicGroup>),
    /// Continues the JoinGroup request for which a classic group has replaced an empty one.
    Join(Str, Box<Join>),
}

impl<'a, G: ModernGroup> Write<'a, G> {
    pub fn new(
        now: Now,
        config: &'a CoordinatorConfig,
        cluster: &'a mut Cluster,
        pauses: &'a Pauses,
        group: Arc<G>,
        soft: Option<&'a SoftState>,
    ) -> Self {
        let limits = match soft.and_then(|soft| soft.limits) {
            Some((version, limits)) if version == cluster.config_version() => limits,
            _ => cluster.limits(G::TYPE, &group.membership().id),
        };
        let changes =
            Changes { topics_version: soft.and_then(|soft| soft.topics_version), ..Changes::default() };
        Self { now, config, cluster, limits, pauses, group, soft, changes }
    }

    pub fn finish(self) -> (Arc<G>, Changes) {
        (self.group, self.changes)
    }

    pub fn group(&self) -> &G {
        &self.group
    }

    /// Returns the group as it is now. Later records do not change the snapshot.
    pub fn snapshot(&self) -> Arc<G> {
        Arc::clone(&self.group)
    }

    pub fn id(&self) -> Str {
        self.group.membership().id.clone()
    }

    /// Returns the group for changing fields that no record covers. A rollback resets them too.
    pub fn unlogged(&mut self) -> &mut G {
        Arc::make_mut(&mut self.group)
    }

    /// Adds and replays a record, or a tombstone if there is no `value`.
    pub fn record(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>) {
        self.changes.records.push(records::modern(&key, value.as_ref()));
        self.unlogged().replay(key, value);
    }

    /// Adds and replays one of the records that all group types have.
    pub fn put(&mut self, key: Key<'_>, value: GroupRecordValue) {
        self.record(G::TYPE.key(&self.group.membership().id, key), Some(value));
    }

    /// Adds the tombstone of the classic group that this group replaces.
    pub fn delete_classic_group(&mut self) {
        self.changes.records.push(records::group_tombstone(&self.group.membership().id));
    }

    /// Deletes the group's records and writes `classic` instead. The group stays as it is, and accepts no more writes,
    /// until the records are committed.
    pub fn downgrade(&mut self, classic: ClassicGroup) {
        let tombstones = self.group.tombstones();
        self.changes.records.extend(tombstones.iter().map(|key| records::modern(key, None)));
        self.changes.records.push(records::group_metadata(&classic, None, self.cluster.metadata_version));
        self.changes.is_ending = true;
        self.after_commit(FollowUp::Downgrade(Box::new(classic)));
    }

    pub fn after_commit(&mut self, follow_up: FollowUp) {
        self.changes.follow_ups.push(follow_up);
    }

    /// Errors: `GROUP_MAX_SIZE_REACHED` if the group is full and the member is not in it.
    pub fn check_size(&self, member_id: &Str) -> Result<(), GroupError> {
        let (members, max) = (&self.group.membership().members, self.limits.max_size);
        if members.len() < max || members.contains_key(member_id) {
            return Ok(());
        }
        let message =
            format!("The {} group has reached its maximum capacity of {max} members.", G::TYPE.name());
        Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Deletes a member's records and cancels its timers.
    pub fn remove_member(&mut self, member_id: &Str) {
        for key in [Key::Current(member_id), Key::Target(member_id), Key::Member(member_id)] {
            self.record(G::TYPE.key(&self.group.membership().id, key), None);
        }
        for kind in TimerKind::OF_MEMBER {
            self.cancel_timer(kind, member_id);
        }
    }

    /// Returns whether a topic that the group depends on may have changed since the last call. The caller must then
    /// compare the metadata hash.
    pub fn take_metadata_change(&mut self) -> bool {
        let checked = self.changes.topics_version.replace(self.cluster.topics_version());
        checked.is_none_or(|version| {
            self.cluster.has_changed_since(version, |topic| self.group.depends_on(topic))
        })
    }

    /// Returns whether the target assignment is outdated and the assignment interval has passed.
    pub fn is_assignment_due(&self) -> bool {
        let membership = self.group.membership();
        membership.epoch > membership.target_epoch
            && !membership.is_target_recent(self.now.wall, self.limits.assignment_interval_ms)
    }

    /// Writes the target assignment of the current group epoch. Members whose target is unchanged get no record.
    pub fn put_targets(&mut self, targets: impl IntoIterator<Item = (Str, G::Target)>) {
        for (member_id, target) in targets {
            if self.group.membership().targets.get(&member_id) != Some(&target) {
                self.put(Key::Target(&member_id), G::target_value(&target));
            }
        }
        self.put_target_metadata(self.now.wall);
    }

    /// Marks the target assignment as that of the current group epoch. A `timestamp` of zero lets the next one follow
    /// at once.
    pub fn put_target_metadata(&mut self, timestamp: Millis) {
        self.put(Key::TargetMetadata, G::TYPE.target_metadata(self.group.membership().epoch, timestamp));
    }

    /// Completes the group epoch if the last member has left, because no heartbeat will.
    pub fn finish_if_empty(&mut self) {
        if self.group.membership().members.is_empty() {
            self.put_target_metadata(Millis(0));
        }
    }

    /// Returns whether the timer was running before this write.
    pub fn has_timer(&self, kind: TimerKind, member_id: &Str) -> bool {
        self.soft.is_some_and(|soft| soft.has_timer(kind, member_id))
    }

    pub fn set_timer(&mut self, kind: TimerKind, member_id: &Str, delay_ms: i32) {
        self.changes.timers.push(((member_id.clone(), kind), Some(self.now + i64::from(delay_ms))));
    }

    pub fn set_timer_if_absent(&mut self, kind: TimerKind, member_id: &Str, delay_ms: i32) {
        if !self.has_timer(kind, member_id) {
            self.set_timer(kind, member_id, delay_ms);
        }
    }

    pub fn cancel_timer(&mut self, kind: TimerKind, member_id: &Str) {
        self.changes.timers.push(((member_id.clone(), kind), None));
    }

    /// Passes an expired timer to the group.
    pub fn expire_timer(&mut self, id: &(Str, TimerKind)) -> Result<(), GroupError> {
        self.changes.expired = Some(id.clone());
        G::timer_expired(self, id.1, &id.0)
    }
}
