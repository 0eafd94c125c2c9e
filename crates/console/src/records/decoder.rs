//! Decompresses and searches fetched batches, and copies the wanted records out of them.
//!
//! Any producer can write a small batch that decompresses to hundreds of MiB, or to millions of records or headers.
//! A run therefore holds one decompressed batch at a time, copies a bounded part of it, and ends after bounded work.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use ottla_admin::decode::RecordDecoder;
use ottla_admin::filter::Path;
use ottla_client::RecordRef;
use ottla_client::consumer::{EncodedBatch, RecordBatch};

use super::excerpt::{self, Entry, Excerpt, Oversized};
use super::query::Filter;
use crate::failure::Result;

/// The time after which a search returns. The work of decoding a record by its schema does not follow from its size.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(500);

/// The offsets to read in each partition.
pub type Ranges = BTreeMap<i32, Range<i64>>;

/// The matching records to copy from one batch.
#[derive(Clone, Copy)]
pub struct Keep {
    pub end: End,
    pub records: usize,
    /// Copying stops after the record that exceeds this size, so that the caller notices the excess.
    pub bytes: usize,
    /// The most bytes to copy of each record's key, value and headers.
    pub part_bytes: usize,
}

/// The end of a batch from which records are copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The newer matches are left for the next run.
    Oldest,
    /// The older matches are only counted.
    Newest,
}

pub struct Decoder {
    pub filter: Filter,
    pub columns: Vec<Path>,
    /// Decodes keys and values for the search.
    pub parts: Option<RecordDecoder>,
    pub keep: Keep,
    /// The limit on decompressing one batch, and the work after which a run ends.
    pub batch_bytes_max: usize,
}

/// The result of one run.
#[derive(Default)]
pub struct Decoded {
    /// In offset order within each partition.
    pub entries: Vec<Entry>,
    /// The batches and the offsets that are left to read.
    pub rest: Vec<EncodedBatch>,
    pub ranges: Ranges,
    pub records_read: usize,
    pub records_matched: usize,
    pub bytes_read: usize,
    bytes_copied: usize,
    /// Includes the records outside the ranges, and batches that were too large.
    bytes_decoded: usize,
    /// When the search decoded its first record.
    began: Option<Instant>,
    /// Whether the search has used up its time.
    is_late: bool,
}

impl Decoder {
    /// Reads the records of `batches` that are within `ranges`. This blocks the thread.
    pub fn run(mut self, batches: Vec<EncodedBatch>, mut ranges: Ranges) -> Result<Decoded> {
        let (mut decoded, mut deferred) = (Decoded::default(), BTreeSet::new());
        for batch in batches {
            let (index, offsets) = (batch.partition().partition, batch.offsets());
            let Some(range) = ranges.get_mut(&index) else { continue };
            let is_spent = decoded.is_late
                || decoded.bytes_decoded >= self.batch_bytes_max
                || decoded.bytes_copied > self.keep.bytes;
            let wanted =
                offsets.start.0.clamp(range.start, range.end)..offsets.end.0.clamp(range.start, range.end);
            if !is_spent && !deferred.contains(&index) {
                range.start = self.read(&batch, wanted.clone(), &mut decoded)?;
            }
            if range.start < wanted.end {
                deferred.insert(index);
                decoded.rest.push(batch);
            }
        }
        Ok(Decoded { ranges, ..decoded })
    }

    /// Reads these offsets of a batch, and returns the offset at which reading continues.
    fn read(&mut self, batch: &EncodedBatch, wanted: Range<i64>, decoded: &mut Decoded) -> Result<i64> {
        if wanted.is_empty() {
            return Ok(wanted.end);
        }
        let Some(records) = batch.decode(self.batch_bytes_max)? else {
            decoded.bytes_decoded += self.batch_bytes_max;
            decoded.entries.push(Entry::Oversized(Oversized::new(batch, self.batch_bytes_max)));
            return Ok(wanted.end);
        };
        let (mut matches, next) = self.search(&records, wanted, decoded)?;
        let (first, mut bytes) = (decoded.entries.len(), 0);
        let pop = if self.keep.end == End::Oldest { VecDeque::pop_front } else { VecDeque::pop_back };
        while bytes <= self.keep.bytes
            && let Some(record) = pop(&mut matches)
        {
            let excerpt = Excerpt::new(&record, self.keep.part_bytes, self.parts.as_ref(), &self.columns);
            bytes += excerpt.bytes;
            decoded.entries.push(Entry::Record(Box::new(excerpt)));
        }
        decoded.bytes_copied += bytes;
        if self.keep.end == End::Newest {
            decoded.entries[first..].reverse();
            return Ok(next);
        }
        Ok(matches.front().map_or(next, |uncopied| uncopied.offset().0))
    }

    /// Returns the oldest or the newest matches among these offsets, and the first offset that was not searched.
    fn search<'a>(
        &mut self,
        records: &'a RecordBatch,
        mut wanted: Range<i64>,
        decoded: &mut Decoded,
    ) -> Result<(VecDeque<RecordRef<'a>>, i64)> {
        let mut matches = VecDeque::new();
        decoded.bytes_decoded += records.buffer_bytes();
        for record in records {
            let offset = record.offset().0;
            let is_full = self.keep.end == End::Oldest && matches.len() == self.keep.records;
            if offset >= wanted.end || is_full || decoded.is_late {
                return Ok((matches, offset.clamp(wanted.start, wanted.end)));
            }
            if offset < wanted.start {
                continue;
            }
            wanted.start = offset + 1;
            decoded.records_read += 1;
            decoded.bytes_read += excerpt::size(&record);
            let parts =
                self.parts.as_ref().filter(|it| !self.filter.is_empty() && it.applies_to(&(&record).into()));
            let began = parts.map(|_| *decoded.began.get_or_insert_with(Instant::now));
            let is_match = self.filter.matches(&record, parts)?;
            decoded.is_late = began.is_some_and(|began| began.elapsed() > SEARCH_TIME_MAX);
            if is_match {
                decoded.records_matched += 1;
                matches.push_back(record);
            }
            if matches.len() > self.keep.records {
                matches.pop_front();
            }
        }
        Ok((matches, wanted.end))
    }
}
