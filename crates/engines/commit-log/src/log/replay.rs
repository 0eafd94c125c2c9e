//! Rebuilds producer states from disk: the newest usable snapshot, then the batches after it.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ottla_model::{Millis, Offset};

use crate::damage::Damage;
use crate::disk::{Disk, read_file};
use crate::error::{IoContext, StorageError, is_unreadable};
use crate::index::AbortedTxn;
use crate::integrity::inspection::window::Reads;
use crate::integrity::inspection::{Expected, Inspection, Step};
use crate::names::{self, offset_file};
use crate::producer_state::{ProducerStates, decode_snapshot};
use crate::scan::{BatchAt, Walk};
use crate::segment::{Segment, Staleness, holder, remove_if_there};

/// Producer states, and the damaged ranges without which they were built.
pub(super) struct Replayed {
    pub producers: ProducerStates,
    pub skipped: Vec<Skipped>,
}

pub(super) struct Skipped {
    pub segment: Arc<Segment>,
    pub damage: Damage,
    staleness: Staleness,
}

impl Replayed {
    pub fn skip(&mut self, segment: &Arc<Segment>, damage: Damage) {
        let is_any_open = !self.producers.open_transactions().is_empty();
        let staleness = if is_any_open { Staleness::LacksMarker } else { Staleness::LacksBatches };
        self.skipped.push(Skipped { segment: segment.clone(), damage, staleness });
    }

    /// Returns the producers for the log's writer. It records the damage, so that they are rebuilt after the repair.
    pub fn adopt(self) -> ProducerStates {
        for Skipped { segment, damage, staleness } in self.skipped {
            segment.add_damage(&damage);
            segment.set_staleness(staleness.max(segment.staleness()));
        }
        self.producers
    }
}

/// Feeds one batch to the producer states; the aborted transaction it ends, if any.
pub(crate) fn replay_batch(batch: &BatchAt<'_>, producers: &mut ProducerStates) -> Option<AbortedTxn> {
    let header = &batch.header;
    if batch.magic < 2 || !header.has_producer_id() {
        return None;
    } else if !header.is_control() {
        producers.append_data(header);
        return None;
    }
    producers.append_marker(header, batch.marker()?)
}

/// Feeds the good batches whose base offsets are in `offsets` to the producer states.
pub(super) fn replay(
    segments: &[Arc<Segment>],
    offsets: Range<Offset>,
    producers: ProducerStates,
) -> Result<Replayed, StorageError> {
    let mut replayed = Replayed { producers, skipped: Vec::new() };
    let later = segments.iter().enumerate().skip(holder(segments, offsets.start));
    for (at, segment) in later.take_while(|(_, segment)| segment.base_offset.max(offsets.start) < offsets.end)
    {
        let end = segments.get(at + 1).map_or(Offset::MAX, |next| next.base_offset);
        let expected = Expected { batch_end: offsets.end, ..Expected::of(segment, end) };
        let mut inspection =
            Inspection::new(segment, segment.boundary_before(offsets.start)?, expected, Reads::LONG)?;
        while inspection.at.offset < offsets.end
            && let Some(step) = inspection.next()?
        {
            match step {
                Step::Batch(batch) if offsets.contains(&batch.header.base_offset) => {
                    _ = replay_batch(&batch, &mut replayed.producers)
                }
                Step::Damaged(mut damage) if damage.offsets.end > offsets.start => {
                    if damage.offsets.end == Offset::MAX {
                        damage.offsets.end = offsets.end;
                    }
                    replayed.skip(segment, damage);
                }
                _ => {}
            }
        }
    }
    Ok(replayed)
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
        // Damage ends the scan of this segment and marks it for an inspection.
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
        let bytes = match read_file(disk, &path) {
            Err(error) if is_unreadable(&error) => Vec::new(),
            read => read.during("read", || path.clone())?,
        };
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
