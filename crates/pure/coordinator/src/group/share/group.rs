//! The state of a share group as the replay of its records, its description, and the removal of members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use ottla_metadata::{MetadataImage, broker_key};
use ottla_model::{ErrorCode, Monotonic, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::share_group_describe::{self as describe, DescribedGroup};
use ottla_protocol::records::group::{
    GroupRecordKey, GroupRecordValue, ShareGroupMemberMetadataValue, ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataKey, ShareGroupTargetAssignmentMemberValue,
    ShareGroupTargetAssignmentMemberValueTopicPartition as TargetTopic,
};

use super::partitions::{Partitions, SharePartitions, collect, lists};
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::memory::{Footprint, name_bytes};
use crate::group::modern::{Counts, Membership, ModernGroup, Write};
use crate::group::timers::TimerKind;

/// A change of a share group.
pub(super) type ShareWrite<'a> = Write<'a, ShareGroup>;

/// A share group. No record covers the last two fields.
#[derive(Clone, Debug)]
pub(crate) struct ShareGroup {
    pub(super) membership: Membership<Member, Arc<Partitions>>,
    pub(super) partitions: Arc<SharePartitions>,
    /// The topics of all subscriptions.
    pub(super) topics: Counts<Str>,
    /// The memory of `partitions` and `topics`.
    bytes: usize,
    /// The topics with a change in progress, and the time at which it expires.
    pub(super) changing: OrdMap<Uuid, Monotonic>,
    /// The time at which a heartbeat must compare `partitions` with the subscriptions and the target assignment again.
    pub(super) check_due: Monotonic,
}

/// A member. The default is a member without records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Member {
    /// The topic names are sorted and distinct.
    pub(super) metadata: Arc<ShareGroupMemberMetadataValue>,
    /// The member epoch: the epoch of the last target assignment that the member has moved to.
    pub(super) epoch: i32,
    /// The epoch before the last change. A heartbeat may still carry it after a lost response.
    pub(super) previous_epoch: i32,
    /// The partitions that the member may fetch. Other members may have them too.
    pub(super) assigned: Arc<Partitions>,
}

/// The group accounts for the text of the topic names, which members share.
impl Footprint for Member {
    fn bytes(&self) -> usize {
        let metadata = &self.metadata;
        name_bytes(metadata.rack_id.iter().chain([&metadata.client_id, &metadata.client_host]))
            + size_of_val(&metadata.subscribed_topic_names[..])
            + self.assigned.bytes()
    }
}

impl ModernGroup for ShareGroup {
    const TYPE: GroupType = GroupType::Share;

    type Member = Member;
    type Target = Arc<Partitions>;

    fn new(id: Str) -> Self {
        Self {
            membership: Membership::new(id),
            partitions: Arc::default(),
            topics: Counts::default(),
            bytes: 0,
            changing: OrdMap::new(),
            check_due: Monotonic::NONE,
        }
    }

    fn membership(&self) -> &Membership<Member, Self::Target> {
        &self.membership
    }

    fn own_bytes(&self) -> usize {
        self.bytes
    }

