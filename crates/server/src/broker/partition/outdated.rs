//! A follower's part in the refresh of a compacted log that may have missed tombstones or markers.
//!
//! The follower catches up as usual, but leaves out the last committed batch, which keeps it out of the ISR. The repair
//! task then replaces its log by an in-sync replica's copy. The log is thus complete at all times, as a source for a
//! repair and as a candidate in an unclean election.

use std::mem;

use ottla_commit_log::StorageError;
use ottla_model::Millis;
use ottla_record::Batch;
use ottla_replication::CompactedResponse;
use ottla_runtime::clock;
use tracing::warn;

use super::follower_task::Replicated;
use super::replica::Partition;

impl Partition {
    /// Records when this replica has left the ISR and the ELR, or was added by the reassignment in progress.
    pub fn set_departure(&mut self, time: Option<Millis>, is_added: bool) {
        // An added replica may still have its log from before an earlier removal, if its broker was down at that time.
        // Its absence then counts from the creation of that log.
        let created_at = is_added.then(|| self.log.created_at()).flatten();
        self.absence.departure = time.map(|time| created_at.map_or(time, |created_at| created_at.min(time)));
    }

    /// Marks the log as outdated if a response shows that. It must precede the append of the response's batches.
    pub(super) fn check_absence(&mut self, replicated: &Replicated, now: Millis) -> Result<(), StorageError> {
        let mut next = self.log.log_end_offset();
        let is_thinned = |batch: &Batch| {
            let (header, expected) = (&batch.header, mem::replace(&mut next, batch.header.next_offset()));
            header.base_offset > expected || header.record_count <= header.last_offset_delta
        };
        let response = CompactedResponse {
            is_thinned: replicated.batches.iter().any(is_thinned),
            is_behind: self.log.log_end_offset() < replicated.high_watermark,
            precedes_copy: self.log.size_bytes() == 0
                || self.log.is_outdated() && self.log.outdated().is_some_and(|it| !it.is_due),
            is_eligible: self.is_eligible || self.is_in_sync(),
            delete_retention_ms: self.log.config().delete_retention_ms,
            lag_ms_max: self.context.lag_ms_max,
        };
        let last_written = || Some(self.handle.view.max_timestamp().ok()??.0);
        // Work on a copy of the state. If marking the log fails, the next response must lead to the same decision.
        let mut absence = self.absence;
        if absence.step(response, last_written, (now, clock::steady())) {
            self.log.mark_outdated()?;
            warn!(partition = %self.handle.name,
                "the leader may have dropped tombstones that this replica has missed; it will copy the whole log again \
                 before it joins the ISR");
        }
        self.absence = absence;
        Ok(())
    }

    /// Removes the batches with which an outdated follower would join the ISR, and requests the refresh once it has
    /// come that far. Returns whether the follower must wait, because no batch is left.
    #[cold]
    pub(super) fn hold_back(&mut self, replicated: &mut Replicated) -> Result<bool, StorageError> {
        let (batches, high_watermark) = (&mut replicated.batches, replicated.high_watermark);
        // A follower that has reached the high watermark holds nothing back. A refresh copies only committed records,
        // and the high watermark may be waiting for this very follower.
        if self.log.log_end_offset() >= high_watermark || self.log.outdated().is_some_and(|it| it.may_join())
        {
            self.log.request_refresh()?;
            return Ok(false);
        }
        let count = batches.partition_point(|batch| batch.header.next_offset() < high_watermark);
        if count == batches.len() {
            return Ok(false);
        }
        self.log.request_refresh()?;
        batches.truncate(count);
        Ok(count == 0)
    }

    /// Reports that an outdated replica is elected. It stays outdated until it follows again, if it ever can.
    pub(super) fn lead_outdated(&mut self, replica_count: usize) {
        let partition = &self.handle.name;
        if !self.log.is_outdated() {
            return;
        } else if !self.handle.leadership().leads {
            warn!(%partition, "leading with a log that may have missed tombstones, so deleted keys can return");
        }
        if replica_count == 1
            && let Err(error) = self.log.forget_outdated()
        {
            warn!(%partition, %error, "cannot remove the mark of an outdated log");
        }
    }
}
