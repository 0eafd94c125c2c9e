//! A consumer group as a [`ModernGroup`]: routes records and timers to the code that handles them.

use std::sync::Arc;

use imbl::OrdMap;
use ottla_model::Uuid;
use ottla_protocol::Str;
use ottla_protocol::records::group::{
    ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMemberValueTopicPartition as TargetTopic, GroupRecordKey, GroupRecordValue,
};

use super::group::{ConsumerGroup, ConsumerWrite};
use crate::group::classic_state::ClassicGroup;
use crate::group::consumer::member::{CurrentAssignment, Member, Partition, by_topic, flatten};
use crate::group::consumer::{membership, upgrade};
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{Committer, Counts, Membership, ModernGroup, StaticMembers};
use crate::group::timers::TimerKind;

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
        upgrade::upgrade(write, classic)
    }
}
