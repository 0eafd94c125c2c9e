//! Rebuilds producer states from disk: the newest usable snapshot, then the batches after it.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{Millis, Offset};
use ottla_record::{BatchHeader, HEADER_BYTES};

use super::append::read_marker;
use crate::disk::{Disk, read_file};
use crate::error::{IoContext, StorageError};
use crate::index::AbortedTxn;
use crate::names::{self, offset_file};
use crate::producer_state::{ProducerStates, decode_snapshot};
use crate::scan::{BatchAt, Walk};
use crate::segment::{Located, Segment, holder, remove_if_there};

/// Feeds one batch to the producer states; the aborted transaction it ends, if any.
pub(super) fn replay_batch(batch: &BatchAt<'_>, producers: &mut ProducerStates) -> Option<AbortedTxn> {
    let header = &batch.header;
    if batch.magic < 2 || !header.has_producer_id() {
        return None;
    }
    let payload = Bytes::copy_from_slice(batch.bytes.get(HEADER_BYTES..)?);
    replay_batch_parts(header, &payload, producers)
}

fn replay_batch_parts(
    header: &BatchHeader,
    payload: &Bytes,
    producers: &mut ProducerStates,
) -> Option<AbortedTxn> {
    if !header.is_control() {
        producers.append_data(header);
        return None;
    }
    producers.append_marker(header, read_marker(header, payload)?)
}

/// Feeds the batches in `[from, to)` to the producer states.
pub(super) fn replay(
    segments: &[Arc<Segment>],
    from: Offset,
    to: Offset,
    producers: &mut ProducerStates,
) -> Result<(), StorageError> {
    visit_batches(segments, from, to, |segment, batch| {
        if batch.magic < 2 || !batch.header.has_producer_id() {
            return Ok(());
        }
        if batch.header.is_control() && batch.bytes.len() < batch.size() {
            let located = Located {
                position: batch.position,
                size: batch.size(),
                base_offset: batch.header.base_offset,
                last_offset: batch.header.last_offset(),
                max_timestamp: batch.header.max_timestamp,
                magic: batch.magic,
            };
            let batch = segment.read_batch(located)?;
            replay_batch_parts(&batch.header, &batch.payload(), producers);
        } else if batch.header.is_control() {
            replay_batch(batch, producers);
        } else {
            producers.append_data(&batch.header);
        }
        Ok(())
    })
}

/// Calls `visit` with the header of each batch whose base offset is in `[from, to)`.
pub(super) fn visit_batches(
    segments: &[Arc<Segment>],
    from: Offset,
    to: Offset,
    mut visit: impl FnMut(&Segment, &BatchAt<'_>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    if from >= to {
        return Ok(());
    }
    let first = holder(segments, from);
    for segment in segments.iter().skip(first).take_while(|segment| segment.base_offset < to) {
        // Damage ends the scan of this segment but does not prevent opening the log. Readers detect it.
        let mut scan = segment.scan_from(from, Walk::Headers)?.until_damage();
        while let Some(batch) = scan.next()? {
            if batch.header.base_offset >= to {
                break;
            }
            if batch.header.base_offset >= from {
                visit(segment, &batch)?;
            }
        }
    }
    Ok(())
}

/// The newest usable snapshot at or below `end`; broken ones are removed. Without one: nothing, from offset 0.
pub(super) fn load_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    snapshots: &mut Vec<Offset>,
    end: Offset,
    now: Millis,
    expiration_ms: i64,
) -> Result<(ProducerStates, Offset), StorageError> {
    while let Some(at) = snapshots.iter().rposition(|offset| *offset <= end) {
        let offset = snapshots[at];
        let path = dir.join(offset_file(offset, names::SNAPSHOT));
        let bytes = read_file(disk, &path).during("read", || path.clone())?;
        match decode_snapshot(&bytes) {
            Ok(entries) => return Ok((ProducerStates::from_snapshot(&entries, now, expiration_ms), offset)),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "deleting an invalid producer snapshot");
                remove_if_there(disk, &path)?;
                snapshots.remove(at);
            }
        }
    }
    Ok((ProducerStates::default(), Offset::ZERO))
}
