//! Groups of unsupported types: consumer, share and streams.
//!
//! Only the keys of their records are kept. That is enough to list such a group, to distinguish it from a classic
//! group, and to delete it when it is empty.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::machine::Record;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GroupType {
    Consumer,
    Share,
    Streams,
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

    fn metadata_record(self) -> i16 {
        match self {
            Self::Consumer => 3,
            Self::Share => 11,
            Self::Streams => 17,
        }
    }

    fn member_record(self) -> i16 {
        match self {
            Self::Consumer => 5,
            Self::Share => 10,
            Self::Streams => 19,
        }
    }

    /// Returns the record type of the group's target assignment metadata. The next two record types are a member's
    /// target assignment and its current assignment.
    fn target_record(self) -> i16 {
        match self {
            Self::Consumer => 6,
            Self::Share => 12,
            Self::Streams => 20,
        }
    }
}

#[derive(Debug)]
pub(crate) struct OtherGroup {
    pub kind: GroupType,
    /// Keys of the records that have a value, by record type.
    keys: BTreeSet<(i16, Bytes)>,
    /// The number of members according to the records.
    members: usize,
    have_timed_out: bool,
}

impl OtherGroup {
    pub fn new(kind: GroupType) -> Self {
        Self { kind, keys: BTreeSet::new(), members: 0, have_timed_out: false }
    }

    pub fn replay(&mut self, record_type: i16, key: &Bytes, has_value: bool) {
        let key = (record_type, Bytes::copy_from_slice(key));
        let is_member = usize::from(record_type == self.kind.member_record());
        if has_value {
            self.members += if self.keys.insert(key) { is_member } else { 0 };
        } else {
            self.members -= if self.keys.remove(&key) { is_member } else { 0 };
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members == 0 || self.have_timed_out
    }

    /// Returns whether the records list members, which could resume if Apache Kafka becomes the coordinator.
    pub fn has_members_on_record(&self) -> bool {
        self.members > 0
    }

    /// Treats the group as empty from now on, even if the records list members.
    pub fn members_timed_out(&mut self) {
        self.have_timed_out = true;
    }

    /// Returns whether all records of the group have been deleted.
    pub fn is_gone(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Returns tombstones for all records, in an order that Kafka can replay: members before the group itself.
    ///
    /// Kafka rejects the tombstone of a member or group unless tombstones for its assignments precede it, even if those
    /// records never existed.
    pub fn tombstones(&self) -> Vec<Record> {
        let (metadata, member, target) =
            (self.kind.metadata_record(), self.kind.member_record(), self.kind.target_record());
        let mut keys = self.keys.clone();
        for (kind, key) in &self.keys {
            let assignments = match *kind {
                kind if kind == member => target + 1..=target + 2,
                kind if kind == metadata => target..=target,
                _ => continue,
            };
            // A key starts with its record type. The rest is the same for all records of one member or one group.
            keys.extend(assignments.map(|kind| (kind, [&kind.to_be_bytes(), &key[2..]].concat().into())));
        }
        let (group, rest): (Vec<_>, Vec<_>) = keys.into_iter().rev().partition(|(kind, _)| *kind == metadata);
        rest.into_iter().chain(group).map(|(_, key)| Record { key, value: None }).collect()
    }
}
