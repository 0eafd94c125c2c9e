//! Admitting, updating and removing the members of a streams group, and their timers.

use std::sync::Arc;

use ottla_protocol::Str;
use ottla_protocol::api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::records::group::{Endpoint, GroupRecordValue, KeyValue, StreamsGroupMetadataValue};

use super::group::{StreamsGroup, StreamsWrite};
use super::member::{CurrentAssignment, Member, MemberMetadata};
use super::task::Tasks;
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{ModernGroup, STATIC_LEAVE_EPOCH, check_member_epoch};
use crate::group::timers::TimerKind;
use crate::machine::ClientContext;

/// Returns the member that sends a heartbeat with a positive epoch.
///
/// Errors: `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`, `FENCED_MEMBER_EPOCH`.
pub(super) fn find(
    group: &StreamsGroup,
    request: &StreamsGroupHeartbeatRequest,
    owned: Option<&Tasks>,
) -> Result<Member, GroupError> {
    group.static_members.check(&request.member_id, request.instance_id.as_ref())?;
    let member = group.membership.member(&request.member_id)?;
    let CurrentAssignment { epoch, previous_epoch, assigned, .. } = &*member.current;
    let owns_subset = || owned.is_some_and(|owned| owned.iter().all(|task| assigned.contains_key(task)));
    check_member_epoch(GroupType::Streams, request.member_epoch, *epoch, *previous_epoch, owns_subset)?;
    Ok(member.clone())
}

