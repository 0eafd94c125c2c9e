//! Groups of the types that are not served here (consumer, share, streams): their records are remembered by key, so
//! that the group is listed, is not mistaken for a classic one, and can be deleted when it is empty.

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
    /// The type whose groups have records of this type.
    pub fn of_record(record_type: i16) -> Option<Self> {
        match record_type {
            3..=8 | 16 => Some(Self::Consumer),
            10..=15 => Some(Self::Share),
            17 | 19..=23 => Some(Self::Streams),
            _ => None,
        }
    }

    /// The name in answers; also the protocol type that `ListGroups` tells.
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

    /// Of what a group's members are to have; behind it come the types of what each is to have, and has.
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
    /// On record.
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

    /// Whether somebody may come back to it where such groups are served: with Apache Kafka as the coordinator.
    pub fn has_members_on_record(&self) -> bool {
        self.members > 0
    }

    /// Its members are gone, whatever the records say.
    pub fn members_timed_out(&mut self) {
        self.have_timed_out = true;
    }

    /// No record is left: the group does not exist any more.
    pub fn is_gone(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Tombstones for every record, members before the group itself: the order in which Kafka can replay them. It takes
    /// no end of a member or a group without one of its assignment before, were there never any.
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
            // A key begins with its type; what follows is the same in all of a member's, and of a group's.
            keys.extend(assignments.map(|kind| (kind, [&kind.to_be_bytes(), &key[2..]].concat().into())));
        }
        let (group, rest): (Vec<_>, Vec<_>) = keys.into_iter().rev().partition(|(kind, _)| *kind == metadata);
        rest.into_iter().chain(group).map(|(_, key)| Record { key, value: None }).collect()
    }
}
