//! The log start offsets of tiered partitions. Without them, a restore would revive deleted records.

use std::collections::BTreeMap;

use bytes::BufMut;
use ottla_model::{LeaderEpoch, Offset, Uuid};
use ottla_protocol::Decoder;

use crate::object::{Content, ObjectError, read_list};

/// The log start offsets that one broker has seen as a leader, by topic id and partition. An entry stays after the
/// leadership has moved, because the partition may never have another leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogStarts(pub BTreeMap<(Uuid, i32), LogStart>);

/// A log start offset, and the leader epoch in which it was first seen. The greater value is the more recent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogStart {
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

impl LogStarts {
    /// Records the state of a led partition. A new epoch alone changes nothing, and a start at 0 needs no entry.
    pub fn observe(&mut self, partition: (Uuid, i32), start: LogStart) {
        if self.0.get(&partition).map_or(Offset::ZERO, |known| known.offset) != start.offset {
            self.0.insert(partition, start);
        }
    }

    /// Adds the entries of another broker, and keeps the more recent one for each partition.
    pub fn merge(&mut self, other: Self) {
        for (partition, start) in other.0 {
            self.0.entry(partition).and_modify(|known| *known = start.max(*known)).or_insert(start);
        }
    }
}

impl Content for LogStarts {
    const KIND: i16 = 2;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_u32(self.0.len() as u32);
        for ((topic_id, index), start) in &self.0 {
            out.put_slice(&topic_id.0);
            out.put_i32(*index);
            out.put_i32(start.epoch.0);
            out.put_i64(start.offset.0);
        }
    }

    fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        let entries = read_list(d, |d| {
            let partition = (Uuid(d.array()?), d.i32()?);
            Ok((partition, LogStart { epoch: LeaderEpoch(d.i32()?), offset: Offset(d.i64()?.max(0)) }))
        });
        entries.map(Self)
    }
}

#[cfg(test)]
mod tests {
    use ottla_model::Millis;

    use super::*;
    use crate::object::Object;

    const PARTITION: (Uuid, i32) = (Uuid::from_u128(500), 1);

    fn observed(states: &[(i32, i64)]) -> LogStarts {
        let mut starts = LogStarts::default();
        for &(epoch, offset) in states {
            starts.observe(PARTITION, LogStart { epoch: LeaderEpoch(epoch), offset: Offset(offset) });
        }
        starts
    }

    #[test]
    fn entries_change_only_when_an_offset_does() {
        assert_eq!(observed(&[(1, 0), (2, 0)]), LogStarts::default());
        assert_eq!(observed(&[(1, 5), (2, 5)]), observed(&[(1, 5)]));
        assert_eq!(observed(&[(1, 5), (2, 0)]).0[&PARTITION].offset, Offset::ZERO);
    }

    #[test]
    fn former_leader_loses_a_merge_in_either_order() {
        let (former, current) = (observed(&[(1, 90)]), observed(&[(2, 40)]));
        for (mut merged, other) in [(former.clone(), current.clone()), (current.clone(), former)] {
            merged.merge(Object::decode(Object::of(&other).encode(Millis(0))).unwrap().0);
            assert_eq!(merged, current);
        }
    }
}
