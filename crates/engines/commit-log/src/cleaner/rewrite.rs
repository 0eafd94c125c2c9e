//! The second pass: writes the retained records of a group of segments to a new segment.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{Millis, Offset};
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchBuilder, BatchHeader, Codec, Compression, Record, RecordIter};

use super::offset_map::OffsetMap;
use super::source::{SourceScan, legacy_records, parse};
use super::transactions::CleanedTransactions;
use super::{Meter, Rules};
use crate::error::{IoContext, StorageError};
use crate::file_cache::FileCache;
use crate::index::{OffsetEntry, TimeEntry};
use crate::names;
use crate::scan::BatchAt;
use crate::segment::{Segment, SegmentSizes};
use crate::view::aborted_between;

/// How much collects in memory before it is written.
const WRITE_BYTES: usize = 1 << 20;

/// What to do with a batch as a whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Retention {
    /// Remove it.
    Delete,
    /// Keep its records that stay; remove it if none does.
    DeleteEmpty,
    /// Keep it, even if no record stays.
    RetainEmpty,
}

/// Writes the retained records of `group` to `.cleaned` files and syncs them. `all` are the log's segments. The files
/// go into the group's current directory, because its original path may now belong to a new log of the same name.
pub(super) fn rewrite_group(
    files: &Arc<FileCache>,
    all: &[Arc<Segment>],
    group: &[Arc<Segment>],
    map: &OffsetMap,
    rules: &Rules,
    transactions: &mut CleanedTransactions,
    meter: &mut Meter<'_>,
) -> Result<Segment, StorageError> {
    let created = group.last().map_or(rules.now, |last| last.created);
    let source = group[0].log.path();
    let dir = source.parent().unwrap_or(&source);
    let new =
        || Segment::new(files, dir, group[0].base_offset, names::CLEANED, SegmentSizes::default(), created);
    let mut pass = Pass { map, rules, transactions, meter };
    let cleaned = pass.group(all, group, new());
    if cleaned.is_err() {
        // The disk may be full. Report the first error, not one from the cleanup.
        let _ = new().remove_files();
    }
    cleaned
}

struct Pass<'a, 'm> {
    map: &'a OffsetMap,
    rules: &'a Rules,
    transactions: &'a mut CleanedTransactions,
    meter: &'a mut Meter<'m>,
}

impl Pass<'_, '_> {
    fn group(
        &mut self,
        all: &[Arc<Segment>],
        group: &[Arc<Segment>],
        cleaned: Segment,
    ) -> Result<Segment, StorageError> {
        // An interrupted attempt may have left something.
        cleaned.remove_files()?;
        cleaned.create_files()?;
        let mut output = Output::new(cleaned, self.rules.index_interval_bytes);
        for (at, segment) in group.iter().enumerate() {
            let next = match group.get(at + 1) {
                Some(next) => next.base_offset,
                None => crate::log::next_offset(segment)?,
            };
            // The marker, and therefore its index entry, may be in a later segment.
            self.transactions.add(aborted_between(all, segment.base_offset, next)?);
            self.segment(segment, &mut output)?;
        }
        self.meter.wrote(output.size);
        let modified = group.last().map(|last| last.modified()).transpose()?.unwrap_or(self.rules.now);
        output.finish(modified)
    }

    fn segment(&mut self, segment: &Segment, output: &mut Output) -> Result<(), StorageError> {
        let path = || segment.log.path();
        let keep_legacy_deletes = segment.modified()? > self.rules.legacy_horizon;
        let mut scan = SourceScan::new(segment)?;
        while let Some(at) = scan.next()? {
            self.meter.stats.bytes_read += at.size() as u64;
            (self.meter.pace)(at.size() as u64);
            if at.magic < 2 {
                self.legacy(&at, keep_legacy_deletes, output, path)?;
            } else {
                self.batch(&at, output, path)?;
            }
        }
        Ok(())
    }

