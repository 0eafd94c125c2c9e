//! Reads the batches of a segment for both passes of a cleaning.

use std::path::PathBuf;

use bytes::Bytes;
use ottla_model::Offset;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, Record};

use crate::error::StorageError;
use crate::scan::{BatchAt, BatchScan, Walk};
use crate::segment::Segment;

/// A scan that fails at a damaged batch. A rewrite would hide a wrong checksum behind a new one. A wrong base offset,
/// which no checksum covers, would let an old record replace newer ones, or extend the cleaning to the active segment.
pub(super) struct SourceScan<'a> {
    segment: &'a Segment,
    scan: BatchScan,
    /// The offset after the previous batch.
    next_offset: Offset,
}

impl<'a> SourceScan<'a> {
    pub fn new(segment: &'a Segment) -> Result<Self, StorageError> {
        Ok(Self { segment, scan: segment.scan(0, Walk::Bodies)?, next_offset: Offset::ZERO })
    }

    /// Returns the next batch, or `None` at the end of the segment.
    pub fn next(&mut self) -> Result<Option<BatchAt<'_>>, StorageError> {
        let Some(at) = self.scan.next()? else { return Ok(None) };
        at.verify_crc(&self.segment.log)?;
        if at.header.base_offset < self.next_offset || !self.segment.may_hold(at.header.last_offset()) {
            let reason = format!(
                "the batch at position {} has base offset {}, which overlaps the previous batch or another segment",
                at.position, at.header.base_offset,
            );
            return Err(StorageError::corrupt(self.segment.log.path(), reason));
        }
        self.next_offset = at.header.next_offset();
        Ok(Some(at))
    }
}

/// A batch of its bytes in a segment.
pub(super) fn parse(bytes: &[u8], path: impl Fn() -> PathBuf) -> Result<Batch, StorageError> {
    Batch::parse(&Bytes::copy_from_slice(bytes))
        .map_err(|error| StorageError::corrupt(path(), error.to_string()))
}

/// The records of an entry of format 0 or 1.
pub(super) fn legacy_records(
    at: &BatchAt<'_>,
    bytes_max: usize,
    path: impl Fn() -> PathBuf,
) -> Result<Vec<Record>, StorageError> {
    let bytes = Bytes::copy_from_slice(at.bytes);
    let records = LegacyEntry::split_first(&bytes)
        .and_then(|entry| entry.map_or_else(|| Ok(Vec::new()), |(entry, _)| entry.records(bytes_max)));
    records.map_err(|error| StorageError::corrupt(path(), error.to_string()))
}