    fn replay(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>) {
        use {GroupRecordKey as K, GroupRecordValue as V};
        let membership = &mut self.membership;
        match (key, value) {
            (_, Some(V::ShareGroupMetadata(value))) => {
                membership.replay_epoch(Some((value.epoch, value.metadata_hash)))
            }
            (K::ShareGroupMemberMetadata(key), Some(V::ShareGroupMemberMetadata(value))) => {
                self.replay_member(&key.member_id, Some(&value))
            }
            (K::ShareGroupMemberMetadata(key), _) => self.replay_member(&key.member_id, None),
            (_, Some(V::ShareGroupTargetAssignmentMetadata(value))) => {
                membership.replay_target_metadata(Some((value.assignment_epoch, value.assignment_timestamp)))
            }
            (K::ShareGroupTargetAssignmentMetadata(_), _) => membership.replay_target_metadata(None),
            (K::ShareGroupTargetAssignmentMember(key), Some(V::ShareGroupTargetAssignmentMember(value))) => {
                let topics =
                    value.topic_partitions.into_iter().map(|topic| (topic.topic_id, topic.partitions));
                membership.replay_target(&key.member_id, Some(Arc::new(collect(topics))));
            }
            (K::ShareGroupTargetAssignmentMember(key), _) => membership.replay_target(&key.member_id, None),
            // In a compacted log, the current assignment may precede the member's own record.
            (
                K::ShareGroupCurrentMemberAssignment(key),
                Some(V::ShareGroupCurrentMemberAssignment(value)),
            ) => {
                let topics =
                    value.assigned_partitions.into_iter().map(|topic| (topic.topic_id, topic.partitions));
                let member = Member {
                    epoch: value.member_epoch,
                    previous_epoch: value.previous_member_epoch,
                    assigned: Arc::new(collect(topics)),
                    ..membership.members.get(&key.member_id).cloned().unwrap_or_default()
                };
                membership.set_member(&key.member_id, member);
            }
            (K::ShareGroupCurrentMemberAssignment(key), _) => {
                if let Some(member) = membership.members.get(&key.member_id) {
                    let member = Member { metadata: Arc::clone(&member.metadata), ..Member::default() };
                    membership.set_member(&key.member_id, member);
                }
            }
            (_, Some(V::ShareGroupStatePartitionMetadata(value))) => {
                self.set_partitions(SharePartitions::from_record(value));
                self.check_due = Monotonic::NONE;
            }
            (K::ShareGroupStatePartitionMetadata(_), _) => self.set_partitions(SharePartitions::default()),
            _ => {}
        }
    }

    fn target_value(target: &Self::Target) -> GroupRecordValue {
        let topics = lists(target).map(|(topic_id, partitions)| TargetTopic { topic_id, partitions });
        let value = ShareGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() };
        GroupRecordValue::ShareGroupTargetAssignmentMember(value)
    }

    fn tombstones(&self) -> Vec<GroupRecordKey> {
        let mut keys = self.membership.tombstones(Self::TYPE);
        keys.extend([self.partitions_key(), Self::TYPE.key(&self.membership.id, Key::Group)]);
        keys
    }

    fn state_name(&self) -> &'static str {
        if self.membership.members.is_empty() { "Empty" } else { "Stable" }
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    /// Also reserves the topics that are being deleted. The requests of an earlier coordinator may still be in flight,
    /// and would delete a state that was initialized meanwhile.
    fn start_timers(write: &mut ShareWrite<'_>) {
        let (group, expires) = (write.snapshot(), change_expiry(write));
        for member_id in group.membership.members.keys() {
            write.set_timer_if_absent(TimerKind::Session, member_id, write.limits.session_timeout_ms);
        }
        for topic_id in &group.partitions.deleting {
            write.unlogged().changing.entry(*topic_id).or_insert(expires);
        }
    }

    fn timer_expired(write: &mut ShareWrite<'_>, _: TimerKind, member_id: &Str) -> Result<(), GroupError> {
        if write.group().membership.members.contains_key(member_id) {
            tracing::info!(
                group = write.id().as_str(),
                member = member_id.as_str(),
                "removing member because its session has expired"
            );
            remove_member(write, member_id);
        }
        Ok(())
    }

    /// The caller deletes the group's state first. Any state that is left was initialized since.
    fn validate_delete(&self) -> Result<(), GroupError> {
        let is_empty = self.membership.members.is_empty() && self.partitions.topics().next().is_none();
        if is_empty { Ok(()) } else { Err(ErrorCode::NonEmptyGroup.into()) }
    }
}

impl ShareGroup {
    fn set_partitions(&mut self, partitions: SharePartitions) {
        self.bytes = self.bytes + partitions.bytes() - self.partitions.bytes();
        self.partitions = Arc::new(partitions);
    }

