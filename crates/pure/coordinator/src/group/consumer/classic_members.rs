//! Members of the classic protocol in a consumer group.
//!
//! The generation is the member epoch. JoinGroup reports the owned partitions and reconciles the member, SyncGroup
//! returns its assignment, and Heartbeat tells it to rejoin when it can make progress. No member is the leader.

use std::collections::BTreeSet;

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::join_group::JoinGroupResponse;
use ottla_protocol::api::leave_group::{LeaveGroupResponse, MemberIdentity, MemberResponse};
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::downgrade::downgrade;
use super::group::{ConsumerWrite, session_timeout_ms};
use super::member::{Member, MemberState, epoch_in, sorted};
use super::{embedded, membership, reconcile, target};
use crate::group::classic::{Join, describe_protocols};
use crate::group::classic_state::CONSUMER_PROTOCOL_TYPE;
use crate::group::config::consumer::MigrationPolicy;
use crate::group::error::GroupError;
use crate::group::timers::TimerKind;

/// Handles JoinGroup.
///
/// Errors: `INCONSISTENT_GROUP_PROTOCOL`, `GROUP_MAX_SIZE_REACHED`, `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`, and
/// `UNKNOWN_SERVER_ERROR` for a malformed subscription.
pub(crate) fn classic_join(
    write: &mut ConsumerWrite<'_>,
    join: &Join,
) -> Result<JoinGroupResponse, GroupError> {
    if write.config.consumer.migration_policy == MigrationPolicy::Disabled {
        let message = "uses the consumer protocol, and group.consumer.migration.policy is disabled";
        return Err(GroupError::new(ErrorCode::InconsistentGroupProtocol, message));
    }
    let (instance_id, protocols) = (join.instance_id.as_ref(), &join.state.protocols);
    let is_new = join.member_id.is_empty();
    let member_id = if is_new { Uuid(join.member_uuid).to_string().into() } else { join.member_id.clone() };
    membership::check_size(write, &member_id, instance_id)?;
    // The classic members must keep a protocol in common, for a later downgrade.
    let group = write.group();
    let has_common =
        protocols.iter().any(|it| group.classic_protocols.get(&it.name) == group.classic_members);
    if join.protocol_type != CONSUMER_PROTOCOL_TYPE || !has_common {
        let offered = group
            .membership
            .members
            .values()
            .filter_map(|member| member.metadata.classic.as_ref())
            .flat_map(|it| &it.supported_protocols)
            .map(|it| &it.name);
        let common: BTreeSet<_> =
            offered.filter(|name| group.classic_protocols.get(*name) == group.classic_members).collect();
        let message = format!(
            "uses the consumer protocol, and {}",
            describe_protocols(CONSUMER_PROTOCOL_TYPE, common.into_iter())
        );
        return Err(GroupError::new(ErrorCode::InconsistentGroupProtocol, message));
    }
    if join.requires_member_id() {
        return Ok(JoinGroupResponse {
            member_id,
            error_code: ErrorCode::MemberIdRequired.code(),
            ..Default::default()
        });
    }
    if !is_new && instance_id.is_some() {
        group.identify(&member_id, instance_id)?;
    }
    let subscription = embedded::decode(&protocols[0].metadata).ok_or_else(|| {
        tracing::warn!(
            group = write.id().as_str(),
            "rejecting a classic member whose subscription cannot be decoded"
        );
        ErrorCode::UnknownServerError
    })?;
    let replaced_id = instance_id.and_then(|instance_id| group.static_members.get(instance_id));
    let replaces_consumer =
        replaced_id.is_some_and(|id| group.membership.member(id).is_ok_and(|it| !it.is_classic()));

    let member = membership::admit(write, &member_id, instance_id);
    let metadata = embedded::member_metadata(&member.metadata, instance_id, &join.state, &subscription);
    let has_subscription_changed = membership::update_member(write, &member_id, &member.metadata, &metadata)?;
    let joined = |generation_id, protocol| JoinGroupResponse {
        member_id: member_id.clone(),
        generation_id,
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
        protocol_name: Some(protocol),
        ..Default::default()
    };
    // If the target assignment is outdated, the members of the classic group compute the next one.
    let is_outdated = write.group().membership.target_epoch < write.group().membership.epoch;
    if replaces_consumer
        && is_outdated
        && let Some(protocol) = downgrade(write, &[])
    {
        return Ok(joined(member.current.epoch, protocol));
    }
    target::update(write);
    let owned = embedded::owned(&write.cluster.image, &subscription);
    let current = reconcile::reconcile(write, &member_id, Some(&owned), has_subscription_changed)?;
    write.cancel_timer(TimerKind::Join, &member_id);
    write.set_timer(TimerKind::Session, &member_id, join.state.session_timeout_ms);
    write.set_timer(TimerKind::Sync, &member_id, join.state.rebalance_timeout_ms);
    let selected_protocol = if replaces_consumer { downgrade(write, &[]) } else { None };
    Ok(joined(current.epoch, selected_protocol.unwrap_or_else(|| protocols[0].name.clone())))
}

