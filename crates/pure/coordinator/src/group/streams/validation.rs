//! The checks of a StreamsGroupHeartbeat request that do not depend on the group.

use std::collections::BTreeSet;

use ottla_model::ErrorCode;
use ottla_protocol::api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};

use super::task::TASKS_MAX;
use crate::group::error::{GroupError, is_blank};
use crate::group::modern::STATIC_LEAVE_EPOCH;

/// The most subtopologies of a topology. Deriving partition counts can take a pass for each.
const SUBTOPOLOGIES_MAX: usize = 1_000;
/// The most topics that the subtopologies of a topology list in total.
const TOPICS_MAX: usize = 20_000;
/// The most client tags of a member.
const CLIENT_TAGS_MAX: usize = 100;

/// Checks a heartbeat before the coordinator lookup. The caller checks the names of the topics.
///
/// Errors: `INVALID_REQUEST`, `STREAMS_INVALID_TOPOLOGY`, `STREAMS_INVALID_TOPOLOGY_EPOCH`.
pub fn validate_streams_heartbeat(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    check_fields(request).map_err(|message| GroupError::new(ErrorCode::InvalidRequest, message))?;
    let Some(topology) = &request.topology else { return Ok(()) };
    check_topology(topology)
        .map_err(|message| GroupError::new(ErrorCode::StreamsInvalidTopology, message))?;
    if topology.epoch < 0 {
        return Err(GroupError::new(
            ErrorCode::StreamsInvalidTopologyEpoch,
            "Topology epoch must be non-negative.",
        ));
    }
    Ok(())
}

fn check_fields(request: &StreamsGroupHeartbeatRequest) -> Result<(), String> {
    let (epoch, is_joining) = (request.member_epoch, request.member_epoch == 0);
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let [has_active, has_standby, has_warmup] =
        lists.map(|list| list.as_ref().is_none_or(|list| !list.is_empty()));
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let has_regex = subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty());
    require(!has_regex, "Regular expressions for source topics are not supported yet.")?;
    require(!is_blank(&request.member_id), "MemberId can't be empty.")?;
    require(!is_blank(&request.group_id), "GroupId can't be empty.")?;
    require(!request.instance_id.as_ref().is_some_and(is_blank), "InstanceId can't be empty.")?;
    require(!request.rack_id.as_ref().is_some_and(is_blank), "RackId can't be empty.")?;
    if is_joining {
        require(request.rebalance_timeout_ms != -1, "RebalanceTimeoutMs must be provided in first request.")?;
        require(!has_active, "ActiveTasks must be empty when (re-)joining.")?;
        require(!has_standby, "StandbyTasks must be empty when (re-)joining.")?;
        require(!has_warmup, "WarmupTasks must be empty when (re-)joining.")?;
        require(request.topology.is_some(), "Topology must be non-null when (re-)joining.")?;
    }
    require(epoch != STATIC_LEAVE_EPOCH || request.instance_id.is_some(), "InstanceId can't be null.")?;
    if epoch < STATIC_LEAVE_EPOCH {
        return Err(format!("MemberEpoch is {epoch}, but must be greater than or equal to -2."));
    }
    let is_uniform = lists.iter().all(|list| list.is_some() == lists[0].is_some());
    require(is_uniform, "If one task-type is non-null, all must be non-null.")?;
    require(is_joining || request.topology.is_none(), "Topology can only be provided when (re-)joining.")?;

    let tags = request.client_tags.as_deref().unwrap_or_default();
    if tags.len() > CLIENT_TAGS_MAX {
        return Err(format!("A member cannot have more than {CLIENT_TAGS_MAX} client tags."));
    }
    if let Some(key) = duplicate(tags.iter().map(|tag| &tag.key)) {
        return Err(format!("Client tag {key} is given twice."));
    }
    for offsets in [&request.task_offsets, &request.task_end_offsets].into_iter().flatten() {
        if offsets.len() > TASKS_MAX {
            return Err(format!("A member cannot report the offsets of more than {TASKS_MAX} tasks."));
        }
        if let Some((id, partition)) = duplicate(offsets.iter().map(|it| (&it.subtopology_id, it.partition)))
        {
            return Err(format!(
                "Task offsets contain a duplicate entry for subtopology {id} and partition {partition}."
            ));
        }
    }
    Ok(())
}

/// Apart from the limits, rejects only topologies that Kafka could not load or run.
fn check_topology(Topology { subtopologies, .. }: &Topology) -> Result<(), String> {
    let topics = subtopologies.iter().map(|it| {
        it.source_topics.len()
            + it.repartition_sink_topics.len()
            + it.repartition_source_topics.len()
            + it.state_changelog_topics.len()
    });
    if subtopologies.len() > SUBTOPOLOGIES_MAX || topics.sum::<usize>() > TOPICS_MAX {
        return Err(format!(
            "A topology cannot have more than {SUBTOPOLOGIES_MAX} subtopologies or {TOPICS_MAX} topics."
        ));
    }
    if let Some(id) = duplicate(subtopologies.iter().map(|it| &it.subtopology_id)) {
        return Err(format!("Subtopology {id} is defined twice."));
    }
    subtopologies.iter().try_for_each(check_subtopology)
}

fn check_subtopology(subtopology: &Subtopology) -> Result<(), String> {
    let id = &subtopology.subtopology_id;
    let (repartition, changelog) =
        (&subtopology.repartition_source_topics, &subtopology.state_changelog_topics);
    if let Some(topic) = changelog.iter().find(|topic| topic.partitions != 0) {
        let (name, count) = (&topic.name, topic.partitions);
        return Err(format!(
            "Changelog topic {name} must have an undefined partition count, but it is set to {count}."
        ));
    }
    if let Some(topic) = repartition.iter().find(|topic| topic.partitions < 0) {
        return Err(format!(
            "Repartition topic {} has the partition count {}.",
            topic.name, topic.partitions
        ));
    }
    for topics in [repartition, changelog] {
        if let Some(name) = duplicate(topics.iter().map(|topic| &topic.name)) {
            return Err(format!("Subtopology {id} defines topic {name} twice."));
        }
        for topic in topics {
            if let Some(key) = duplicate(topic.topic_configs.iter().map(|config| &config.key)) {
                return Err(format!("Config {key} of topic {} is given twice.", topic.name));
            }
        }
    }
    let are_within =
        |indexes: &[i16], len| indexes.iter().all(|at| usize::try_from(*at).is_ok_and(|at| at < len));
    for group in &subtopology.copartition_groups {
        if !are_within(&group.source_topics, subtopology.source_topics.len())
            || !are_within(&group.repartition_source_topics, repartition.len())
        {
            return Err(format!(
                "A copartition group refers to a topic that subtopology {id} does not have."
            ));
        }
    }
    Ok(())
}

fn require(condition: bool, message: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(message.to_owned()) }
}

/// Returns the first item that equals an earlier one.
fn duplicate<T: Ord + Copy>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let mut seen = BTreeSet::new();
    items.find(|item| !seen.insert(*item))
}
