//! Scans the batches of a segment file.
//!
//! A scan reads ahead in chunks; a header scan skips bodies that extend past the chunk. Bytes that are not a batch are
//! an error, because a caller that ignored the rest of the segment would lose records. Only loading a log treats them
//! as the end. Either way the file is marked for an inspection, which records the damage. Entries of the legacy formats
//! 0 and 1 are treated as batches of one offset.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::crc::crc32c;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchHeader, HEADER_BYTES, RecordIter};

use crate::disk::DiskFile;
use crate::error::{IoContext, StorageError, is_unreadable};
use crate::file_cache::FileHandle;
use crate::producer_state::TxnMarker;

/// What [`Walk::Headers`] reads at a time: a few index intervals.
const HEADER_CHUNK_BYTES: usize = 16 << 10;
/// Batches of this size are skipped one by one.
const LARGE_BATCH_BYTES: usize = 4096;
/// What [`Walk::Bodies`] reads at a time.
const BODY_CHUNK_BYTES: usize = 1 << 20;
const CRC_START: usize = 21;

/// What the caller needs of each batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Walk {
    Headers,
    /// Complete batches. [`BatchAt::bytes`] is filled.
    Bodies,
}

/// The offsets that the batches in the first `bytes` of a file must have. No checksum covers a batch's base offset.
#[derive(Clone, Default, Debug)]
pub(crate) struct OffsetBounds {
    pub bytes: u64,
    pub offsets: Range<Offset>,
}

/// One batch in a file.
#[derive(Debug)]
pub(crate) struct BatchAt<'a> {
    pub position: u64,
    pub header: BatchHeader,
    /// Format: 2, or 0 and 1 (then only offsets and size of `header` mean something).
    pub magic: i8,
    /// The whole batch, or only its beginning for [`Walk::Headers`].
    pub bytes: &'a [u8],
}

impl BatchAt<'_> {
    pub(crate) fn size(&self) -> usize {
        self.header.size_bytes()
    }

    /// Returns the offset of the first record. The header of a compressed legacy entry has that of the last one.
    pub(crate) fn first_offset(&self) -> Offset {
        let legacy = || {
            let (entry, _) = LegacyEntry::split_first(&Bytes::copy_from_slice(self.bytes)).ok()??;
            Some(entry.records(Batch::MAX_DECOMPRESSED_BYTES).ok()?.first()?.offset)
        };
        (self.magic < 2).then(legacy).flatten().unwrap_or(self.header.base_offset)
    }

    /// Returns the transaction marker, if the batch is one.
    pub(crate) fn marker(&self) -> Option<TxnMarker> {
        let payload = self.bytes.get(HEADER_BYTES..).filter(|_| self.header.is_control())?;
        read_marker(&self.header, &Bytes::copy_from_slice(payload))
    }

    pub(crate) fn crc_matches(&self) -> bool {
        match self.magic {
            2 => self.bytes.get(CRC_START..).is_some_and(|body| crc32c(body) == self.header.crc),
            _ => {
                let bytes = Bytes::copy_from_slice(self.bytes);
                let entry = LegacyEntry::split_first(&bytes);
                matches!(entry, Ok(Some((entry, _))) if entry.verify_crc().is_ok())
            }
        }
    }
}

/// A walk over `[position, end)` of a file.
pub(crate) struct BatchScan {
    log: Arc<FileHandle>,
    /// `None` if the file is missing, which is damage like unreadable bytes.
    file: Option<Arc<dyn DiskFile>>,
    walk: Walk,
    chunk: Vec<u8>,
    /// File position of `chunk[0]`, and how much of it is filled and used up.
    chunk_position: u64,
    filled: usize,
    used: usize,
    end: u64,
    /// Whether the last batch was so large that reading ahead is a waste for [`Walk::Headers`].
    large: bool,
    ends_at_damage: bool,
    /// Whether the last read has failed with `EIO`, or for lack of a file.
    pub is_unreadable: bool,
    bounds: OffsetBounds,
}

