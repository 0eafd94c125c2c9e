//! StreamsGroupHeartbeat: the steps of a heartbeat, and its response.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::streams_group_heartbeat::{
    Status, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TaskOffset,
};
use ottla_protocol::records::group::GroupRecordValue;

use super::config::StreamsConfig;
use super::configured::ConfiguredTopology;
use super::group::{StreamsGroup, StreamsWrite, TaskOffsets};
use super::member::{Member, MemberMetadata};
use super::task::{Task, Tasks, from_lists, to_lists};
use super::topology::{self, Topology};
use super::{endpoints, membership, reconcile, target};
use crate::group::error::GroupError;
use crate::group::request::streams::{StatusCode, StreamsHeartbeatOutcome};
use crate::group::timers::TimerKind;
use crate::machine::ClientContext;

/// From this version on, clients know the status `MISSING_CLIENT_TAGS`.
const MISSING_CLIENT_TAGS_SINCE: i16 = 1;

/// Handles a valid heartbeat. One that changes nothing writes no record and does not look at other members.
///
/// Errors: `GROUP_MAX_SIZE_REACHED`, `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`,
/// `UNRELEASED_INSTANCE_ID`, `INVALID_REQUEST`, `STREAMS_INVALID_TOPOLOGY`.
pub(crate) fn heartbeat(
    write: &mut StreamsWrite<'_>,
    context: &ClientContext,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeatOutcome, GroupError> {
    let (member_id, member_epoch) = (&request.member_id, request.member_epoch);
    let mut response =
        StreamsGroupHeartbeatResponse { member_id: member_id.clone(), member_epoch, ..Default::default() };
    if member_epoch < 0 {
        note_shutdown(write, request);
        membership::leave(write, request)?;
        return Ok(response.into());
    }
    let (is_new, was_empty) = (write.group().topology.is_none(), write.group().membership.members.is_empty());
    let owned = owned_tasks(request);
    let old = match member_epoch {
        0 => membership::admit(write, request)?,
        _ => membership::find(write.group(), request, owned.as_ref())?,
    };
    let metadata = membership::updated_metadata(&old.metadata, context, request);
    let has_member_changed = membership::update(write, request, &old.metadata, &metadata);
    let topology = update_topology(write, request)?;
    let (config, configured) = (config(write), configure(write, &topology)?);
    if configured.is_ready() {
        owned.iter().flatten().try_for_each(|task| check_task(task, &old, &configured))?;
    }
    store_task_offsets(write, request, &topology);
    note_shutdown(write, request);
    update_epoch(write, has_member_changed, &topology, &configured, &config);
    let delay = target::update(write, was_empty, &configured, &config);
    let current = reconcile::reconcile(write, member_id, owned.as_ref())?;
    write.set_timer(TimerKind::Session, member_id, write.limits.session_timeout_ms);

    let have_tasks_changed = !Arc::ptr_eq(&current, &old.current) && current.assigned != old.current.assigned;
    // A client reports its tasks after an error, because it may have missed the response that changed them.
    let is_behind = owned.is_some_and(|owned| !owned.iter().eq(current.assigned.keys()));
    if member_epoch == 0 || have_tasks_changed || is_behind {
        [response.active_tasks, response.standby_tasks, response.warmup_tasks] =
            to_lists(current.assigned.keys()).map(Some);
    }
    if metadata.user_endpoint != old.metadata.user_endpoint
        || have_tasks_changed && metadata.user_endpoint.is_some()
    {
        let epoch = &mut write.unlogged().unlogged.endpoint_epoch;
        *epoch = epoch.wrapping_add(1);
    }
    if write.group().unlogged.endpoint_epoch != request.endpoint_information_epoch {
        let endpoints =
            endpoints::partitions_by_endpoint(write.group(), &topology, &write.cluster.image, member_id);
        response.partitions_by_user_endpoint = Some(endpoints);
    }
    if is_new {
        // Kafka keeps neither from the heartbeat that creates a group, which shows in the next records and responses.
        let unlogged = &mut write.unlogged().unlogged;
        (unlogged.configured, unlogged.endpoint_epoch) = (None, 0);
    }
    let unlogged = &write.group().unlogged;
    let statuses = [
        stale_topology(&metadata, &topology),
        delay,
        configured.status.clone(),
        unlogged.shutdown_requester.as_ref().map(shutdown),
        missing_tags(&metadata, &config).filter(|_| context.version >= MISSING_CLIENT_TAGS_SINCE),
    ];
    let response = StreamsGroupHeartbeatResponse {
        member_epoch: current.epoch,
        heartbeat_interval_ms: write.limits.heartbeat_interval_ms,
        task_offset_interval_ms: config.task_offset_interval_ms,
        acceptable_recovery_lag: config.acceptable_recovery_lag,
        status: Some(statuses.into_iter().flatten().collect()),
        endpoint_information_epoch: unlogged.endpoint_epoch,
        ..response
    };
    Ok(StreamsHeartbeatOutcome { response, missing_topics: Arc::clone(&configured.missing_topics) })
}

/// Returns whether the work of a heartbeat is independent of the group's other members and tasks.
pub(crate) fn is_routine(
    group: &StreamsGroup,
    context: &ClientContext,
    request: &StreamsGroupHeartbeatRequest,
) -> bool {
    let is_unchanged = |Member { metadata, current }: &Member| {
        // New tasks behind an endpoint put the endpoints of all members into the response.
        (metadata.user_endpoint.is_none() || current.is_reconciled_to(group.membership.target_epoch))
            && membership::updated_metadata(metadata, context, request) == **metadata
    };
    request.member_epoch > 0
        && request.topology.is_none()
        && request.endpoint_information_epoch == group.unlogged.endpoint_epoch
        && group.unlogged.configured.is_some()
        && group.membership.members.get(&request.member_id).is_none_or(is_unchanged)
}

/// Returns the tasks that the member runs, unless they are unchanged since its last heartbeat.
fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    Some(from_lists([
        request.active_tasks.as_ref()?,
        request.standby_tasks.as_ref()?,
        request.warmup_tasks.as_ref()?,
    ]))
}

