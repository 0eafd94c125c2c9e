//! A partition's part in finding and repairing damage.

use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::{
    Loss, ReadError, ReadLimit, ReadPart, ReadPlan, Repair, RepairState, Rewritten, StorageError,
};
use ottla_model::{LeaderEpoch, NodeId, Offset};
use ottla_record::Batch;
use ottla_runtime::clock;

use super::read::{Read, ReadBudget};
use super::replica::{Partition, PartitionHandle};
use super::shard::ShardedPartition;
use super::waiters::Change;

/// How often a task that waits for a repair checks the log.
const REPAIR_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl PartitionHandle {
    /// As [`Self::read`] up to the log end. A follower that repeats the offset at which it was last sent records may
    /// have rejected them, so they are verified whatever their age.
    pub fn read_for_follower(
        &self,
        follower: NodeId,
        offset: Offset,
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        if offset < self.view.log_end_offset() && self.sent_offsets.lock().contains(&(follower, offset)) {
            self.verify(offset, budget.room().min(max_bytes))?;
        }
        let mut read = self.read(offset, ReadLimit::LogEnd, max_bytes, budget)?;
        self.cover_trailing_gap(offset, &mut read.records, budget)?;
        if read.records.size_bytes > 0 {
            let mut sent = self.sent_offsets.lock();
            sent.retain(|(known, _)| *known != follower);
            sent.push((follower, offset));
        }
        Ok(read)
    }

    /// Returns an empty batch from `offset` on, if no batch follows although the log ends later.
    pub fn batch_for_trailing_gap(&self, offset: Offset) -> Result<Option<Bytes>, StorageError> {
        if offset < self.view.log_end_offset() { self.view.cover_trailing_gap(offset) } else { Ok(None) }
    }

    /// Gives a follower an empty batch if its read from `offset` has found no `records`, although the log ends later.
    pub(super) fn cover_trailing_gap(
        &self,
        offset: Offset,
        records: &mut ReadPlan,
        budget: &mut ReadBudget,
    ) -> Result<(), StorageError> {
        if records.found_bytes == 0
            && let Some(batch) = self.batch_for_trailing_gap(offset)?
        {
            let size_bytes = batch.len();
            budget.found_bytes += size_bytes;
            *records = ReadPlan { part: Some(ReadPart::Memory(batch)), size_bytes, ..ReadPlan::default() };
        }
        Ok(())
    }

    /// Verifies about `max_bytes` of local batches from `offset` on, whatever their age. Later reads end before the
    /// damage that this finds.
    #[cold]
    pub fn verify(&self, offset: Offset, max_bytes: usize) -> Result<(), StorageError> {
        let is_local = (self.view.local_start_offset()..self.view.log_end_offset()).contains(&offset);
        match is_local.then(|| self.view.verify(offset, max_bytes)) {
            None | Some(Err(StorageError::Damaged { .. })) => Ok(()),
            Some(verified) => verified,
        }
    }

    /// Begins to repair the segment at `base_offset`, if it is damaged.
    pub fn repair(&self, base_offset: Offset) -> Option<Repair> {
        self.view.repair(base_offset)
    }

    /// Begins to refresh the log, if it is outdated.
    pub fn refresh(&self) -> Option<Repair> {
        self.view.refresh()
    }

    /// Returns whether no source has some of the log's offsets.
    pub fn has_lost_range(&self) -> bool {
        self.view
            .damage()
            .iter()
            .flat_map(|segment| &segment.ranges)
            .any(|it| it.repair.state == RepairState::Lost)
    }

    /// Waits until the log has been repaired or is offline, or until the caller no longer `is_waiting`.
    pub async fn await_repair(&self, is_waiting: impl Fn() -> bool) {
        loop {
            tokio::time::sleep(REPAIR_CHECK_INTERVAL).await;
            if !self.view.needs_repair() || self.view.is_offline() || !is_waiting() {
                return;
            }
        }
    }

    /// Makes the waiting fetches read again, after the state of a damaged range or index has changed.
    pub fn wake_readers(&self) {
        self.consumers.notify(Change::Visible);
        self.followers.notify(Change::Urgent);
    }
}

impl Partition {
    /// Returns the current leader epoch if this replica leads, or has completed its truncation in that epoch.
    pub fn matched_epoch(&self) -> Option<LeaderEpoch> {
        let leadership = self.handle.leadership();
        Some(leadership.epoch)
            .filter(|epoch| epoch.is_some() && (leadership.leads || *epoch == self.replicated_in))
    }

    /// Returns true once for a response whose last batch follows an unexpected gap. Its base offset may be damaged, and
    /// the leader verifies the batches when the follower repeats its fetch.
    #[inline]
    pub(super) fn must_refetch(&mut self, batches: &[Batch]) -> bool {
        let ([earlier @ .., last], end) = (batches, self.log.log_end_offset()) else { return false };
        last.header.base_offset > earlier.last().map_or(end, |batch| batch.header.next_offset())
            && !self.log.config().cleanup_compact
            && self.read_only.is_none()
            && std::mem::replace(&mut self.refetched_offset, end) != end
    }

    /// Calls [`ottla_commit_log::Log::put_repaired`], and acknowledges what that has made durable.
    pub fn put_repaired(&mut self, rewritten: Rewritten) -> Result<Option<Vec<Loss>>, StorageError> {
        let result = self.log.put_repaired(rewritten);
        self.committed(clock::steady());
        result
    }
}
