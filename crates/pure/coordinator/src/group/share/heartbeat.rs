//! ShareGroupHeartbeat: joining, staying in and leaving a group, and the target assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_assignor as assignor;
use ottla_model::{ErrorCode, Monotonic, Now, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use ottla_protocol::records::group::{
    GroupRecordValue, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupCurrentMemberAssignmentValueTopicPartitions as CurrentTopic, ShareGroupMemberMetadataValue,
};

use super::changes;
use super::group::{Member, ShareGroup, ShareWrite, metadata_hash, raise_epoch, remove_member};
use super::partitions::{Partitions, lists};
use crate::group::error::{GroupError, is_blank};
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{check_member_epoch, check_subscription_size};
use crate::group::request::share::ShareReply;
use crate::group::timers::TimerKind;
use crate::machine::ClientContext;

/// The member epoch with which a member leaves the group.
const LEAVE_EPOCH: i32 = -1;
/// The only member state of the record: a member has nothing to revoke or to wait for.
const STABLE: i8 = 0;
/// The most topics that a group can subscribe to. They need not exist, so nothing else bounds their number.
const TOPICS_MAX: usize = 100_000;

/// Runs the checks of a heartbeat that do not depend on the group, and so come before the coordinator lookup.
///
/// Errors: `INVALID_REQUEST`, `GROUP_MAX_SIZE_REACHED`.
pub fn validate_share_heartbeat(request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    let message = if is_blank(&request.member_id) {
        "MemberId can't be empty."
    } else if is_blank(&request.group_id) {
        "GroupId can't be empty."
    } else if request.rack_id.as_ref().is_some_and(is_blank) {
        "RackId can't be empty."
    } else if request.member_epoch == 0 && request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) {
        "SubscribedTopicNames must be set in first request."
    } else if request.member_epoch < LEAVE_EPOCH {
        "MemberEpoch is invalid."
    } else {
        return check_subscription_size(request.subscribed_topic_names.as_deref());
    };
    Err(GroupError::new(ErrorCode::InvalidRequest, message))
}

