//! The state of a consumer group, as the replay of its records.

use std::sync::Arc;

use imbl::OrdMap;
use ottla_model::Uuid;
use ottla_protocol::Str;
use ottla_protocol::records::group::{
    ConsumerGroupMemberMetadataValue, ConsumerGroupPartitionMetadataKey, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMemberValueTopicPartition as TargetTopic, GroupRecordKey, GroupRecordValue,
};

use super::config::{Assignor, ConsumerConfig};
use super::member::{
    CurrentAssignment, Member, MemberMetadata, Partition, Subscription, by_topic, flatten, sorted,
};
use super::{membership, migration};
use crate::group::classic::ClassicGroup;
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{
    Committer, Counts, Footprint, Membership, ModernGroup, StaticMembers, Write, name_bytes, remove_entry,
};
use crate::group::timers::TimerKind;

/// A change of a consumer group.
pub(crate) type ConsumerWrite<'a> = Write<'a, ConsumerGroup>;

/// A consumer group. All fields after `has_partition_metadata` are indexes over the earlier ones.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConsumerGroup {
    /// The targets are sorted.
    pub(super) membership: Membership<Member, Arc<[Partition]>>,
    /// The topics that each regular expression matched, sorted.
    pub(super) resolved: OrdMap<Str, Arc<ConsumerGroupRegularExpressionValue>>,
    /// Whether the log has the record that Kafka 4.0 wrote instead of a metadata hash.
    pub(super) has_partition_metadata: bool,
    pub(super) static_members: StaticMembers,
    subscriptions: Counts<Arc<Subscription>>,
    /// The topics of all subscriptions and resolved regular expressions.
    pub(super) topics: Counts<Str>,
    pub(super) regexes: Counts<Str>,
    assignors: Counts<Str>,
    pub(super) classic_members: usize,
    pub(super) classic_protocols: Counts<Str>,
    /// The owners of each partition. There is more than one only in the middle of a compacted log.
    pub(super) owners: Counts<Partition>,
    /// The memory of `subscriptions` and `resolved`.
    subscription_bytes: usize,
}

impl ModernGroup for ConsumerGroup {
    const TYPE: GroupType = GroupType::Consumer;

    type Member = Member;
    type Target = Arc<[Partition]>;

    fn new(id: Str) -> Self {
        Self {
            membership: Membership::new(id),
            resolved: OrdMap::new(),
            has_partition_metadata: false,
            static_members: StaticMembers::default(),
            subscriptions: Counts::default(),
            topics: Counts::default(),
            regexes: Counts::default(),
            assignors: Counts::default(),
            classic_members: 0,
            classic_protocols: Counts::default(),
            owners: Counts::default(),
            subscription_bytes: 0,
        }
    }

    fn membership(&self) -> &Membership<Member, Self::Target> {
        &self.membership
    }

    fn own_bytes(&self) -> usize {
        self.subscription_bytes
    }

    fn replay(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>) {
        use {GroupRecordKey as K, GroupRecordValue as V};
        match (key, value) {
            (_, Some(V::ConsumerGroupMetadata(value))) => {
                self.membership.replay_epoch(Some((value.epoch, value.metadata_hash)))
            }
            (K::ConsumerGroupPartitionMetadata(_), value) => self.has_partition_metadata = value.is_some(),
            (K::ConsumerGroupMemberMetadata(key), Some(V::ConsumerGroupMemberMetadata(value))) => {
                self.replay_member(&key.member_id, value)
            }
            (K::ConsumerGroupMemberMetadata(key), _) => self.replace_member(&key.member_id, None),
            (_, Some(V::ConsumerGroupTargetAssignmentMetadata(value))) => self
                .membership
                .replay_target_metadata(Some((value.assignment_epoch, value.assignment_timestamp))),
            (K::ConsumerGroupTargetAssignmentMetadata(_), _) => self.membership.replay_target_metadata(None),
            (
                K::ConsumerGroupTargetAssignmentMember(key),
                Some(V::ConsumerGroupTargetAssignmentMember(value)),
            ) => {
                let topics = value.topic_partitions.iter().map(|topic| (topic.topic_id, &topic.partitions));
                self.membership.replay_target(&key.member_id, Some(flatten(topics).into()));
            }
            (K::ConsumerGroupTargetAssignmentMember(key), _) => {
                self.membership.replay_target(&key.member_id, None)
            }
            (
                K::ConsumerGroupCurrentMemberAssignment(key),
                Some(V::ConsumerGroupCurrentMemberAssignment(value)),
            ) => self.replay_current(&key.member_id, CurrentAssignment::from_record(&value)),
            (K::ConsumerGroupCurrentMemberAssignment(key), _)
                if self.membership.members.contains_key(&key.member_id) =>
            {
                self.replay_current(&key.member_id, CurrentAssignment::default())
            }
            (K::ConsumerGroupRegularExpression(key), Some(V::ConsumerGroupRegularExpression(value))) => {
                self.replay_regex(&key.regular_expression, Some(value))
            }
            (K::ConsumerGroupRegularExpression(key), _) => self.replay_regex(&key.regular_expression, None),
            _ => {}
        }
    }

