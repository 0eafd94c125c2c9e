//! DescribeGroups, ListGroups and DeleteGroups.

use ottla_model::{ErrorCode, Now};
use ottla_protocol::Str;
use ottla_protocol::api::delete_groups::DeletableGroupResult;
use ottla_protocol::api::describe_groups::{DescribedGroup, DescribedGroupMember};
use ottla_protocol::api::list_groups::{ListGroupsRequest, ListedGroup};

use super::deletion::Tombstone;
use super::{Group, GroupCoordinator};
use crate::group::body::Body;
use crate::group::classic_state::{ClassicGroup, GroupState};
use crate::group::error::GroupError;
use crate::group::outbox::Effect;
use crate::group::request::Response;
use crate::machine::Ticket;

/// From this version on, a missing group is an error. Earlier versions describe it as `Dead`.
const DESCRIBE_NOT_FOUND_SINCE: i16 = 6;

impl GroupCoordinator {
    pub(super) fn describe(&self, group_id: &Str, version: i16) -> DescribedGroup {
        match self.groups.get(group_id).and_then(Group::committed) {
            Some(Body::Classic(group)) => describe_classic(group),
            body => {
                let mut described = DescribedGroup {
                    group_id: group_id.clone(),
                    group_state: GroupState::Dead.name().into(),
                    ..Default::default()
                };
                if version >= DESCRIBE_NOT_FOUND_SINCE {
                    let reason = if body.is_some() { "is not a classic group" } else { "not found" };
                    described.error_code = ErrorCode::GroupIdNotFound.code();
                    described.error_message = Some(format!("Group {group_id} {reason}.").into());
                }
                described
            }
        }
    }

    /// Lists the groups that match the case-insensitive filters. An unknown name matches no group, and an empty filter
    /// matches all groups. As in Kafka, spaces are allowed around a state, but not around a type.
    pub(super) fn list(&self, request: &ListGroupsRequest) -> Vec<ListedGroup> {
        // Kafka's filter spells one state of streams groups differently from its responses.
        let unaliased = |state| if "not_ready".eq_ignore_ascii_case(state) { "NotReady" } else { state };
        let states: Vec<&str> = request.states_filter.iter().map(|state| unaliased(state.trim())).collect();
        let types: Vec<&str> = request.types_filter.iter().map(Str::as_str).collect();
        let matches = |filter: &[&str], name: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        let mut listed = Vec::new();
        for (group_id, group) in &self.groups {
            let (group_type, state, protocol_type) = match group.committed() {
                None => continue,
                Some(Body::Classic(group)) => {
                    ("classic", group.state.name(), group.protocol_type.clone().unwrap_or_default())
                }
                Some(Body::Modern(group)) => {
                    (group.kind().name(), group.state_name(), group.kind().name().into())
                }
            };
            if matches(&states, state) && matches(&types, group_type) {
                listed.push(ListedGroup {
                    group_id: group_id.clone(),
                    protocol_type,
                    group_state: state.into(),
                    group_type: group_type.into(),
                });
            }
        }
        listed
    }

    /// Deletes empty groups and their offsets.
    ///
    /// Errors per group: `NON_EMPTY_GROUP`, `GROUP_ID_NOT_FOUND`, `GROUP_DELETION_FAILED`.
    pub(super) fn delete(&mut self, now: Now, ticket: Ticket, group_ids: Vec<Str>) {
        let mut tombstones = Vec::new();
        let mut results = Vec::with_capacity(group_ids.len());
        for group_id in group_ids {
            let outcome = self.validate_delete(&group_id);
            if outcome.is_ok() {
                self.delete_group(&group_id, &mut tombstones);
            }
            let GroupError { code, message } = outcome.err().unwrap_or(ErrorCode::None.into());
            results.push(DeletableGroupResult { group_id, error_code: code.code(), error_message: message });
        }
        let reply = (ticket, Response::DeleteGroups(results));
        self.append_tombstones(now, tombstones, Some(reply));
    }

    fn validate_delete(&self, group_id: &str) -> Result<(), GroupError> {
        let Some(group) = self.groups.get(group_id) else { return Err(ErrorCode::GroupIdNotFound.into()) };
        let error = match &group.body {
            None => ErrorCode::GroupIdNotFound,
            // The last member's departure, or a downgrade, is not committed yet.
            Some(Body::Modern(_)) if group.uncommitted.is_some() => ErrorCode::NonEmptyGroup,
            Some(_) if group.is_ending() => ErrorCode::GroupIdNotFound,
            Some(Body::Modern(modern)) => return modern.validate_delete(),
            Some(Body::Classic(classic)) if classic.state == GroupState::Empty => return Ok(()),
            Some(Body::Classic(_)) => ErrorCode::NonEmptyGroup,
        };
        Err(error.into())
    }

    /// Collects tombstones for all records of a group: the offsets first, the group itself last.
    fn delete_group(&mut self, group_id: &str, tombstones: &mut Vec<Tombstone>) {
        let Some((group_id, group)) = self.groups.get_key_value(group_id) else { return };
        let mut slots: Vec<(Str, i32)> =
            group.offsets.iter().map(|(topic, partition, _)| (topic.clone(), partition)).collect();
        let open = self.transactions.slots_of(group_id).map(|(topic, partition)| (topic.clone(), partition));
        slots.extend(open);
        // In-flight commits precede the tombstones in the log, so they need tombstones too.
        for pending in &self.outbox.pending {
            if let Effect::Commit { group, offsets, .. } = &pending.effect
                && group == group_id
            {
                slots.extend(offsets.iter().map(|(topic, partition, _)| (topic.clone(), *partition)));
            }
        }
        slots.sort_unstable();
        slots.dedup();
        let group_id = group_id.clone();
        for (topic, partition) in slots {
            tombstones.push(Tombstone::offset(&group_id, topic, partition));
        }
        self.add_group_tombstones(&group_id, tombstones);
    }
}

fn describe_classic(group: &ClassicGroup) -> DescribedGroup {
    // A member that lacks its assignment may still consume paused partitions, which `Stable` would deny.
    let is_releasing = group.state == GroupState::Stable && !group.is_synced() && !group.withheld.is_empty();
    let state = if is_releasing { GroupState::CompletingRebalance } else { group.state };
    let is_stable = state == GroupState::Stable;
    let members = group.members.iter().map(|(member_id, member)| DescribedGroupMember {
        member_id: member_id.clone(),
        group_instance_id: member.instance_id.clone(),
        client_id: member.state.client_id.clone(),
        client_host: member.state.client_host.clone(),
        member_metadata: if is_stable {
            member.metadata(group.protocol_name.as_ref())
        } else {
            Default::default()
        },
        // As in Kafka, the previous assignment is reported during a rebalance.
        member_assignment: member.state.assignment.clone(),
    });
    DescribedGroup {
        group_id: group.id.clone(),
        group_state: state.name().into(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_data: if is_stable { group.protocol_name.clone().unwrap_or_default() } else { Str::EMPTY },
        members: members.collect(),
        ..Default::default()
    }
}
