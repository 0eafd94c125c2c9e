//! Share groups (KIP-932): their members, and the start offsets of their partitions.

use std::collections::BTreeMap;

use ottla_model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use ottla_protocol::api::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
};
use ottla_protocol::api::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic, DeleteShareGroupOffsetsResponse,
};
use ottla_protocol::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
};
use ottla_protocol::api::share_group_describe::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::groups::{coordinator, text};
use super::{Admin, GroupDescription, GroupMember, PartitionResults, by_topic, checked, missing};
use crate::error::{Error, Result};

/// A share group's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffset {
    /// The stored start offset, below which the delivery of all records is complete. It can trail the last
    /// acknowledgement. `None` until it is set, or stored after the first fetch.
    pub start: Option<Offset>,
    /// The leader epoch with which the state was last stored, or -1.
    pub leader_epoch: LeaderEpoch,
    /// The number of offsets up to the high watermark whose delivery is not complete. `None` without a start offset,
    /// and from brokers before 4.2.
    pub lag: Option<i64>,
}

impl Admin {
    /// Describes a share group and its members. Several members can have the same partition.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND if the group does not exist or has another type.
    pub async fn describe_share_group(&self, id: &str) -> Result<GroupDescription> {
        let request = ShareGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let check = |response: &ShareGroupDescribeResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        let group = self.request(coordinator(id), request, check).await?.groups.swap_remove(0);
        let members = group.members.iter().map(|member| {
            let partitions = member.assignment.topic_partitions.iter().flat_map(|topic| {
                topic.partitions.iter().map(|index| TopicPartition::new(topic.topic_name.as_str(), *index))
            });
            GroupMember {
                id: text(&member.member_id),
                instance_id: None,
                client_id: text(&member.client_id),
                host: text(&member.client_host),
                partitions: partitions.collect(),
                target: Vec::new(),
                epoch: Some(member.member_epoch),
                upgraded: None,
            }
        });
        Ok(GroupDescription {
            id: id.to_owned(),
            coordinator: self.group_coordinator(id).await?,
            state: text(&group.group_state),
            assignor: text(&group.assignor_name),
            epoch: Some(group.group_epoch),
            assignment_epoch: Some(group.assignment_epoch),
            members: members.collect(),
        })
    }

    /// Returns the start offset and the lag of each partition for which a share group has state.
    ///
    /// A partition has its own error if, for example, its lag is unknown because it has no leader.
    pub async fn share_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Result<ShareOffset>>> {
        let requested = DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![requested] };
        let check = |response: &DescribeShareGroupOffsetsResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())?;
            let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            check_coordinators(partitions.map(|partition| partition.error_code))
        };
        let mut offsets = BTreeMap::new();
        for topic in self.request(coordinator(group), request, check).await?.groups.swap_remove(0).topics {
            for partition in topic.partitions {
                let offset = ShareOffset {
                    start: (partition.start_offset >= 0).then_some(Offset(partition.start_offset)),
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                    lag: (partition.lag >= 0).then_some(partition.lag),
                };
                offsets.insert(
                    TopicPartition::new(topic.topic_name.as_str(), partition.partition_index),
                    Error::check(partition.error_code, partition.error_message.as_deref()).map(|()| offset),
                );
            }
        }
        Ok(offsets)
    }

    /// Sets start offsets of a share group, and discards the delivery counts of these partitions. Creates the group if
    /// it does not exist.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP if the group has members, and GROUP_ID_NOT_FOUND if it has another type.
    pub async fn alter_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<PartitionResults> {
        let topics = by_topic(offsets.keys()).into_iter().map(|(name, indexes)| {
            let partitions = indexes.into_iter().map(|index| AlterShareGroupOffsetsRequestPartition {
                partition_index: index,
                start_offset: offsets[&TopicPartition::new(name, index)].0,
            });
            AlterShareGroupOffsetsRequestTopic { topic_name: name.into(), partitions: partitions.collect() }
        });
        let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() };
        let check = |response: &AlterShareGroupOffsetsResponse| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            check_coordinators(partitions.map(|partition| partition.error_code))
        };
        let mut results: PartitionResults = offsets.keys().map(|of| (of.clone(), missing())).collect();
        for topic in self.request(coordinator(group), request, check).await?.responses {
            for partition in topic.partitions {
                results.insert(
                    TopicPartition::new(topic.topic_name.as_str(), partition.partition_index),
                    Error::check(partition.error_code, partition.error_message.as_deref()),
                );
            }
        }
        Ok(results)
    }

    /// Deletes a share group's state for whole topics, and returns the result for each. The next member that
    /// subscribes to one starts at `share.auto.offset.reset`.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP if the group has members, and GROUP_ID_NOT_FOUND if it does not exist or has another type.
    pub async fn delete_share_offsets(
        &self,
        group: &str,
        topics: &[&str],
    ) -> Result<BTreeMap<String, Result<()>>> {
        let mut results: BTreeMap<_, _> = topics.iter().map(|name| (name.to_string(), missing())).collect();
        let topics = results
            .keys()
            .map(|name| DeleteShareGroupOffsetsRequestTopic { topic_name: name.as_str().into() });
        let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() };
        // Errors of single topics are not retried: the topics that succeeded would then fail for lack of state.
        let check = |response: &DeleteShareGroupOffsetsResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        for topic in self.request(coordinator(group), request, check).await?.responses {
            let result = Error::check(topic.error_code, topic.error_message.as_deref());
            results.insert(text(&topic.topic_name), result);
        }
        Ok(results)
    }
}

/// Fails with the first error of a share coordinator that is moving or loading, so that the request is retried.
fn check_coordinators(codes: impl Iterator<Item = i16>) -> Result<()> {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let transient = [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator].map(ErrorCode::code);
    codes.filter(|code| transient.contains(code)).try_for_each(checked)
}
