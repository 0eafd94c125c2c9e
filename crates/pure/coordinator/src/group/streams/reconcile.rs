//! Moves one member's tasks towards its target assignment.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::Str;

use super::group::{StreamsGroup, StreamsWrite};
use super::member::{Assigned, CurrentAssignment, Member, MemberState};
use super::task::{Role, Task, Tasks};
use crate::group::error::GroupError;
use crate::group::group_type::Key;
use crate::group::timers::TimerKind;

/// Takes the next step that the member's report of its `owned` tasks allows, and returns its assignment.
///
/// Errors: `FENCED_MEMBER_EPOCH` if the member's state is unknown and it may own tasks.
pub(super) fn reconcile(
    write: &mut StreamsWrite<'_>,
    member_id: &Str,
    owned: Option<&Tasks>,
) -> Result<Arc<CurrentAssignment>, GroupError> {
    let group = write.group();
    let member = group.membership.member(member_id)?;
    let (current, target_epoch) = (&member.current, group.membership.target_epoch);
    // The epoch that the member has if it must revoke tasks.
    let epoch = match current.state {
        _ if current.is_reconciled_to(target_epoch) => return Ok(Arc::clone(current)),
        MemberState::Stable | MemberState::UnreleasedTasks => current.epoch,
        MemberState::UnrevokedTasks if may_own_any(owned, &current.pending_revocation) => {
            return Ok(Arc::clone(current));
        }
        MemberState::UnrevokedTasks => current.epoch.saturating_add(1).min(target_epoch),
        MemberState::Unknown if owned.is_some_and(Tasks::is_empty) => target_epoch,
        MemberState::Unknown => {
            let message = "The streams group member is in a unknown state. The member must abandon all its \
                           tasks and rejoin.";
            return Err(GroupError::new(ErrorCode::FencedMemberEpoch, message));
        }
    };
    let next = advance(group, member, &group.target(member_id), owned, epoch);
    if next == **current {
        return Ok(Arc::clone(current));
    }
    debug_assert!(
        next.assigned.keys().all(|task| current.holds(task) || group.active_tasks.get(task) == 0),
        "member {member_id} gets a task that is active on another member",
    );
    let next = CurrentAssignment { previous_epoch: current.epoch, ..next };
    let rebalance_timeout_ms = member.metadata.rebalance_timeout_ms;
    write.put(Key::Current(member_id), next.record());
    match next.must_revoke() {
        true => write.set_timer(TimerKind::Rebalance, member_id, rebalance_timeout_ms),
        false => write.cancel_timer(TimerKind::Rebalance, member_id),
    }
    Ok(Arc::new(next))
}

fn may_own_any(owned: Option<&Tasks>, tasks: &Assigned) -> bool {
    owned.is_none_or(|owned| tasks.keys().any(|task| owned.contains(task)))
}

/// Requests the revocation of the tasks outside `target`. If the member owns none of them, moves it to the target epoch
/// and assigns the tasks that other members have released.
///
/// A task that only changes its role is never taken from the member in between, so its state stores stay open.
fn advance(
    group: &StreamsGroup,
    member: &Member,
    target: &Tasks,
    owned: Option<&Tasks>,
    epoch: i32,
) -> CurrentAssignment {
    let (current, target_epoch) = (&*member.current, group.membership.target_epoch);
    let (mut assigned, mut revoked): (Assigned, Assigned) =
        current.assigned.clone().into_iter().partition(|(task, _)| target.contains(task));
    let (mut granted, mut state) = (Vec::new(), MemberState::Stable);
    for task in target.iter().filter(|task| !current.assigned.contains_key(task)) {
        let is_released = is_released(group, member, task);
        let replicas = [Role::Standby, Role::Warmup].map(|role| task.in_role(role));
        let is_demoted = task.role == Role::Standby && revoked.contains_key(&task.in_role(Role::Active));
        let mut take_replica = || replicas.iter().find_map(|replica| revoked.remove_entry(replica));
        if task.role == Role::Active {
            // The replica keeps following the changelog until the active task is granted.
            assigned.extend(take_replica());
        } else if is_released && (is_demoted || take_replica().is_some()) {
            assigned.insert(task.clone(), 0);
        }
        match is_released {
            true => granted.push(task),
            false => state = MemberState::UnreleasedTasks,
        }
    }
    if !revoked.is_empty() && may_own_any(owned, &revoked) {
        let state = MemberState::UnrevokedTasks;
        return CurrentAssignment { epoch, state, assigned, pending_revocation: revoked, ..*current };
    }
    for task in granted {
        for role in Role::ALL {
            assigned.remove(&task.in_role(role));
        }
        assigned.insert(task.clone(), if task.role == Role::Active { target_epoch } else { 0 });
    }
    CurrentAssignment {
        epoch: target_epoch,
        state,
        assigned,
        pending_revocation: Assigned::new(),
        ..*current
    }
}

/// Returns whether no other member of the same process holds the task in any role, and, for an active task, whether no
/// other member runs it.
fn is_released(group: &StreamsGroup, member: &Member, task: &Task) -> bool {
    let own = |task: &Task| usize::from(member.current.holds(task));
    group.active_tasks.get(task) <= own(task)
        && Role::ALL.into_iter().all(|role| {
            let key = (member.metadata.process_id.clone(), task.in_role(role));
            group.process_tasks.get(&key) <= own(&key.1)
        })
}