/// Returns the state with which a member joins: its own, that of the static member that it replaces, or none.
///
/// Errors: `GROUP_MAX_SIZE_REACHED`, `UNRELEASED_INSTANCE_ID`.
pub(super) fn admit(
    write: &mut StreamsWrite<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Member, GroupError> {
    let (group, member_id, instance_id) =
        (write.snapshot(), &request.member_id, request.instance_id.as_ref());
    let members = &group.membership.members;
    let has_left =
        |id: &Str| members.get(id).is_some_and(|member| member.current.epoch == STATIC_LEAVE_EPOCH);
    let predecessor = instance_id.and_then(|instance_id| group.static_members.get(instance_id));
    if predecessor.is_none() {
        write.check_size(member_id)?;
    }
    group.static_members.check_join(member_id, instance_id, has_left)?;
    tracing::info!(
        group = write.id().as_str(),
        member = member_id.as_str(),
        "member is joining the streams group"
    );
    let old_id = predecessor.unwrap_or(member_id);
    let old = members.get(old_id).cloned().unwrap_or_default();
    if !has_left(old_id) {
        return Ok(old);
    }
    let current = Arc::new(CurrentAssignment { epoch: 0, previous_epoch: 0, ..(*old.current).clone() });
    write.remove_member(old_id);
    write.put(Key::Member(member_id), GroupRecordValue::StreamsGroupMemberMetadata((*old.metadata).clone()));
    write.put(Key::Target(member_id), StreamsGroup::target_value(&group.target(old_id)));
    write.put(Key::Current(member_id), current.record());
    Ok(Member { current, ..old })
}

/// Applies a request to a member's metadata. A field that the request omits keeps its value, except that a joining
/// member has no endpoint unless it names one.
pub(super) fn updated_metadata(
    old: &MemberMetadata,
    context: &ClientContext,
    request: &StreamsGroupHeartbeatRequest,
) -> MemberMetadata {
    let mut new = MemberMetadata {
        client_id: context.client_id.clone(),
        client_host: context.client_host.clone(),
        ..old.clone()
    };
    new.instance_id = request.instance_id.clone().or(new.instance_id);
    new.rack_id = request.rack_id.clone().or(new.rack_id);
    new.process_id = request.process_id.clone().unwrap_or(new.process_id);
    new.topology_epoch = request.topology.as_ref().map_or(old.topology_epoch, |topology| topology.epoch);
    if request.rebalance_timeout_ms != -1 {
        new.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if request.user_endpoint.is_some() || request.member_epoch == 0 {
        new.user_endpoint =
            request.user_endpoint.as_ref().map(|it| Endpoint { host: it.host.clone(), port: it.port });
    }
    if let Some(tags) = &request.client_tags {
        new.client_tags =
            tags.iter().map(|tag| KeyValue { key: tag.key.clone(), value: tag.value.clone() }).collect();
        new.client_tags.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    }
    new
}

/// Stores a member's metadata if it has changed, and returns whether that calls for a new target assignment. A static
/// member that restarts on another host or with another endpoint causes no rebalance.
pub(super) fn update(
    write: &mut StreamsWrite<'_>,
    request: &StreamsGroupHeartbeatRequest,
    old: &MemberMetadata,
    new: &MemberMetadata,
) -> bool {
    if new == old {
        return false;
    }
    write.put(Key::Member(&request.member_id), GroupRecordValue::StreamsGroupMemberMetadata(new.clone()));
    request.instance_id.is_none()
        || (new.topology_epoch, &new.process_id, &new.rack_id, &new.client_tags)
            != (old.topology_epoch, &old.process_id, &old.rack_id, &old.client_tags)
}

/// Handles a heartbeat with a negative epoch.
///
/// Errors: `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
pub(super) fn leave(
    write: &mut StreamsWrite<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), GroupError> {
    let (group, member_id) = (write.group(), &request.member_id);
    group.static_members.check(member_id, request.instance_id.as_ref())?;
    let current = &*group.membership.member(member_id)?.current;
    tracing::info!(
        group = write.id().as_str(),
        member = member_id.as_str(),
        "member is leaving the streams group"
    );
    if request.member_epoch == STATIC_LEAVE_EPOCH {
        // The next member with this instance id owns the tasks from epoch 0 on.
        let assigned = current.assigned.keys().map(|task| (task.clone(), 0)).collect();
        let (epoch, pending_revocation) = (STATIC_LEAVE_EPOCH, Default::default());
        let record = CurrentAssignment { epoch, assigned, pending_revocation, ..*current }.record();
        write.put(Key::Current(member_id), record);
    } else {
        remove(write, member_id);
    }
    Ok(())
}

fn remove(write: &mut StreamsWrite<'_>, member_id: &Str) {
    write.remove_member(member_id);
    raise_epoch(write, |_| ());
    write.finish_if_empty();
}

/// Writes the group's metadata record with the next epoch, and with the changes that `change` makes.
pub(super) fn raise_epoch(write: &mut StreamsWrite<'_>, change: impl FnOnce(&mut StreamsGroupMetadataValue)) {
    let group = write.group();
    let mut value =
        StreamsGroupMetadataValue { epoch: group.membership.next_epoch(), ..(*group.metadata).clone() };
    change(&mut value);
    write.put(Key::Group, GroupRecordValue::StreamsGroupMetadata(value));
}

pub(super) fn start_timers(write: &mut StreamsWrite<'_>) {
    for (member_id, Member { metadata, current }) in &write.snapshot().membership.members {
        write.set_timer_if_absent(TimerKind::Session, member_id, write.limits.session_timeout_ms);
        if current.must_revoke() {
            write.set_timer_if_absent(TimerKind::Rebalance, member_id, metadata.rebalance_timeout_ms);
        }
    }
}

pub(super) fn timer_expired(write: &mut StreamsWrite<'_>, kind: TimerKind, member_id: &Str) {
    let reason = match (kind, write.group().membership.members.get(member_id)) {
        (TimerKind::Session, Some(_)) => "its session has expired",
        (TimerKind::Rebalance, Some(member)) if member.current.must_revoke() => {
            "it has not revoked its tasks within the rebalance timeout"
        }
        _ => return,
    };
    tracing::info!(
        group = write.id().as_str(),
        member = member_id.as_str(),
        "removing member because {reason}"
    );
    remove(write, member_id);
}
