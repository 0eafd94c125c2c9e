//! Delays the producers whose state may be incomplete, because the producer states were built without the batches of a
//! damaged range.
//!
//! A retry of a batch in that range would be accepted as new: it has the expected sequence number, or looks like a new
//! producer's first batch. Only a known batch after the range proves that a producer's state is complete.

use ottla_model::Offset;
use ottla_record::BatchHeader;

use super::Log;
use crate::damage::{Damage, RepairState};
use crate::error::AppendError;
use crate::segment::Staleness;

impl Log {
    /// Fails if a client's batch cannot be judged before a repair. `error` is the result of its other checks.
    ///
    /// Errors: [`AppendError::UncheckedSequence`].
    #[cold]
    pub(super) fn check_sequence_is_known(
        &mut self,
        header: &BatchHeader,
        error: Option<&AppendError>,
    ) -> Result<(), AppendError> {
        let Some(end) = self.end_of_unknown_batches() else {
            self.may_lack_batches = false;
            return Ok(());
        };
        let producer_id = header.producer_id;
        let last = self.producers.get(producer_id).and_then(|state| state.last_batch());
        let is_in_doubt = match error {
            None => header.has_producer_id() && last.is_none_or(|last| last.last_offset < end.0),
            Some(error) => matches!(error, AppendError::OutOfOrderSequence { .. }),
        };
        if is_in_doubt && !self.has_lost_range() {
            return Err(AppendError::UncheckedSequence { producer_id });
        }
        Ok(())
    }

    /// Returns whether [`AppendError::UncheckedSequence`] is the result for all producers without a recent batch.
    pub fn delays_producers(&self) -> bool {
        self.end_of_unknown_batches().is_some() && !self.has_lost_range()
    }

    /// Returns the offset below which the producer states may lack batches, if they do.
    fn end_of_unknown_batches(&self) -> Option<Offset> {
        let at = self.segments.iter().rposition(|it| it.staleness() != Staleness::Current)?;
        // Between a repair and the rebuild of the states, nothing shows where in its segment the range was.
        let segment_end = self.segments.get(at + 1).map_or(self.next_offset, |next| next.base_offset);
        Some(self.segments[at].damage().last().map_or(segment_end, |last| last.offsets.end))
    }

    /// Returns whether a repair has found no copy, so that waiting for it would not end.
    fn has_lost_range(&self) -> bool {
        let is_lost = |it: &Damage| it.repair.state == RepairState::Lost;
        self.segments.iter().any(|it| it.find_damage(is_lost).is_some())
    }
}
