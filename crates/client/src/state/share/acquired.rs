//! The records that one ShareFetch response acquired in one partition.
//!
//! A response contains complete batches, of which only some offsets may be acquired. An acquired offset may also have
//! no record, because of compaction or a transaction marker. It must be acknowledged as a gap, or it would be delivered
//! again after its lock has expired.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_model::{Monotonic, NodeId, Offset, TopicPartition, Uuid};
use ottla_protocol::api::share_fetch::AcquiredRecords;

use super::acknowledgements::{Acknowledgement, GAP, Run};
use crate::error::Result;
use crate::state::fetched::{Fetched, RecordBatch};

/// A partition by topic id and index.
pub type PartitionId = (Uuid, i32);

/// The share session in which records were acquired. Only that session can acknowledge them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub node: NodeId,
    pub session: u64,
    pub topic_id: Uuid,
    pub partition: TopicPartition,
}

/// Acquired records that the application has not received yet.
#[derive(Debug)]
pub struct Acquired {
    pub source: Source,
    /// The time by which the acquisition locks have certainly expired.
    pub expires_at: Monotonic,
    pub fetched: Fetched,
    /// The remaining records of the batch that is being read.
    open: Option<RecordBatch>,
    /// The remaining acquired offsets, in ascending order.
    ranges: VecDeque<AcquiredRecords>,
}

impl Acquired {
    pub fn new(
        source: Source,
        expires_at: Monotonic,
        records: Bytes,
        mut ranges: Vec<AcquiredRecords>,
        check_crcs: bool,
    ) -> Self {
        // Drop invalid and repeated offsets, so that each offset is delivered or skipped once.
        ranges.sort_by_key(|range| range.first_offset);
        let mut next = 0;
        ranges.retain_mut(|range| {
            range.first_offset = range.first_offset.max(next);
            let is_valid = (range.first_offset..i64::MAX).contains(&range.last_offset);
            next = if is_valid { range.last_offset + 1 } else { next };
            is_valid
        });
        let from = Offset(ranges.first().map_or(0, |range| range.first_offset));
        // The broker does not acquire the records of aborted transactions for a read-committed group.
        let fetched = Fetched::new(source.partition.clone(), 0, from, records, None, check_crcs);
        Self { source, expires_at, fetched, open: None, ranges: ranges.into() }
    }

    /// Returns up to `max` (not zero) records with consecutive offsets and the same delivery count, or `None` at the
    /// end. Appends the acknowledgements of the offsets that it skips to `skipped`.
    ///
    /// A corrupt batch is released and returned as an error. The next call continues after it.
    pub fn take(&mut self, max: usize, skipped: &mut Vec<Run>) -> Result<Option<RecordBatch>> {
        const RELEASE: i8 = Acknowledgement::Release as i8;
        while let Some(&AcquiredRecords { first_offset, last_offset, delivery_count }) = self.ranges.front() {
            let Some((open, next)) =
                self.open.as_mut().and_then(|open| open.first_offset().map(|at| (open, at.0)))
            else {
                match self.fetched.take(usize::MAX) {
                    Ok(Some(batch)) => self.open = Some(batch),
                    Ok(None) => {
                        self.skip_to(self.fetched.position().offset.0, GAP, skipped);
                        // Offsets after the last complete batch may have records, which a gap would discard.
                        self.skip_to(i64::MAX, RELEASE, skipped);
                    }
                    Err(error) => {
                        self.skip_to(self.fetched.position().offset.0, GAP, skipped);
                        let end = self.fetched.skip_batch().map_or(i64::MAX, |end| end.0);
                        self.skip_to(end, RELEASE, skipped);
                        return Err(error);
                    }
                }
                continue;
            };
            if next < first_offset {
                open.split_consecutive(
                    usize::try_from(first_offset.saturating_sub(next)).unwrap_or(usize::MAX),
                );
            } else if next > first_offset {
                self.skip_to(next, GAP, skipped);
            } else {
                let acquired = usize::try_from(last_offset - first_offset + 1).unwrap_or(usize::MAX);
                let batch = open.split_consecutive(max.min(acquired)).delivered(delivery_count);
                self.remove_below(next + batch.len() as i64, |_, _| {});
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Acknowledges the remaining offsets below `end` with `kind`.
    fn skip_to(&mut self, end: i64, kind: i8, skipped: &mut Vec<Run>) {
        self.remove_below(end, |first, last| skipped.push(Run { first, last, kind }));
    }

    /// Removes the offsets below `end`, and passes the first and the last of each range to `removed`.
    fn remove_below(&mut self, end: i64, mut removed: impl FnMut(i64, i64)) {
        while let Some(range) = self.ranges.front_mut().filter(|range| range.first_offset < end) {
            removed(range.first_offset, range.last_offset.min(end - 1));
            range.first_offset = end;
            self.ranges.pop_front_if(|range| range.last_offset < end);
        }
    }
}
