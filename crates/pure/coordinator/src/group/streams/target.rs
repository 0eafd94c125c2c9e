//! Computes the target assignment of a streams group, after the initial rebalance delay and the assignment interval.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_assignor::{self as assignor, StreamsMember, Subtopology};
use ottla_protocol::Str;
use ottla_protocol::api::streams_group_heartbeat::Status;

use super::config::StreamsConfig;
use super::configured::ConfiguredTopology;
use super::group::{StreamsGroup, StreamsWrite};
use super::task::{Role, Task, Tasks};
use crate::group::request::streams::StatusCode;
use crate::group::timers::TimerKind;

/// The name of the group's timer that lets more members join before the first assignment.
const INITIAL_DELAY: Str = Str::from_static("initial rebalance delay");

/// Brings the target assignment up to the group epoch, or returns the status that says why it has to wait.
pub(super) fn update(
    write: &mut StreamsWrite<'_>,
    was_empty: bool,
    configured: &ConfiguredTopology,
    config: &StreamsConfig,
) -> Option<Status> {
    let starts_delay = was_empty && config.initial_rebalance_delay_ms > 0;
    if starts_delay {
        write.set_timer_if_absent(TimerKind::Group, &INITIAL_DELAY, config.initial_rebalance_delay_ms);
    }
    let membership = &write.group().membership;
    let cause = if starts_delay || write.has_timer(TimerKind::Group, &INITIAL_DELAY) {
        "initial rebalance delay"
    } else if membership.epoch > membership.target_epoch && !write.is_assignment_due() {
        "assignment interval"
    } else {
        assign_if_due(write, configured, config);
        return None;
    };
    Some(StatusCode::AssignmentDelayed.with(format!("Assignment delayed due to the configured {cause}.")))
}

/// Computes the first assignment from the inputs of the last heartbeat. Without them, the next heartbeat does.
pub(super) fn initial_delay_expired(write: &mut StreamsWrite<'_>) {
    let unlogged = &write.group().unlogged;
    if let Some((configured, config)) = unlogged.configured.clone().zip(unlogged.config.clone()) {
        assign_if_due(write, &configured, &config);
    }
}

fn assign_if_due(write: &mut StreamsWrite<'_>, configured: &ConfiguredTopology, config: &StreamsConfig) {
    if write.is_assignment_due() {
        let targets = assign(write.group(), configured, config.standby_replicas);
        write.put_targets(targets);
    }
}

/// Returns each member's target, which is empty unless the topology is ready.
fn assign(
    group: &StreamsGroup,
    configured: &ConfiguredTopology,
    standby_replicas: usize,
) -> Vec<(Str, Arc<Tasks>)> {
    let ids: Vec<&Str> = configured.task_counts.keys().collect();
    let subtopologies = configured.task_counts.iter().map(|(id, count)| {
        let subtopology = group.topology.as_ref().and_then(|topology| topology.get(id));
        let is_stateful = subtopology.is_some_and(|it| !it.state_changelog_topics.is_empty());
        Subtopology { task_count: *count as u32, is_stateful }
    });
    let by_index = |id: &Str, partition: i32| {
        Some(assignor::Task { subtopology: ids.binary_search(&id).ok()? as u32, partition: partition as u32 })
    };
    let mut processes = BTreeMap::new();
    let members = group.membership.members.iter().map(|(member_id, member)| {
        let [active, standby] = [Role::Active, Role::Standby].map(|role| {
            let tasks = member.current.assigned.keys().filter(|task| task.role == role);
            tasks.filter_map(|task| by_index(&task.subtopology, task.partition)).collect()
        });
        let offsets =
            group.unlogged.task_offsets.get(member_id).into_iter().flat_map(|[offsets, _]| offsets.iter());
        let offsets =
            offsets.filter_map(|((id, partition), offset)| Some((by_index(id, *partition)?, *offset)));
        let next = processes.len();
        let process = *processes.entry(&member.metadata.process_id).or_insert(next);
        StreamsMember { process, tasks: assignor::Tasks { active, standby }, offsets: offsets.collect() }
    });
    let input = assignor::StreamsGroup {
        subtopologies: subtopologies.collect(),
        standby_replicas,
        members: members.collect(),
    };
    let by_id = |role, task: assignor::Task| Task {
        role,
        subtopology: ids[task.subtopology as usize].clone(),
        partition: task.partition as i32,
    };
    let targets = assignor::sticky(&input).into_iter().map(|tasks| {
        let active = tasks.active.into_iter().map(|task| by_id(Role::Active, task));
        Arc::new(active.chain(tasks.standby.into_iter().map(|task| by_id(Role::Standby, task))).collect())
    });
    group.membership.members.keys().cloned().zip(targets).collect()
}
