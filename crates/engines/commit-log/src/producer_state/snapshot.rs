//! The `.snapshot` file: what is known of each producer below an offset.
//!
//! ```text
//! 0  i16 version = 1
//! 2  u32 crc-32c of 6..end
//! 6  i32 count
//! then per entry (46 bytes)
//!  0 i64 producer id          14 i64 last offset (-1)     34 i32 coordinator epoch (-1)
//!  8 i16 producer epoch       22 i32 offset delta         38 i64 first offset of the open transaction (-1)
//! 10 i32 last sequence (-1)   26 i64 timestamp
//! ```
//!
//! The producers are in any order. The offset delta is that of the last batch, and the timestamp that of the last batch
//! or marker. A marker with a higher epoch than the entry's clears the batch fields; with transaction version 2, every
//! transaction ends with such a marker.
//!
//! Apache Kafka writes one entry for each producer. Directly before that entry, Ottla writes one more for each earlier
//! batch that may be retried, oldest first.
//!
//! Apache Kafka and Ottla up to 0.5 drop each expired entry, and keep only a producer's last one. An earlier entry must
//! not outlive the last one there, so it has no later timestamp and no open transaction.
//!
//! A snapshot is written when a segment rolls, when a log closes, and at a new recovery point. Apache Kafka also writes
//! one at the log end after a recovery. A log that has ever been written to always gets one when it closes, because
//! Apache Kafka opens a cleanly closed log without a snapshot as having no producers.
//!
//! A snapshot is deleted with the segment that has its offset. A start keeps only those of existing segments, the
//! newest, and the newest before the batches that may be retried. It loads the newest valid one that is not past the
//! log end.

use ottla_model::{Millis, Offset, ProducerEpoch, ProducerId};
use ottla_record::crc::crc32c;
use thiserror::Error;

use super::{BatchMetadata, ProducerState};

const VERSION: i16 = 1;
const HEAD_BYTES: usize = 10;
const ENTRY_BYTES: usize = 46;
const CRC_START: usize = 6;

/// One entry of a snapshot, field by field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotEntry {
    pub producer_id: i64,
    pub epoch: i16,
    pub last_sequence: i32,
    pub last_offset: i64,
    pub offset_delta: i32,
    pub timestamp: i64,
    pub coordinator_epoch: i32,
    pub current_txn_first_offset: i64,
}

impl ProducerState {
    /// Builds the state from the consecutive entries of one producer, of which there is at least one.
    pub(super) fn from_entries(entries: &[SnapshotEntry]) -> Self {
        let last = entries[entries.len() - 1];
        let mut state = Self::new(ProducerId(last.producer_id));
        state.epoch = ProducerEpoch(last.epoch);
        for entry in entries.iter().filter(|entry| entry.epoch == last.epoch && entry.last_offset >= 0) {
            let SnapshotEntry { last_sequence, last_offset, offset_delta, timestamp, .. } = *entry;
            state.push(BatchMetadata { last_sequence, last_offset, offset_delta, timestamp });
            state.is_partial = true;
        }
        state.coordinator_epoch = last.coordinator_epoch;
        state.last_timestamp = Millis(last.timestamp);
        state.current_txn_first_offset =
            (last.current_txn_first_offset >= 0).then_some(Offset(last.current_txn_first_offset));
        state
    }

    /// Returns an entry for each earlier batch from `window_start` on, and then the one that Apache Kafka would write.
    pub(super) fn to_entries(&self, window_start: Offset) -> impl Iterator<Item = SnapshotEntry> {
        let batch = self.last_batch();
        let last = SnapshotEntry {
            producer_id: self.producer_id.0,
            epoch: self.epoch.0,
            last_sequence: batch.map_or(-1, |batch| batch.last_sequence),
            last_offset: batch.map_or(-1, |batch| batch.last_offset),
            offset_delta: batch.map_or(0, |batch| batch.offset_delta),
            timestamp: self.last_timestamp.0,
            coordinator_epoch: self.coordinator_epoch,
            current_txn_first_offset: self.current_txn_first_offset.map_or(-1, |offset| offset.0),
        };
        let earlier = self.batches().split_last().map_or(&[][..], |(_, earlier)| earlier);
        let entry = move |batch: &BatchMetadata| SnapshotEntry {
            last_sequence: batch.last_sequence,
            last_offset: batch.last_offset,
            offset_delta: batch.offset_delta,
            timestamp: batch.timestamp.min(last.timestamp),
            current_txn_first_offset: -1,
            ..last
        };
        earlier.iter().filter(move |batch| batch.last_offset >= window_start.0).map(entry).chain([last])
    }
}

