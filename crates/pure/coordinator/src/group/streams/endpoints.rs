//! The partitions behind each member's endpoint, with which clients route interactive queries.

use std::collections::BTreeSet;

use ottla_metadata::MetadataImage;
use ottla_protocol::Str;
use ottla_protocol::api::streams_group_heartbeat::{
    EndpointToPartitions, StreamsGroupHeartbeatResponseEndpoint as Endpoint,
    StreamsGroupHeartbeatResponseTaskIds as TaskIds, TopicPartition,
};

use super::group::StreamsGroup;
use super::task::{Role, Task, Tasks, to_lists};
use super::topology::{Topology, inputs};

/// Returns an entry for each member that has an endpoint. As in Kafka, that of `recipient` is last.
pub(super) fn partitions_by_endpoint(
    group: &StreamsGroup,
    topology: &Topology,
    image: &MetadataImage,
    recipient: &Str,
) -> Vec<EndpointToPartitions> {
    let members = &group.membership.members;
    let others = members.iter().filter(|(id, _)| *id != recipient).map(|(_, member)| member);
    let entries = others.chain(members.get(recipient)).filter_map(|member| {
        let endpoint = member.metadata.user_endpoint.as_ref()?;
        let as_standby = |task: &Task| task.in_role(task.role.min(Role::Standby));
        let tasks: Tasks = member.current.assigned.keys().map(as_standby).collect();
        let [active, standby, _] = to_lists(&tasks);
        Some(EndpointToPartitions {
            user_endpoint: Endpoint { host: endpoint.host.clone(), port: endpoint.port },
            active_partitions: input_partitions(&active, topology, image),
            standby_partitions: input_partitions(&standby, topology, image),
        })
    });
    entries.collect()
}

/// Returns the partitions that the tasks read. An input may have fewer partitions than its subtopology has tasks.
fn input_partitions(tasks: &[TaskIds], topology: &Topology, image: &MetadataImage) -> Vec<TopicPartition> {
    let mut topics = Vec::new();
    for TaskIds { subtopology_id, partitions } in tasks {
        let mut seen = BTreeSet::new();
        for topic in topology.get(subtopology_id).into_iter().flat_map(inputs).filter(|it| seen.insert(*it)) {
            let count = image.topics.by_name(topic).map_or(0, |topic| topic.partitions.len() as i32);
            let partitions =
                partitions[..partitions.partition_point(|partition| *partition < count)].to_vec();
            if !partitions.is_empty() {
                topics.push(TopicPartition { topic: topic.clone(), partitions });
            }
        }
    }
    topics
}
