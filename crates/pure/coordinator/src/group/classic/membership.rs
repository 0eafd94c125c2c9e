//! Heartbeat, LeaveGroup and session expiry, and the handling of members when the coordinator loads or unloads.

use ottla_model::{ErrorCode, Monotonic};
use ottla_protocol::Str;
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::leave_group::{LeaveGroupResponse, MemberIdentity, MemberResponse};

use super::Step;
use crate::group::classic_state::{ClassicGroup, GroupState};

impl ClassicGroup {
    /// Handles a Heartbeat request.
    ///
    /// Errors: `COORDINATOR_NOT_AVAILABLE`, `ILLEGAL_GENERATION`, `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`, and
    /// `REBALANCE_IN_PROGRESS` during the join phase of a rebalance.
    pub fn heartbeat(&mut self, step: &mut Step<'_>, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
        if self.state == GroupState::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if !self.is_current(&request.member_id, request.generation_id) {
            return Err(ErrorCode::IllegalGeneration);
        }
        self.follow_pauses(step);
        match self.state {
            GroupState::Empty | GroupState::Dead => Err(ErrorCode::UnknownMemberId),
            GroupState::PreparingRebalance => {
                self.touch_session(step, &request.member_id);
                Err(ErrorCode::RebalanceInProgress)
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.touch_session(step, &request.member_id);
                Ok(())
            }
        }
    }

    /// Restarts the member's session timer.
    pub fn touch_session(&mut self, step: &mut Step<'_>, member_id: &str) {
        if let Some(member) = self.members.get(member_id) {
            let due: Monotonic = step.now + i64::from(member.state.session_timeout_ms);
            self.set_session(step.timers, member_id, due);
        }
    }

    /// Handles the expiry of the session timer of a member or a pending member id.
    pub fn session_expired(&mut self, step: &mut Step<'_>, member_id: &Str) {
        if self.state == GroupState::Dead {
            return;
        }
        if self.remove_pending(step.timers, member_id) {
            return self.complete_if_all_joined(step);
        }
        if self.members.get(member_id).is_none_or(|member| member.has_satisfied_heartbeat()) {
            return;
        }
        tracing::info!(
            group = self.id.as_str(),
            member = member_id.as_str(),
            "removing member after session timeout"
        );
        self.drop_member(step, member_id);
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => self.rebalance_or_complete(step),
            _ => self.complete_if_all_joined(step),
        }
    }

    /// Completes the join phase if all members have joined. This also cuts the initial rebalance delay short: once
    /// members are timing out, no further ones are expected.
    fn complete_if_all_joined(&mut self, step: &mut Step<'_>) {
        if self.state == GroupState::PreparingRebalance && self.has_all_members_joined() {
            self.complete_join(step);
        }
    }

    /// Fails the member's pending requests and removes it.
    fn drop_member(&mut self, step: &mut Step<'_>, member_id: &str) {
        self.fail_join(step, member_id, Str::default(), ErrorCode::UnknownMemberId);
        self.fail_sync(step, member_id, ErrorCode::UnknownMemberId);
        self.remove(step.timers, member_id);
    }

    /// Handles a LeaveGroup request. A member is identified by its member id or, if that is empty, its instance id.
    pub fn leave(&mut self, step: &mut Step<'_>, members: &[MemberIdentity]) -> LeaveGroupResponse {
        if self.state == GroupState::Dead {
            let error_code = ErrorCode::CoordinatorNotAvailable.code();
            return LeaveGroupResponse { error_code, ..Default::default() };
        }
        let mut left = false;
        let mut results = Vec::with_capacity(members.len());
        for member in members {
            let outcome = self.leave_one(step, &member.member_id, member.group_instance_id.as_deref());
            left |= outcome.is_ok();
            results.push(MemberResponse {
                member_id: member.member_id.clone(),
                group_instance_id: member.group_instance_id.clone(),
                error_code: outcome.err().unwrap_or_default().code(),
            });
        }
        if left {
            match self.state {
                GroupState::Stable | GroupState::CompletingRebalance => self.rebalance_or_complete(step),
                GroupState::PreparingRebalance => self.maybe_complete_join(step),
                GroupState::Empty | GroupState::Dead => {}
            }
        }
        LeaveGroupResponse { members: results, ..Default::default() }
    }

    fn leave_one(
        &mut self,
        step: &mut Step<'_>,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ErrorCode> {
        let member_id = if member_id.is_empty() {
            let known = instance_id.and_then(|instance_id| self.static_members.get(instance_id));
            known.cloned().ok_or(ErrorCode::UnknownMemberId)?
        } else if self.remove_pending(step.timers, member_id) {
            return Ok(());
        } else {
            self.validate_member(member_id, instance_id)?;
            Str::from(member_id)
        };
        tracing::info!(group = self.id.as_str(), member = member_id.as_str(), "member is leaving the group");
        self.drop_member(step, &member_id);
        Ok(())
    }

    /// Restarts all session timers after the group was loaded. Starts a rebalance if the group exceeds
    /// `group.max.size`, needs one after a downgrade, or lacks other partitions than the paused ones.
    pub fn loaded(&mut self, step: &mut Step<'_>) {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.touch_session(step, &member_id);
        }
        let needs_rebalance =
            std::mem::take(&mut self.needs_rebalance) || self.members.len() > step.config.max_size;
        if self.state == GroupState::Stable {
            self.derive_withheld(step);
            self.must_check_pauses = true;
            if needs_rebalance { self.prepare_rebalance(step) } else { self.follow_pauses(step) }
        }
    }

    /// Stops the group while a modern group replaces it. Members with pending requests are told to rejoin.
    pub fn suspend(&mut self, step: &mut Step<'_>) {
        self.fail_all(step, ErrorCode::RebalanceInProgress);
        self.stop_timers(step);
    }

    /// Continues after the replacement has failed. An interrupted rebalance starts again.
    pub fn resume(&mut self, step: &mut Step<'_>) {
        self.members.values_mut().for_each(|member| member.is_new = false);
        if matches!(self.state, GroupState::PreparingRebalance | GroupState::CompletingRebalance) {
            self.prepare_rebalance(step);
        }
        self.loaded(step);
    }

    /// Fails all pending JoinGroup and SyncGroup requests with `error`.
    pub fn fail_all(&mut self, step: &mut Step<'_>, error: ErrorCode) {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.fail_join(step, &member_id, member_id.clone(), error);
            self.fail_sync(step, &member_id, error);
        }
    }
}
