//! Listing and deletion of groups of all types, members of classic and consumer groups, and committed offsets.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition};
use ottla_protocol::Str;
use ottla_protocol::api::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::api::describe_groups::DescribeGroupsRequest;
use ottla_protocol::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberIdentity};
use ottla_protocol::api::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse,
};
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
};

use super::{Admin, PartitionResults, by_topic, checked, missing};
use crate::client::{CoordinatorKey, Target};
use crate::consumer::Committed;
use crate::error::{Error, Result};

/// The states of groups of all types, as brokers spell them.
const STATES: &[&str] = &[
    "Assigning",
    "CompletingRebalance",
    "Dead",
    "Empty",
    "NotReady",
    "PreparingRebalance",
    "Reconciling",
    "Stable",
];

/// The type of a group, which is the protocol of its coordinator. It is displayed and parsed by its Kafka name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum GroupType {
    /// A group of the classic protocol, or one that only has committed offsets.
    Classic,
    /// A consumer group with `group.protocol=consumer` (KIP-848).
    Consumer,
    /// A share group (KIP-932).
    Share,
    /// A Kafka Streams application with `group.protocol=streams` (KIP-1071).
    Streams,
}

impl fmt::Display for GroupType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        })
    }
}

impl FromStr for GroupType {
    type Err = Error;

    /// Parses a name in any case.
    fn from_str(name: &str) -> Result<Self> {
        let mut all = [Self::Classic, Self::Consumer, Self::Share, Self::Streams].into_iter();
        all.find(|kind| kind.to_string().eq_ignore_ascii_case(name)).ok_or_else(|| {
            Error::invalid(format!(
                "{name:?} is not a group type; expected classic, consumer, share or streams"
            ))
        })
    }
}

/// The groups that [`Admin::list_groups_matching`] returns. An empty list allows all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFilter {
    /// The states, as in [`GroupListing::state`] but in any case.
    pub states: Vec<String>,
    /// The types.
    pub types: Vec<GroupType>,
}

impl GroupFilter {
    /// The states that groups of any type can have.
    pub const STATES: &'static [&'static str] = STATES;

    /// Returns whether the group has one of the states and one of the types.
    pub fn matches(&self, group: &GroupListing) -> bool {
        (self.states.is_empty() || self.states.iter().any(|state| state.eq_ignore_ascii_case(&group.state)))
            && (self.types.is_empty() || group.group_type().is_some_and(|kind| self.types.contains(&kind)))
    }
}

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

impl GroupListing {
    /// Returns the type, or `None` for one that this client does not know. Brokers that report none have only classic
    /// groups.
    pub fn group_type(&self) -> Option<GroupType> {
        if self.kind.is_empty() { Some(GroupType::Classic) } else { self.kind.parse().ok() }
    }
}

/// A group and its members, as returned by [`Admin::describe_group`] and [`Admin::describe_share_group`].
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
    /// The group epoch. `None` in a classic group.
    pub epoch: Option<i32>,
    /// The epoch of the target assignment. `None` in a classic group.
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
    /// The target assignment, which applies once the group is stable. Empty in classic and share groups.
    pub target: Vec<TopicPartition>,
    /// The member epoch. `None` in a classic group.
    pub epoch: Option<i32>,
    /// In a consumer or streams group, whether this member uses that protocol too. `None` in other groups and from
    /// brokers before 4.0.
    pub upgraded: Option<bool>,
}

/// A member for [`Admin::remove_members`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberName {
    /// The member with this [`GroupMember::id`].
    Id(String),
    /// The static member with this `group.instance.id`.
    Instance(String),
}

