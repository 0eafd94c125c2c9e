//! ConsumerGroupDescribe.

use ottla_metadata::MetadataImage;
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};

use super::group::ConsumerGroup;
use super::member::{Partition, by_topic};
use crate::group::config::consumer::ConsumerConfig;
use crate::group::modern::ModernGroup;

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl ConsumerGroup {
    /// Describes the group. A member's assignment includes the partitions that it has yet to revoke, and omits deleted
    /// topics.
    pub(crate) fn describe(&self, config: &ConsumerConfig, image: &MetadataImage) -> DescribedGroup {
        let assignment = |partitions: &[Partition]| {
            let topics = by_topic(partitions.iter().copied()).filter_map(|(topic_id, partitions)| {
                let topic_name = Str::from(&*image.topics.by_id(topic_id)?.name);
                Some(TopicPartitions { topic_id, topic_name, partitions })
            });
            Assignment { topic_partitions: topics.collect() }
        };
        let members = self.membership.members.iter().map(|(member_id, member)| Member {
            member_id: member_id.clone(),
            instance_id: member.metadata.instance_id.clone(),
            rack_id: member.metadata.rack_id.clone(),
            member_epoch: member.current.epoch,
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            subscribed_topic_names: member.metadata.subscription.names.clone(),
            subscribed_topic_regex: Some(member.metadata.subscription.regex.clone()),
            assignment: assignment(&member.current.owned()),
            target_assignment: assignment(self.target(member_id)),
            member_type: if member.is_classic() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
        });
        DescribedGroup {
            group_id: self.membership.id.clone(),
            group_state: self.state_name().into(),
            group_epoch: self.membership.epoch,
            assignment_epoch: self.membership.target_epoch,
            assignor_name: self.assignor(config).name().into(),
            members: members.collect(),
            ..Default::default()
        }
    }
}
