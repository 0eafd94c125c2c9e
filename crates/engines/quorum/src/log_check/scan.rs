//! Reads the segment files of the metadata log without changing them, and finds the first damage.
//!
//! The checksum does not cover a batch's length, base offset or leader epoch. The metadata log is never compacted, so
//! these can be checked too: its offsets have no gaps, and every epoch begins with a control batch.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::names::{self, offset_file, parse_offset_file};
use ottla_commit_log::{Disk, DiskFile, IoContext, OpenMode, StorageError};
use ottla_model::{LeaderEpoch, Offset, ProducerId};
use ottla_record::{Batch, BatchError, BatchHeader, HEADER_BYTES};

/// Bytes read from a file at a time.
const READ_BYTES: usize = 1 << 20;

/// The reason why the log cannot continue at a position.
#[derive(Debug, thiserror::Error)]
pub enum Flaw {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("the batch has base offset {0}")]
    BaseOffset(Offset),
    #[error("leader epoch {previous} is followed by a batch of epoch {found} that cannot begin an epoch")]
    Epoch { previous: LeaderEpoch, found: LeaderEpoch },
    #[error("the segment ends, but the next one begins at offset {0}")]
    NextSegment(Offset),
}

/// Checks that `batch` can directly follow `previous`.
pub fn check_follows(previous: &BatchHeader, batch: &BatchHeader) -> Result<(), Flaw> {
    if batch.base_offset != previous.next_offset() {
        return Err(Flaw::BaseOffset(batch.base_offset));
    }
    let (previous, found) = (previous.leader_epoch, batch.leader_epoch);
    if found < previous || (found > previous && !batch.is_control()) {
        return Err(Flaw::Epoch { previous, found });
    }
    Ok(())
}

/// The end of the valid part of the log.
#[derive(Clone, Copy, Debug)]
pub struct ValidEnd {
    /// An index into [`LogFiles::segments`].
    pub segment: usize,
    pub position: u64,
    pub offset: Offset,
    /// The epoch of the last valid batch, or 0 if there is none.
    pub epoch: LeaderEpoch,
}

/// The files in the directory of the metadata log.
pub struct LogFiles<'a> {
    pub disk: &'a dyn Disk,
    pub directory: &'a Path,
    /// The base offsets of the segments, ascending.
    pub segments: Vec<Offset>,
    /// The offsets of the producer snapshots, ascending.
    pub producer_snapshots: Vec<Offset>,
}

impl<'a> LogFiles<'a> {
    /// Lists the directory, which need not exist.
    pub fn list(disk: &'a dyn Disk, directory: &'a Path) -> Result<Self, StorageError> {
        let entries = match disk.list(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries.during("list", || directory.into())?,
        };
        let offsets =
            |suffix| entries.iter().filter_map(|entry| parse_offset_file(&entry.name, suffix)).collect();
        Ok(Self {
            disk,
            directory,
            segments: offsets(names::LOG),
            producer_snapshots: offsets(names::SNAPSHOT),
        })
    }

    pub fn segment_path(&self, segment: usize) -> PathBuf {
        self.directory.join(offset_file(self.segments[segment], names::LOG))
    }

    pub fn open(&self, segment: usize) -> Result<SegmentReader, StorageError> {
        let path = self.segment_path(segment);
        let file = self.disk.open(&path, OpenMode::Read).during("open", || path.clone())?;
        let len = file.len().during("read", || path.clone())?;
        Ok(SegmentReader { path, file, len, buffer: Bytes::new(), buffer_position: 0 })
    }

