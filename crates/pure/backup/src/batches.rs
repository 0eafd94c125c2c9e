//! Verifies the batches that a broker reads from a log for the backup.

use std::ops::Range;

use bytes::Bytes;
use ottla_model::Offset;
use ottla_protocol::DecodeError;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchError};

/// Why a log cannot be backed up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("invalid record batch: {0}")]
    Batch(#[from] BatchError),
    #[error("the batch at offset {0} is incomplete")]
    Incomplete(Offset),
    #[error("invalid record at offset {0}: {1}")]
    Record(Offset, DecodeError),
}

/// Calls `apply` for the batches in `offsets` that a read at their start has returned. The last one may be incomplete,
/// unless it is the first. Returns the offset of the next read, which is always higher.
pub(crate) fn read_batches(
    mut rest: Bytes,
    offsets: Range<Offset>,
    mut apply: impl FnMut(&Batch) -> Result<(), LogError>,
) -> Result<Offset, LogError> {
    let (mut position, size) = (offsets.start, rest.len());
    while let Some((batch, after)) = split_first(&rest)? {
        rest = after;
        if batch.header.base_offset >= offsets.end {
            break;
        }
        apply(&batch)?;
        position = position.max(batch.header.next_offset());
    }
    if size > 0 && rest.len() == size {
        return Err(LogError::Incomplete(offsets.start));
    }
    // A read that returns no batch in `offsets` shows that compaction has removed them all, so skip to the end.
    Ok(if position == offsets.start { offsets.end } else { position })
}

/// Verifies the first batch and splits it off. Compaction keeps the formats from before Kafka 0.11.
fn split_first(bytes: &Bytes) -> Result<Option<(Batch, Bytes)>, BatchError> {
    match Batch::split_first(bytes) {
        Ok(Some((batch, rest))) => batch.verify_crc().map(|()| Some((batch, rest))),
        Err(BatchError::Magic(0 | 1)) => {
            let Some((entry, rest)) = LegacyEntry::split_first(bytes)? else { return Ok(None) };
            entry.verify_crc()?;
            Ok(Some((entry.to_batch(Batch::MAX_DECOMPRESSED_BYTES)?, rest)))
        }
        other => other,
    }
}
