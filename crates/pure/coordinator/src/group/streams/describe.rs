//! StreamsGroupDescribe.

use ottla_protocol::Str;
use ottla_protocol::api::streams_group_describe::{
    self as response, Assignment, DescribedGroup, Endpoint, KeyValue, TaskOffset, TopicInfo,
};
use ottla_protocol::records::group::StreamsGroupTopologyValueTopicInfo;

use super::group::StreamsGroup;
use super::member::Member;
use super::task::{Task, to_lists};
use super::topology::Topology;
use crate::group::modern::ModernGroup;

impl StreamsGroup {
    /// Describes the group. A member's assignment omits the tasks that it has yet to revoke.
    pub(crate) fn describe(&self) -> DescribedGroup {
        DescribedGroup {
            group_id: self.membership.id.clone(),
            group_state: self.state_name().into(),
            group_epoch: self.membership.epoch,
            assignment_epoch: self.membership.target_epoch,
            topology: self.topology.as_ref().map(|topology| self.describe_topology(topology)),
            members: self
                .membership
                .members
                .iter()
                .map(|(id, member)| self.describe_member(id, member))
                .collect(),
            assignor_name: Some(Str::from_static("sticky")),
            ..Default::default()
        }
    }

    /// Internal topics have their derived partition counts if a heartbeat has found the topology ready.
    fn describe_topology(&self, topology: &Topology) -> response::Topology {
        let derived = |name: &Str| self.unlogged.configured.as_ref()?.partition_counts.get(name).copied();
        let topics = |topics: &[StreamsGroupTopologyValueTopicInfo]| {
            let topics = topics.iter().map(|topic| TopicInfo {
                name: topic.name.clone(),
                partitions: derived(&topic.name).unwrap_or(topic.partitions),
                replication_factor: topic.replication_factor,
                topic_configs: topic.topic_configs.iter().map(|it| key_value(&it.key, &it.value)).collect(),
            });
            sorted_by(topics.collect(), |topic| &topic.name)
        };
        let subtopologies = topology.sorted().map(|it| response::Subtopology {
            subtopology_id: it.subtopology_id.clone(),
            source_topics: sorted_by(it.source_topics.clone(), |name| name),
            repartition_sink_topics: sorted_by(it.repartition_sink_topics.clone(), |name| name),
            state_changelog_topics: topics(&it.state_changelog_topics),
            repartition_source_topics: topics(&it.repartition_source_topics),
        });
        response::Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
    }

    fn describe_member(&self, member_id: &Str, Member { metadata, current }: &Member) -> response::Member {
        let reported = self.unlogged.task_offsets.get(member_id).cloned().unwrap_or_default();
        let [task_offsets, task_end_offsets] = reported.map(|offsets| {
            let offsets = offsets.iter();
            offsets
                .map(|((id, at), offset)| TaskOffset {
                    subtopology_id: id.clone(),
                    partition: *at,
                    offset: *offset,
                })
                .collect()
        });
        response::Member {
            member_id: member_id.clone(),
            member_epoch: current.epoch,
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id.clone(),
            user_endpoint: metadata
                .user_endpoint
                .as_ref()
                .map(|it| Endpoint { host: it.host.clone(), port: it.port }),
            client_tags: metadata.client_tags.iter().map(|tag| key_value(&tag.key, &tag.value)).collect(),
            task_offsets,
            task_end_offsets,
            assignment: assignment(current.assigned.keys()),
            target_assignment: assignment(self.target(member_id).iter()),
            is_classic: false,
        }
    }
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a Task>) -> Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] = to_lists(tasks);
    Assignment { active_tasks, standby_tasks, warmup_tasks }
}

fn key_value(key: &Str, value: &Str) -> KeyValue {
    KeyValue { key: key.clone(), value: value.clone() }
}

fn sorted_by<T>(mut items: Vec<T>, name: impl Fn(&T) -> &Str) -> Vec<T> {
    items.sort_by(|a, b| name(a).cmp(name(b)));
    items
}