    /// Adds, changes or removes a member, and updates the subscribed topics.
    fn replay_member(&mut self, member_id: &Str, value: Option<&ShareGroupMemberMetadataValue>) {
        let old = self.membership.remove_member(member_id).unwrap_or_default();
        if let Some(value) = value {
            let name = |name: &Str| self.topics.stored(name).cloned().unwrap_or_else(|| name.detached());
            let names: BTreeSet<Str> = value.subscribed_topic_names.iter().map(name).collect();
            self.bytes += name_bytes(names.iter().filter(|name| self.topics.add(name)));
            let metadata = Arc::new(ShareGroupMemberMetadataValue {
                rack_id: value.rack_id.as_ref().map(Str::detached),
                client_id: value.client_id.detached(),
                client_host: value.client_host.detached(),
                subscribed_topic_names: names.into_iter().collect(),
            });
            self.membership.set_member(member_id, Member { metadata, ..old.clone() });
        }
        self.bytes -=
            name_bytes(old.metadata.subscribed_topic_names.iter().filter(|name| self.topics.remove(name)));
        self.check_due = Monotonic::NONE;
    }

    pub(super) fn partitions_key(&self) -> GroupRecordKey {
        let group_id = self.membership.id.clone();
        GroupRecordKey::ShareGroupStatePartitionMetadata(ShareGroupStatePartitionMetadataKey { group_id })
    }

    pub(crate) fn initialized(&self) -> &BTreeMap<Uuid, BTreeSet<i32>> {
        &self.partitions.initialized
    }

    /// Describes the group. The assignments omit deleted topics.
    pub(crate) fn describe(&self, image: &MetadataImage) -> DescribedGroup {
        let members = self.membership.members.iter().map(|(member_id, member)| {
            let topics = lists(&member.assigned).filter_map(|(topic_id, partitions)| {
                let topic_name = Str::from(&*image.topics.by_id(topic_id)?.name);
                Some(describe::TopicPartitions { topic_id, topic_name, partitions })
            });
            describe::Member {
                member_id: member_id.clone(),
                rack_id: member.metadata.rack_id.clone(),
                member_epoch: member.epoch,
                client_id: member.metadata.client_id.clone(),
                client_host: member.metadata.client_host.clone(),
                subscribed_topic_names: member.metadata.subscribed_topic_names.clone(),
                assignment: describe::Assignment { topic_partitions: topics.collect() },
            }
        });
        DescribedGroup {
            group_id: self.membership.id.clone(),
            group_state: self.state_name().into(),
            group_epoch: self.membership.epoch,
            assignment_epoch: self.membership.target_epoch,
            assignor_name: "simple".into(),
            members: members.collect(),
            ..Default::default()
        }
    }
}

/// Returns the time at which a change of share-partitions that begins now is considered lost.
pub(super) fn change_expiry(write: &ShareWrite<'_>) -> Monotonic {
    let interval_ms = write.cluster.broker_config(broker_key!("group.share.initialize.retry.interval.ms"));
    write.now + i64::from(interval_ms)
}

pub(super) fn metadata_hash(write: &mut ShareWrite<'_>) -> i64 {
    let group = write.snapshot();
    write.cluster.metadata_hash(group.topics.keys())
}

pub(super) fn raise_epoch(write: &mut ShareWrite<'_>, metadata_hash: i64) {
    let epoch = write.group().membership.next_epoch();
    write.put(
        Key::Group,
        GroupRecordValue::ShareGroupMetadata(ShareGroupMetadataValue { epoch, metadata_hash }),
    );
}

pub(super) fn remove_member(write: &mut ShareWrite<'_>, member_id: &Str) {
    write.remove_member(member_id);
    let hash = metadata_hash(write);
    raise_epoch(write, hash);
    write.finish_if_empty();
}
