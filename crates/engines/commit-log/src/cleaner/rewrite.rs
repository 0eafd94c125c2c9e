//! The second pass: writes the retained records of a group of segments to a new segment.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchBuilder, BatchHeader, Codec, Compression, Record, RecordIter};

use super::offset_map::OffsetMap;
use super::source::{Source, legacy_records, parse};
use super::transactions::CleanedTransactions;
use super::{Meter, Rules};
use crate::error::StorageError;
use crate::scan::BatchAt;
use crate::segment::Segment;
use crate::segment_writer::SegmentWriter;
use crate::view::aborted_between;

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

/// Writes the retained records of `group` to `.cleaned` files and syncs them. `all` are the log's segments.
pub(super) fn rewrite_group(
    source: &Source,
    all: &[Arc<Segment>],
    group: &[Arc<Segment>],
    map: &OffsetMap,
    rules: &Rules,
    transactions: &mut CleanedTransactions,
    meter: &mut Meter<'_>,
) -> Result<Arc<Segment>, StorageError> {
    let created = group.last().map_or(rules.now, |last| last.created);
    let output = SegmentWriter::beside(&group[0], group[0].base_offset, created, rules.index_interval_bytes)?;
    Pass { source, map, rules, transactions, meter }.group(all, group, output)
}

struct Pass<'a, 'm> {
    source: &'a Source,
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
        mut output: SegmentWriter,
    ) -> Result<Arc<Segment>, StorageError> {
        for segment in group {
            let next = all[all.partition_point(|it| it.base_offset <= segment.base_offset)].base_offset;
            // The marker, and therefore its index entry, may be in a later segment.
            self.transactions.add(aborted_between(all, segment.base_offset, next)?);
            self.segment(segment, &mut output)?;
        }
        self.meter.wrote(output.size_bytes());
        let modified = group.last().map(|last| last.modified()).transpose()?.unwrap_or(self.rules.now);
        output.finish(modified)
    }

    fn segment(&mut self, segment: &Arc<Segment>, output: &mut SegmentWriter) -> Result<(), StorageError> {
        let path = || segment.log.path();
        let keep_legacy_deletes = segment.modified()? > self.rules.legacy_horizon;
        let mut scan = self.source.scan(segment)?;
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
        output: &mut SegmentWriter,
        path: impl Fn() -> PathBuf + Copy,
    ) -> Result<(), StorageError> {
        let header = &at.header;
        let can_discard = if header.is_control() {
            self.transactions.on_control_batch(at, Some(&output.segment().txn_index))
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
                add_built(output, &BatchBuilder::like(&emptied).build())?;
            }
            return Ok(());
        }
        let needs_horizon = (has_tombstone || marker_of_nothing) && header.delete_horizon().is_none();
        if kept == header.record_count as u64 && !needs_horizon {
            return output.add(at.bytes, header);
        }
        let mut builder = BatchBuilder::like(header);
        if needs_horizon {
            builder = builder.delete_horizon(self.rules.now + self.rules.delete_retention_ms);
        }
        let kept = records.into_iter().flatten().flatten().filter(|record| self.stays(header, record));
        kept.for_each(|record| builder.append_record(&record));
        add_built(output, &builder.build())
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
        output: &mut SegmentWriter,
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
            return output.add(at.bytes, &at.header);
        }
        let attributes = at.bytes.get(17).copied().unwrap_or_default();
        let codec = Codec::from_id(attributes & 7).unwrap_or(Codec::None);
        let mut builder = BatchBuilder::new(Compression::of(codec)).base_offset(first.offset);
        if at.magic == 1 && attributes as i8 & LegacyEntry::LOG_APPEND_TIME != 0 {
            builder = builder.log_append_time(first.timestamp);
        }
        kept.iter().for_each(|record| builder.append_record(record));
        add_built(output, &builder.build())
    }
}

fn add_built(output: &mut SegmentWriter, bytes: &Bytes) -> Result<(), StorageError> {
    let batch = Batch::parse(bytes)
        .map_err(|error| StorageError::corrupt(output.segment().log.path(), error.to_string()))?;
    output.add(bytes, &batch.header)
}
