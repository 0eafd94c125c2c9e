//! Streams groups (KIP-1071): their topology, members and tasks. Their offsets are those of any consumer group.

use std::fmt;

use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::streams_group_describe::{
    self as wire, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use super::groups::{coordinator, text};
use super::{Admin, GroupDescription, GroupMember, missing};
use crate::error::{Error, Result};

/// A streams group, as returned by [`Admin::describe_streams_group`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsGroupDescription {
    /// The group id, which is the `application.id`.
    pub id: String,
    /// The id of the group's coordinator.
    pub coordinator: NodeId,
    /// The group state, such as `Stable`, or `NotReady` while topics are missing.
    pub state: String,
    /// The name of the task assignor. Empty from brokers before 4.4.
    pub assignor: String,
    /// The group epoch.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The epoch of the topology. `None` if the group has no topology.
    pub topology_epoch: Option<i32>,
    /// The parts of the topology.
    pub subtopologies: Vec<Subtopology>,
    /// The current members: one for each stream thread.
    pub members: Vec<StreamsMember>,
}

/// A part of a topology, which has one task for each partition of its inputs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subtopology {
    /// The id, which is unique in the topology.
    pub id: String,
    /// The application's own topics that it reads.
    pub source_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<String>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The changelog topics of its state stores.
    pub changelog_topics: Vec<String>,
}

/// A member of a streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which the member joined, as in [`GroupMember::host`].
    pub host: String,
    /// The member epoch.
    pub epoch: i32,
    /// The id that the members of one application instance share.
    pub process_id: String,
    /// The `application.server`, for interactive queries, as `host:port`.
    pub endpoint: Option<String>,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
    /// The assigned tasks.
    pub tasks: Tasks,
    /// The target assignment, which applies once the group is stable.
    pub target: Tasks,
}

/// The tasks of a member by role, each sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tasks {
    /// The tasks that process records.
    pub active: Vec<TaskId>,
    /// The tasks that keep a copy of the state.
    pub standby: Vec<TaskId>,
    /// The tasks that restore their state before they become active.
    pub warmup: Vec<TaskId>,
}

/// A task. It is displayed as in Kafka Streams: `0_3` is partition 3 of subtopology 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId {
    /// The [`Subtopology::id`].
    pub subtopology: String,
    /// The partition that the task reads of each input.
    pub partition: i32,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

impl StreamsGroupDescription {
    /// Returns the group in the form of the other types. A member has the input partitions of its active tasks.
    ///
    /// If the inputs of a subtopology differ in size, some of these partitions do not exist.
    pub fn to_group(&self) -> GroupDescription {
        let members = self.members.iter().map(|member| GroupMember {
            id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            partitions: self.inputs(&member.tasks.active),
            target: self.inputs(&member.target.active),
            epoch: Some(member.epoch),
            upgraded: Some(!member.is_classic),
        });
        GroupDescription {
            id: self.id.clone(),
            coordinator: self.coordinator,
            state: self.state.clone(),
            assignor: self.assignor.clone(),
            epoch: Some(self.epoch),
            assignment_epoch: Some(self.assignment_epoch),
            members: members.collect(),
        }
    }

    fn inputs(&self, tasks: &[TaskId]) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        for task in tasks {
            let parts = self.subtopologies.iter().filter(|part| part.id == task.subtopology);
            let topics =
                parts.flat_map(|part| part.source_topics.iter().chain(&part.repartition_source_topics));
            partitions.extend(topics.map(|topic| TopicPartition::new(topic.as_str(), task.partition)));
        }
        partitions
    }
}

impl Admin {
    /// Describes a streams group with its topology, members and tasks.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND if the group does not exist or has another type.
    pub async fn describe_streams_group(&self, id: &str) -> Result<StreamsGroupDescription> {
        let request = StreamsGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let check = |response: &StreamsGroupDescribeResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())
        };
        let group = self.request(coordinator(id), request, check).await?.groups.swap_remove(0);
        let subtopologies =
            group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
        Ok(StreamsGroupDescription {
            id: id.to_owned(),
            coordinator: self.group_coordinator(id).await?,
            state: text(&group.group_state),
            assignor: group.assignor_name.as_ref().map(text).unwrap_or_default(),
            epoch: group.group_epoch,
            assignment_epoch: group.assignment_epoch,
            topology_epoch: group.topology.as_ref().map(|topology| topology.epoch),
            subtopologies: subtopologies.map(subtopology).collect(),
            members: group.members.iter().map(member).collect(),
        })
    }
}

fn subtopology(part: &wire::Subtopology) -> Subtopology {
    let names = |topics: &[wire::TopicInfo]| topics.iter().map(|topic| text(&topic.name)).collect();
    Subtopology {
        id: text(&part.subtopology_id),
        source_topics: part.source_topics.iter().map(text).collect(),
        repartition_source_topics: names(&part.repartition_source_topics),
        repartition_sink_topics: part.repartition_sink_topics.iter().map(text).collect(),
        changelog_topics: names(&part.state_changelog_topics),
    }
}

fn member(member: &wire::Member) -> StreamsMember {
    StreamsMember {
        id: text(&member.member_id),
        instance_id: member.instance_id.as_ref().map(text),
        client_id: text(&member.client_id),
        host: text(&member.client_host),
        epoch: member.member_epoch,
        process_id: text(&member.process_id),
        endpoint: member
            .user_endpoint
            .as_ref()
            .map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
        is_classic: member.is_classic,
        tasks: tasks(&member.assignment),
        target: tasks(&member.target_assignment),
    }
}

fn tasks(assignment: &wire::Assignment) -> Tasks {
    let ids = |sets: &[wire::TaskIds]| {
        let ids = sets.iter().flat_map(|set| {
            set.partitions
                .iter()
                .map(|&partition| TaskId { subtopology: text(&set.subtopology_id), partition })
        });
        let mut ids: Vec<_> = ids.collect();
        ids.sort();
        ids
    };
    Tasks {
        active: ids(&assignment.active_tasks),
        standby: ids(&assignment.standby_tasks),
        warmup: ids(&assignment.warmup_tasks),
    }
}