/// Handles a valid heartbeat. One that changes nothing writes no record and does not look at other members.
///
/// Errors: `GROUP_MAX_SIZE_REACHED`, `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`.
pub(crate) fn heartbeat(
    write: &mut ShareWrite<'_>,
    context: &ClientContext,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareReply, GroupError> {
    let (member_id, member_epoch) = (&request.member_id, request.member_epoch);
    let mut response = ShareGroupHeartbeatResponse {
        member_id: Some(member_id.clone()),
        member_epoch,
        ..Default::default()
    };
    if member_epoch == LEAVE_EPOCH {
        write.group().membership.member(member_id)?;
        tracing::info!(
            group = write.id().as_str(),
            member = member_id.as_str(),
            "member is leaving the group"
        );
        remove_member(write, member_id);
        return Ok(ShareReply::Heartbeat(response, None));
    }
    write.check_size(member_id)?;
    let old = if member_epoch == 0 {
        tracing::info!(
            group = write.id().as_str(),
            member = member_id.as_str(),
            "member is joining the group"
        );
        write.group().membership.members.get(member_id).cloned().unwrap_or_default()
    } else {
        write.group().membership.member(member_id)?.clone()
    };
    check_member_epoch(GroupType::Share, member_epoch, old.epoch, old.previous_epoch, || true)?;
    let has_subscription_changed = update_member(write, context, request, &old.metadata)?;

    let must_check = write.take_metadata_change() || write.now.steady >= write.group().check_due;
    let uninitialized = must_check.then(|| changes::uninitialized(write));
    let mut is_new_epoch = false;
    if let Some(uninitialized) = &uninitialized {
        let (hash, group) = (metadata_hash(write), write.group());
        // A retry gets a higher state epoch, so that a late request of the first attempt cannot reset the state.
        let is_retry =
            uninitialized.keys().any(|topic_id| group.partitions.initializing.contains_key(topic_id));
        is_new_epoch = has_subscription_changed
            || is_retry
            || hash != group.membership.metadata_hash
            || is_target_outdated(write);
        if is_new_epoch {
            raise_epoch(write, hash);
        }
    }
    if write.is_assignment_due() {
        assign(write);
    }
    let member = reconcile(write, member_id, is_new_epoch)?;
    write.set_timer(TimerKind::Session, member_id, write.limits.session_timeout_ms);
    let change = uninitialized.and_then(|topics| changes::initialize(write, topics));
    if must_check {
        let group = write.unlogged();
        group.check_due = group.changing.values().copied().min().unwrap_or(Monotonic::MAX);
    }

    (response.member_epoch, response.heartbeat_interval_ms) =
        (member.epoch, write.limits.heartbeat_interval_ms);
    // A client sends its subscription when it joins, and after an error, because it may have missed an assignment.
    let has_changed = !Arc::ptr_eq(&member.assigned, &old.assigned) && member.assigned != old.assigned;
    if request.subscribed_topic_names.is_some() || has_changed {
        let topics =
            lists(&member.assigned).map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
        response.assignment = Some(Assignment { topic_partitions: topics.collect() });
    }
    Ok(ShareReply::Heartbeat(response, change))
}

/// Returns whether the work of a heartbeat is independent of the group's other members and partitions.
pub(crate) fn is_routine(
    group: &ShareGroup,
    now: Now,
    context: &ClientContext,
    request: &ShareGroupHeartbeatRequest,
) -> bool {
    let is_unchanged = |Member { metadata, .. }: &Member| {
        (&metadata.client_id, &metadata.client_host) == (&context.client_id, &context.client_host)
            && (request.rack_id.is_none() || request.rack_id == metadata.rack_id)
    };
    request.member_epoch > 0
        && request.subscribed_topic_names.is_none()
        && now.steady < group.check_due
        && group.membership.members.get(&request.member_id).is_none_or(is_unchanged)
}

/// Stores a member's metadata if the request changes it. Returns whether the subscription has changed.
///
/// Errors: `GROUP_MAX_SIZE_REACHED` if the group would have too many topics.
fn update_member(
    write: &mut ShareWrite<'_>,
    context: &ClientContext,
    request: &ShareGroupHeartbeatRequest,
    old: &ShareGroupMemberMetadataValue,
) -> Result<bool, GroupError> {
    let names = request.subscribed_topic_names.as_ref().map(|names| names.iter().collect::<BTreeSet<_>>());
    let names = names.filter(|names| !names.iter().copied().eq(&old.subscribed_topic_names));
    let rack_id = request.rack_id.as_ref().or(old.rack_id.as_ref());
    let (client_id, client_host) = (&context.client_id, &context.client_host);
    if names.is_none()
        && (rack_id, client_id, client_host) == (old.rack_id.as_ref(), &old.client_id, &old.client_host)
    {
        return Ok(false);
    }
    let (has_subscription_changed, topics_before) = (names.is_some(), write.group().topics.len());
    let value = ShareGroupMemberMetadataValue {
        rack_id: rack_id.cloned(),
        client_id: client_id.clone(),
        client_host: client_host.clone(),
        subscribed_topic_names: names
            .map_or_else(|| old.subscribed_topic_names.clone(), |names| names.into_iter().cloned().collect()),
    };
    write.put(Key::Member(&request.member_id), GroupRecordValue::ShareGroupMemberMetadata(value));
    if write.group().topics.len() > TOPICS_MAX.max(topics_before) {
        let message = format!("A share group cannot subscribe to more than {TOPICS_MAX} topics.");
        return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
    }
    Ok(has_subscription_changed)
}

/// Returns the initialized partitions of the subscribed topics, in the order of the topic ids.
fn assignable<'a>(write: &'a ShareWrite<'_>) -> impl Iterator<Item = (Uuid, &'a BTreeSet<i32>)> {
    let (group, topics) = (write.group(), &write.cluster.image.topics);
    let initialized = group.partitions.initialized.iter().map(|(topic_id, indexes)| (*topic_id, indexes));
    initialized
        .filter(move |(id, _)| topics.by_id(*id).is_some_and(|topic| group.topics.contains(&*topic.name)))
}