    /// Returns where the valid batches end, and the flaw there unless that is the end of the log.
    pub fn scan(&self) -> Result<(ValidEnd, Option<Flaw>), StorageError> {
        let mut end = ValidEnd { segment: 0, position: 0, offset: Offset::ZERO, epoch: LeaderEpoch(0) };
        let mut previous: Option<BatchHeader> = None;
        // The start of the previous batch, if it is the only one in its epoch so far.
        let mut epoch_start = None;
        for (segment, &base_offset) in self.segments.iter().enumerate() {
            if segment > 0 && base_offset != end.offset {
                return Ok((end, Some(Flaw::NextSegment(base_offset))));
            }
            end = ValidEnd { segment, position: 0, offset: base_offset, ..end };
            let mut reader = self.open(segment)?;
            while end.position < reader.len {
                let header = match reader.batch_at(end.position)? {
                    Ok(header) if header.base_offset == end.offset => header,
                    Ok(header) => return Ok((end, Some(Flaw::BaseOffset(header.base_offset)))),
                    Err(error) => return Ok((end, Some(error.into()))),
                };
                if let Some(Err(flaw)) = previous.map(|previous| check_follows(&previous, &header)) {
                    // If no other batch confirms the previous epoch, that one may be the damaged value.
                    return Ok((epoch_start.unwrap_or(end), Some(flaw)));
                }
                let begins_epoch =
                    previous.is_none_or(|previous| previous.leader_epoch != header.leader_epoch);
                epoch_start = begins_epoch.then_some(end);
                previous = Some(header);
                end.position += header.size_bytes() as u64;
                (end.offset, end.epoch) = (header.next_offset(), header.leader_epoch);
            }
        }
        Ok((end, None))
    }

    /// Visits the batches with a valid checksum after the one at `end`, until `is_last` returns true. Returns whether
    /// it did.
    pub fn any_batch_after(
        &self,
        end: ValidEnd,
        mut is_last: impl FnMut(&BatchHeader) -> bool,
    ) -> Result<bool, StorageError> {
        let mut from = end.position + 1;
        for segment in end.segment..self.segments.len() {
            let mut reader = self.open(segment)?;
            while let Some((position, header)) = reader.find_batch(from)? {
                if is_last(&header) {
                    return Ok(true);
                }
                from = position + header.size_bytes() as u64;
            }
            from = 0;
        }
        Ok(false)
    }
}

/// A buffered reader of one segment file.
pub struct SegmentReader {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    pub len: u64,
    buffer: Bytes,
    buffer_position: u64,
}

impl SegmentReader {
    /// Returns `count` bytes from `position` on, or fewer at the end of the file.
    pub fn bytes(&mut self, position: u64, count: usize) -> Result<Bytes, StorageError> {
        let left = usize::try_from(self.len.saturating_sub(position)).unwrap_or(usize::MAX);
        let count = count.min(left);
        let buffer_end = self.buffer_position + self.buffer.len() as u64;
        if position < self.buffer_position || position + count as u64 > buffer_end {
            let mut buffer = vec![0; count.max(READ_BYTES).min(left)];
            self.file.read_exact_at(&mut buffer, position).during("read", || self.path.clone())?;
            (self.buffer, self.buffer_position) = (buffer.into(), position);
        }
        let start = (position - self.buffer_position) as usize;
        Ok(self.buffer.slice(start..start + count))
    }

    /// Returns the header of the batch at `position`, if that batch is complete and its checksum is valid.
    pub fn batch_at(&mut self, position: u64) -> Result<Result<BatchHeader, BatchError>, StorageError> {
        let size = match BatchHeader::parse(&self.bytes(position, HEADER_BYTES)?) {
            Ok(header) => header.size_bytes(),
            Err(error) => return Ok(Err(error)),
        };
        let batch = Batch::parse(&self.bytes(position, size)?);
        Ok(batch.and_then(|batch| batch.verify_crc().map(|()| batch.header)))
    }

    /// Finds the first batch with a valid checksum at or after `from`. It tries every position, because the length of
    /// a damaged batch cannot be trusted.
    pub fn find_batch(&mut self, from: u64) -> Result<Option<(u64, BatchHeader)>, StorageError> {
        for position in from..self.len {
            let header = BatchHeader::parse(&self.bytes(position, HEADER_BYTES)?);
            if header.is_ok_and(|header| header.producer_id == ProducerId::NONE)
                && let Ok(header) = self.batch_at(position)?
            {
                return Ok(Some((position, header)));
            }
        }
        Ok(None)
    }
}
