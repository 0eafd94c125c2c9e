//! SyncGroup handling: the leader's assignment is written to the log and then returned to the members.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::Step;
use crate::group::classic_state::{Assignment, ClassicGroup, GroupState};
use crate::group::outbox::Effect;
use crate::group::records;
use crate::group::request::Response;
use crate::machine::Ticket;

pub(crate) fn sync_failure(error: ErrorCode) -> Response {
    Response::SyncGroup(SyncGroupResponse { error_code: error.code(), ..Default::default() })
}

impl ClassicGroup {
    pub fn sync(&mut self, step: &mut Step<'_>, ticket: Ticket, request: &SyncGroupRequest) {
        let member_id = &*request.member_id;
        if let Err(error) = self.validate_sync(request) {
            return step.reply(ticket, sync_failure(error));
        }
        match self.state {
            GroupState::PreparingRebalance => {
                step.reply(ticket, sync_failure(ErrorCode::RebalanceInProgress))
            }
            GroupState::CompletingRebalance => {
                if let Some(member) = self.members.get_mut(member_id)
                    && let Some(earlier) = member.syncing.replace(ticket)
                {
                    // The client retried. The superseded request still needs a response.
                    step.reply(earlier, sync_failure(ErrorCode::RebalanceInProgress));
                }
                self.sync_received(step, member_id);
                if self.is_leader(member_id) {
                    self.store_assignment(step, request);
                }
            }
            GroupState::Stable => {
                self.sync_received(step, member_id);
                let response = self.sync_response(member_id);
                step.reply(ticket, response);
            }
            GroupState::Empty | GroupState::Dead => {
                step.reply(ticket, sync_failure(ErrorCode::UnknownMemberId))
            }
        }
    }

    fn validate_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        match self.state {
            GroupState::Empty => return Err(ErrorCode::UnknownMemberId),
            GroupState::Dead => return Err(ErrorCode::CoordinatorNotAvailable),
            _ => {}
        }
        self.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if !self.is_current(&request.member_id, request.generation_id) {
            return Err(ErrorCode::IllegalGeneration);
        }
        let differs =
            |given: &Option<Str>, own: &Option<Str>| given.is_some() && own.is_some() && given != own;
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol_name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn sync_received(&mut self, step: &mut Step<'_>, member_id: &str) {
        self.pending_sync.remove(member_id);
        if self.pending_sync.is_empty() {
            self.stop_sync_timer(step);
        }
    }

    fn sync_response(&self, member_id: &str) -> Response {
        let assignment = self.members.get(member_id).map(|member| member.state.assignment.clone());
        Response::SyncGroup(SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: assignment.unwrap_or_default(),
            ..Default::default()
        })
    }

    /// Appends the leader's assignment. Omitted members get an empty one, and entries for unknown members are dropped.
    fn store_assignment(&mut self, step: &mut Step<'_>, request: &SyncGroupRequest) {
        let mut assignments: BTreeMap<Str, Bytes> = BTreeMap::new();
        for assignment in &request.assignments {
            if let Some((member_id, _)) = self.members.get_key_value(&*assignment.member_id) {
                assignments.insert(member_id.clone(), records::copied(&assignment.assignment));
            }
        }
        let assignment = self.withhold(step.pauses, assignments);
        let record = records::group_metadata(self, Some(&assignment), step.level);
        let effect = Effect::Assignment { group: self.id.clone(), generation: self.generation, assignment };
        step.append(vec![record], effect, None);
    }

    /// Makes the group stable once the assignment is committed, and completes the pending SyncGroup requests.
    /// Returns false if the assignment is outdated.
    pub fn assignment_stored(
        &mut self,
        step: &mut Step<'_>,
        generation: i32,
        assignment: Assignment,
    ) -> bool {
        if self.state != GroupState::CompletingRebalance || generation != self.generation {
            return false;
        }
        self.complete_withholding();
        self.is_reduced = assignment.is_reduced;
        for member in self.members.values_mut() {
            member.state.assignment = Bytes::new();
        }
        for (member_id, assignment) in assignment.members {
            if let Some(member) = self.members.get_mut(&member_id) {
                member.state.assignment = assignment;
            }
        }
        self.complete_syncs(step, ErrorCode::None);
        self.transition(step.now.wall, GroupState::Stable);
        true
    }

    /// Fails the pending SyncGroup requests and starts a new rebalance after the assignment could not be stored.
    pub fn assignment_failed(&mut self, step: &mut Step<'_>, generation: i32, error: ErrorCode) {
        if self.state != GroupState::CompletingRebalance || generation != self.generation {
            return;
        }
        self.complete_syncs(step, error);
        self.prepare_rebalance(step);
    }

    /// Completes every pending SyncGroup request, with the member's assignment if there is no error.
    pub(super) fn complete_syncs(&mut self, step: &mut Step<'_>, error: ErrorCode) {
        let waiting =
            self.members.iter_mut().filter_map(|(id, member)| Some((id.clone(), member.syncing.take()?)));
        for (member_id, ticket) in waiting.collect::<Vec<_>>() {
            let response = if error.is_ok() { self.sync_response(&member_id) } else { sync_failure(error) };
            step.reply(ticket, response);
            self.touch_session(step, &member_id);
        }
    }

    pub(super) fn fail_sync(&mut self, step: &mut Step<'_>, member_id: &str, error: ErrorCode) {
        if let Some(ticket) = self.members.get_mut(member_id).and_then(|member| member.syncing.take()) {
            step.reply(ticket, sync_failure(error));
        }
    }

    /// Handles the expiry of the sync timer: removes the members that have not sent SyncGroup and starts a rebalance.
    pub fn sync_expired(&mut self, step: &mut Step<'_>) {
        if !matches!(self.state, GroupState::CompletingRebalance | GroupState::Stable)
            || self.pending_sync.is_empty()
        {
            return;
        }
        let missing = std::mem::take(&mut self.pending_sync);
        for member_id in &missing {
            // A static member may have just rejoined, and then has a pending JoinGroup request.
            self.fail_join(step, member_id, Str::default(), ErrorCode::UnknownMemberId);
            self.remove(step.timers, member_id);
        }
        tracing::info!(
            group = self.id.as_str(),
            members = missing.len(),
            "removed members that have not sent SyncGroup"
        );
        self.prepare_rebalance(step);
    }
}
