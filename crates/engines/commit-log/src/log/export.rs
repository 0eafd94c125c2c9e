//! Prepares a closed segment for its copy to a tier.
//!
//! The copy will replace the segment on every replica, so each batch is verified in the buffer that is sent. The same
//! pass builds the offset and time indexes, whose files have no checksum.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{Millis, Offset};
use parking_lot::Mutex;

use super::Log;
use super::snapshot_source::SnapshotSource;
use crate::checkpoint::EpochEntry;
use crate::error::{IoContext, StorageError, is_unreadable};
use crate::index::{AbortedTxn, IndexEntry};
use crate::integrity::index_builder::IndexBuilder;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::Origin;
use crate::integrity::uploads::Verifier;
use crate::segment::{Segment, holder};

/// A closed segment to export. Its methods block, and can run on any thread.
#[derive(Debug)]
#[must_use]
pub struct ExportJob {
    segment: Arc<Segment>,
    origin: Origin,
    end: Offset,
    later_bytes: u64,
    index_interval_bytes: u32,
    epochs: Vec<EpochEntry>,
    snapshot: SnapshotSource,
}

/// A segment that is read once, from its start, with the contents of the files that belong to it.
#[derive(Debug)]
pub struct ExportedSegment {
    segment: Arc<Segment>,
    origin: Origin,
    verifier: Mutex<Verifier>,
    aborted: Vec<AbortedTxn>,
    /// From the base offset to that of the next segment.
    pub offsets: Range<Offset>,
    pub size_bytes: u64,
    /// The file's modification time if no record has a timestamp.
    pub max_timestamp: Millis,
    pub txn_index: Vec<u8>,
    /// The producers at the end of the segment.
    pub producer_snapshot: Bytes,
    /// The log's leader epochs up to the end of the segment.
    pub epochs: Vec<EpochEntry>,
}

/// The indexes that reading a segment has built.
#[derive(Debug)]
pub struct ExportedIndexes {
    pub offset_index: Vec<u8>,
    pub time_index: Vec<u8>,
}

impl Log {
    /// Returns the job for the segment that holds `offset`, if it is closed and below the last stable offset.
    pub fn export_job(&self, offset: Offset, now: Millis) -> Option<ExportJob> {
        let at = holder(&self.segments, offset);
        let end = self.segments.get(at + 1)?.base_offset;
        (offset < end && end <= self.last_stable_offset() && !self.is_offline()).then(|| ExportJob {
            segment: self.segments[at].clone(),
            origin: Origin::new(&self.view, &self.segments[at]),
            end,
            later_bytes: self.segments[at + 1..].iter().map(|it| it.size_bytes()).sum(),
            index_interval_bytes: self.config.index_interval_bytes,
            epochs: self.epochs.entries().iter().copied().take_while(|it| it.start_offset < end).collect(),
            snapshot: SnapshotSource::of(self, end, now),
        })
    }
}

impl ExportJob {
    pub fn offsets(&self) -> Range<Offset> {
        self.segment.base_offset..self.end
    }

    /// Returns the size of the segments after this one.
    pub fn later_bytes(&self) -> u64 {
        self.later_bytes
    }

    /// Returns the largest timestamp without reading the whole segment.
    pub fn max_timestamp(&self) -> Result<Millis, StorageError> {
        self.segment.largest_timestamp()
    }

    /// Reads everything except the batches.
    pub fn run(self) -> Result<ExportedSegment, StorageError> {
        let Self { segment, origin, end, epochs, .. } = self;
        let (base, size_bytes) = (segment.base_offset, segment.size_bytes());
        if let Some(damage) = segment.damage().first() {
            return Err(segment.damage_error(damage));
        }
        segment.expire_txn_index_check();
        segment.check_txn_index()?;
        let aborted = segment.in_txn_index(segment.txn_index.entries())?;
        let builder = IndexBuilder::new(&segment, self.index_interval_bytes);
        Ok(ExportedSegment {
            verifier: Mutex::new(Verifier::new(builder, end, size_bytes, origin.view.epochs())),
            offsets: base..end,
            size_bytes,
            max_timestamp: match segment.max_timestamp()?.timestamp {
                Millis(..0) => segment.modified()?,
                timestamp => timestamp,
            },
            txn_index: encode(&aborted, base),
            producer_snapshot: self.snapshot.read()?,
            epochs,
            segment,
            origin,
            aborted,
        })
    }
}

impl ExportedSegment {
    /// Fills `buffer` with the next bytes of the segment file, and verifies the batches that end in them. Blocks.
    ///
    /// Errors: [`StorageError::Damaged`].
    pub fn read_next(&self, buffer: &mut [u8]) -> Result<(), StorageError> {
        let mut verifier = self.verifier.lock();
        let read = self.segment.file()?.read_exact_at(buffer, verifier.position());
        if read.as_ref().is_err_and(is_unreadable) {
            return Err(self.damage(&verifier));
        }
        read.inspect_err(|error| self.segment.log.report_read_error(error))
            .during("read", || self.segment.log.path())?;
        verifier.add(buffer).ok_or_else(|| self.damage(&verifier))
    }

    /// Returns the indexes, after all bytes have been read. Returns `None` if the batches contradict
    /// [`Self::max_timestamp`], which comes from the time index. The next export then has the right one.
    pub fn finish(&self) -> Result<Option<ExportedIndexes>, StorageError> {
        let verifier = self.verifier.lock();
        let (built, base) = (&verifier.indexes, self.offsets.start);
        if built.position < self.size_bytes {
            return Err(self.damage(&verifier));
        }
        if verifier.is_irregular || built.next_offset < self.offsets.end {
            self.inspect()?;
        }
        if !verifier.aborts.are_aborts_indexed(&self.aborted) {
            self.origin.record(|segment| segment.reject_txn_index("does not match its segment"));
        }
        self.segment.check_txn_index()?;
        let known = self.segment.max_timestamp()?.timestamp;
        if built.max_timestamp.timestamp.max(Millis::NONE) != known.max(Millis::NONE)
            || known >= Millis(0) && known != self.max_timestamp
        {
            self.segment.set_confirmed_max_timestamp(built.max_timestamp);
            return Ok(None);
        }
        let mut time_index = encode(&built.times, base);
        if built.max_timestamp.timestamp > built.last_indexed {
            built.max_timestamp.write_to(base, &mut time_index);
        }
        Ok(Some(ExportedIndexes { offset_index: encode(&built.offsets, base), time_index }))
    }

    /// Reads the segment again with all checks, and records its first damage.
    fn inspect(&self) -> Result<(), StorageError> {
        let mut scan = self.origin.scan(Reads::LONG)?;
        self.segment.log.blocking(|| {
            while scan.next_batch()?.is_some() {}
            Ok(())
        })
    }

    fn damage(&self, verifier: &Verifier) -> StorageError {
        let reason = format!("the batch at position {} is damaged", verifier.indexes.position);
        self.inspect().err().unwrap_or_else(|| StorageError::corrupt(self.segment.log.path(), reason))
    }
}

fn encode<E: IndexEntry>(entries: &[E], base_offset: Offset) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * E::BYTES);
    entries.iter().for_each(|entry| entry.write_to(base_offset, &mut bytes));
    bytes
}