impl BatchScan {
    pub(crate) fn new(
        log: &Arc<FileHandle>,
        position: u64,
        end: u64,
        walk: Walk,
    ) -> Result<Self, StorageError> {
        Ok(Self {
            log: log.clone(),
            file: log.get_unless_missing().during("open", || log.path())?,
            walk,
            chunk: Vec::new(),
            chunk_position: position,
            filled: 0,
            used: 0,
            end,
            large: false,
            ends_at_damage: false,
            is_unreadable: false,
            bounds: OffsetBounds::default(),
        })
    }

    /// Makes the scan treat a batch outside `bounds` as damage.
    pub(crate) fn within(self, bounds: OffsetBounds) -> Self {
        Self { bounds, ..self }
    }

    /// Returns the header and the format of the next batch without advancing, or `None` if no header is there.
    pub(crate) fn peek(&mut self) -> Result<Option<(BatchHeader, i8)>, StorageError> {
        let remaining = self.end.saturating_sub(self.position());
        if remaining == 0 || !self.fill(HEADER_BYTES.min(remaining as usize))? {
            return Ok(None);
        }
        Ok(parse_any(&self.chunk[self.used..self.filled]))
    }

    /// Makes the scan end, instead of failing, at the first bytes that are not a complete batch.
    pub(crate) fn until_damage(self) -> Self {
        Self { ends_at_damage: true, ..self }
    }

    pub(crate) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns the position after the last valid batch.
    pub(crate) fn position(&self) -> u64 {
        self.chunk_position + self.used as u64
    }

    /// The next batch; `None` at the end.
    ///
    /// Errors: [`StorageError::Corrupt`] if the next bytes are not a complete batch.
    pub(crate) fn next(&mut self) -> Result<Option<BatchAt<'_>>, StorageError> {
        let remaining = self.end.saturating_sub(self.position());
        if remaining == 0 {
            return Ok(None);
        }
        let head_bytes = HEADER_BYTES.min(remaining as usize);
        if !self.fill(head_bytes)? {
            return self.unfilled();
        }
        let Some((header, magic)) = parse_any(&self.chunk[self.used..self.filled]) else {
            return self.damage();
        };
        let size = header.size_bytes();
        if size as u64 > remaining {
            return self.damage();
        }
        if self.position() < self.bounds.bytes && !self.bounds.offsets.contains(&header.last_offset()) {
            return self.out_of_bounds(&header);
        }
        if self.walk == Walk::Bodies && !self.fill(size)? {
            return self.unfilled();
        }
        self.large = size >= LARGE_BATCH_BYTES;
        let (start, position) = (self.used, self.position());
        let end = (start + size).min(self.filled);
        if start + size <= self.filled {
            self.used += size;
        } else {
            // Skip the rest of the body without reading it.
            self.chunk_position = position + size as u64;
            (self.used, self.filled) = (0, 0);
        }
        Ok(Some(BatchAt { position, header, magic, bytes: &self.chunk[start..end] }))
    }

    /// Returns the result for bytes that could not be read. A file that ends early was truncated during the scan.
    #[cold]
    fn unfilled<T>(&self) -> Result<Option<T>, StorageError> {
        if self.is_unreadable { self.damage() } else { Ok(None) }
    }

    #[cold]
    fn damage<T>(&self) -> Result<Option<T>, StorageError> {
        self.log.mark_suspect();
        if self.ends_at_damage {
            return Ok(None);
        }
        Err(StorageError::corrupt(
            self.log.path(),
            format!("incomplete or invalid batch at position {}", self.position()),
        ))
    }

    #[cold]
    fn out_of_bounds<T>(&self, header: &BatchHeader) -> Result<Option<T>, StorageError> {
        self.log.mark_suspect();
        if self.ends_at_damage {
            return Ok(None);
        }
        let (position, base_offset, offsets) = (self.position(), header.base_offset, &self.bounds.offsets);
        let reason = format!(
            "the batch at position {position} has base offset {base_offset}, but the segment holds offsets {} to {}",
            offsets.start,
            offsets.end + -1,
        );
        Err(StorageError::corrupt(self.log.path(), reason))
    }

    /// Makes at least `needed` bytes from the current place available.
    fn fill(&mut self, needed: usize) -> Result<bool, StorageError> {
        if self.filled - self.used >= needed {
            return Ok(true);
        }
        let Some(file) = &self.file else {
            self.is_unreadable = true;
            return Ok(false);
        };
        self.chunk.copy_within(self.used..self.filled, 0);
        self.chunk_position += self.used as u64;
        self.filled -= self.used;
        self.used = 0;
        let wanted = match self.walk {
            Walk::Headers if self.large => HEADER_BYTES,
            // A search from an index entry usually ends within one index interval.
            Walk::Headers if self.chunk.is_empty() => LARGE_BATCH_BYTES + HEADER_BYTES,
            Walk::Headers => HEADER_CHUNK_BYTES,
            Walk::Bodies => BODY_CHUNK_BYTES,
        };
        let left = usize::try_from(self.end - self.chunk_position).unwrap_or(usize::MAX);
        let wanted = wanted.max(needed).min(left);
        if self.chunk.len() < wanted {
            self.chunk.resize(wanted, 0);
        }
        while self.filled < wanted {
            let position = self.chunk_position + self.filled as u64;
            let read = file.read_at(&mut self.chunk[self.filled..wanted], position);
            self.is_unreadable = read.as_ref().is_err_and(is_unreadable);
            match if self.is_unreadable { 0 } else { read.during("read", || self.log.path())? } {
                0 => break,
                n => self.filled += n,
            }
        }
        Ok(self.filled >= needed)
    }
}

