//! Moves one member's current assignment towards its target assignment.

use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_metadata::configs::pauses::Pauses;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;

use super::group::{ConsumerGroup, ConsumerWrite};
use super::member::{Assigned, CurrentAssignment, Member, MemberState, Partition, epoch_in, sorted};
use super::membership;
use crate::group::error::GroupError;
use crate::group::group_type::Key;
use crate::group::timers::TimerKind;

/// Takes the next step that the member's report of its `owned` partitions allows, and returns its assignment. `owned`
/// is sorted, and `None` if the member has not reported it.
///
/// Errors: `FENCED_MEMBER_EPOCH` if the member's state is unknown and it may own partitions.
pub(super) fn reconcile(
    write: &mut ConsumerWrite<'_>,
    member_id: &Str,
    owned: Option<&[Partition]>,
    has_subscription_changed: bool,
) -> Result<Arc<CurrentAssignment>, GroupError> {
    let group = write.group();
    let member = group.membership.member(member_id)?;
    let current = &member.current;
    let step = Reconciliation { group, image: &write.cluster.image, pauses: write.pauses, member, owned };
    let is_waiting = match current.state {
        MemberState::Stable => current.epoch == group.membership.target_epoch,
        MemberState::UnrevokedPartitions => step.may_own_any(&current.pending_revocation),
        MemberState::UnreleasedPartitions => false,
        MemberState::Unknown if owned.is_some_and(<[_]>::is_empty) => false,
        MemberState::Unknown => {
            let message = "The consumer group member is in a unknown state. The member must abandon all its \
                           partitions and rejoin.";
            return Err(GroupError::new(ErrorCode::FencedMemberEpoch, message));
        }
    };
    let next = match (is_waiting, has_subscription_changed) {
        (true, false) => return Ok(Arc::clone(current)),
        (true, true) => step.revoke_unsubscribed(),
        (false, _) => step.advance(group.target(member_id)),
    };
    if next == **current {
        return Ok(Arc::clone(current));
    }
    debug_assert!(
        step.takes_only_free_partitions(&next),
        "member {member_id} gets a partition of another member"
    );
    let next = CurrentAssignment { previous_epoch: current.epoch, ..next };
    let member = Member { metadata: Arc::clone(&member.metadata), current: next.into() };
    write.put(Key::Current(member_id), member.current.record());
    if membership::must_revoke(&member) {
        write.set_timer(TimerKind::Rebalance, member_id, member.metadata.rebalance_timeout_ms);
    } else {
        write.cancel_timer(TimerKind::Rebalance, member_id);
    }
    Ok(member.current)
}

struct Reconciliation<'a> {
    group: &'a ConsumerGroup,
    image: &'a MetadataImage,
    pauses: &'a Pauses,
    member: &'a Member,
    owned: Option<&'a [Partition]>,
}

impl Reconciliation<'_> {
    fn may_own_any(&self, partitions: &[Assigned]) -> bool {
        self.owned.is_none_or(|owned| {
            partitions.iter().any(|(partition, _)| owned.binary_search(partition).is_ok())
        })
    }

    /// Returns whether no other member owns a partition that `next` adds to this member's.
    fn takes_only_free_partitions(&self, next: &CurrentAssignment) -> bool {
        let owned = self.member.current.owned();
        let mut added = next.assigned.iter().filter(|(partition, _)| owned.binary_search(partition).is_err());
        added.all(|(partition, _)| !self.group.owners.contains(partition))
    }

    /// Returns whether the topic exists and the member subscribes to it.
    fn is_subscribed(&self, topic_id: Uuid) -> bool {
        let lists = self.group.subscribed_topics(&self.member.metadata.subscription);
        self.image.topics.by_id(topic_id).is_some_and(|topic| {
            let name = topic.name.as_bytes();
            lists.iter().any(|names| names.binary_search_by(|it| it.as_bytes()[..].cmp(name)).is_ok())
        })
    }

    /// Returns whether a partition is paused. The target assignment may be older than the pause.
    fn is_paused(&self, (topic_id, index): Partition) -> bool {
        !self.pauses.is_empty()
            && self.image.topics.by_id(topic_id).is_some_and(|it| self.pauses.covers(&it.name, index))
    }

    /// Takes the topics that the member no longer subscribes to from it, without waiting for a new target assignment.
    fn revoke_unsubscribed(&self) -> CurrentAssignment {
        let current = &*self.member.current;
        let (assigned, mut revoked): (Vec<_>, Vec<_>) =
            current.assigned.iter().partition(|((topic_id, _), _)| self.is_subscribed(*topic_id));
        if revoked.is_empty() {
            return current.clone();
        }
        revoked.extend(&current.pending_revocation);
        if self.may_own_any(&revoked) {
            let state = MemberState::UnrevokedPartitions;
            CurrentAssignment { state, assigned, pending_revocation: sorted(revoked), ..*current }
        } else {
            CurrentAssignment { assigned, ..current.clone() }
        }
    }

    /// Requests the revocation of the partitions outside `target`. If the member owns none of them, moves it to the
    /// target epoch and assigns the partitions that no other member owns.
    fn advance(&self, target: &[Partition]) -> CurrentAssignment {
        let current = &*self.member.current;
        let topics = target.chunk_by(|a, b| a.0 == b.0).filter(|topic| self.is_subscribed(topic[0].0));
        let target: Vec<Partition> = topics.flatten().copied().collect();
        let (kept, revoked): (Vec<Assigned>, Vec<Assigned>) =
            current.assigned.iter().partition(|(partition, _)| target.binary_search(partition).is_ok());
        if !revoked.is_empty() && self.may_own_any(&revoked) {
            let state = MemberState::UnrevokedPartitions;
            return CurrentAssignment { state, assigned: kept, pending_revocation: revoked, ..*current };
        }
        let epoch = self.group.membership.target_epoch;
        let assigned = target.iter().filter_map(|&partition| {
            // The member has revoked its pending partitions by now, so it may get one of them back.
            let is_free = || {
                !self.group.owners.contains(&partition)
                    || epoch_in(&current.pending_revocation, partition).is_some()
            };
            let granted = || (is_free() && !self.is_paused(partition)).then_some(epoch);
            Some((partition, epoch_in(&kept, partition).or_else(granted)?))
        });
        let assigned: Vec<Assigned> = assigned.collect();
        let state = if assigned.len() < target.len() {
            MemberState::UnreleasedPartitions
        } else {
            MemberState::Stable
        };
        CurrentAssignment { epoch, state, assigned, pending_revocation: Vec::new(), ..*current }
    }
}
