//! Finds the end of a log after a clean shutdown. Damage to the last batches must not move it.

use ottla_model::Offset;

use super::loader::Loader;
use super::truncate::truncate_segment;
use crate::damage::Flaw;
use crate::error::StorageError;
use crate::integrity::inspection::window::Reads;
use crate::integrity::inspection::{Inspection, Step};

impl Loader {
    /// Returns the log end offset, and records any damage that hides it. Only a partial last batch is truncated.
    pub(super) fn find_clean_end(&mut self) -> Result<Option<Offset>, StorageError> {
        let Some(last) = self.segments.last().cloned() else { return Ok(None) };
        let listed_end = self.exactly_listed().and_then(|listed| {
            let is_same = listed
                .segments
                .last()
                .is_some_and(|it| (it.base_offset, it.size) == (last.base_offset, last.size_bytes()));
            is_same.then_some(listed.synced_end)
        });
        let expected_end = listed_end.unwrap_or(self.options.recovery_point);
        self.options.recovery_point = expected_end;
        let by_headers = match last.next_offset() {
            Ok(end) if end == expected_end => return Ok(Some(end)),
            Err(error) if !matches!(error, StorageError::Corrupt { .. }) => return Err(error),
            by_headers => by_headers,
        };
        let expected = self.expected(&last, listed_end.unwrap_or(Offset::MAX));
        let mut inspection =
            Inspection::new(&last, last.boundary_before(Offset::MAX)?, expected, Reads::SHORT)?;
        let mut trailing = None;
        while let Some(step) = inspection.next()? {
            match step {
                Step::Damaged(damage) if damage.offsets.end == Offset::MAX => trailing = Some(damage),
                Step::Damaged(damage) => last.add_damage(&damage),
                Step::Batch(_) => {}
            }
        }
        let Some(mut damage) = trailing else {
            if inspection.at.offset < expected_end {
                // The indexes may have entries for the missing batches.
                truncate_segment(&last, inspection.at.offset, last.size_bytes())?;
            }
            return Ok(Some(inspection.at.offset));
        };
        let is_surplus = damage.offsets.start == expected_end && by_headers.is_err();
        if expected_end > Offset::ZERO && (damage.flaw == Flaw::Incomplete || is_surplus) {
            self.count_truncation(&last, damage.bytes.start);
            self.report.logs_shortened = 1;
            truncate_segment(&last, damage.offsets.start, damage.bytes.start)?;
            return Ok(Some(damage.offsets.start));
        }
        // Without a recovery point, a log whose headers are unreadable is not opened. The next start recovers it.
        damage.offsets.end = match damage.offsets.start < expected_end {
            true => expected_end,
            false => by_headers?.max(damage.offsets.start + 1),
        };
        last.add_damage(&damage);
        Ok(Some(damage.offsets.end))
    }
}