impl Admin {
    /// Lists the groups of all brokers, sorted by group id.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>> {
        self.list_groups_matching(&GroupFilter::default()).await
    }

    /// Lists the groups in certain states or of certain types, sorted by group id. This works with every broker: the
    /// client applies the filters that a broker lacks.
    pub async fn list_groups_matching(&self, filter: &GroupFilter) -> Result<Vec<GroupListing>> {
        // Older brokers compare states by case.
        let spelled = |state: &String| {
            STATES.iter().copied().find(|known| known.eq_ignore_ascii_case(state)).unwrap_or(state).into()
        };
        let request = ListGroupsRequest {
            states_filter: filter.states.iter().map(spelled).collect(),
            types_filter: filter.types.iter().map(|kind| kind.to_string().into()).collect(),
        };
        let check = |response: &ListGroupsResponse| checked(response.error_code);
        let mut responses = self.request_all(request, check).await?;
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
        let mut groups: Vec<GroupListing> = listed.filter(|group| filter.matches(group)).collect();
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

    pub(super) async fn group_coordinator(&self, id: &str) -> Result<NodeId> {
        self.client.coordinator(&CoordinatorKey::Group(id.into())).await
    }

    /// Removes members from a classic or consumer group without waiting for their sessions to expire, and returns the
    /// result for each. A member that is still running joins again.
    ///
    /// The result is UNKNOWN_MEMBER_ID if the group does not have the member. Kafka cannot remove the members of share
    /// and streams groups. Brokers before 2.4 remove only one member at a time, by its id.
    pub async fn remove_members(&self, group: &str, members: &[MemberName]) -> Result<Vec<Result<()>>> {
        if members.is_empty() {
            return Ok(Vec::new());
        }
        let identities = members.iter().map(|member| {
            let (member_id, group_instance_id) = match member {
                MemberName::Id(id) => (id.as_str().into(), None),
                MemberName::Instance(id) => (Str::default(), Some(id.as_str().into())),
            };
            MemberIdentity { member_id, group_instance_id, reason: Some("removed by an admin client".into()) }
        });
        let request =
            LeaveGroupRequest { group_id: group.into(), members: identities.collect(), ..Default::default() };
        // Before version 3, the error of the response is also that of its only member.
        let check = |response: &LeaveGroupResponse| match response.error_code {
            code if code == ErrorCode::UnknownMemberId.code() => Ok(()),
            code => checked(code),
        };
        let response = self.request(coordinator(group), request, check).await?;
        let result = |member: &MemberName| {
            let found = response.members.iter().find(|found| match member {
                MemberName::Id(id) => found.member_id == id.as_str(),
                MemberName::Instance(id) => found.group_instance_id.as_deref() == Some(id),
            });
            match found {
                Some(found) => checked(found.error_code),
                None if response.members.is_empty() => checked(response.error_code),
                None => missing(),
            }
        };
        Ok(members.iter().map(result).collect())
    }

    /// Returns all committed offsets of a group. A share group has [start offsets](Self::share_offsets) instead.
    pub async fn committed_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Committed>> {
        self.fetch_offsets(group, None).await
    }

    /// Returns the committed offsets of some partitions, once no open transaction of the group has a later one.
    pub async fn stable_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Committed>> {
        let mut offsets = self.fetch_offsets(group, Some(partitions)).await?;
        offsets.retain(|_, committed| committed.offset.0 >= 0);
        Ok(offsets)
    }

    /// Fetches the offsets of the `stable` partitions with `require_stable`, or else all offsets.
    async fn fetch_offsets(
        &self,
        group: &str,
        stable: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Committed>> {
        let topic = |(name, partition_indexes): (&str, _)| OffsetFetchRequestTopics {
            name: name.into(),
            partition_indexes,
            ..Default::default()
        };
        let topics = stable.map(|partitions| by_topic(partitions).into_iter().map(topic).collect());
        let requested = OffsetFetchRequestGroup {
            group_id: group.into(),
            member_epoch: -1,
            topics,
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            groups: vec![requested],
            require_stable: stable.is_some(),
            ..Default::default()
        };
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

    /// Commits offsets on behalf of a group. The coordinator rejects the commit if the group has members, unless it is
    /// Ottla and the partitions are paused and have no owner.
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

    /// Deletes a group of any type with its offsets. The group must have no members.
    pub async fn delete_group(&self, id: &str) -> Result<()> {
        let request = DeleteGroupsRequest { groups_names: vec![id.into()] };
        let check = |response: &DeleteGroupsResponse| {
            let Some(group) = response.results.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        self.request(coordinator(id), request, check).await.map(drop)
    }
}

pub(super) fn coordinator(group: &str) -> Target {
    Target::Coordinator(CoordinatorKey::Group(group.into()))
}

pub(super) fn text(text: &Str) -> String {
    text.as_str().to_owned()
}
