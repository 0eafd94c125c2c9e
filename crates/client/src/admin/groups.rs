//! Consumer groups of the classic and consumer protocols, and the committed offsets of any group.

use std::collections::BTreeMap;

use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use ottla_protocol::api::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::api::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::api::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse,
};
use ottla_protocol::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse};

use super::{Admin, PartitionResults, by_topic, checked, missing};
use crate::client::{CoordinatorKey, Target};
use crate::consumer::Committed;
use crate::error::{Error, Result};
use crate::state::assignors::decode_assignment;

/// A group as returned by [`Admin::list_groups`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupListing {
    /// The `group.id`.
    pub id: String,
    /// The group type, such as `classic`, `consumer` or `share`. Empty if the broker predates group types.
    pub kind: String,
    /// The protocol type of the members, such as `consumer`.
    pub protocol: String,
    /// The group state, by its Kafka name: `Stable`, `Empty`, `PreparingRebalance` and so on. `Unknown` if a
    /// broker before 2.6 lists the group but does not describe it.
    pub state: String,
}

/// A group and its members, as returned by [`Admin::describe_group`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The `group.id`.
    pub id: String,
    /// The id of the group's coordinator.
    pub coordinator: NodeId,
    /// The group state, as in [`GroupListing::state`].
    pub state: String,
    /// The name of the group's partition assignor.
    pub assignor: String,
    /// The group epoch. `None` unless the group uses the consumer protocol (KIP-848).
    pub epoch: Option<i32>,
    /// The epoch of the target assignment. `None` unless the group uses the consumer protocol.
    pub assignment_epoch: Option<i32>,
    /// The current members.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The member id, assigned by the coordinator.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which the member joined, with a leading slash, such as `/127.0.0.1`.
    pub host: String,
    /// The assigned partitions. Empty if the assignment is not in the consumer format.
    pub partitions: Vec<TopicPartition>,
    /// The target assignment, which applies once the group is stable. Empty in the classic protocol.
    pub target: Vec<TopicPartition>,
    /// The member epoch. `None` unless the group uses the consumer protocol.
    pub epoch: Option<i32>,
    /// In a group that uses the consumer protocol, whether this member uses it too. `None` in classic groups and from
    /// brokers before 4.0.
    pub upgraded: Option<bool>,
}

impl Admin {
    /// Lists the groups of all brokers, sorted by group id.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>> {
        let check = |response: &ListGroupsResponse| checked(response.error_code);
        let mut responses = self.request_all(ListGroupsRequest::default(), check).await?;
        for (broker, response) in &mut responses {
            if response.groups.iter().any(|group| group.group_state.is_empty()) {
                self.add_states(*broker, &mut response.groups).await?;
            }
        }
        let listed = responses.values().flat_map(|response| &response.groups).map(|group| GroupListing {
            id: group.group_id.as_str().to_owned(),
            kind: group.group_type.as_str().to_owned(),
            protocol: group.protocol_type.as_str().to_owned(),
            state: group.group_state.as_str().to_owned(),
        });
        let mut groups: Vec<GroupListing> = listed.collect();
        groups.sort();
        groups.dedup_by(|a, b| a.id == b.id);
        Ok(groups)
    }

    /// Adds the states to the groups that a broker before 2.6 has listed, and removes those deleted in the meantime.
    async fn add_states(&self, broker: NodeId, groups: &mut Vec<ListedGroup>) -> Result<()> {
        let ids = groups.iter().map(|group| group.group_id.clone()).collect();
        let request = DescribeGroupsRequest { groups: ids, ..Default::default() };
        let response = self.request(Target::Node(broker), request, |_| Ok(())).await?;
        let described: BTreeMap<_, _> =
            response.groups.iter().map(|group| (&group.group_id, group)).collect();
        groups.retain_mut(|group| {
            group.group_state = match described.get(&group.group_id) {
                Some(found) if found.error_code == 0 => found.group_state.clone(),
                Some(found) if found.error_code == ErrorCode::GroupIdNotFound.code() => return false,
                _ => "Unknown".into(),
            };
            true
        });
        Ok(())
    }

    /// Describes a classic or consumer-protocol group and its members.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND if the group does not exist.
    pub async fn describe_group(&self, id: &str) -> Result<GroupDescription> {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let check = |response: &ConsumerGroupDescribeResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        let response = match self.request(coordinator(id), request, check).await {
            // If the group exists, it uses the classic protocol.
            Err(error) if error.is_unsupported() || error.code() == Some(ErrorCode::GroupIdNotFound) => {
                return self.describe_classic_group(id).await;
            }
            response => response?,
        };
        let node = self.client.coordinator(&CoordinatorKey::Group(id.into())).await?;
        response.groups.into_iter().next().map_or_else(missing, |group| Ok(of_consumers(&group, node)))
    }

    async fn describe_classic_group(&self, id: &str) -> Result<GroupDescription> {
        let request = DescribeGroupsRequest { groups: vec![id.into()], ..Default::default() };
        let check = |response: &DescribeGroupsResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        let response = self.request(coordinator(id), request, check).await?;
        let node = self.client.coordinator(&CoordinatorKey::Group(id.into())).await?;
        let group = response.groups.into_iter().next().map_or_else(missing, Ok)?;
        let members = group.members.iter().map(|member| GroupMember {
            id: text(&member.member_id),
            instance_id: member.group_instance_id.as_ref().map(text),
            client_id: text(&member.client_id),
            host: text(&member.client_host),
            partitions: decode_assignment(member.member_assignment.clone()).unwrap_or_default(),
            target: Vec::new(),
            epoch: None,
            upgraded: None,
        });
        Ok(GroupDescription {
            id: id.to_owned(),
            coordinator: node,
            state: text(&group.group_state),
            assignor: text(&group.protocol_data),
            epoch: None,
            assignment_epoch: None,
            members: members.collect(),
        })
    }

    /// Returns all committed offsets of a group.
    pub async fn committed_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Committed>> {
        let requested =
            OffsetFetchRequestGroup { group_id: group.into(), member_epoch: -1, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![requested], ..Default::default() };
        let check = |response: &OffsetFetchResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            checked(group.error_code)?;
            let mut partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|partition| checked(partition.error_code))
        };
        let response = self.request(coordinator(group), request, check).await?;
        let mut offsets = BTreeMap::new();
        for topic in response.groups.into_iter().flat_map(|group| group.topics) {
            for partition in topic.partitions {
                let committed = Committed {
                    offset: Offset(partition.committed_offset),
                    leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                    metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
                };
                offsets
                    .insert(TopicPartition::new(topic.name.as_str(), partition.partition_index), committed);
            }
        }
        Ok(offsets)
    }

    /// Commits offsets on behalf of a group. The coordinator rejects the commit if the group has members.
    pub async fn commit_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Committed>,
    ) -> Result<()> {
        let topics = offsets.iter().map(|(place, committed)| OffsetCommitRequestTopic {
            name: (&*place.topic).into(),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: place.partition,
                committed_offset: committed.offset.0,
                committed_leader_epoch: committed.leader_epoch.0,
                committed_metadata: Some(committed.metadata.as_str().into()),
            }],
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: -1,
            topics: topics.collect(),
            ..Default::default()
        };
        let check = |response: &OffsetCommitResponse| {
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|partition| checked(partition.error_code))
        };
        self.request(coordinator(group), request, check).await.map(drop)
    }

    /// Deletes a group's committed offsets for the given partitions.
    ///
    /// The result for a partition is GROUP_SUBSCRIBED_TO_TOPIC if a member is subscribed to its topic.
    pub async fn delete_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<PartitionResults> {
        let topics = by_topic(partitions).into_iter().map(|(name, partitions)| OffsetDeleteRequestTopic {
            name: name.into(),
            partitions: partitions
                .into_iter()
                .map(|partition_index| OffsetDeleteRequestPartition { partition_index })
                .collect(),
        });
        let request = OffsetDeleteRequest { group_id: group.into(), topics: topics.collect() };
        let check = |response: &OffsetDeleteResponse| checked(response.error_code);
        let response = self.request(coordinator(group), request, check).await?;
        let mut results = PartitionResults::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                results.insert(place, checked(partition.error_code));
            }
        }
        Ok(results)
    }

    /// Deletes a group and its committed offsets. The group must have no members.
    pub async fn delete_group(&self, id: &str) -> Result<()> {
        let request = DeleteGroupsRequest { groups_names: vec![id.into()] };
        let check = |response: &DeleteGroupsResponse| {
            let Some(group) = response.results.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        self.request(coordinator(id), request, check).await.map(drop)
    }
}