/// Returns whether the group epoch has its target assignment, and that lacks a partition which can be assigned.
fn is_target_outdated(write: &ShareWrite<'_>) -> bool {
    let membership = &write.group().membership;
    if membership.epoch > membership.target_epoch {
        return false;
    }
    let mut assigned = Partitions::new();
    for (topic_id, indexes) in membership.targets.values().flat_map(|target| &**target) {
        assigned.entry(*topic_id).or_default().extend(indexes);
    }
    assignable(write).any(|(topic_id, indexes)| assigned.get(&topic_id) != Some(indexes))
}

/// Computes and writes the target assignment. The assignor sees the assignable partitions of each topic by position.
fn assign(write: &mut ShareWrite<'_>) {
    let topics: Vec<(Uuid, Vec<i32>)> =
        assignable(write).map(|(id, indexes)| (id, indexes.iter().copied().collect())).collect();
    let position = |topic_id: Uuid| topics.binary_search_by_key(&topic_id, |(id, _)| *id).ok();
    let partition_counts = topics.iter().map(|(_, indexes)| indexes.len() as u32).collect();
    let mut input = assignor::Group { partition_counts, ..Default::default() };
    let (group, mut subscriptions) = (write.snapshot(), BTreeMap::new());
    for (member_id, member) in &group.membership.members {
        let names = &member.metadata.subscribed_topic_names;
        let subscription = *subscriptions.entry(names).or_insert_with(|| {
            let ids = names.iter().filter_map(|name| write.cluster.image.topics.id(name));
            input.subscriptions.push(ids.filter_map(position).map(|topic| topic as u32).collect());
            input.subscriptions.len() - 1
        });
        let mut owned = Vec::new();
        for (topic_id, indexes) in
            group.membership.targets.get(member_id).into_iter().flat_map(|target| &**target)
        {
            let Some(topic) = position(*topic_id) else { continue };
            let indexes = indexes.iter().filter_map(|index| topics[topic].1.binary_search(index).ok());
            owned.extend(
                indexes.map(|index| assignor::Partition { topic: topic as u32, index: index as u32 }),
            );
        }
        input.members.push(assignor::Member { subscription, owned });
    }
    let targets = assignor::simple(&input).into_iter().map(|partitions| {
        let mut target = Partitions::new();
        for assignor::Partition { topic, index } in partitions {
            let (topic_id, indexes) = &topics[topic as usize];
            target.entry(*topic_id).or_default().insert(indexes[index as usize]);
        }
        Arc::new(target)
    });
    write.put_targets(group.membership.members.keys().cloned().zip(targets));
    let (epoch, members) = (group.membership.epoch, group.membership.members.len());
    tracing::info!(group = write.id().as_str(), epoch, members, "computed a new target assignment");
}

/// Moves a member to its target assignment, and returns it. While the next assignment is delayed, the target may have
/// topics that are deleted or that the member no longer subscribes to; those are left out.
fn reconcile(write: &mut ShareWrite<'_>, member_id: &Str, is_new_epoch: bool) -> Result<Member, GroupError> {
    let membership = &write.group().membership;
    let (member, member_epoch) = (membership.member(member_id)?, membership.target_epoch);
    if member.epoch == member_epoch && !is_new_epoch {
        return Ok(member.clone());
    }
    let mut assigned =
        membership.targets.get(member_id).map_or_else(Partitions::new, |target| (**target).clone());
    let names = &member.metadata.subscribed_topic_names;
    assigned.retain(|topic_id, _| {
        let topic = write.cluster.image.topics.by_id(*topic_id);
        topic.is_some_and(|topic| names.binary_search_by(|name| name.as_str().cmp(&topic.name)).is_ok())
    });
    if member.epoch != member_epoch || assigned != *member.assigned {
        let topics = lists(&assigned).map(|(topic_id, partitions)| CurrentTopic { topic_id, partitions });
        let value = ShareGroupCurrentMemberAssignmentValue {
            member_epoch,
            previous_member_epoch: if member.epoch == member_epoch {
                member.previous_epoch
            } else {
                member.epoch
            },
            state: STABLE,
            assigned_partitions: topics.collect(),
        };
        write.put(Key::Current(member_id), GroupRecordValue::ShareGroupCurrentMemberAssignment(value));
    }
    write.group().membership.member(member_id).cloned()
}
