//! Reads the batches of a segment for both passes of a cleaning.

use std::path::PathBuf;

use bytes::Bytes;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, Record};

use crate::error::StorageError;
use crate::scan::BatchAt;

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