    fn batch(
        &mut self,
        at: &BatchAt<'_>,
        output: &mut Output,
        path: impl Fn() -> PathBuf + Copy,
    ) -> Result<(), StorageError> {
        let header = &at.header;
        let can_discard = if header.is_control() {
            self.transactions.on_control_batch(at, Some(&output.segment.txn_index))
        } else {
            self.transactions.on_data_batch(header)
        };
        let discard = can_discard
            && (!header.is_control()
                || header.delete_horizon().is_some_and(|horizon| horizon <= self.rules.now));
        let marker_of_nothing = can_discard && header.is_control();
        let retention = self.retention(header, discard);
        self.meter.stats.records_read += header.record_count as u64;
        if retention == Retention::Delete {
            return Ok(());
        }
        let batch = parse(at.bytes, path)?;
        let corrupt = |error: ottla_record::BatchError| StorageError::corrupt(path(), error.to_string());
        // Iterate twice instead of collecting, because a batch may hold far more records than bytes.
        let records = match discard {
            true => None,
            false => Some(batch.records_within(self.rules.batch_bytes_max).map_err(corrupt)?),
        };
        let (mut kept, mut has_tombstone) = (0, false);
        for record in records.iter().flat_map(RecordIter::clone) {
            let record = record.map_err(corrupt)?;
            if self.stays(header, &record) {
                has_tombstone |= record.value.is_none();
                kept += 1;
            }
        }
        self.meter.stats.records_kept += kept;
        if kept == 0 {
            if retention == Retention::RetainEmpty {
                let mut emptied = *header;
                emptied.attributes = header.attributes.with_codec(Codec::None).with_delete_horizon(false);
                output.add(BatchBuilder::like(&emptied).build())?;
            }
            return Ok(());
        }
        let needs_horizon = (has_tombstone || marker_of_nothing) && header.delete_horizon().is_none();
        if kept == header.record_count as u64 && !needs_horizon {
            return output.add(batch.bytes);
        }
        let mut builder = BatchBuilder::like(header);
        if needs_horizon {
            builder = builder.delete_horizon(self.rules.now + self.rules.delete_retention_ms);
        }
        let kept = records.into_iter().flatten().flatten().filter(|record| self.stays(header, record));
        kept.for_each(|record| builder.append_record(&record));
        output.add(builder.build())
    }

    fn retention(&self, header: &BatchHeader, discard: bool) -> Retention {
        let last_of_producer =
            self.rules.producers.get(&header.producer_id).filter(|_| header.has_producer_id());
        let is_last = last_of_producer.is_some_and(|last| match last.last_data_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.epoch,
        });
        // A transaction ends only after all of its batches were acknowledged.
        let first_retriable = last_of_producer.and_then(|last| last.first_retriable);
        let is_retriable =
            !header.is_transactional() && first_retriable.is_some_and(|first| header.base_offset >= first);
        if is_last || is_retriable || header.next_offset() == self.rules.upper_bound {
            Retention::RetainEmpty
        } else if discard {
            Retention::Delete
        } else {
            Retention::DeleteEmpty
        }
    }

    fn stays(&self, header: &BatchHeader, record: &Record) -> bool {
        if header.is_control() || record.offset > self.map.latest_offset() {
            return true;
        }
        let Some(key) = &record.key else { return false };
        let keeps_deletes = header.delete_horizon().is_none_or(|horizon| self.rules.now < horizon);
        record.offset >= self.map.get(key) && (record.value.is_some() || keeps_deletes)
    }

    /// An entry of format 0 or 1 stays as it is, goes, or becomes a batch of format 2.
    fn legacy(
        &mut self,
        at: &BatchAt<'_>,
        keep_deletes: bool,
        output: &mut Output,
        path: impl Fn() -> PathBuf + Copy,
    ) -> Result<(), StorageError> {
        let records = legacy_records(at, self.rules.batch_bytes_max, path)?;
        let count = records.len();
        let stays = |record: &Record| {
            record.offset > self.map.latest_offset()
                || record.key.as_ref().is_some_and(|key| {
                    record.offset >= self.map.get(key) && (record.value.is_some() || keep_deletes)
                })
        };
        let kept: Vec<Record> = records.into_iter().filter(stays).collect();
        self.meter.stats.records_read += count as u64;
        self.meter.stats.records_kept += kept.len() as u64;
        let Some(first) = kept.first() else { return Ok(()) };
        if kept.len() == count {
            return output.add_legacy(at);
        }
        let attributes = at.bytes.get(17).copied().unwrap_or_default();
        let codec = Codec::from_id(attributes & 7).unwrap_or(Codec::None);
        let mut builder = BatchBuilder::new(Compression::of(codec)).base_offset(first.offset);
        if at.magic == 1 && attributes as i8 & LegacyEntry::LOG_APPEND_TIME != 0 {
            builder = builder.log_append_time(first.timestamp);
        }
        kept.iter().for_each(|record| builder.append_record(record));
        output.add(builder.build())
    }
}

