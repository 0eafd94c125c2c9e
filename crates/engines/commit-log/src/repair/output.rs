//! The new segments of a repair while they are written, with their transaction indexes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{LeaderEpoch, Millis, Offset, ProducerId};

use crate::epoch_cache::EpochCache;
use crate::error::StorageError;
use crate::index::AbortedTxn;
use crate::integrity::inspection::window::Reads;
use crate::integrity::inspection::{Expected, Inspection, Step};
use crate::log::replay_batch;
use crate::producer_state::ProducerStates;
use crate::scan::{BatchAt, parse_any};
use crate::segment::Segment;
use crate::segment_writer::SegmentWriter;

/// The size that the format of the offset index allows.
pub(super) const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// Segments under `.cleaned` names. Dropping them removes their files, which would otherwise undo a later swap.
#[derive(Debug, Default)]
pub(super) struct NewSegments(pub Vec<Arc<Segment>>);

/// A writer of consecutive segments.
pub(super) struct Output {
    done: NewSegments,
    writer: SegmentWriter,
    /// The modification time of all files.
    pub modified: Millis,
    /// A new segment begins before a batch that would exceed this size.
    pub segment_bytes: u64,
    pub next_offset: Offset,
    /// The producers after the batches so far.
    pub producers: ProducerStates,
    /// The entries of the old transaction indexes, by their markers.
    pub old_aborts: BTreeMap<Offset, AbortedTxn>,
    /// The offset after each producer's last marker so far.
    marker_ends: BTreeMap<ProducerId, Offset>,
    pub epochs: Arc<EpochCache>,
    /// The runs of batches that contradict `epochs`.
    pub unexpected_epochs: Vec<(LeaderEpoch, Range<Offset>)>,
}

impl Output {
    /// Begins a segment with the base offset of `first`.
    pub fn new(first: &Segment, index_interval_bytes: u32, modified: Millis) -> Result<Self, StorageError> {
        Ok(Self {
            done: NewSegments::default(),
            writer: SegmentWriter::beside(first, first.base_offset, modified, index_interval_bytes)?,
            modified,
            segment_bytes: SEGMENT_BYTES_MAX,
            next_offset: first.base_offset,
            producers: ProducerStates::default(),
            old_aborts: BTreeMap::new(),
            marker_ends: BTreeMap::new(),
            epochs: Arc::default(),
            unexpected_epochs: Vec::new(),
        })
    }

    pub fn add(&mut self, batch: &BatchAt<'_>) -> Result<(), StorageError> {
        let (header, size) = (&batch.header, self.writer.size_bytes());
        let is_far = header.last_offset() - self.writer.segment().base_offset > i64::from(i32::MAX);
        if is_far || size > 0 && size + batch.size() as u64 > self.segment_bytes {
            self.roll(batch.first_offset())?;
        }
        let old = self.old_aborts.get(&header.last_offset()).copied();
        let old = old.filter(|_| batch.marker().is_some_and(|marker| marker.aborted));
        let old = old.map(|old| AbortedTxn {
            first_offset: old.first_offset.max(self.earliest_start(old.producer_id)),
            ..old
        });
        if batch.marker().is_some() {
            self.marker_ends.insert(header.producer_id, header.next_offset());
        }
        // The old entry may know of records that have been deleted, and the new one of records that have returned.
        let aborted =
            replay_batch(batch, &mut self.producers).into_iter().chain(old).reduce(|new, old| AbortedTxn {
                first_offset: new.first_offset.min(old.first_offset),
                last_stable_offset: new.last_stable_offset.min(old.last_stable_offset),
                ..new
            });
        self.writer.segment().txn_index.extend(Vec::from_iter(aborted));
        if self.epochs.contradicts(header) {
            match self
                .unexpected_epochs
                .last_mut()
                .filter(|it| it.0 == header.leader_epoch && it.1.end == self.next_offset)
            {
                Some((_, run)) => run.end = header.next_offset(),
                None => self
                    .unexpected_epochs
                    .push((header.leader_epoch, header.base_offset..header.next_offset())),
            }
        }
        self.next_offset = header.next_offset();
        self.writer.add(batch.bytes, header)
    }

    /// Returns the lowest offset at which the producer's current transaction can begin. An index or a snapshot that was
    /// rebuilt from a compacted log can name a lower one, if the cleaner had removed the previous transaction's marker.
    pub fn earliest_start(&self, producer: ProducerId) -> Offset {
        self.marker_ends.get(&producer).copied().unwrap_or(Offset::ZERO)
    }

    /// Adds a batch that the repair has built.
    pub fn add_built(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let (header, magic) = parse_any(bytes).expect("invariant: a built batch has a valid header");
        self.add(&BatchAt { position: 0, header, magic, bytes })
    }

    /// Keeps the index entries of abort markers that are gone, so that their records stay aborted.
    pub fn keep_aborts(&self, gap: Range<Offset>) {
        self.writer.segment().txn_index.extend(self.old_aborts.range(gap).map(|(_, txn)| *txn).collect());
    }

    /// Returns the epoch for a built batch at `offset`. It is never below that of a batch that was added before.
    pub fn epoch_of(&self, offset: Offset) -> LeaderEpoch {
        let recorded = self.epochs.epoch_of(offset).unwrap_or(LeaderEpoch::NONE);
        self.unexpected_epochs.last().map_or(recorded, |(added, _)| recorded.max(*added))
    }

    /// Begins a new segment, unless the current one has this base offset.
    pub fn roll(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        if base_offset > self.writer.segment().base_offset {
            let next = self.writer.successor(base_offset)?;
            self.done.0.push(std::mem::replace(&mut self.writer, next).finish(self.modified)?);
        }
        Ok(())
    }

    /// Makes the segments durable, and verifies them on the disk. `end` is the base offset of the segment after them.
    pub fn finish(mut self, end: Offset) -> Result<NewSegments, StorageError> {
        self.done.0.push(self.writer.finish(self.modified)?);
        let ends = self.done.0.iter().skip(1).map(|next| next.base_offset).chain([end]);
        for (segment, end) in self.done.0.iter().zip(ends) {
            let mut inspection =
                Inspection::new(segment, segment.start(), Expected::of(segment, end), Reads::Direct)?;
            while let Some(step) = inspection.next()? {
                if let Step::Damaged(damage) = step {
                    return Err(StorageError::corrupt(segment.log.path(), damage.to_string()));
                }
            }
        }
        Ok(self.done)
    }
}

impl Drop for NewSegments {
    fn drop(&mut self) {
        self.0.iter().for_each(|segment| _ = segment.remove_files());
    }
}