/// A header of any format; of formats 0 and 1 only offset, size and (format 1, uncompressed) timestamp are known.
pub(crate) fn parse_any(bytes: &[u8]) -> Option<(BatchHeader, i8)> {
    let magic = *bytes.get(16)? as i8;
    match magic {
        2 => {
            let header = BatchHeader::parse(bytes).ok()?;
            (header.last_offset_delta >= 0 && header.record_count >= 0).then_some((header, magic))
        }
        0 | 1 => {
            let base_offset = Offset(i64::from_be_bytes(*bytes.first_chunk()?));
            let batch_length = i32::from_be_bytes(*bytes.get(8..)?.first_chunk()?);
            let max_timestamp = if magic == 1 {
                Millis(i64::from_be_bytes(*bytes.get(18..)?.first_chunk()?))
            } else {
                Millis::NONE
            };
            let header = BatchHeader {
                base_offset,
                batch_length,
                leader_epoch: LeaderEpoch::NONE,
                max_timestamp,
                base_timestamp: max_timestamp,
                record_count: 1,
                ..BatchHeader::default()
            };
            (batch_length >= 14).then_some((header, magic))
        }
        _ => None,
    }
}

/// The end-of-transaction marker in a control batch; `None` for other control records.
pub(crate) fn read_marker(header: &BatchHeader, payload: &Bytes) -> Option<TxnMarker> {
    let record = RecordIter::new(header, payload.clone()).next()?.ok()?;
    let marker = EndTxnMarker::parse(record.key.as_deref()?, record.value.as_deref()?)?;
    Some(TxnMarker {
        aborted: marker.result == TransactionResult::Abort,
        coordinator_epoch: marker.coordinator_epoch,
    })
}

/// Returns a batch of format 2 with other values in the two fields that its checksum does not cover.
pub(crate) fn stamp(batch: &[u8], base_offset: Offset, epoch: LeaderEpoch) -> Vec<u8> {
    [&base_offset.0.to_be_bytes(), &batch[8..12], &epoch.0.to_be_bytes(), &batch[16..]].concat()
}
