//! Verifies the batches that a read is about to return, unless this process has written or verified them recently.

use std::sync::Arc;

use ottla_model::{Millis, Offset};

use crate::error::StorageError;
use crate::integrity::inspection::Step;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::{CheckedScan, Origin};
use crate::segment::{Boundary, Located, Segment, first_record_at, holder, max_timestamp_from};
use crate::view::LogView;

impl LogView {
    /// Verifies about `max_bytes` from the batch that holds `offset`, whatever their age. A later read ends before the
    /// damage that this finds.
    pub fn verify(&self, offset: Offset, max_bytes: usize) -> Result<(), StorageError> {
        let segments = self.shared.segments.load_full();
        let origin = Origin::new(self, &segments[holder(&segments, offset)]);
        self.or_offline(origin.scan_from(offset, Reads::LONG).and_then(|mut scan| {
            verify_until(&mut scan, |at| at.offset > offset)?;
            let end = scan.at().position.saturating_add(max_bytes as u64);
            verify_until(&mut scan, |at| at.position >= end)
        }))
    }

    /// Returns the first batch of `segment` whose last offset is at or after `offset`.
    ///
    /// Errors: [`StorageError::Damaged`] if `offset` is in a damaged range.
    pub(crate) fn locate_intact(
        &self,
        segment: &Arc<Segment>,
        offset: Offset,
    ) -> Result<Option<Located>, StorageError> {
        if self.is_metadata_log() {
            return segment.locate(offset);
        }
        let (offset, origin) = (offset.max(segment.base_offset), Origin::new(self, segment));
        segment.check_undamaged(offset)?;
        let mut verified_end = self.verified_end(segment, offset);
        let is_verified = verified_end.is_some_and(|end| end.offset > offset);
        if is_verified || self.is_fresh(offset) {
            match segment.locate(offset) {
                Ok(Some(found)) if is_verified || found.base_offset <= offset => return Ok(Some(found)),
                // A gap or an error may be damage that is younger than the last check.
                _ => verified_end = None,
            }
        }
        let mut scan = match verified_end {
            Some(end) => origin.scan_at(end, Reads::SHORT)?,
            None => origin.scan_from(offset, Reads::SHORT)?,
        };
        verify_until(&mut scan, |at| at.offset > offset)?;
        segment.check_undamaged(offset)?;
        segment.locate(offset)
    }

    /// Returns how many of the `len` bytes from the start of `first` precede any damage. `first` is a result of
    /// [`Self::locate_intact`], and `changes` one of [`crate::LogStatus::changes`] from before that call.
    pub(crate) fn intact_len(
        &self,
        segment: &Arc<Segment>,
        first: &Located,
        len: usize,
        changes: u64,
    ) -> Result<usize, StorageError> {
        let end = first.position + len as u64;
        if self.is_metadata_log() {
            return Ok(len);
        } else if !self.is_fresh(first.base_offset) {
            let second =
                Boundary { position: first.position + first.size as u64, offset: first.last_offset + 1 };
            let from = self.verified_end(segment, second.offset).unwrap_or(second);
            if from.position < end {
                verify_until(&mut Origin::as_of(self, segment, changes).scan_at(from, Reads::LONG)?, |at| {
                    at.position >= end
                })?;
            }
        }
        match segment.find_damage(|it| it.bytes.end > first.position) {
            Some(damage) if damage.bytes.start <= first.position => Err(segment.damage_error(&damage)),
            Some(damage) => Ok(len.min((damage.bytes.start - first.position) as usize)),
            None => Ok(len),
        }
    }

    /// Returns the first record of `segment`, from the log start on, whose timestamp is at least `timestamp`.
    ///
    /// Errors: [`StorageError::Damaged`] if that record may be in a damaged range.
    pub(crate) fn locate_timestamp(
        &self,
        segment: &Arc<Segment>,
        timestamp: Millis,
    ) -> Result<Option<(Millis, Offset)>, StorageError> {
        let (origin, log_start) = (Origin::new(self, segment), self.log_start_offset());
        let start = segment.offset_before(timestamp)?.max(log_start);
        let mut scan = origin.scan_from(start, Reads::LONG)?;
        while let Some(step) = scan.next()? {
            match step {
                Step::Damaged(damage) if damage.offsets.end > start => {
                    return Err(segment.damage_error(&damage));
                }
                Step::Damaged(_) => {}
                Step::Batch(batch) if batch.header.max_timestamp < timestamp => {}
                Step::Batch(batch) => {
                    let found = first_record_at(batch.magic, batch.bytes, timestamp, log_start);
                    if let Some(found) =
                        found.map_err(|it| StorageError::corrupt(segment.log.path(), it.to_string()))?
                    {
                        return Ok(Some(found));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns the largest timestamp of a segment's records from the log start offset on.
    pub(crate) fn scan_max_timestamp(&self, segment: &Arc<Segment>) -> Result<Millis, StorageError> {
        let origin = Origin::new(self, segment);
        let log_start = self.log_start_offset();
        let mut scan = origin.scan_from(log_start, Reads::LONG)?;
        let mut max = Millis::NONE;
        while let Some(step) = scan.next()? {
            match step {
                Step::Damaged(damage) if damage.offsets.end > log_start => {
                    return Err(segment.damage_error(&damage));
                }
                Step::Damaged(_) => {}
                Step::Batch(batch) if batch.header.max_timestamp <= max => {}
                Step::Batch(batch) => {
                    let of_batch = max_timestamp_from(batch.magic, batch.bytes, log_start);
                    max = max.max(
                        of_batch.map_err(|it| StorageError::corrupt(segment.log.path(), it.to_string()))?,
                    );
                }
            }
        }
        Ok(max)
    }

    fn verified_end(&self, segment: &Segment, offset: Offset) -> Option<Boundary> {
        self.remembers_checks().then(|| segment.verified_end(offset))?
    }
}

/// Continues `scan` until it `is_done`, and records the good batches after the last damage as verified.
///
/// Errors: [`StorageError::Damaged`] for damage that the log has not recorded, because it has changed meanwhile.
fn verify_until(scan: &mut CheckedScan, is_done: impl Fn(Boundary) -> bool) -> Result<(), StorageError> {
    let mut start = scan.at();
    while !is_done(scan.at())
        && let Some(step) = scan.next()?
    {
        if let Step::Damaged(damage) = step {
            if !scan.origin.is_current() {
                return Err(scan.origin.segment.damage_error(&damage));
            }
            start = scan.at();
        }
    }
    if scan.origin.view.remembers_checks() {
        scan.origin.record(|segment| segment.add_verified(start..scan.at()));
    }
    Ok(())
}
