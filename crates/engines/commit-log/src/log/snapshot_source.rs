//! Reads the producer state at the base of a segment outside the log's writer.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{Millis, Offset};

use super::Log;
use super::replay::replay;
use crate::disk::read_file;
use crate::error::{IoContext, StorageError, is_missing_or_unreadable};
use crate::file_cache::FileCache;
use crate::names::{self, offset_file};
use crate::producer_state::{ProducerStates, decode_snapshot, encode_snapshot};
use crate::segment::{Segment, holder};

/// What is needed to read the producer snapshot at the base of a segment, or to rebuild it.
#[derive(Debug)]
pub(crate) struct SnapshotSource {
    offset: Offset,
    files: Arc<FileCache>,
    dir: PathBuf,
    /// The snapshots at or below `offset`, ascending.
    snapshots: Vec<Offset>,
    segments: Vec<Arc<Segment>>,
    now: Millis,
    expiration_ms: i64,
    retry_window_start: Offset,
}

impl SnapshotSource {
    pub(crate) fn of(log: &Log, offset: Offset, now: Millis) -> Self {
        Self {
            offset,
            files: log.files().clone(),
            dir: log.path.clone(),
            snapshots: log.snapshots.iter().copied().take_while(|it| *it <= offset).collect(),
            segments: log.segments[..=holder(&log.segments, offset)].to_vec(),
            now,
            expiration_ms: log.config.producer_id_expiration_ms,
            retry_window_start: log.retry_window_start(),
        }
    }

    /// Returns the contents of the snapshot. One that is missing or damaged is rebuilt from an earlier one.
    ///
    /// Errors: [`StorageError::Damaged`] if that needs a damaged range.
    pub(crate) fn read(&self) -> Result<Bytes, StorageError> {
        let (mut producers, mut from) = (ProducerStates::default(), Offset::ZERO);
        for &offset in self.snapshots.iter().rev() {
            let path = self.dir.join(offset_file(offset, names::SNAPSHOT));
            let bytes = match read_file(self.files.disk(), &path) {
                Err(error) if is_missing_or_unreadable(&error) => continue,
                read => read.during("read", || path)?,
            };
            let Ok(entries) = decode_snapshot(&bytes) else { continue };
            if offset == self.offset {
                return Ok(bytes.into());
            }
            (producers, from) =
                (ProducerStates::from_snapshot(&entries, self.now, self.expiration_ms), offset);
            break;
        }
        let replayed = replay(&self.segments, from..self.offset, producers)?;
        if let Some(skipped) = replayed.skipped.first() {
            skipped.segment.log.mark_suspect();
            return Err(skipped.segment.damage_error(&skipped.damage));
        }
        Ok(encode_snapshot(&replayed.producers.to_snapshot(self.retry_window_start)).into())
    }

    /// As [`Self::read`], but returns the producers.
    pub(crate) fn producers(&self) -> Result<ProducerStates, StorageError> {
        let entries =
            decode_snapshot(&self.read()?).expect("invariant: the snapshot has been decoded or built");
        Ok(ProducerStates::from_snapshot(&entries, self.now, self.expiration_ms))
    }
}
