//! ConsumerGroupHeartbeat: joining, staying in and leaving a group.

use std::sync::Arc;

use ottla_protocol::api::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    ConsumerGroupHeartbeatResponseTopicPartitions as ResponseTopic,
};

use super::group::{ConsumerGroup, ConsumerWrite};
use super::member::{
    CurrentAssignment, Member, MemberMetadata, Partition, Subscription, by_topic, epoch_in, flatten,
};
use super::{membership, reconcile, regexes, target};
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{STATIC_LEAVE_EPOCH, check_member_epoch};
use crate::group::request::consumer::HeartbeatOutcome;
use crate::group::timers::TimerKind;
use crate::machine::ClientContext;

/// The most topics whose metadata hash is quick to compute.
const FEW_TOPICS_MAX: usize = 500;

/// Handles a valid heartbeat. One that changes nothing writes no record and does not look at other members.
///
/// Errors: `GROUP_MAX_SIZE_REACHED`, `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`,
/// `UNRELEASED_INSTANCE_ID`.
pub(crate) fn heartbeat(
    write: &mut ConsumerWrite<'_>,
    context: &ClientContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<HeartbeatOutcome, GroupError> {
    let member_id = &request.member_id;
    if request.member_epoch < 0 {
        leave(write, request)?;
        let (member_id, member_epoch) = (Some(member_id.clone()), request.member_epoch);
        let response = ConsumerGroupHeartbeatResponse { member_id, member_epoch, ..Default::default() };
        return Ok(HeartbeatOutcome { response, unresolved_regexes: Vec::new() });
    }
    let owned = request.topic_partitions.as_ref();
    let owned = owned.map(|topics| flatten(topics.iter().map(|topic| (topic.topic_id, &topic.partitions))));
    let member = find_member(write, request, owned.as_deref())?;
    let metadata = updated_metadata(&member.metadata, context, request);
    let has_subscription_changed = membership::update_member(write, member_id, &member.metadata, &metadata)?;
    target::update(write);
    let current = reconcile::reconcile(write, member_id, owned.as_deref(), has_subscription_changed)?;
    write.set_timer(TimerKind::Session, member_id, write.limits.session_timeout_ms);

    // A client sends all fields after an error, because it may have missed an assignment.
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let is_full = request.rebalance_timeout_ms != -1 && has_subscription && owned.is_some();
    let has_changed = !Arc::ptr_eq(&current, &member.current) && current.assigned != member.current.assigned;
    let assignment = (request.member_epoch == 0 || is_full || has_changed).then(|| {
        let topics = by_topic(current.assigned_partitions());
        let topics = topics.map(|(topic_id, partitions)| ResponseTopic { topic_id, partitions });
        Assignment { topic_partitions: topics.collect() }
    });
    let response = ConsumerGroupHeartbeatResponse {
        member_id: Some(member_id.clone()),
        member_epoch: current.epoch,
        heartbeat_interval_ms: write.limits.heartbeat_interval_ms,
        assignment,
        ..Default::default()
    };
    Ok(HeartbeatOutcome { response, unresolved_regexes: regexes::start_refresh(write) })
}

/// Returns whether the work of a heartbeat is independent of the group's other members and partitions. The group
/// `may_assign` if a new group epoch would get its target assignment at once.
pub(crate) fn is_routine(
    group: &ConsumerGroup,
    may_assign: bool,
    request: &ConsumerGroupHeartbeatRequest,
) -> bool {
    let names = request.subscribed_topic_names.as_ref();
    let has_options = request.subscribed_topic_regex.is_some() || request.server_assignor.is_some();
    let has_few_topics = group.topics.len() <= FEW_TOPICS_MAX;
    match request.member_epoch {
        // The group may be downgraded.
        ..0 => has_few_topics && group.classic_members == 0,
        // The member may take over the assignment of another one.
        0 if request.instance_id.is_some() => false,
        1.. if names.is_none() && !has_options => true,
        _ => {
            !may_assign
                && has_few_topics
                && names.into_iter().flatten().all(|name| group.topics.contains(name))
        }
    }
}

/// Returns the member that sends the heartbeat, after checking its identity and epoch.
fn find_member(
    write: &mut ConsumerWrite<'_>,
    request: &ConsumerGroupHeartbeatRequest,
    owned: Option<&[Partition]>,
) -> Result<Member, GroupError> {
    let (member_id, instance_id) = (&request.member_id, request.instance_id.as_ref());
    membership::check_size(write, member_id, instance_id)?;
    let group = write.group();
    if request.member_epoch > 0 {
        let member = group.identify(member_id, instance_id)?;
        let CurrentAssignment { epoch, previous_epoch, assigned, .. } = &*member.current;
        let owns_subset =
            || owned.is_some_and(|owned| owned.iter().all(|it| epoch_in(assigned, *it).is_some()));
        check_member_epoch(GroupType::Consumer, request.member_epoch, *epoch, *previous_epoch, owns_subset)?;
        return Ok(member.clone());
    }
    group.static_members.check_join(member_id, instance_id, |owner_id| {
        let owner = group.membership.members.get(owner_id);
        owner.is_none_or(|owner| owner.is_classic() || owner.current.epoch == STATIC_LEAVE_EPOCH)
    })?;
    tracing::info!(group = write.id().as_str(), member = member_id.as_str(), "member is joining the group");
    Ok(membership::admit(write, member_id, instance_id))
}

/// Applies a request to a member's metadata. A field that the request omits keeps its value.
fn updated_metadata(
    old: &MemberMetadata,
    context: &ClientContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> MemberMetadata {
    let subscription = match (&request.subscribed_topic_names, &request.subscribed_topic_regex) {
        (None, None) => Arc::clone(&old.subscription),
        (names, regex) => Arc::new(Subscription::new(
            names.as_ref().unwrap_or(&old.subscription.names).clone(),
            regex.as_ref().unwrap_or(&old.subscription.regex).clone(),
        )),
    };
    MemberMetadata {
        instance_id: request.instance_id.as_ref().or(old.instance_id.as_ref()).cloned(),
        rack_id: request.rack_id.as_ref().or(old.rack_id.as_ref()).cloned(),
        client_id: context.client_id.clone(),
        client_host: context.client_host.clone(),
        subscription,
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => old.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        server_assignor: request.server_assignor.as_ref().or(old.server_assignor.as_ref()).cloned(),
        classic: None,
    }
}

fn leave(write: &mut ConsumerWrite<'_>, request: &ConsumerGroupHeartbeatRequest) -> Result<(), GroupError> {
    let member_id = &request.member_id;
    let member = write.group().identify(member_id, request.instance_id.as_ref())?.clone();
    tracing::info!(group = write.id().as_str(), member = member_id.as_str(), "member is leaving the group");
    if request.member_epoch != STATIC_LEAVE_EPOCH {
        membership::remove_members(write, std::slice::from_ref(member_id));
        return Ok(());
    }
    // The next member with this instance id owns the partitions from epoch 0 on.
    let current = CurrentAssignment {
        epoch: STATIC_LEAVE_EPOCH,
        assigned: member.current.assigned_partitions().map(|partition| (partition, 0)).collect(),
        pending_revocation: Vec::new(),
        ..*member.current
    };
    write.put(Key::Current(member_id), current.record());
    Ok(())
}
