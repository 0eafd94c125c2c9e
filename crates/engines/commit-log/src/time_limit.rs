//! Finds the first batch with a timestamp after a given time, which bounds the reads of a delayed or scheduled topic.
//!
//! A search uses the time indexes and the batch headers, and continues where the previous one has ended. Markers and
//! empty batches have no record to hold back. Damaged ranges are skipped, because no read returns them.

use std::sync::Arc;

use ottla_model::{Millis, Offset, ProducerId};
use ottla_record::BatchHeader;

use crate::error::StorageError;
use crate::integrity::inspection::Step;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::Origin;
use crate::scan::Walk;
use crate::segment::{Segment, holder};
use crate::view::LogView;

/// The number of headers after which a search leaves its thread's other tasks to another thread.
const INLINE_BATCHES_MAX: usize = 256;

/// The result of [`LogView::time_limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLimit {
    /// The base offset of the batch, or the log end offset if there is none. At least the log start offset.
    pub offset: Offset,
    /// The batch's largest timestamp.
    pub timestamp: Option<Millis>,
    time: Millis,
    /// The producer and the end of the batch, if its transaction is not known to be committed.
    undecided: Option<(ProducerId, Offset)>,
    /// See [`crate::LogStatus::changes`].
    changes: u64,
}

impl LogView {
    /// Finds the first batch from the log start on whose largest timestamp is after `time`. While `earlier`, a previous
    /// result for this log, still holds, it reads nothing.
    pub fn time_limit(&self, time: Millis, earlier: Option<TimeLimit>) -> Result<TimeLimit, StorageError> {
        // A batch without a timestamp is never later.
        let time = time.max(Millis::NONE);
        let (changes, start, end) = (self.changes(), self.log_start_offset(), self.log_end_offset());
        let earlier =
            earlier.filter(|it| it.time <= time && it.offset >= start && self.is_unchanged(it.changes));
        if let Some(earlier) = earlier.filter(|it| it.timestamp > Some(time)) {
            return Ok(earlier);
        }
        // The segments are loaded after the end, so that they hold everything below it.
        let (from, segments) = (earlier.map_or(start, |it| it.offset), self.shared.segments.load_full());
        for segment in segments[holder(&segments, from)..].iter().filter(|_| from < end) {
            if let Some(header) = self.or_offline(self.first_after(segment, from, time))? {
                let (offset, timestamp) = (header.base_offset.max(from), Some(header.max_timestamp));
                let undecided = header.is_transactional().then(|| (header.producer_id, header.next_offset()));
                return Ok(TimeLimit { offset, timestamp, time, undecided, changes });
            }
        }
        Ok(TimeLimit { offset: end, timestamp: None, time, undecided: None, changes })
    }

    /// As [`Self::time_limit`], but passes the batches of aborted transactions. `earlier` must be a result of this.
    pub fn committed_time_limit(
        &self,
        time: Millis,
        mut earlier: Option<TimeLimit>,
    ) -> Result<TimeLimit, StorageError> {
        loop {
            let found = self.time_limit(time, earlier)?;
            let Some((producer, end)) = found.undecided.filter(|_| found.offset < self.last_stable_offset())
            else {
                return Ok(found);
            };
            if !self.aborted_transactions(found.offset, end)?.iter().any(|it| it.producer_id == producer) {
                return Ok(TimeLimit { undecided: None, ..found });
            }
            earlier = Some(TimeLimit { offset: end, timestamp: None, undecided: None, ..found });
        }
    }

    /// Returns the largest timestamp in the segments from the one with `offset` on.
    pub fn max_timestamp_from(&self, offset: Offset) -> Result<Millis, StorageError> {
        let segments = self.shared.segments.load_full();
        let mut later = segments[holder(&segments, offset)..].iter();
        self.or_offline(later.try_fold(Millis::NONE, |max, it| Ok(max.max(it.max_timestamp()?.timestamp))))
    }

    fn first_after(
        &self,
        segment: &Arc<Segment>,
        from: Offset,
        time: Millis,
    ) -> Result<Option<BatchHeader>, StorageError> {
        if segment.max_timestamp()?.timestamp <= time {
            return Ok(None);
        }
        let (origin, start) = (Origin::new(self, segment), segment.offset_before(time + 1)?.max(from));
        let is_later = |it: &BatchHeader| {
            it.max_timestamp > time && it.next_offset() > from && it.record_count > 0 && !it.is_control()
        };
        // A damaged timestamp could hold the partition back for good, and no read would reach it.
        let is_intact = |it: &BatchHeader| {
            self.is_fresh(it.base_offset) || self.locate_intact(segment, it.base_offset).is_ok()
        };
        if !segment.has_damage()
            && let Ok(found) = find_header(segment, start, is_later)
            && found.as_ref().is_none_or(is_intact)
        {
            return Ok(found);
        }
        segment.log.blocking(|| {
            let mut scan = origin.scan_from(start, Reads::LONG)?;
            while let Some(step) = scan.next()? {
                if let Step::Batch(batch) = step
                    && is_later(&batch.header)
                {
                    return Ok(Some(batch.header));
                }
            }
            Ok(None)
        })
    }
}

/// Returns the first header from about `start` on that matches. No checksum is verified.
fn find_header(
    segment: &Segment,
    start: Offset,
    matches: impl Fn(&BatchHeader) -> bool,
) -> Result<Option<BatchHeader>, StorageError> {
    let mut scan = segment.scan_from(start, Walk::Headers)?;
    let mut steps = std::iter::repeat_with(|| Ok(scan.next()?.map(|batch| batch.header)));
    let is_last =
        |step: &Result<Option<BatchHeader>, _>| !matches!(step, Ok(Some(header)) if !matches(header));
    let inline = steps.by_ref().take(INLINE_BATCHES_MAX).find(is_last);
    inline.or_else(|| segment.log.blocking(|| steps.find(is_last))).unwrap_or(Ok(None))
}