/// A snapshot that cannot be used; an older one is tried.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum SnapshotError {
    #[error("the snapshot's size does not match its entry count")]
    Size,
    #[error("unknown snapshot version {0}")]
    Version(i16),
    #[error("the snapshot's checksum is wrong")]
    Crc,
}

pub fn encode_snapshot(entries: &[SnapshotEntry]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD_BYTES + entries.len() * ENTRY_BYTES);
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&(entries.len() as u32).to_be_bytes());
    for entry in entries {
        bytes.extend_from_slice(&entry.producer_id.to_be_bytes());
        bytes.extend_from_slice(&entry.epoch.to_be_bytes());
        bytes.extend_from_slice(&entry.last_sequence.to_be_bytes());
        bytes.extend_from_slice(&entry.last_offset.to_be_bytes());
        bytes.extend_from_slice(&entry.offset_delta.to_be_bytes());
        bytes.extend_from_slice(&entry.timestamp.to_be_bytes());
        bytes.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
        bytes.extend_from_slice(&entry.current_txn_first_offset.to_be_bytes());
    }
    let crc = crc32c(&bytes[CRC_START..]);
    bytes[2..CRC_START].copy_from_slice(&crc.to_be_bytes());
    bytes
}

pub fn decode_snapshot(bytes: &[u8]) -> Result<Vec<SnapshotEntry>, SnapshotError> {
    let mut head = Fields(bytes);
    let (version, crc, count) =
        (i16::from_be_bytes(head.take()?), u32::from_be_bytes(head.take()?), head.take()?);
    if version != VERSION {
        return Err(SnapshotError::Version(version));
    }
    if usize::try_from(u32::from_be_bytes(count)).ok().and_then(|count| count.checked_mul(ENTRY_BYTES))
        != Some(head.0.len())
    {
        return Err(SnapshotError::Size);
    }
    if bytes.get(CRC_START..).map(crc32c) != Some(crc) {
        return Err(SnapshotError::Crc);
    }
    head.0
        .as_chunks::<ENTRY_BYTES>()
        .0
        .iter()
        .map(|entry| {
            let mut fields = Fields(entry);
            Ok(SnapshotEntry {
                producer_id: i64::from_be_bytes(fields.take()?),
                epoch: i16::from_be_bytes(fields.take()?),
                last_sequence: i32::from_be_bytes(fields.take()?),
                last_offset: i64::from_be_bytes(fields.take()?),
                offset_delta: i32::from_be_bytes(fields.take()?),
                timestamp: i64::from_be_bytes(fields.take()?),
                coordinator_epoch: i32::from_be_bytes(fields.take()?),
                current_txn_first_offset: i64::from_be_bytes(fields.take()?),
            })
        })
        .collect()
}

struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        let (field, rest) = self.0.split_first_chunk::<N>().ok_or(SnapshotError::Size)?;
        self.0 = rest;
        Ok(*field)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_snapshot_is_ten_bytes() {
        let bytes = encode_snapshot(&[]);
        assert_eq!(bytes.len(), 10);
        assert_eq!(decode_snapshot(&bytes), Ok(Vec::new()));
    }

    #[test]
    fn damage_is_noticed() {
        let entry = SnapshotEntry {
            producer_id: 7,
            epoch: 1,
            last_sequence: -1,
            last_offset: -1,
            offset_delta: 0,
            timestamp: 99,
            coordinator_epoch: 2,
            current_txn_first_offset: 5,
        };
        let bytes = encode_snapshot(&[entry]);
        assert_eq!(decode_snapshot(&bytes), Ok(vec![entry]));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            decode_snapshot(&bad).unwrap_err();
            decode_snapshot(&bytes[..at]).unwrap_err();
        }
    }
}