/// Handles SyncGroup. The response has `REBALANCE_IN_PROGRESS` if there is a newer target assignment.
///
/// Errors: those of [`validate`], and `INCONSISTENT_GROUP_PROTOCOL`.
pub(crate) fn classic_sync(
    write: &mut ConsumerWrite<'_>,
    request: &SyncGroupRequest,
) -> Result<SyncGroupResponse, GroupError> {
    let member_id = &request.member_id;
    let member = validate(write, member_id, request.group_instance_id.as_ref(), request.generation_id)?;
    let protocol_name = member.metadata.classic_protocols().first().map(|protocol| &protocol.name);
    if request.protocol_type.as_ref().is_some_and(|protocol_type| *protocol_type != CONSUMER_PROTOCOL_TYPE)
        || request.protocol_name.is_some() && request.protocol_name.as_ref() != protocol_name
    {
        return Err(ErrorCode::InconsistentGroupProtocol.into());
    }
    // A member that must revoke partitions stays in its old epoch, and learns from this response which ones.
    let is_outdated = member.current.epoch < write.group().membership.target_epoch;
    if is_outdated && member.current.state != MemberState::UnrevokedPartitions {
        write.set_timer_if_absent(TimerKind::Join, member_id, member.metadata.rebalance_timeout_ms);
        return Ok(SyncGroupResponse {
            error_code: ErrorCode::RebalanceInProgress.code(),
            ..Default::default()
        });
    }
    write.cancel_timer(TimerKind::Sync, member_id);
    write.set_timer(TimerKind::Session, member_id, session_timeout_ms(write, &member.metadata));
    Ok(SyncGroupResponse {
        protocol_type: request.protocol_type.clone(),
        protocol_name: request.protocol_name.clone(),
        assignment: embedded::assignment(&write.cluster.image, &member),
        ..Default::default()
    })
}

/// Handles Heartbeat, and returns `REBALANCE_IN_PROGRESS` if the member must rejoin.
///
/// Errors: those of [`validate`].
pub(crate) fn classic_heartbeat(
    write: &mut ConsumerWrite<'_>,
    request: &HeartbeatRequest,
) -> Result<ErrorCode, GroupError> {
    let member_id = &request.member_id;
    let member = validate(write, member_id, request.group_instance_id.as_ref(), request.generation_id)?;
    write.set_timer(TimerKind::Session, member_id, session_timeout_ms(write, &member.metadata));
    // The group may have no member of the consumer protocol whose heartbeats would do this.
    membership::update_epoch(write, &write.snapshot(), false);
    target::update(write);

    let (group, current) = (write.group(), &member.current);
    let is_unreleased =
        |partition: &_| epoch_in(&current.assigned, *partition).is_none() && group.owners.contains(partition);
    let must_rejoin = current.epoch < group.membership.target_epoch
        || match current.state {
            MemberState::Stable => false,
            MemberState::UnreleasedPartitions => !group.target(member_id).iter().any(is_unreleased),
            MemberState::UnrevokedPartitions | MemberState::Unknown => true,
        };
    if !must_rejoin {
        return Ok(ErrorCode::None);
    }
    write.set_timer_if_absent(TimerKind::Join, member_id, member.metadata.rebalance_timeout_ms);
    Ok(ErrorCode::RebalanceInProgress)
}

/// Handles LeaveGroup. Admin clients use it to remove members of either protocol, static ones by instance id alone.
pub(crate) fn classic_leave(write: &mut ConsumerWrite<'_>, members: &[MemberIdentity]) -> LeaveGroupResponse {
    let (group, mut leaving) = (write.group(), Vec::new());
    let responses = members.iter().map(|MemberIdentity { member_id, group_instance_id, .. }| {
        let owner_id =
            group_instance_id.as_ref().and_then(|instance_id| group.static_members.get(instance_id));
        let id = owner_id.filter(|_| member_id.is_empty()).unwrap_or(member_id);
        let outcome = group.identify(id, group_instance_id.as_ref()).map(|_| leaving.push(id.clone()));
        MemberResponse {
            member_id: member_id.clone(),
            group_instance_id: group_instance_id.clone(),
            error_code: outcome.err().map_or(0, |error| error.code.code()),
        }
    });
    let response = LeaveGroupResponse { members: responses.collect(), ..Default::default() };
    membership::remove_members(write, &sorted(leaving));
    response
}

/// Returns the classic member that a request names.
///
/// Errors: `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`, `ILLEGAL_GENERATION`.
fn validate(
    write: &ConsumerWrite<'_>,
    member_id: &Str,
    instance_id: Option<&Str>,
    generation: i32,
) -> Result<Member, GroupError> {
    let member = write.group().identify(member_id, instance_id)?;
    if !member.is_classic() {
        Err(ErrorCode::UnknownMemberId.into())
    } else if member.current.epoch != generation {
        Err(ErrorCode::IllegalGeneration.into())
    } else {
        Ok(member.clone())
    }
}
