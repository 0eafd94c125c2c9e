//! The steps that both protocols share: admitting, updating and removing members, the group epoch, and timers.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::records::group::{ConsumerGroupMetadataValue, GroupRecordValue};

use super::downgrade::downgrade;
use super::group::{ConsumerGroup, ConsumerWrite, session_timeout_ms};
use super::member::{CurrentAssignment, Member, MemberMetadata, MemberState};
use super::pauses::pauses_hash;
use crate::group::error::GroupError;
use crate::group::group_type::Key;
use crate::group::modern::{ModernGroup, STATIC_LEAVE_EPOCH};
use crate::group::timers::TimerKind;

/// The most topics that a group can subscribe to by name. They need not exist, so nothing else bounds their number.
const TOPICS_MAX: usize = 100_000;
/// The most distinct regular expressions in a group. Each is matched against every topic of the cluster.
const REGEXES_MAX: usize = 1_000;

/// Errors: `GROUP_MAX_SIZE_REACHED`, unless the member is in the group or replaces a static member.
pub(super) fn check_size(
    write: &ConsumerWrite<'_>,
    member_id: &Str,
    instance_id: Option<&Str>,
) -> Result<(), GroupError> {
    let is_known =
        instance_id.is_some_and(|instance_id| write.group().static_members.get(instance_id).is_some());
    if is_known { Ok(()) } else { write.check_size(member_id) }
}

/// Returns the state with which a member joins: its own, that of the static member that it replaces, or none.
pub(super) fn admit(write: &mut ConsumerWrite<'_>, member_id: &Str, instance_id: Option<&Str>) -> Member {
    let group = write.snapshot();
    let old_id =
        instance_id.and_then(|instance_id| group.static_members.get(instance_id)).unwrap_or(member_id);
    let Some(old) = group.membership.members.get(old_id) else { return Member::default() };
    if old_id == member_id && old.current.epoch != STATIC_LEAVE_EPOCH {
        return old.clone();
    }
    let current = CurrentAssignment { epoch: 0, previous_epoch: 0, ..(*old.current).clone() };
    write.remove_member(old_id);
    write.put(Key::Member(member_id), old.metadata.record());
    write.put(Key::Target(member_id), ConsumerGroup::target_value(&group.target(old_id).into()));
    write.put(Key::Current(member_id), current.record());
    Member { metadata: Arc::clone(&old.metadata), current: current.into() }
}

/// Stores a member's metadata if it has changed, and raises the group epoch if that affects the assignment. Returns
/// whether the subscription has changed.
///
/// Errors: `GROUP_MAX_SIZE_REACHED` if the group would have too many topics or regular expressions.
pub(super) fn update_member(
    write: &mut ConsumerWrite<'_>,
    member_id: &Str,
    old: &MemberMetadata,
    new: &MemberMetadata,
) -> Result<bool, GroupError> {
    let before = write.snapshot();
    if new == old && before.membership.members.contains_key(member_id) {
        update_epoch(write, &before, false);
        return Ok(false);
    }
    write.put(Key::Member(member_id), new.record());
    let (old, new) = (&old.subscription, &new.subscription);
    let (have_names_changed, has_regex_changed) = (old.names != new.names, old.regex != new.regex);
    let group = write.group();
    if have_names_changed && group.topics.len() > TOPICS_MAX.max(before.topics.len())
        || has_regex_changed && group.regexes.len() > REGEXES_MAX.max(before.regexes.len())
    {
        let message = format!(
            "A consumer group cannot subscribe to more than {TOPICS_MAX} topics or {REGEXES_MAX} regular expressions."
        );
        return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
    }
    // A first regular expression that is not resolved yet adds no topics. Its resolution raises the epoch.
    let needs_assignment = have_names_changed
        || has_regex_changed && (!old.regex.is_empty() || group.resolved.contains_key(&new.regex))
        || group.assignor(&write.config.consumer) != before.assignor(&write.config.consumer);
    if has_regex_changed {
        delete_unused_regexes(write, &before);
    }
    update_epoch(write, &before, needs_assignment);
    Ok(have_names_changed || has_regex_changed)
}

