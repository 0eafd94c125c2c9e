//! The place of a partition's batches in an object, and the reads that fetch many of them.

use std::fmt;
use std::ops::Range;

use ottla_model::{Millis, Offset};

/// Two extents of an object share a read if at most this many bytes are between them.
const GAP_BYTES_MAX: u64 = 256 * 1024;

/// The name of an object among those of its broker. `Display` gives the last part of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// The wall-clock time from which the object's retention counts.
    pub time: Millis,
    pub id: u64,
}

impl ObjectName {
    /// Parses the last part of a key. Returns `None` for an object that no broker has written.
    pub fn parse(text: &str) -> Option<Self> {
        let (time, id) = text.split_once('-').filter(|(time, _)| time.len() == 13)?;
        Some(Self { time: Millis(time.parse().ok()?), id: u64::from_str_radix(id, 16).ok()? })
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013}-{:016x}", self.time.0, self.id)
    }
}

/// Consecutive complete batches of one partition in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    pub offsets: Range<Offset>,
    pub object: ObjectName,
    pub position: u32,
    pub length: u32,
    /// The CRC-32C of all bytes. The checksum of a batch omits its offset and its leader epoch.
    pub crc: u32,
}

impl Extent {
    /// Returns the range of the object's bytes.
    pub fn bytes(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.length)
    }
}

/// One request to the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectRead {
    pub object: ObjectName,
    pub bytes: Range<u64>,
    /// The indexes of the extents that it contains.
    pub extents: Vec<usize>,
}

impl ObjectRead {
    /// Returns the reads that cover `extents`, with nearby ranges of an object merged.
    pub fn covering(extents: &[Extent]) -> Vec<Self> {
        let mut order: Vec<usize> = (0..extents.len()).collect();
        order.sort_by_key(|index| (extents[*index].object, extents[*index].position));
        let mut reads: Vec<Self> = Vec::new();
        for index in order {
            let (object, bytes) = (extents[index].object, extents[index].bytes());
            match reads.last_mut() {
                Some(last) if last.object == object && bytes.start <= last.bytes.end + GAP_BYTES_MAX => {
                    last.bytes.end = last.bytes.end.max(bytes.end);
                    last.extents.push(index);
                }
                _ => reads.push(Self { object, bytes, extents: vec![index] }),
            }
        }
        reads
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(id: u64, position: u32, length: u32) -> Extent {
        let object = ObjectName { time: Millis(5), id };
        Extent { offsets: Offset(0)..Offset(1), object, position, length, crc: 0 }
    }

    #[test]
    fn name_has_a_fixed_width_and_foreign_names_are_not_parsed() {
        let name = ObjectName { time: Millis(1234), id: 0xab };
        assert_eq!(name.to_string(), "0000000001234-00000000000000ab");
        assert_eq!(ObjectName::parse(&name.to_string()), Some(name));
        assert_eq!(["notes.txt", "12-ab", "0000000001234-x"].map(ObjectName::parse), [None; 3]);
    }

    #[test]
    fn only_nearby_ranges_of_one_object_share_a_read() {
        let extents = [extent(1, 1000, 10), extent(2, 0, 10), extent(1, 0, 100), extent(1, 1 << 20, 5)];
        let reads = ObjectRead::covering(&extents).into_iter().map(|it| (it.object.id, it.bytes, it.extents));
        assert_eq!(
            Vec::from_iter(reads),
            [(1, 0..1010, vec![2, 0]), (1, 1 << 20..(1 << 20) + 5, vec![3]), (2, 0..10, vec![1])]
        );
    }
}