    fn target_value(target: &Self::Target) -> GroupRecordValue {
        let topics = by_topic(target.iter().copied())
            .map(|(topic_id, partitions)| TargetTopic { topic_id, partitions });
        let value = ConsumerGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() };
        GroupRecordValue::ConsumerGroupTargetAssignmentMember(value)
    }

    fn tombstones(&self) -> Vec<GroupRecordKey> {
        let mut keys = self.membership.tombstones(Self::TYPE);
        keys.extend(self.resolved.keys().map(|regex| self.regex_key(regex)));
        keys.extend([self.partition_metadata_key(), Self::TYPE.key(&self.membership.id, Key::Group)]);
        keys
    }

    fn state_name(&self) -> &'static str {
        let Membership { members, epoch, target_epoch, .. } = &self.membership;
        if members.is_empty() {
            "Empty"
        } else if epoch > target_epoch {
            "Assigning"
        } else if members.values().all(|member| member.is_reconciled_to(*target_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    fn start_timers(write: &mut ConsumerWrite<'_>) {
        membership::start_timers(write);
    }

    fn timer_expired(
        write: &mut ConsumerWrite<'_>,
        kind: TimerKind,
        member_id: &Str,
    ) -> Result<(), GroupError> {
        membership::timer_expired(write, kind, member_id);
        Ok(())
    }

    fn committer(&self, member_id: &Str) -> Option<Committer> {
        let member = self.membership.members.get(member_id)?;
        Some(Committer { epoch: member.current.epoch, uses_classic_protocol: member.is_classic() })
    }

    fn assignment_epoch(&self, member_id: &Str, _: &Str, topic_id: Uuid, partition: i32) -> Option<i32> {
        self.membership.members.get(member_id)?.current.assignment_epoch((topic_id, partition))
    }

    fn upgrade(write: &mut ConsumerWrite<'_>, classic: &ClassicGroup) -> Result<(), GroupError> {
        migration::upgrade(write, classic)
    }
}

/// Replay.
impl ConsumerGroup {
    fn replay_member(&mut self, member_id: &Str, value: ConsumerGroupMemberMetadataValue) {
        let share = |subscription: Subscription| {
            self.subscriptions
                .stored(&subscription)
                .cloned()
                .unwrap_or_else(|| Arc::new(subscription.detached()))
        };
        let metadata = Arc::new(MemberMetadata::from_record(value, share));
        let current = self.membership.members.get(member_id).map(|member| Arc::clone(&member.current));
        self.replace_member(member_id, Some(Member { metadata, current: current.unwrap_or_default() }));
    }

    /// In a compacted log, the current assignment may precede the member's own record.
    fn replay_current(&mut self, member_id: &Str, current: CurrentAssignment) {
        let metadata = self.membership.members.get(member_id).map(|member| Arc::clone(&member.metadata));
        self.replace_member(
            member_id,
            Some(Member { metadata: metadata.unwrap_or_default(), current: current.into() }),
        );
    }

    /// Adds, changes or removes a member, and updates the indexes by the difference.
    fn replace_member(&mut self, member_id: &Str, new: Option<Member>) {
        let old = match &new {
            Some(member) => self.membership.set_member(member_id, member.clone()),
            None => self.membership.remove_member(member_id),
        };
        if !old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| Arc::ptr_eq(&old.metadata, &new.metadata))
        {
            let [old_instance, new_instance] =
                [&old, &new].map(|it| it.as_ref()?.metadata.instance_id.as_ref());
            self.static_members.replace(member_id, old_instance, new_instance);
            // Adding first leaves `topics` untouched if the subscription is the same.
            if let Some(new) = &new {
                self.classic_members += usize::from(new.is_classic());
                self.subscription_bytes += self.count(&new.metadata, Counts::add, Counts::add);
            }
            if let Some(old) = &old {
                self.classic_members -= usize::from(old.is_classic());
                self.subscription_bytes -= self.count(&old.metadata, Counts::remove, Counts::remove);
            }
        }
        let [before, after] =
            [old, new].map(|member| member.map(|it| it.current.owned()).unwrap_or_default());
        for partition in before.iter().filter(|partition| after.binary_search(partition).is_err()) {
            self.owners.remove(partition);
        }
        for partition in after.iter().filter(|partition| before.binary_search(partition).is_err()) {
            self.owners.add(partition);
        }
    }

    /// Adds a member's metadata to the indexes, or removes it. Each distinct subscription counts its topics once.
    /// Returns the memory of the subscription if no other member has it.
    fn count(
        &mut self,
        metadata: &MemberMetadata,
        count_subscription: fn(&mut Counts<Arc<Subscription>>, &Arc<Subscription>) -> bool,
        count: fn(&mut Counts<Str>, &Str) -> bool,
    ) -> usize {
        let subscription = &metadata.subscription;
        let is_only_subscriber = count_subscription(&mut self.subscriptions, subscription);
        if is_only_subscriber {
            for name in &subscription.names {
                count(&mut self.topics, name);
            }
            if !subscription.regex.is_empty() {
                count(&mut self.regexes, &subscription.regex);
            }
        }
        if let Some(assignor) = &metadata.server_assignor {
            count(&mut self.assignors, assignor);
        }
        for protocol in metadata.classic_protocols() {
            count(&mut self.classic_protocols, &protocol.name);
        }
        if is_only_subscriber { subscription.bytes() } else { 0 }
    }

    fn replay_regex(&mut self, regex: &Str, value: Option<ConsumerGroupRegularExpressionValue>) {
        let old = match value {
            Some(mut value) => {
                value.topics = sorted(value.topics.iter().map(Str::detached).collect());
                for topic in &value.topics {
                    self.topics.add(topic);
                }
                self.subscription_bytes += name_bytes(value.topics.iter().chain([regex]));
                self.resolved.insert(regex.detached(), Arc::new(value))
            }
            None => remove_entry(&mut self.resolved, regex),
        };
        let Some(old) = old else { return };
        self.subscription_bytes -= name_bytes(old.topics.iter().chain([regex]));
        for topic in &old.topics {
            self.topics.remove(topic);
        }
    }
}

