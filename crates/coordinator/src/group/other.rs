//! Groups whose protocol is not served: share and streams groups.
//!
//! Only their member ids are kept. That is enough to list such a group, to distinguish it from other groups, and to
//! delete it when it is empty.

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue, StreamsGroupTopologyKey};

use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::{Membership, ModernGroup, Write};
use crate::group::timers::TimerKind;

/// A share group, or else a streams group.
#[derive(Clone, Debug)]
pub(crate) struct OtherGroup<const IS_SHARE: bool>(Membership<(), ()>);

impl<const IS_SHARE: bool> ModernGroup for OtherGroup<IS_SHARE> {
    const TYPE: GroupType = if IS_SHARE { GroupType::Share } else { GroupType::Streams };

    type Member = ();
    type Target = ();

    fn new(id: Str) -> Self {
        Self(Membership::new(id))
    }

    fn membership(&self) -> &Membership<(), ()> {
        &self.0
    }

    fn replay(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>) {
        let member_id = match key {
            GroupRecordKey::ShareGroupMemberMetadata(key) => key.member_id,
            GroupRecordKey::StreamsGroupMemberMetadata(key) => key.member_id,
            _ => return,
        };
        match value {
            Some(_) => self.0.set_member(&member_id, ()),
            None => self.0.members.remove(&member_id),
        };
    }

    fn target_value(_: &()) -> GroupRecordValue {
        unreachable!("no assignment is computed for a group that is not served")
    }

    fn tombstones(&self) -> Vec<GroupRecordKey> {
        let topology =
            GroupRecordKey::StreamsGroupTopology(StreamsGroupTopologyKey { group_id: self.0.id.clone() });
        [self.0.tombstones(Self::TYPE), vec![Self::TYPE.key(&self.0.id, Key::Group), topology]].concat()
    }

    fn state_name(&self) -> &'static str {
        if self.0.members.is_empty() { "Empty" } else { "Stable" }
    }

    fn is_subscribed_to(&self, _: &str) -> bool {
        !self.0.members.is_empty()
    }

    fn start_timers(_: &mut Write<'_, Self>) {}

    fn timer_expired(_: &mut Write<'_, Self>, _: TimerKind, _: &Str) -> Result<(), GroupError> {
        Ok(())
    }

    fn validate_delete(&self) -> Result<(), GroupError> {
        if IS_SHARE {
            let message = "This broker cannot delete share groups because it cannot delete their state.";
            return Err(GroupError::new(ErrorCode::GroupDeletionFailed, message));
        }
        if self.0.members.is_empty() { Ok(()) } else { Err(ErrorCode::NonEmptyGroup.into()) }
    }
}