fn coordinator(group: &str) -> Target {
    Target::Coordinator(CoordinatorKey::Group(group.into()))
}

fn text(text: &Str) -> String {
    text.as_str().to_owned()
}

/// Converts the description of a consumer-protocol group.
fn of_consumers(group: &DescribedGroup, coordinator: NodeId) -> GroupDescription {
    let partitions = |assignment: &Assignment| {
        let of_topic = assignment.topic_partitions.iter().flat_map(|topic| {
            topic.partitions.iter().map(|number| TopicPartition::new(topic.topic_name.as_str(), *number))
        });
        of_topic.collect()
    };
    let members = group.members.iter().map(|member| GroupMember {
        id: text(&member.member_id),
        instance_id: member.instance_id.as_ref().map(text),
        client_id: text(&member.client_id),
        host: text(&member.client_host),
        partitions: partitions(&member.assignment),
        target: partitions(&member.target_assignment),
        epoch: Some(member.member_epoch),
        upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
    });
    GroupDescription {
        id: text(&group.group_id),
        coordinator,
        state: text(&group.group_state),
        assignor: text(&group.assignor_name),
        epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::consumer_group_describe::{Member, TopicPartitions};

    use super::*;

    #[test]
    fn consumer_protocol_group_description_has_epochs_and_target_assignment() {
        let assignment = |partitions: &[i32]| Assignment {
            topic_partitions: vec![TopicPartitions {
                topic_name: "t".into(),
                partitions: partitions.to_vec(),
                ..Default::default()
            }],
        };
        let member = Member {
            member_id: "m".into(),
            member_epoch: 6,
            assignment: assignment(&[0]),
            target_assignment: assignment(&[0, 1]),
            member_type: 1,
            ..Default::default()
        };
        let group = DescribedGroup {
            group_id: "g".into(),
            group_state: "Reconciling".into(),
            group_epoch: 8,
            assignment_epoch: 7,
            members: vec![member],
            ..Default::default()
        };
        let described = of_consumers(&group, NodeId(1));
        assert_eq!((described.epoch, described.assignment_epoch), (Some(8), Some(7)));
        let [member] = &described.members[..] else { panic!("{described:?}") };
        assert_eq!((member.epoch, member.upgraded), (Some(6), Some(true)));
        let place = |number| TopicPartition::new("t", number);
        assert_eq!((&member.partitions, &member.target), (&vec![place(0)], &vec![place(0), place(1)]));
    }
}
