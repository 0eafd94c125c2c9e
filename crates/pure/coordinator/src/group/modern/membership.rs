//! The epochs, members and target assignment of a modern group.

use imbl::OrdMap;
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::records::group::GroupRecordKey;

use super::remove_entry;
use crate::group::error::GroupError;
use crate::group::group_type::{GroupType, Key};
use crate::group::memory::Footprint;

/// The group epoch and the target assignment epoch of a group without records. Member epoch 0 means "joining".
const INITIAL_EPOCH: i32 = 1;

/// The memory of a group without members, besides its id.
const GROUP_BYTES: usize = 1024;
/// The memory of the first node of each map, which a group allocates with its first member.
const MAPS_BYTES: usize = 6 * 1024;
/// The memory of a member's entries in the maps and timers, besides the copies of its id.
const MEMBER_BYTES: usize = 1024;
const MEMBER_ID_COPIES: usize = 4;

/// The state that all modern groups have. `M` is a member, and `A` the target assignment of one member.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Membership<M, A> {
    pub id: Str,
    /// Rises whenever the target assignment has to be computed again.
    pub epoch: i32,
    /// The hash of the group's topics at `epoch`. Zero if none of them exists.
    pub metadata_hash: i64,
    /// Changed only by [`Self::set_member`] and [`Self::remove_member`].
    pub members: OrdMap<Str, M>,
    /// The group epoch for which `targets` were computed. They are outdated while it is below `epoch`.
    pub target_epoch: i32,
    /// The time at which `targets` were computed. Zero if unknown.
    pub target_timestamp: Millis,
    /// The assignment that each member converges on, by member id. A new member may have none.
    pub targets: OrdMap<Str, A>,
    /// The memory of `members` and `targets`.
    entry_bytes: usize,
}

impl<M, A> Footprint for Membership<M, A> {
    fn bytes(&self) -> usize {
        GROUP_BYTES + self.id.len() + if self.entry_bytes == 0 { 0 } else { MAPS_BYTES + self.entry_bytes }
    }
}

impl<M: Clone + Footprint, A: Clone + Footprint> Membership<M, A> {
    pub fn new(id: Str) -> Self {
        Self {
            id,
            epoch: INITIAL_EPOCH,
            metadata_hash: 0,
            members: OrdMap::new(),
            target_epoch: INITIAL_EPOCH,
            target_timestamp: Millis(0),
            targets: OrdMap::new(),
            entry_bytes: 0,
        }
    }

    pub fn next_epoch(&self) -> i32 {
        self.epoch.saturating_add(1)
    }

    /// Errors: `UNKNOWN_MEMBER_ID`.
    pub fn member(&self, member_id: &Str) -> Result<&M, GroupError> {
        self.members.get(member_id).ok_or_else(|| GroupError::unknown_member(&self.id, member_id))
    }

    /// Adds or replaces a member, and returns the previous one.
    pub fn set_member(&mut self, member_id: &Str, member: M) -> Option<M> {
        self.entry_bytes += member_bytes(member_id, &member);
        let old = set(&mut self.members, member_id, member);
        old.inspect(|old| self.entry_bytes -= member_bytes(member_id, old))
    }

    pub fn remove_member(&mut self, member_id: &Str) -> Option<M> {
        remove_entry(&mut self.members, member_id)
            .inspect(|old| self.entry_bytes -= member_bytes(member_id, old))
    }

    /// Returns whether the target assignment was computed less than `interval_ms` ago.
    pub fn is_target_recent(&self, now: Millis, interval_ms: i32) -> bool {
        // The timestamp may come from a broker whose clock is ahead.
        self.target_timestamp != Millis(0)
            && (0..i64::from(interval_ms)).contains(&(now - self.target_timestamp))
    }

    /// Applies a [`Key::Group`] record: the group epoch and the metadata hash.
    pub fn replay_epoch(&mut self, value: Option<(i32, i64)>) {
        (self.epoch, self.metadata_hash) = value.unwrap_or((INITIAL_EPOCH, 0));
    }

    /// Applies a [`Key::TargetMetadata`] record: the assignment epoch and its timestamp.
    pub fn replay_target_metadata(&mut self, value: Option<(i32, i64)>) {
        let (epoch, timestamp) = value.unwrap_or((INITIAL_EPOCH, 0));
        (self.target_epoch, self.target_timestamp) = (epoch, Millis(timestamp));
    }

    /// Applies a [`Key::Target`] record.
    pub fn replay_target(&mut self, member_id: &Str, target: Option<A>) {
        self.entry_bytes += target.bytes();
        let old = match target {
            Some(target) => set(&mut self.targets, member_id, target),
            None => remove_entry(&mut self.targets, member_id),
        };
        self.entry_bytes -= old.bytes();
    }

    /// Returns the keys of the members' records and of the target assignment.
    ///
    /// Kafka rejects the tombstone of a member or group unless tombstones for its assignments precede it, even if those
    /// records never existed.
    pub fn tombstones(&self, kind: GroupType) -> Vec<GroupRecordKey> {
        let without_member = self.targets.keys().filter(|id| !self.members.contains_key(*id));
        let keys = (self.members.keys().map(Key::Current))
            .chain(self.members.keys().chain(without_member).map(Key::Target))
            .chain([Key::TargetMetadata])
            .chain(self.members.keys().map(Key::Member));
        keys.map(|key| kind.key(&self.id, key)).collect()
    }
}

fn member_bytes(member_id: &Str, member: &impl Footprint) -> usize {
    MEMBER_BYTES + MEMBER_ID_COPIES * member_id.len() + member.bytes()
}

fn set<V: Clone>(map: &mut OrdMap<Str, V>, key: &Str, value: V) -> Option<V> {
    match map.get_mut(key) {
        Some(stored) => Some(std::mem::replace(stored, value)),
        None => map.insert(key.detached(), value),
    }
}

/// Checks the epoch of a heartbeat. Epoch 0 rejoins. The previous epoch means that a response was lost, and is accepted
/// if the member `owns_subset` of its current assignment.
///
/// Errors: `FENCED_MEMBER_EPOCH`.
pub(crate) fn check_member_epoch(
    kind: GroupType,
    received: i32,
    current: i32,
    previous: i32,
    owns_subset: impl FnOnce() -> bool,
) -> Result<(), GroupError> {
    if received == 0 || received == current || received < current && received == previous && owns_subset() {
        return Ok(());
    }
    let relation = if received > current { "greater" } else { "smaller" };
    let detail = match kind {
        GroupType::Share if received < current => {
            format!(", and it does not match the previous member epoch ({previous})")
        }
        _ => String::new(),
    };
    let message = format!(
        "The {} group member has a {relation} member epoch ({received}) than the one known by the group \
         coordinator ({current}){detail}. The member must abandon all its partitions and rejoin.",
        kind.name()
    );
    Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
}
