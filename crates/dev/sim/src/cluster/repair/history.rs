//! The checker: the acknowledged records, and what a read-committed consumer may receive instead of them.
//!
//! A producer chooses the outcome of a transaction at its start, and retries every request until it succeeds. So each
//! record below a last stable offset is known, with its offset and its outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::api::fetch::AbortedTransaction;
use ottla_record::Batches;
use ottla_record::control::ControlType;
use tokio::sync::Mutex;

use super::COMPACTED;
use super::counts::{Counts, Event};
use crate::cluster::journal::Journal;
use crate::cluster::layout::BROKERS;
use crate::cluster::session::{self, Checker, Partition};

pub type Session = session::Session<History>;

#[derive(Debug, Default)]
pub struct History {
    records: BTreeMap<(Partition, i64), Record>,
    /// The offsets of each key's committed records in the compacted partition.
    versions: BTreeMap<Bytes, BTreeSet<i64>>,
    /// The offsets of which the run has destroyed every copy.
    pub lost: BTreeSet<(Partition, i64)>,
    /// By broker: locked during a compaction.
    pub cleaners: [Arc<Mutex<()>>; BROKERS as usize],
    pub counts: Counts,
    pub journal: Journal,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Bytes,
    /// `None` for a tombstone.
    pub value: Option<Bytes>,
    pub is_committed: bool,
}

/// Records by offset.
pub type Fetched = BTreeMap<i64, Record>;

impl Checker for History {
    fn journal(&mut self) -> &mut Journal {
        &mut self.journal
    }
}

impl History {
    pub fn acknowledge(&mut self, partition: Partition, offset: i64, record: Record) {
        if partition == COMPACTED && record.is_committed {
            self.versions.entry(record.key.clone()).or_default().insert(offset);
        }
        if self.records.insert((partition, offset), record).is_some() {
            self.journal.fail(format!("offset {offset} of {partition} is acknowledged twice"));
        }
    }

    /// Returns the offset after the last acknowledged record.
    pub fn end(&self, partition: Partition) -> i64 {
        self.records
            .range((partition, 0)..(partition, i64::MAX))
            .next_back()
            .map_or(0, |((_, last), _)| last + 1)
    }

    /// Checks the result of a read-committed fetch. Returns its records and the next offset to fetch.
    pub fn check_fetch(
        &mut self,
        partition: Partition,
        from: i64,
        bytes: Bytes,
        aborted: Vec<AbortedTransaction>,
    ) -> Result<(Fetched, i64), String> {
        let (fetched, next) = decode(bytes, aborted, from)?;
        for (offset, found) in &fetched {
            match self.records.get(&(partition, *offset)) {
                Some(known) if known == found => {}
                Some(known) if !known.is_committed && found.is_committed => {
                    return Err(format!("the aborted record at offset {offset} is visible"));
                }
                known => return Err(format!("offset {offset} has {found:?} instead of {known:?}")),
            }
        }
        for (place @ (_, offset), known) in self.records.range((partition, from)..(partition, next)) {
            let is_obsolete =
                || !known.is_committed || known.value.is_none() || self.successor(*offset, known).is_some();
            if !(fetched.contains_key(offset)
                || partition == COMPACTED && is_obsolete()
                || self.lost.contains(place))
            {
                return Err(format!("the acknowledged record at offset {offset} is skipped"));
            }
        }
        self.counts.count(Event::RecordRead, fetched.len());
        Ok((fetched, next))
    }

    /// Checks that each key ends with its latest record, in all that a compacted replica has below `end`.
    pub fn check_keys(&self, log: &Fetched, end: i64) -> Result<(), String> {
        let committed = log.iter().filter(|(_, record)| record.is_committed);
        let last: BTreeMap<_, _> =
            committed.map(|(offset, record)| (&record.key, (*offset, record))).collect();
        for (offset, record) in last.into_values().filter(|(_, record)| record.value.is_some()) {
            if let Some(later) = self.successor(offset, record).filter(|later| *later < end) {
                return Err(format!("a deleted key is back: offset {offset} was replaced by offset {later}"));
            }
        }
        Ok(())
    }

    /// Returns the offset of the next committed record with the same key.
    fn successor(&self, offset: i64, record: &Record) -> Option<i64> {
        self.versions.get(&record.key)?.range(offset + 1..).next().copied()
    }
}

/// Interprets fetched bytes as a consumer that checks checksums does. Only the last batch may be incomplete.
fn decode(bytes: Bytes, mut aborted: Vec<AbortedTransaction>, from: i64) -> Result<(Fetched, i64), String> {
    let (mut fetched, mut next, mut aborting, mut rest) = (Fetched::new(), from, BTreeSet::new(), &bytes[..]);
    for batch in Batches::new(bytes.clone()).map_while(Result::ok) {
        let (header, producer_id) = (&batch.header, batch.header.producer_id.0);
        batch.verify_crc().map_err(|error| format!("after offset {next}: {error}"))?;
        if header.last_offset().0 < next || next > from && header.base_offset.0 < next {
            return Err(format!("a batch at offset {} follows offset {next}", header.base_offset));
        }
        (next, rest) = (header.next_offset().0, &rest[batch.bytes.len()..]);
        aborting.extend(aborted.extract_if(.., |it| it.first_offset < next).map(|it| it.producer_id));
        for record in batch.records().map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let (key, is_committed) = (record.key.unwrap_or_default(), !aborting.contains(&producer_id));
            if header.is_control() && ControlType::from_key(&key) == Some(ControlType::Abort) {
                aborting.remove(&producer_id);
            } else if !header.is_control() && record.offset.0 >= from {
                fetched.insert(record.offset.0, Record { key, value: record.value, is_committed });
            }
        }
    }
    let length = rest.get(8..).and_then(|it| it.first_chunk()).map(|it| i32::from_be_bytes(*it));
    match length.is_some_and(|length| next == from || i64::from(length) + 12 <= rest.len() as i64) {
        true => Err(format!("the bytes after offset {next} are no batch")),
        false => Ok((fetched, next)),
    }
}
