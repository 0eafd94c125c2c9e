//! The state of a consumer group, as the replay of its records.

use std::sync::Arc;

use imbl::OrdMap;
use ottla_metadata::MetadataImage;
use ottla_protocol::Str;
use ottla_protocol::records::group::{
    ConsumerGroupMemberMetadataValue, ConsumerGroupPartitionMetadataKey, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, GroupRecordKey,
};

use super::member::{CurrentAssignment, Member, MemberMetadata, Partition, Subscription, sorted};
use crate::group::config::consumer::{Assignor, ConsumerConfig};
use crate::group::error::GroupError;
use crate::group::memory::{Footprint, name_bytes};
use crate::group::modern::{Counts, Membership, StaticMembers, Write, remove_entry};
use crate::group::pause::NamedPartition;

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
    /// The member id of each instance id.
    pub(super) static_members: StaticMembers,
    /// The number of members with each distinct subscription.
    pub(super) subscriptions: Counts<Arc<Subscription>>,
    /// The topics of all subscriptions and resolved regular expressions.
    pub(crate) topics: Counts<Str>,
    /// The number of distinct subscriptions with each regular expression, resolved or not.
    pub(super) regexes: Counts<Str>,
    /// The number of members that request each assignor.
    pub(super) assignors: Counts<Str>,
    /// The number of members that use the classic protocol.
    pub(super) classic_members: usize,
    /// The number of those that support each protocol.
    pub(super) classic_protocols: Counts<Str>,
    /// The owners of each partition. There is more than one only in the middle of a compacted log.
    pub(super) owners: Counts<Partition>,
    /// The memory of `subscriptions` and `resolved`.
    pub(super) subscription_bytes: usize,
}

/// Replay.
impl ConsumerGroup {
    pub(super) fn replay_member(&mut self, member_id: &Str, value: ConsumerGroupMemberMetadataValue) {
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
    pub(super) fn replay_current(&mut self, member_id: &Str, current: CurrentAssignment) {
        let metadata = self.membership.members.get(member_id).map(|member| Arc::clone(&member.metadata));
        self.replace_member(
            member_id,
            Some(Member { metadata: metadata.unwrap_or_default(), current: current.into() }),
        );
    }

    /// Adds, changes or removes a member, and updates the indexes by the difference.
    pub(super) fn replace_member(&mut self, member_id: &Str, new: Option<Member>) {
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

    pub(super) fn replay_regex(&mut self, regex: &Str, value: Option<ConsumerGroupRegularExpressionValue>) {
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

    /// Returns whether a member has the partition, or has yet to revoke it.
    pub(crate) fn is_owned(&self, image: &MetadataImage, (topic, index): &NamedPartition) -> bool {
        image.topics.id(topic).is_some_and(|topic_id| self.owners.contains(&(topic_id, *index)))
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

/// Returns a member's session timeout. A classic member has chosen its own.
pub(super) fn session_timeout_ms(write: &ConsumerWrite<'_>, metadata: &MemberMetadata) -> i32 {
    metadata.classic.as_ref().map_or(write.limits.session_timeout_ms, |classic| classic.session_timeout_ms)
}
