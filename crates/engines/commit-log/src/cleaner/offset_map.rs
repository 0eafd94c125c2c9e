//! The latest offset of each key in the dirty part of a log.
//!
//! Keys are stored as 128 bits of a keyed hash, so a producer cannot choose keys that collide. The memory is allocated
//! once and never exceeds `log.cleaner.dedupe.buffer.size`; a growing table would need a multiple of that.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use ottla_model::Offset;

use super::Cleanable;
use super::source::{Source, legacy_records, parse};
use super::transactions::CleanedTransactions;
use crate::error::StorageError;
use crate::index::AbortedTxn;
use crate::segment::{Segment, holder};

/// A key's hash, and the offset after its latest record (0 in an empty slot). The same size as in Kafka.
type Slot = [u64; 3];

/// Keys and their latest offsets.
#[derive(Debug)]
pub(super) struct OffsetMap {
    /// An open-addressing table with linear probing. At least one slot is always empty.
    slots: Vec<Slot>,
    entries: usize,
    entries_max: usize,
    hashers: [RandomState; 2],
    /// The last offset that was scanned, or -1.
    latest_offset: Offset,
}

impl OffsetMap {
    /// `keys_max`: how many keys there can be; few of them need less memory than is granted.
    pub(super) fn new(map_bytes: usize, load_factor: f64, keys_max: usize) -> Self {
        let slots_max = (map_bytes / size_of::<Slot>()).max(2);
        let entries_max = ((slots_max as f64 * load_factor) as usize).clamp(1, slots_max - 1);
        let slots = keys_max.saturating_mul(2).clamp(2, slots_max);
        Self {
            slots: vec![[0; 3]; slots],
            entries: 0,
            entries_max: entries_max.min(slots - 1),
            hashers: [RandomState::new(), RandomState::new()],
            latest_offset: Offset::NONE,
        }
    }

    /// Returns the last offset that was scanned.
    pub(super) fn latest_offset(&self) -> Offset {
        self.latest_offset
    }

    /// Everything below is in the map.
    pub(super) fn end_offset(&self) -> Offset {
        self.latest_offset + 1
    }

    /// Returns the index of the slot that holds or would hold `key`, and the contents for that slot.
    fn find(&self, key: &[u8]) -> (usize, Slot) {
        let [high, low] = [0, 1].map(|at| self.hashers[at].hash_one(key));
        let mut at = ((u128::from(high) * self.slots.len() as u128) >> 64) as usize;
        loop {
            match self.slots[at] {
                [.., 0] => return (at, [high, low, 0]),
                slot if slot[..2] == [high, low] => return (at, slot),
                _ => at = (at + 1) % self.slots.len(),
            }
        }
    }

    /// The latest offset of a key, -1 if it was not seen.
    pub(super) fn get(&self, key: &[u8]) -> Offset {
        let (_, [.., end]) = self.find(key);
        Offset(end as i64 - 1)
    }

    /// Whether there was room for it.
    fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        let (at, [high, low, end]) = self.find(key);
        if end == 0 {
            if self.entries == self.entries_max {
                return false;
            }
            self.entries += 1;
        }
        self.slots[at] = [high, low, end.max(offset.0 as u64 + 1)];
        true
    }

    /// Reads the dirty segments until the map is full.
    pub(super) fn build(
        &mut self,
        source: &Source,
        segments: &[Arc<Segment>],
        cleanable: &Cleanable,
        aborted: Vec<AbortedTxn>,
        batch_bytes_max: usize,
        pace: &mut dyn FnMut(u64),
    ) -> Result<(), StorageError> {
        let mut transactions = CleanedTransactions::default();
        transactions.add(aborted);
        self.latest_offset = cleanable.first_dirty + -1;
        let first = holder(segments, cleanable.first_dirty);
        let dirty = segments.partition_point(|segment| segment.base_offset < cleanable.first_uncleanable);
        for (at, segment) in segments[..dirty].iter().enumerate().skip(first) {
            let next_base = segments.get(at + 1).map_or(cleanable.first_uncleanable, |next| next.base_offset);
            if !self.add_segment(
                source,
                segment,
                cleanable.first_dirty,
                &mut transactions,
                batch_bytes_max,
                pace,
            )? {
                return Ok(());
            }
            // Offsets may be missing at the end of a segment.
            self.latest_offset = self.latest_offset.max(next_base + -1);
        }
        Ok(())
    }

    /// Whether there was room for everything.
    fn add_segment(
        &mut self,
        source: &Source,
        segment: &Arc<Segment>,
        start: Offset,
        transactions: &mut CleanedTransactions,
        batch_bytes_max: usize,
        pace: &mut dyn FnMut(u64),
    ) -> Result<bool, StorageError> {
        let path = || segment.log.path();
        let mut scan = source.scan(segment)?;
        while let Some(at) = scan.next()? {
            let header = at.header;
            pace(at.size() as u64);
            if at.magic < 2 {
                for record in legacy_records(&at, batch_bytes_max, path)? {
                    if let Some(key) = record.key.filter(|_| record.offset >= start)
                        && !self.put(&key, record.offset)
                    {
                        return Ok(false);
                    }
                }
            } else if header.is_control() {
                transactions.on_control_batch(&at, None);
            } else if !transactions.on_data_batch(&header) && header.last_offset() >= start {
                let batch = parse(at.bytes, path)?;
                let records = batch.records_within(batch_bytes_max);
                let records = records.map_err(|error| StorageError::corrupt(path(), error.to_string()))?;
                for record in records {
                    let record = record.map_err(|error| StorageError::corrupt(path(), error.to_string()))?;
                    if let Some(key) = record.key.filter(|_| record.offset >= start)
                        && !self.put(&key, record.offset)
                    {
                        return Ok(false);
                    }
                }
            }
            if header.last_offset() >= start {
                self.latest_offset = self.latest_offset.max(header.last_offset());
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_keeps_latest_offsets_and_rejects_new_keys_when_full() {
        let mut map = OffsetMap::new(24 * 10, 0.5, 100);
        for offset in 0..5 {
            assert!(map.put(&[offset as u8], Offset(offset)));
        }
        assert!(map.put(&[1], Offset(9)) && map.put(&[1], Offset(7)));
        assert!(!map.put(&[5], Offset(10)));
        assert_eq!((map.get(&[1]), map.get(&[5])), (Offset(9), Offset::NONE));
    }

    #[test]
    fn a_full_map_takes_the_memory_it_was_given() {
        let bytes = 24 * 1000;
        let mut map = OffsetMap::new(bytes, 0.9, usize::MAX);
        let keys: Vec<[u8; 8]> = (0..900u64).map(u64::to_be_bytes).collect();
        for (offset, key) in (0..).zip(&keys) {
            assert!(map.put(key, Offset(offset)));
        }
        assert!(!map.put(b"more", Offset(900)));
        assert!((0..).zip(&keys).all(|(offset, key)| map.get(key) == Offset(offset)));
        assert!(map.slots.capacity() * size_of::<Slot>() <= bytes);
        assert_eq!(OffsetMap::new(bytes, 0.9, 10).slots.len(), 20);
    }
}
