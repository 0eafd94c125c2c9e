//! Divides a segment into good batches and damaged ranges. Every finder of damage uses these rules.
//!
//! A batch is good if its checksum is right, and if the fields outside the checksum fit its surroundings: its offsets
//! overlap no neighbour and no other segment, and its leader epoch is the recorded one. A batch after a gap is good
//! only if the next ones confirm it, because a damaged base offset looks like a gap that is followed by an overlap.

mod delimit;
pub(crate) mod window;

use std::ops::Range;
use std::sync::Arc;

use ottla_model::{LeaderEpoch, Offset};
use ottla_record::{BatchHeader, HEADER_BYTES};

use crate::damage::known_gaps::{KnownGaps, covers_loss, lacks_records};
use crate::damage::{Damage, Flaw};
use crate::epoch_cache::EpochCache;
use crate::error::StorageError;
use crate::scan::{BatchAt, parse_any};
use crate::segment::{Boundary, Segment};
use window::{Reads, Window};

/// A larger batch is read only if a header follows it, so that a damaged length causes no large allocation.
const PLAUSIBLE_BYTES: usize = 8 << 20;
/// The most headers that are read to confirm the offsets of a batch after a gap.
const LOOKAHEAD_BATCHES: usize = 4;

/// What the rest of a log says about one of its segments.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    pub size: u64,
    /// The base offset of the next segment, the log end offset, or [`Offset::MAX`] if that is unknown.
    pub end: Offset,
    /// An offset at which a batch ends, such as the recovery point.
    pub batch_end: Offset,
    pub log_start: Offset,
    /// If it is empty, epochs are not checked.
    pub epochs: Arc<EpochCache>,
    pub gaps: KnownGaps,
}

/// A part of a segment.
#[derive(Debug)]
pub(crate) enum Step<'a> {
    Batch(BatchAt<'a>),
    Damaged(Damage),
}

/// A walk over a segment that continues after damage. It skips the ranges that the segment has recorded.
#[derive(Debug)]
pub(crate) struct Inspection {
    segment: Arc<Segment>,
    pub expected: Expected,
    pub window: Window,
    /// The end of the last step.
    pub at: Boundary,
    /// The recorded ranges after `at`, in descending order.
    known: Vec<Damage>,
    /// Whether the good batches so far show that the segment is compacted.
    pub is_sparse: bool,
    /// The last run of good batches that agree on another leader epoch than the recorded one.
    pub unexpected_epoch: Option<(LeaderEpoch, Range<Offset>)>,
}

/// A header and its format, or the reason why there is none.
type Judged = Result<(BatchHeader, i8), Flaw>;

impl Expected {
    /// Returns the expectations for a segment of a log that is not published, or not consulted.
    pub fn of(segment: &Segment, end: Offset) -> Self {
        let (size, epochs, gaps) = (segment.size_bytes(), Arc::default(), KnownGaps::default());
        Self { size, end, batch_end: end, log_start: Offset::ZERO, epochs, gaps }
    }
}

impl Inspection {
    pub fn new(
        segment: &Arc<Segment>,
        at: Boundary,
        expected: Expected,
        reads: Reads,
    ) -> Result<Self, StorageError> {
        let is_ahead = |it: &Damage| it.bytes.end > at.position || it.bytes.start == at.position;
        Ok(Self {
            window: Window::open(&segment.log, expected.size, reads)?,
            known: segment.damage().into_iter().rev().filter(is_ahead).collect(),
            segment: segment.clone(),
            expected,
            at,
            is_sparse: false,
            unexpected_epoch: None,
        })
    }

    /// Makes the walk read the recorded ranges again.
    pub fn ignoring_known(self) -> Self {
        Self { known: Vec::new(), ..self }
    }

    pub fn is_at_end(&self) -> bool {
        self.at.position >= self.expected.size
            && self.known.last().is_none_or(|it| it.bytes.start > self.at.position)
    }

