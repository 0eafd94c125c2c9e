//! Reads the batches of a segment for both passes of a cleaning.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, Record};

use crate::damage::exclusion::RewriteGuard;
use crate::error::StorageError;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::{CheckedScan, Origin};
use crate::scan::BatchAt;
use crate::segment::Segment;
use crate::view::LogView;

/// The log that a cleaning reads. A repair of it waits until this is dropped.
#[derive(Debug)]
pub(super) struct Source {
    pub view: LogView,
    changes: u64,
    _guard: RewriteGuard,
}

/// A scan that fails at damage. A rewrite would hide a wrong checksum behind a new one, and turn a missing segment into
/// a compacted range. A wrong base offset would let an old record replace newer ones.
pub(super) struct SourceScan(CheckedScan);

impl Source {
    pub fn new(view: LogView) -> Self {
        Self { changes: view.changes(), _guard: view.integrity.rewrites.begin_cleaning(), view }
    }

    pub fn scan(&self, segment: &Arc<Segment>) -> Result<SourceScan, StorageError> {
        Origin::as_of(&self.view, segment, self.changes).scan(Reads::LONG).map(SourceScan)
    }
}

impl SourceScan {
    /// Returns the next batch, or `None` at the end of the segment.
    pub fn next(&mut self) -> Result<Option<BatchAt<'_>>, StorageError> {
        let Origin { view, segment, .. } = &self.0.origin;
        if view.integrity.rewrites.must_stop_cleaning() {
            let (path, reason) = (view.partition().to_string().into(), "it is being repaired".to_owned());
            return Err(StorageError::Damaged { path, reason, end: segment.base_offset, is_lost: false });
        }
        self.0.next_batch()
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
