//! The description of a classic or consumer group, with the partitions that its members may still be consuming.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::api::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use ottla_protocol::api::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};

use super::groups::{GroupDescription, GroupMember, coordinator, text};
use super::{Admin, missing};
use crate::error::{Error, Result};
use crate::state::assignors::{decode_assignment, decode_subscription, has_user_data};

/// A group as returned by [`Admin::describe_ownership`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOwnership {
    /// The state, the members and their assignments.
    pub group: GroupDescription,
    /// The topics that members subscribe to by name. A classic group reports them only while it is stable.
    pub topics: BTreeSet<String>,
    /// By member id, the partitions that the members of a stable classic group owned when they joined. A cooperative
    /// member revokes those outside its assignment, and then joins again.
    pub claimed: BTreeMap<String, Vec<TopicPartition>>,
    /// Whether the members, if any, are consumers with assignments in the standard format.
    pub has_consumers: bool,
    /// Whether an assignment of a stable classic group has user data.
    pub has_user_data: bool,
}

impl Admin {
    /// Describes a classic or consumer-protocol group and its members.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND if the group does not exist, or is a [share](Self::describe_share_group) or
    /// [streams group](Self::describe_streams_group).
    pub async fn describe_group(&self, id: &str) -> Result<GroupDescription> {
        Ok(self.describe_ownership(id).await?.group)
    }

    /// Describes a group like [`Self::describe_group`], and also decodes the subscriptions of its members.
    pub async fn describe_ownership(&self, id: &str) -> Result<GroupOwnership> {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let check = |response: &ConsumerGroupDescribeResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        let response = match self.request(coordinator(id), request, check).await {
            Err(error) if error.is_unsupported() => return self.describe_classic_group(id).await,
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                // The first message is the right one for a group of a third type: it is not a consumer group.
                let classic = self.describe_classic_group(id).await;
                return classic.map_err(|second| if second.code() == error.code() { error } else { second });
            }
            response => response?,
        };
        let node = self.group_coordinator(id).await?;
        let group = response.groups.into_iter().next().map_or_else(missing, Ok)?;
        let topics =
            group.members.iter().flat_map(|member| &member.subscribed_topic_names).map(text).collect();
        Ok(GroupOwnership {
            group: of_consumers(&group, node),
            topics,
            claimed: BTreeMap::new(),
            has_consumers: true,
            has_user_data: false,
        })
    }

    async fn describe_classic_group(&self, id: &str) -> Result<GroupOwnership> {
        let request = DescribeGroupsRequest { groups: vec![id.into()], ..Default::default() };
        let check = |response: &DescribeGroupsResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        let response = self.request(coordinator(id), request, check).await?;
        let node = self.group_coordinator(id).await?;
        let group = response.groups.into_iter().next().map_or_else(missing, Ok)?;
        let (mut members, mut topics, mut claimed) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
        let mut has_consumers = matches!(group.protocol_type.as_str(), "consumer" | "");
        for member in &group.members {
            let assigned = decode_assignment(member.member_assignment.clone());
            has_consumers &= assigned.is_ok();
            // Some clients claim version 1, and send the fields of version 0.
            let as_first_version =
                || Bytes::from([&[0, 0], member.member_metadata.get(2..).unwrap_or_default()].concat());
            if let Ok(subscription) = decode_subscription(member.member_metadata.clone())
                .or_else(|_| decode_subscription(as_first_version()))
            {
                topics.extend(subscription.topics.iter().map(ToString::to_string));
                claimed.insert(text(&member.member_id), subscription.owned);
            }
            members.push(GroupMember {
                id: text(&member.member_id),
                instance_id: member.group_instance_id.as_ref().map(text),
                client_id: text(&member.client_id),
                host: text(&member.client_host),
                partitions: assigned.unwrap_or_default(),
                target: Vec::new(),
                epoch: None,
                upgraded: None,
            });
        }
        let has_user_data = group.members.iter().any(|it| has_user_data(it.member_assignment.clone()));
        let group = GroupDescription {
            id: id.to_owned(),
            coordinator: node,
            state: text(&group.group_state),
            assignor: text(&group.protocol_data),
            epoch: None,
            assignment_epoch: None,
            members,
        };
        Ok(GroupOwnership { group, topics, claimed, has_consumers, has_user_data })
    }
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
