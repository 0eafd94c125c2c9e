//! The record of the offsets that a mirror has committed for a group.
//!
//! A committed offset does not show who wrote it. Before the sync loop commits one, it therefore commits a receipt for
//! the same partition in a second group, which has the same coordinator. An offset without a matching receipt is from
//! the group's own consumers.

use ottla_metadata::configs::mirrors::RECEIPTS_PREFIX;

/// A group's offset in one partition. It has no leader epoch, because the two clusters' epochs are unrelated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffset {
    /// The next offset to consume.
    pub offset: i64,
    /// The application's metadata.
    pub metadata: String,
}

/// The last offset that the mirror has committed, or is about to commit, for a group in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub offset: i64,
    /// The offset that it replaces, or -1 for none, until the commit is known to have succeeded.
    pub replaces: Option<i64>,
    pub origin: Origin,
}

/// Where an offset comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It is a copy, and follows the source in both directions.
    Source,
    /// The group's own consumers committed it here, and the mirror has only moved it into the log.
    Consumers,
}

impl Receipt {
    /// Returns the receipt as an offset to commit in the group [`group_of`].
    pub fn encode(&self) -> GroupOffset {
        let origin = if self.origin == Origin::Source { "source" } else { "consumers" };
        let metadata = self.replaces.map_or(origin.to_owned(), |old| format!("{origin} {old}"));
        GroupOffset { offset: self.offset, metadata }
    }

    /// Reads a committed offset of the group [`group_of`].
    pub fn decode(GroupOffset { offset, metadata }: &GroupOffset) -> Option<Self> {
        let mut words = metadata.split(' ');
        let origin = match words.next()? {
            "source" => Origin::Source,
            "consumers" => Origin::Consumers,
            _ => return None,
        };
        Some(Self { offset: *offset, replaces: words.next().and_then(|old| old.parse().ok()), origin })
    }
}

/// Returns Java's `String.hashCode`, by which a group's coordinator is chosen.
fn hash(text: &str) -> u32 {
    text.encode_utf16().fold(0, |hash: u32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

/// Returns the id of the group that has the receipts of `group`. Its suffix gives it the same hash, so that the two are
/// available together.
pub fn group_of(group: &str) -> String {
    // Seven digits to base 31 reach every hash.
    const DIGITS: u32 = 7;
    let start = format!("{RECEIPTS_PREFIX}{group}.");
    let missing = hash(group).wrapping_sub(hash(&format!("{start}{}", "A".repeat(DIGITS as usize))));
    let digit = |place| char::from(b'A' + (missing / 31u32.pow(place) % 31) as u8);
    start.chars().chain((0..DIGITS).rev().map(digit)).collect()
}

/// Returns group ids that between them have every coordinator, if `__consumer_offsets` has at most `count` partitions.
pub fn group_per_coordinator(count: u8) -> impl Iterator<Item = String> {
    let letter = |digit| char::from(b'A' + digit);
    (0..count).map(move |at| format!("ottla-mirror-check-{}{}", letter(at / 31), letter(at % 31)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn group_of_receipts_has_the_hash_of_its_group() {
        assert_eq!(hash("hello"), 99_162_322);
        for group in ["", "g", "polygenelubricants", "größe-𝄞", &"x".repeat(300)] {
            assert_eq!(hash(&group_of(group)), hash(group), "{}", group_of(group));
        }
    }

    #[test]
    fn probing_groups_reach_every_coordinator() {
        let partition = |id: String| (hash(&id) as i32).unsigned_abs() % 50;
        assert_eq!(BTreeSet::from_iter(group_per_coordinator(50).map(partition)).len(), 50);
    }

    #[test]
    fn receipt_is_read_back_and_a_foreign_commit_is_none() {
        for (replaces, origin) in [(None, Origin::Source), (Some(7), Origin::Consumers)] {
            let receipt = Receipt { offset: 5, replaces, origin };
            assert_eq!(Receipt::decode(&receipt.encode()), Some(receipt));
        }
        assert_eq!(Receipt::decode(&GroupOffset::default()), None);
    }
}
