//! Lets followers pass a gap at the end of their leader's log.
//!
//! A follower advances only by appending batches, and no batch follows such a gap. The followers would stay out of the
//! ISR, which may then be too small to accept the next append.

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Offset};

use super::LogView;
use crate::damage::known_gaps::empty_batch;
use crate::error::StorageError;
use crate::segment::holder;

impl LogView {
    /// Returns an empty batch from `offset` on, if no batch follows although the log ends later. A gap that a repair
    /// may still fill gets none.
    pub fn cover_trailing_gap(&self, offset: Offset) -> Result<Option<Bytes>, StorageError> {
        let segments = self.shared.segments.load();
        let [holder, later @ .., last] = &segments[holder(&segments, offset)..] else { return Ok(None) };
        let is_empty = later.iter().chain([last]).all(|segment| segment.size_bytes() == 0);
        if !is_empty || self.needs_repair() || offset < holder.next_offset()? {
            return Ok(None);
        }
        let epochs = self.epochs();
        let next_epoch = epochs.entries().iter().map(|it| it.start_offset).find(|start| *start > offset);
        let end = next_epoch.unwrap_or(Offset::MAX).min(last.base_offset).min(offset + i64::from(i32::MAX));
        Ok(Some(empty_batch(offset..end, epochs.epoch_of(offset).unwrap_or(LeaderEpoch::NONE), Millis::NONE)))
    }
}
