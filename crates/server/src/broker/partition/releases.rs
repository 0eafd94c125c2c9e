//! A partition's part in remote replication: whether its topic has it, and the routes of a leader's recent offsets.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_commit_log::{BatchRun, ReadError, ReadLimit};
use ottla_model::{LeaderEpoch, Monotonic, NodeId, Offset};
use ottla_replication::{Releases, Route};
use parking_lot::Mutex;

use super::read::{Read, ReadBudget};
use super::replica::{PartitionHandle, Shard, ShardState, Work};
use super::waiters::Change;

/// The routes of a led partition, which the uploader and the followers' fetches share.
pub type SharedReleases = Arc<Mutex<Releases>>;

impl PartitionHandle {
    /// Returns whether the topic has `remote.replication.enable`.
    pub fn is_replicated_remotely(&self) -> bool {
        self.is_replicated_remotely.load(Ordering::Relaxed)
    }

    /// Returns the routes of the epoch in which this broker leads, if the uploader covers the partition.
    pub fn releases(&self) -> Option<SharedReleases> {
        self.releases.load_full().filter(|releases| releases.lock().epoch() == self.leader_epoch())
    }

    /// Replaces the routes. `None` releases every offset.
    pub fn set_releases(&self, releases: Option<SharedReleases>) {
        self.releases.store(releases);
        self.followers.notify(Change::Urgent);
    }

    /// Sets the route of the claimed run at `base`, and wakes the followers if that releases it. Does nothing after a
    /// leader change, because the run may then have been read from a truncated log.
    pub fn resolve(&self, releases: &SharedReleases, base: Offset, route: Route) {
        let mut releases = releases.lock();
        if releases.epoch() == self.leader_epoch() && releases.resolve(base, route) {
            drop(releases);
            self.followers.notify(Change::Appended(1));
        }
    }

    /// Returns complete batches of one segment from `offset` on: at least one, and otherwise at most `max_bytes`.
    pub fn read_uncommitted_run(
        &self,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Option<BatchRun>, ReadError> {
        self.view.read_run(offset..Offset::MAX, ReadLimit::LogEnd, max_bytes)
    }

    /// As [`Self::read`] for a follower, but only of the batches below `end`, unless compaction has removed them all.
    pub fn read_below(
        &self,
        (offset, end): (Offset, Offset),
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        let offsets = self.read_offsets(ReadLimit::LogEnd);
        let read = |end| self.view.read(offset, end, budget.room().min(max_bytes), budget.first_batch());
        let read = |end| {
            read(end).or_else(|error| if error.awaits_repair() { Ok(Default::default()) } else { Err(error) })
        };
        let mut records = read(end)?;
        if records.base_offset.is_none() && offset < end {
            records = read(Offset::MAX)?;
        }
        budget.found_bytes += records.found_bytes;
        self.cover_trailing_gap(offset, &mut records, budget)?;
        // More records cannot extend this read, so the response need not wait for its minimum size.
        budget.is_urgent |= records.found_bytes > 0 || records.size_bytes > 0;
        Ok(Read { records, ..offsets })
    }

    /// Queues the `time` at which a follower had all released records of `epoch`. The caller must enter the shard.
    #[must_use = "the time has no effect until its shard is entered"]
    pub fn caught_up(&self, replica: NodeId, epoch: LeaderEpoch, time: Monotonic) -> &Arc<Shard> {
        let slot = self.slot;
        self.shard.push(Work::Task(Box::new(move |state: &mut ShardState| {
            if let Some(partition) = state.partition(slot) {
                partition.caught_up(replica, epoch, time);
            }
        })));
        &self.shard
    }
}
