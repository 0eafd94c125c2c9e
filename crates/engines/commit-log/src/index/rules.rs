//! Checks the entries of a segment's indexes against its batches, for the scrub and for `ottla dump --verify`.
//!
//! An offset entry names the last offset of the batch at its position. A time entry names the largest timestamp up to
//! a batch, and the last offset of the batch that has it. A transaction entry ends at an abort marker of its producer.
//! Entries ascend.

use std::collections::BTreeMap;

use ottla_model::{Millis, Offset, ProducerId};
use ottla_record::BatchHeader;
use thiserror::Error;

use super::{AbortedTxn, IndexEntry, OffsetEntry, TimeEntry};

/// What the batches of a segment say about the places that its indexes name. Its size follows that of the indexes.
#[derive(Debug, Default)]
pub struct IndexCheck {
    /// The last offset of the batch at each indexed position.
    last_offsets: BTreeMap<u64, Option<Offset>>,
    /// The batch that holds each offset of the time index, and the largest timestamp up to it.
    timestamps: BTreeMap<Offset, Option<(TimeEntry, Millis)>>,
    /// The producer of each abort marker, and the first batch of the transaction that has records in this segment.
    aborts: BTreeMap<Offset, (ProducerId, Option<Offset>)>,
    open: BTreeMap<ProducerId, Offset>,
    largest: Option<Millis>,
    next_offset: Offset,
}

/// Why an index entry is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum WrongEntry {
    #[error("out of order with the previous entry")]
    Order,
    #[error("no batch starts at position {0}")]
    Position(u32),
    #[error("the batch at this position ends at offset {0}")]
    LastOffset(Offset),
    #[error("no batch ends at offset {0}")]
    NoBatch(Offset),
    /// The offset is inside a batch that has the timestamp, as some versions of Apache Kafka write it.
    #[error("no batch ends at offset {0}")]
    InsideBatch(Offset),
    #[error("the batch at this offset has timestamp {}", .0.0)]
    Timestamp(Millis),
    #[error("an earlier batch has a later timestamp")]
    NotLargest,
    #[error("the last stable offset is past the marker")]
    LastStable,
    #[error("no abort marker at offset {0}")]
    NoMarker(Offset),
    #[error("the marker at this offset belongs to producer {0}")]
    Producer(ProducerId),
}

impl IndexCheck {
    pub fn new(offsets: &[OffsetEntry], times: &[TimeEntry]) -> Self {
        Self {
            last_offsets: offsets.iter().map(|entry| (entry.position.into(), None)).collect(),
            timestamps: times.iter().map(|entry| (entry.offset, None)).collect(),
            ..Self::default()
        }
    }

    /// Adds the next batch of the segment.
    pub fn add(&mut self, position: u64, header: &BatchHeader, is_abort_marker: bool) {
        let (offset, timestamp) = (header.last_offset(), header.max_timestamp);
        if let Some(indexed) = self.last_offsets.get_mut(&position) {
            *indexed = Some(offset);
        }
        let largest = *self.largest.insert(self.largest.map_or(timestamp, |it| it.max(timestamp)));
        for (key, indexed) in self.timestamps.range_mut(self.next_offset.min(offset)..=offset) {
            // A batch with a damaged base offset must not hide the one that really ends there.
            if indexed.is_none() || *key == offset {
                *indexed = Some((TimeEntry { timestamp, offset }, largest));
            }
        }
        self.next_offset = header.next_offset();
        if header.is_control() {
            let first = self.open.remove(&header.producer_id);
            self.aborts.extend(is_abort_marker.then_some((offset, (header.producer_id, first))));
        } else if header.is_transactional() && header.record_count > 0 {
            self.open.entry(header.producer_id).or_insert(header.base_offset);
        }
    }

    /// Returns the largest timestamp of the batches.
    pub fn largest_timestamp(&self) -> Millis {
        self.largest.unwrap_or(Millis::NONE)
    }

    pub fn offset_entry(&self, before: Option<&OffsetEntry>, entry: &OffsetEntry) -> Result<(), WrongEntry> {
        check_order(before, entry)?;
        match self.last_offsets.get(&entry.position.into()).copied().flatten() {
            None => Err(WrongEntry::Position(entry.position)),
            Some(last) if last != entry.offset => Err(WrongEntry::LastOffset(last)),
            Some(_) => Ok(()),
        }
    }

    pub fn time_entry(&self, before: Option<&TimeEntry>, entry: &TimeEntry) -> Result<(), WrongEntry> {
        check_order(before, entry)?;
        let found = self.timestamps.get(&entry.offset).copied().flatten();
        let (batch, largest) = found.ok_or(WrongEntry::NoBatch(entry.offset))?;
        match (batch.offset == entry.offset, batch.timestamp == entry.timestamp) {
            (false, false) => Err(WrongEntry::NoBatch(entry.offset)),
            (true, false) => Err(WrongEntry::Timestamp(batch.timestamp)),
            (_, true) if largest != entry.timestamp => Err(WrongEntry::NotLargest),
            (false, true) => Err(WrongEntry::InsideBatch(entry.offset)),
            (true, true) => Ok(()),
        }
    }

    pub fn aborted_txn(&self, before: Option<&AbortedTxn>, entry: &AbortedTxn) -> Result<(), WrongEntry> {
        check_order(before, entry)?;
        match self.aborts.get(&entry.last_offset) {
            _ if entry.first_offset > entry.last_offset => Err(WrongEntry::Order),
            _ if entry.last_stable_offset.0.saturating_sub(1) > entry.last_offset.0 => {
                Err(WrongEntry::LastStable)
            }
            None => Err(WrongEntry::NoMarker(entry.last_offset)),
            Some((id, _)) if *id != entry.producer_id => Err(WrongEntry::Producer(*id)),
            Some(_) => Ok(()),
        }
    }

    /// Returns whether `entries`, which are in order, cover all records that a marker of the segment aborts in it.
    pub fn are_aborts_indexed(&self, entries: &[AbortedTxn]) -> bool {
        self.aborts.iter().all(|(marker, (_, first))| {
            let entry = entries.binary_search_by_key(marker, |entry| entry.last_offset);
            first.is_none_or(|first| entry.is_ok_and(|at| entries[at].first_offset <= first))
        })
    }
}

fn check_order<E: IndexEntry>(before: Option<&E>, entry: &E) -> Result<(), WrongEntry> {
    if before.is_none_or(|before| before.precedes(entry)) { Ok(()) } else { Err(WrongEntry::Order) }
}