/// Removes members, or downgrades the group if only classic members remain. The ids must be sorted and distinct.
pub(super) fn remove_members(write: &mut ConsumerWrite<'_>, member_ids: &[Str]) {
    if member_ids.is_empty() || downgrade(write, member_ids).is_some() {
        return;
    }
    let before = write.snapshot();
    for member_id in member_ids {
        write.remove_member(member_id);
    }
    delete_unused_regexes(write, &before);
    update_epoch(write, &before, true);
    write.finish_if_empty();
}

/// Deletes the records of the regular expressions that the group had `before` and has no subscriber for.
pub(super) fn delete_unused_regexes(write: &mut ConsumerWrite<'_>, before: &ConsumerGroup) {
    let unresolved = before.regexes.keys().filter(|regex| !before.resolved.contains_key(*regex));
    for regex in before.resolved.keys().chain(unresolved) {
        if !write.group().regexes.contains(regex) {
            write.record(before.regex_key(regex), None);
        }
    }
}

/// Raises the group epoch if the caller `needs_assignment` or the metadata hash has changed. The hash is computed only
/// if the group's topics differ from those `before`, or one of them has changed in the cluster.
pub(super) fn update_epoch(write: &mut ConsumerWrite<'_>, before: &ConsumerGroup, needs_assignment: bool) {
    let group = write.snapshot();
    let mut metadata_hash = group.membership.metadata_hash;
    if write.take_metadata_change() || !group.topics.is_clone_of(&before.topics) {
        metadata_hash = write.cluster.metadata_hash(group.topics.keys()) ^ pauses_hash(write);
    }
    let has_changed = needs_assignment || metadata_hash != group.membership.metadata_hash;
    let obsolete = group.has_partition_metadata.then(|| group.partition_metadata_key());
    let epoch = group.membership.next_epoch();
    // A snapshot that is still held would make the next record copy the group again.
    drop(group);
    if has_changed {
        put_epoch(write, epoch, metadata_hash);
    }
    if let Some(key) = obsolete {
        write.record(key, None);
    }
}

pub(super) fn put_epoch(write: &mut ConsumerWrite<'_>, epoch: i32, metadata_hash: i64) {
    write.put(
        Key::Group,
        GroupRecordValue::ConsumerGroupMetadata(ConsumerGroupMetadataValue { epoch, metadata_hash }),
    );
}

/// Returns whether a member is subject to the rebalance timer. A classic member has a join timer instead.
pub(super) fn must_revoke(member: &Member) -> bool {
    let current = &member.current;
    current.state == MemberState::UnrevokedPartitions
        && current.epoch != STATIC_LEAVE_EPOCH
        && !member.is_classic()
}

pub(super) fn start_timers(write: &mut ConsumerWrite<'_>) {
    for (member_id, member) in &write.snapshot().membership.members {
        write.set_timer_if_absent(TimerKind::Session, member_id, session_timeout_ms(write, &member.metadata));
        if must_revoke(member) {
            write.set_timer_if_absent(TimerKind::Rebalance, member_id, member.metadata.rebalance_timeout_ms);
        }
    }
}

pub(super) fn timer_expired(write: &mut ConsumerWrite<'_>, kind: TimerKind, member_id: &Str) {
    let Some(member) = write.group().membership.members.get(member_id) else { return };
    let reason = match kind {
        TimerKind::Session => "its session has expired",
        TimerKind::Rebalance if must_revoke(member) => {
            "it has not revoked its partitions within the rebalance timeout"
        }
        TimerKind::Join if member.is_classic() => "it has not rejoined within the rebalance timeout",
        TimerKind::Sync if member.is_classic() => "it has not sent SyncGroup within the rebalance timeout",
        _ => return,
    };
    tracing::info!(
        group = write.id().as_str(),
        member = member_id.as_str(),
        "removing member because {reason}"
    );
    remove_members(write, std::slice::from_ref(member_id));
}