/// Returns the group's topology. The first member sets it, and a member with an older one may join.
fn update_topology(
    write: &mut StreamsWrite<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Arc<Topology>, GroupError> {
    match (&write.group().topology, request.topology.as_ref().map(topology::to_record)) {
        (None, Some(sent)) => {
            write.record(write.group().topology_key(), Some(GroupRecordValue::StreamsGroupTopology(sent)))
        }
        (Some(known), Some(sent)) if sent.epoch >= known.epoch && !known.matches(&sent) => {
            return Err(GroupError::new(
                ErrorCode::InvalidRequest,
                "Topology updates are not supported yet.",
            ));
        }
        _ => {}
    }
    let lost = || {
        GroupError::new(ErrorCode::FencedMemberEpoch, "The group has no topology. The member must rejoin.")
    };
    write.group().topology.clone().ok_or_else(lost)
}

/// Returns the group's configs, which are read again only after a config has changed.
fn config(write: &mut StreamsWrite<'_>) -> Arc<StreamsConfig> {
    let cached = write.group().unlogged.config.clone();
    cached.filter(|config| config.version == write.cluster.config_version()).unwrap_or_else(|| {
        let config = Arc::new(StreamsConfig::new(write.cluster, &write.id()));
        Arc::clone(write.unlogged().unlogged.config.insert(config))
    })
}

/// Returns the configured topology, which is computed again only after one of its topics has changed.
fn configure(
    write: &mut StreamsWrite<'_>,
    topology: &Topology,
) -> Result<Arc<ConfiguredTopology>, GroupError> {
    let cached = write.group().unlogged.configured.clone();
    let metadata_hash = match (write.take_metadata_change(), &cached) {
        (false, Some(cached)) => cached.metadata_hash,
        _ => write.cluster.metadata_hash(&topology.topics),
    };
    if let Some(cached) = cached.filter(|cached| cached.metadata_hash == metadata_hash) {
        return Ok(cached);
    }
    let configured = ConfiguredTopology::new(topology, &write.cluster.image, metadata_hash)?;
    if let Some(Status { status_detail: reason, .. }) = &configured.status {
        tracing::info!(group = write.id().as_str(), reason = reason.as_str(), "streams group is not ready");
    }
    Ok(Arc::clone(write.unlogged().unlogged.configured.insert(configured.into())))
}

/// Checks that a reported task exists. A task that the member has received is valid until it is revoked, even if its
/// topic has been replaced by one with fewer partitions.
fn check_task(task: &Task, member: &Member, configured: &ConfiguredTopology) -> Result<(), GroupError> {
    let Task { subtopology, partition, .. } = task;
    let message = match configured.task_counts.get(subtopology) {
        Some(count) if (0..*count).contains(partition) || member.current.holds(task) => return Ok(()),
        Some(count) => format!(
            "Task {partition} for subtopology {subtopology} is invalid. Number of tasks for this subtopology: {count}"
        ),
        None => format!("Subtopology {subtopology} does not exist in the topology."),
    };
    Err(GroupError::new(ErrorCode::InvalidRequest, message))
}

/// Keeps the offsets that the member reports for the subtopologies of the group.
fn store_task_offsets(
    write: &mut StreamsWrite<'_>,
    request: &StreamsGroupHeartbeatRequest,
    topology: &Topology,
) {
    let entry = |it: &TaskOffset| {
        Some(((topology.get(&it.subtopology_id)?.subtopology_id.clone(), it.partition), it.offset))
    };
    for (at, reported) in [&request.task_offsets, &request.task_end_offsets].into_iter().enumerate() {
        if let Some(reported) = reported {
            let offsets: TaskOffsets = reported.iter().filter_map(entry).collect();
            let unlogged = &mut write.unlogged().unlogged;
            let stored = &mut unlogged.task_offsets.entry(request.member_id.detached()).or_default()[at];
            unlogged.task_offset_count = unlogged.task_offset_count + offsets.len() - stored.len();
            *stored = Arc::new(offsets);
        }
    }
}

fn note_shutdown(write: &mut StreamsWrite<'_>, request: &StreamsGroupHeartbeatRequest) {
    if request.shutdown_application && write.group().unlogged.shutdown_requester.is_none() {
        write.unlogged().unlogged.shutdown_requester = Some(request.member_id.detached());
    }
}

/// Raises the group epoch if the member or another input of the assignor has changed.
fn update_epoch(
    write: &mut StreamsWrite<'_>,
    has_member_changed: bool,
    topology: &Topology,
    configured: &ConfiguredTopology,
    config: &StreamsConfig,
) {
    let validated_epoch = if configured.is_ready() { topology.epoch } else { -1 };
    let last = &write.group().metadata;
    if has_member_changed
        || last.metadata_hash != configured.metadata_hash
        || last.validated_topology_epoch != validated_epoch
        || last.last_assignment_configs.as_ref() != Some(&config.assignment_configs)
    {
        membership::raise_epoch(write, |next| {
            next.metadata_hash = configured.metadata_hash;
            next.validated_topology_epoch = validated_epoch;
            next.last_assignment_configs = Some(config.assignment_configs.clone());
        });
    }
}

fn stale_topology(member: &MemberMetadata, topology: &Topology) -> Option<Status> {
    let (own, latest) = (member.topology_epoch, topology.epoch);
    let detail =
        || format!("The member's topology epoch {own} is behind the group's topology epoch {latest}.");
    (own < latest).then(|| StatusCode::StaleTopology.with(detail()))
}

fn shutdown(requester: &Str) -> Status {
    StatusCode::ShutdownApplication.with(format!(
        "Streams group member {requester} encountered a fatal error and requested a shutdown for the entire \
         application."
    ))
}

fn missing_tags(member: &MemberMetadata, config: &StreamsConfig) -> Option<Status> {
    let required = config.required_tags.iter().map(String::as_str);
    let missing: Vec<&str> =
        required.filter(|key| member.client_tags.iter().all(|tag| tag.key != *key)).collect();
    (!missing.is_empty()).then(|| {
        StatusCode::MissingClientTags.with(format!(
            "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
             'client.tag.<tagKey>' in your Streams config.",
            missing.join(", ")
        ))
    })
}