    /// Returns the next part, or `None` at the end of the segment.
    pub fn next(&mut self) -> Result<Option<Step<'_>>, StorageError> {
        let position = self.at.position;
        let damage = match self.known.pop_if(|known| known.bytes.start <= position) {
            Some(known) => known,
            None if position >= self.expected.size => return Ok(None),
            None => match self.judge()? {
                Ok((header, magic)) => {
                    self.pass(&header, magic);
                    let bytes = &self.window.buffered(position)[..header.size_bytes()];
                    return Ok(Some(Step::Batch(BatchAt { position, header, magic, bytes })));
                }
                Err(flaw) => self.segment.log.clone().blocking(|| self.delimit(flaw))?,
            },
        };
        self.at = Boundary { position: damage.bytes.end, offset: damage.offsets.end };
        Ok(Some(Step::Damaged(damage)))
    }

    /// Advances past a good batch.
    fn pass(&mut self, header: &BatchHeader, magic: i8) {
        let gap = self.at.offset.max(self.expected.log_start)..header.base_offset;
        self.is_sparse |=
            magic == 2 && (!self.expected.gaps.covers(&gap) || lacks_records(header) && !covers_loss(header));
        self.at = Boundary {
            position: self.at.position + header.size_bytes() as u64,
            offset: header.next_offset(),
        };
    }

    /// Checks the next batch. If it is good, the window has its bytes.
    fn judge(&mut self) -> Result<Judged, StorageError> {
        let position = self.at.position;
        let (header, magic) = match self.intact_at(position)? {
            Ok(intact) => intact,
            flawed => return Ok(flawed),
        };
        if !self.fits(&header) || header.base_offset > self.at.offset && !self.is_gap_plausible(&header)? {
            return Ok(Err(Flaw::Offsets));
        } else if self.has_unexpected_epoch(&header) && !self.shares_epoch(&header)? {
            return Ok(Err(Flaw::Epoch));
        }
        Ok(self.window.get(position, header.size_bytes())?.map(|_| (header, magic)))
    }

    /// Returns the header at `position`, if its batch ends within the segment.
    fn header_at(&mut self, position: u64) -> Result<Judged, StorageError> {
        let left = self.expected.size.saturating_sub(position) as usize;
        Ok(self.window.get(position, left.clamp(1, HEADER_BYTES))?.and_then(|bytes| match parse_any(bytes) {
            Some((header, _)) if header.size_bytes() > left => Err(Flaw::Incomplete),
            None if left < HEADER_BYTES => Err(Flaw::Incomplete),
            parsed => parsed.ok_or(Flaw::Header),
        }))
    }

    /// As [`Self::header_at`], if the batch has the right checksum.
    fn intact_at(&mut self, position: u64) -> Result<Judged, StorageError> {
        let (header, magic) = match self.header_at(position)? {
            Ok(found) => found,
            flawed => return Ok(flawed),
        };
        let (size, end) = (header.size_bytes(), position + header.size_bytes() as u64);
        if size > PLAUSIBLE_BYTES && end < self.expected.size && self.header_at(end)?.is_err() {
            return Ok(Err(Flaw::Header));
        }
        Ok(self.window.get(position, size)?.and_then(|bytes| {
            let batch = BatchAt { position, header, magic, bytes: &bytes[..size] };
            if batch.crc_matches() { Ok((header, magic)) } else { Err(Flaw::Checksum) }
        }))
    }

    /// Returns whether a batch is after the last step and within the segment.
    fn fits(&self, header: &BatchHeader) -> bool {
        header.base_offset >= self.at.offset && header.last_offset() < self.expected.end
    }

    /// Returns the header `distance` bytes after the last step, and keeps the bytes in between in the window.
    fn header_after(&mut self, distance: usize) -> Result<Option<BatchHeader>, StorageError> {
        if distance <= PLAUSIBLE_BYTES {
            _ = self.window.get(self.at.position, distance + HEADER_BYTES)?;
        }
        Ok(self.header_at(self.at.position + distance as u64)?.ok().map(|(header, _)| header))
    }

    /// Returns whether the following headers confirm the offsets of the next batch, which comes after a gap.
    fn is_gap_plausible(&mut self, first: &BatchHeader) -> Result<bool, StorageError> {
        let is_explained = self.expected.gaps.explains(&(self.at.offset..first.base_offset));
        let end_without_gap = self.at.offset.0.saturating_add(i64::from(first.last_offset_delta) + 1);
        if end_without_gap == self.expected.batch_end.0 && !is_explained {
            return Ok(false);
        }
        let (mut distance, mut offset) = (first.size_bytes(), first.next_offset());
        let mut has_met_batch_end = false;
        for _ in 0..LOOKAHEAD_BATCHES {
            has_met_batch_end |= offset == self.expected.batch_end && offset < self.expected.end;
            let position = self.at.position + distance as u64;
            if position == self.expected.size {
                break;
            } else if let Some(known) = self.known.last().filter(|known| known.bytes.start == position) {
                return Ok(offset <= known.offsets.start);
            }
            match self.header_after(distance)?.filter(|next| self.fits(next)) {
                // A torn write may follow the recovery point.
                None => return Ok(is_explained || has_met_batch_end),
                Some(next) if next.base_offset < offset => return Ok(false),
                Some(next) if next.base_offset == offset || is_explained => break,
                Some(next) => (distance, offset) = (distance + next.size_bytes(), next.next_offset()),
            }
        }
        Ok(true)
    }

    fn has_unexpected_epoch(&self, header: &BatchHeader) -> bool {
        self.expected.epochs.contradicts(header)
            && header.base_offset >= self.expected.gaps.unordered_epochs_end
    }

    /// Returns whether a neighbour of the next batch has the same unexpected epoch. The recorded one is wrong then.
    #[cold]
    fn shares_epoch(&mut self, header: &BatchHeader) -> Result<bool, StorageError> {
        let (epoch, at) = (header.leader_epoch, self.at.offset);
        if let Some((_, run)) = self.unexpected_epoch.as_mut().filter(|it| it.0 == epoch && it.1.end == at) {
            run.end = header.next_offset();
            return Ok(true);
        }
        let neighbour =
            match self.header_after(header.size_bytes())?.filter(|next| next.leader_epoch == epoch) {
                // The walk may have begun at the last batch of the run.
                None if at > self.segment.base_offset => {
                    self.segment.header_at(at + -1)?.filter(|it| it.base_offset < at)
                }
                next => next,
            };
        let is_shared =
            neighbour.is_some_and(|it| it.leader_epoch == epoch && self.has_unexpected_epoch(&it));
        if is_shared {
            self.unexpected_epoch = Some((epoch, header.base_offset..header.next_offset()));
        }
        Ok(is_shared)
    }
}