/// Queries.
impl ConsumerGroup {
    pub(super) fn regex_key(&self, regex: &Str) -> GroupRecordKey {
        let (group_id, regular_expression) = (self.membership.id.clone(), regex.clone());
        GroupRecordKey::ConsumerGroupRegularExpression(ConsumerGroupRegularExpressionKey {
            group_id,
            regular_expression,
        })
    }

    pub(super) fn partition_metadata_key(&self) -> GroupRecordKey {
        let group_id = self.membership.id.clone();
        GroupRecordKey::ConsumerGroupPartitionMetadata(ConsumerGroupPartitionMetadataKey { group_id })
    }

    /// Returns the member that a request names. With an instance id, the member id must be that of the static member.
    ///
    /// Errors: `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub(super) fn identify(&self, member_id: &Str, instance_id: Option<&Str>) -> Result<&Member, GroupError> {
        self.static_members.check(member_id, instance_id)?;
        self.membership.member(member_id)
    }

    pub(super) fn target(&self, member_id: &Str) -> &[Partition] {
        self.membership.targets.get(member_id).map_or(&[], |target| target)
    }

    /// Returns the sorted lists of topics that a subscription has by name and by regular expression. An unresolved
    /// expression matches nothing.
    pub(super) fn subscribed_topics<'a>(&'a self, subscription: &'a Subscription) -> [&'a [Str]; 2] {
        [&subscription.names, self.resolved.get(&subscription.regex).map_or(&[], |resolved| &resolved.topics)]
    }

    /// Returns the assignor that most members have chosen. Ties go to the first in the broker's list.
    pub(super) fn assignor(&self, config: &ConsumerConfig) -> Assignor {
        let most_chosen =
            config.assignors.iter().rev().max_by_key(|assignor| self.assignors.get(assignor.name()));
        most_chosen.copied().unwrap_or(Assignor::Uniform)
    }
}