/// The new segment while it is written.
struct Output {
    segment: Segment,
    buffer: Vec<u8>,
    /// Bytes of the segment, the buffer included.
    size: u64,
    since_entry: u64,
    max: TimeEntry,
    last_indexed: Millis,
    index_interval_bytes: u64,
}

impl Output {
    fn new(segment: Segment, index_interval_bytes: u32) -> Self {
        let max = TimeEntry { timestamp: Millis::NONE, offset: segment.base_offset };
        Self {
            segment,
            buffer: Vec::new(),
            size: 0,
            since_entry: 0,
            max,
            last_indexed: Millis::NONE,
            index_interval_bytes: u64::from(index_interval_bytes),
        }
    }

    fn add(&mut self, bytes: Bytes) -> Result<(), StorageError> {
        let batch = Batch::parse(&bytes)
            .map_err(|error| StorageError::corrupt(self.segment.log.path(), error.to_string()))?;
        self.add_bytes(&bytes, batch.header.last_offset(), batch.header.max_timestamp)
    }

    fn add_legacy(&mut self, at: &BatchAt<'_>) -> Result<(), StorageError> {
        self.add_bytes(at.bytes, at.header.last_offset(), at.header.max_timestamp)
    }

    fn add_bytes(
        &mut self,
        bytes: &[u8],
        last_offset: Offset,
        max_timestamp: Millis,
    ) -> Result<(), StorageError> {
        let path = || self.segment.log.path();
        if max_timestamp > self.max.timestamp {
            self.max = TimeEntry { timestamp: max_timestamp, offset: last_offset };
        }
        if self.since_entry > self.index_interval_bytes {
            let entry = OffsetEntry { offset: last_offset, position: self.size as u32 };
            self.segment.index.push(entry).during("write", path)?;
            if self.max.timestamp > self.last_indexed {
                self.last_indexed = self.max.timestamp;
                self.segment.time_index.push(self.max).during("write", path)?;
            }
            self.since_entry = 0;
        }
        self.since_entry += bytes.len() as u64;
        self.size += bytes.len() as u64;
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), StorageError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let position = self.size - self.buffer.len() as u64;
        self.segment
            .file()?
            .write_all_at(&self.buffer, position)
            .during("write", || self.segment.log.path())?;
        self.buffer.clear();
        Ok(())
    }

    /// Makes the segment durable; its modification time is that of the last source.
    fn finish(mut self, modified: Millis) -> Result<Segment, StorageError> {
        self.write()?;
        let segment = self.segment;
        segment.set_size(self.size);
        segment.set_max_timestamp(self.max);
        segment.become_inactive()?;
        segment.file()?.sync().during("sync", || segment.log.path())?;
        segment.sync_indexes()?;
        let path = segment.log.path();
        segment.log.disk().set_modified_ms(&path, modified.0).during("stat", || path)?;
        Ok(segment)
    }
}
