//! The static members of a consumer or streams group, which keep their assignment across a restart.

use imbl::OrdMap;
use ottla_model::ErrorCode;
use ottla_protocol::Str;

use super::remove_entry;
use crate::group::error::GroupError;

/// The member epoch of a static member that has left and will return.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The member id of each instance id.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct StaticMembers(OrdMap<Str, Str>);

impl StaticMembers {
    /// Returns the id of the member that has `instance_id`.
    pub fn get(&self, instance_id: &Str) -> Option<&Str> {
        self.0.get(instance_id)
    }

    /// Follows a change of a member's instance id. In a compacted log, another member may have taken `old` already.
    pub fn replace(&mut self, member_id: &Str, old: Option<&Str>, new: Option<&Str>) {
        if let Some(instance_id) = old.filter(|id| self.get(id) == Some(member_id)) {
            remove_entry(&mut self.0, instance_id);
        }
        if let Some(instance_id) = new {
            self.0.insert(instance_id.clone(), member_id.detached());
        }
    }

    /// Checks that the instance id of a request, if it has one, belongs to its member.
    ///
    /// Errors: `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub fn check(&self, member_id: &Str, instance_id: Option<&Str>) -> Result<(), GroupError> {
        let Some(instance_id) = instance_id else { return Ok(()) };
        let Some(owner) = self.get(instance_id) else {
            let message = format!("Instance id {instance_id} is unknown.");
            return Err(GroupError::new(ErrorCode::UnknownMemberId, message));
        };
        if owner == member_id {
            return Ok(());
        }
        let message =
            format!("Static member {member_id} with instance id {instance_id} was fenced by member {owner}.");
        Err(GroupError::new(ErrorCode::FencedInstanceId, message))
    }

    /// Checks that a joining member may take its instance id. It may rejoin under its own member id, for example after
    /// the response to its join was lost. `is_replaceable` receives the id of any other owner.
    ///
    /// Errors: `UNRELEASED_INSTANCE_ID`.
    pub fn check_join(
        &self,
        member_id: &Str,
        instance_id: Option<&Str>,
        is_replaceable: impl FnOnce(&Str) -> bool,
    ) -> Result<(), GroupError> {
        let Some(instance_id) = instance_id else { return Ok(()) };
        let Some(owner) = self.get(instance_id).filter(|owner| *owner != member_id && !is_replaceable(owner))
        else {
            return Ok(());
        };
        let message = format!(
            "Static member {member_id} with instance id {instance_id} cannot join the group because the instance id \
             is owned by {owner} member."
        );
        Err(GroupError::new(ErrorCode::UnreleasedInstanceId, message))
    }
}
