//! The types of modern groups, and the records that all of them have.

use ottla_model::Millis;
use ottla_protocol::Str;
use ottla_protocol::records::group::{self as schema, GroupRecordKey, GroupRecordValue};

/// The type of a group whose assignment the coordinator computes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GroupType {
    Consumer,
    Share,
    Streams,
}

/// A record that every [`GroupType`] has. The strings are member ids.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key<'a> {
    /// The group epoch and the metadata hash.
    Group,
    /// The epoch and the time of the target assignment.
    TargetMetadata,
    Member(&'a Str),
    /// A member's target assignment.
    Target(&'a Str),
    /// A member's epoch and current assignment.
    Current(&'a Str),
}

impl GroupType {
    /// Returns the group type that a record type belongs to.
    pub fn of_record(record_type: i16) -> Option<Self> {
        match record_type {
            3..=8 | 16 => Some(Self::Consumer),
            10..=15 => Some(Self::Share),
            17 | 19..=23 => Some(Self::Streams),
            _ => None,
        }
    }

    /// Returns the type's name in responses. `ListGroups` also reports it as the protocol type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// Returns the name as the first word of a sentence.
    pub fn title(self) -> &'static str {
        match self {
            Self::Consumer => "Consumer",
            Self::Share => "Share",
            Self::Streams => "Streams",
        }
    }

    /// Returns the record key that `key` stands for in a group of this type.
    pub fn key(self, group_id: &Str, key: Key<'_>) -> GroupRecordKey {
        let group_id = group_id.clone();
        macro_rules! key {
            ($variant:ident, $key:ident $(, $member_id:ident)?) => {
                GroupRecordKey::$variant(schema::$key { group_id $(, member_id: $member_id.clone())? })
            };
        }
        match (self, key) {
            (Self::Consumer, Key::Group) => key!(ConsumerGroupMetadata, ConsumerGroupMetadataKey),
            (Self::Share, Key::Group) => key!(ShareGroupMetadata, ShareGroupMetadataKey),
            (Self::Streams, Key::Group) => key!(StreamsGroupMetadata, StreamsGroupMetadataKey),
            (Self::Consumer, Key::TargetMetadata) => {
                key!(ConsumerGroupTargetAssignmentMetadata, ConsumerGroupTargetAssignmentMetadataKey)
            }
            (Self::Share, Key::TargetMetadata) => {
                key!(ShareGroupTargetAssignmentMetadata, ShareGroupTargetAssignmentMetadataKey)
            }
            (Self::Streams, Key::TargetMetadata) => {
                key!(StreamsGroupTargetAssignmentMetadata, StreamsGroupTargetAssignmentMetadataKey)
            }
            (Self::Consumer, Key::Member(id)) => {
                key!(ConsumerGroupMemberMetadata, ConsumerGroupMemberMetadataKey, id)
            }
            (Self::Share, Key::Member(id)) => key!(ShareGroupMemberMetadata, ShareGroupMemberMetadataKey, id),
            (Self::Streams, Key::Member(id)) => {
                key!(StreamsGroupMemberMetadata, StreamsGroupMemberMetadataKey, id)
            }
            (Self::Consumer, Key::Target(id)) => {
                key!(ConsumerGroupTargetAssignmentMember, ConsumerGroupTargetAssignmentMemberKey, id)
            }
            (Self::Share, Key::Target(id)) => {
                key!(ShareGroupTargetAssignmentMember, ShareGroupTargetAssignmentMemberKey, id)
            }
            (Self::Streams, Key::Target(id)) => {
                key!(StreamsGroupTargetAssignmentMember, StreamsGroupTargetAssignmentMemberKey, id)
            }
            (Self::Consumer, Key::Current(id)) => {
                key!(ConsumerGroupCurrentMemberAssignment, ConsumerGroupCurrentMemberAssignmentKey, id)
            }
            (Self::Share, Key::Current(id)) => {
                key!(ShareGroupCurrentMemberAssignment, ShareGroupCurrentMemberAssignmentKey, id)
            }
            (Self::Streams, Key::Current(id)) => {
                key!(StreamsGroupCurrentMemberAssignment, StreamsGroupCurrentMemberAssignmentKey, id)
            }
        }
    }

    /// Returns the value for [`Key::TargetMetadata`].
    pub fn target_metadata(self, assignment_epoch: i32, timestamp: Millis) -> GroupRecordValue {
        macro_rules! value {
            ($variant:ident, $value:ident) => {
                GroupRecordValue::$variant(schema::$value {
                    assignment_epoch,
                    assignment_timestamp: timestamp.0,
                })
            };
        }
        match self {
            Self::Consumer => {
                value!(ConsumerGroupTargetAssignmentMetadata, ConsumerGroupTargetAssignmentMetadataValue)
            }
            Self::Share => {
                value!(ShareGroupTargetAssignmentMetadata, ShareGroupTargetAssignmentMetadataValue)
            }
            Self::Streams => {
                value!(StreamsGroupTargetAssignmentMetadata, StreamsGroupTargetAssignmentMetadataValue)
            }
        }
    }
}

/// Returns whether `key` is the [`Key::Group`] of any group type. Its tombstone deletes the group.
pub(crate) fn is_group_key(key: &GroupRecordKey) -> bool {
    use GroupRecordKey::{ConsumerGroupMetadata, ShareGroupMetadata, StreamsGroupMetadata};
    matches!(key, ConsumerGroupMetadata(_) | ShareGroupMetadata(_) | StreamsGroupMetadata(_))
}
