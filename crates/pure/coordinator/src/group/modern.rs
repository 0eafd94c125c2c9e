//! The parts that consumer, share and streams groups have in common. Apache Kafka calls them modern groups.
//!
//! A group is an immutable value whose fields are persistent maps, so a snapshot costs one reference count. A request
//! changes a working copy through a [`Write`], which replays each record as it is added. The coordinator keeps the last
//! committed value of a group while it has uncommitted records, and returns to it if an append fails.

mod counts;
mod membership;
mod soft_state;
mod static_members;
mod subscription;
#[cfg(test)]
mod tests;
mod write;

use std::fmt::Debug;

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue};

pub(crate) use counts::{Counts, remove_entry};
pub(crate) use membership::{Membership, check_member_epoch};
pub(crate) use soft_state::SoftState;
pub(crate) use static_members::{STATIC_LEAVE_EPOCH, StaticMembers};
pub(crate) use subscription::check_subscription_size;
pub(crate) use write::{Changes, FollowUp, Write};

use crate::group::classic_state::ClassicGroup;
use crate::group::error::GroupError;
use crate::group::group_type::GroupType;
use crate::group::memory::{Footprint, Size};
use crate::group::timers::TimerKind;

/// The state and the rules of one type of group.
pub(crate) trait ModernGroup: Clone + Debug {
    const TYPE: GroupType;

    /// A member. It is cloned with its neighbours in the map, so it should consist of `Arc`s.
    type Member: Clone + Footprint;
    /// The target assignment of one member.
    type Target: Clone + PartialEq + Footprint;

    /// Returns a group without records.
    fn new(id: Str) -> Self;

    fn membership(&self) -> &Membership<Self::Member, Self::Target>;

    /// Returns the estimated memory of the state outside [`Self::membership`], in constant time.
    fn own_bytes(&self) -> usize;

    fn size(&self) -> Size {
        let membership = self.membership();
        Size { bytes: membership.bytes() + self.own_bytes(), members: membership.members.len() }
    }

    /// Applies a record of this group type. Any order of records is accepted, because the log may be compacted. The
    /// strings may be slices of a larger buffer, so those that are kept must be detached.
    fn replay(&mut self, key: GroupRecordKey, value: Option<GroupRecordValue>);

    /// Returns the record value of a member's target assignment.
    fn target_value(target: &Self::Target) -> GroupRecordValue;

    /// Returns the keys of all of the group's records, in the order in which Kafka accepts their tombstones.
    fn tombstones(&self) -> Vec<GroupRecordKey>;

    /// Returns the state as ListGroups reports it.
    fn state_name(&self) -> &'static str;

    /// Returns whether the group consumes `topic`, whose offsets then neither expire nor can be deleted.
    fn is_subscribed_to(&self, topic: &str) -> bool;

    /// Returns whether `topic` is part of the group's metadata hash.
    fn depends_on(&self, topic: &str) -> bool {
        self.is_subscribed_to(topic)
    }

    /// Starts the timers that the state requires and that are not running, after loading and after a rollback.
    fn start_timers(write: &mut Write<'_, Self>);

    /// Handles an expired timer. After a rollback, the member may be in a state that the timer does not apply to.
    fn timer_expired(write: &mut Write<'_, Self>, kind: TimerKind, member_id: &Str)
    -> Result<(), GroupError>;

    /// Checks that DeleteGroups may delete the group.
    fn validate_delete(&self) -> Result<(), GroupError> {
        if self.membership().members.is_empty() { Ok(()) } else { Err(ErrorCode::NonEmptyGroup.into()) }
    }

    /// Returns the member that commits or fetches offsets, if it exists.
    fn committer(&self, _member_id: &Str) -> Option<Committer> {
        None
    }

    /// Returns the member epoch in which a partition that the member still owns was assigned to it.
    fn assignment_epoch(
        &self,
        _member_id: &Str,
        _topic: &Str,
        _topic_id: Uuid,
        _partition: i32,
    ) -> Option<i32> {
        None
    }

    /// Writes the records that replace a classic group with members.
    fn upgrade(write: &mut Write<'_, Self>, _classic: &ClassicGroup) -> Result<(), GroupError> {
        Err(GroupError::wrong_type(&write.id(), Self::TYPE))
    }
}

/// A member, as far as the validation of offset commits and fetches depends on it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committer {
    pub epoch: i32,
    pub uses_classic_protocol: bool,
}

impl Committer {
    /// Returns the error for a request with another epoch.
    pub fn wrong_epoch(self) -> ErrorCode {
        if self.uses_classic_protocol { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
    }
}
