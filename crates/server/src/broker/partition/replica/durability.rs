//! Decides when a replica's log needs a sync or a commit of the journal, and requests it.

use std::sync::atomic::Ordering;
use std::task::Waker;

use ottla_tier::METADATA_TOPIC;

use super::Partition;
use crate::broker::partition::append::Durability;

impl Partition {
    pub fn set_durability(&mut self, durability: Durability) {
        self.durability = durability;
        self.publish_need_for_sync();
        // Apache Kafka rejects a crashed directory that has a journal, so tiering alone must not open one.
        let uses_journal = durability == Durability::Fsync && *self.handle.name.topic != *METADATA_TOPIC;
        let committer = self.sync.committer.as_ref().filter(|_| uses_journal);
        match committer {
            Some(committer) => {
                self.log.use_journal(committer.outbox_of(&self.handle.shard), self.handle.slot.0)
            }
            None => self.log.leave_journal(),
        }
        self.journal = committer.cloned().map(Waker::from);
        self.sync_if_durable();
    }

    /// Returns whether a follower must sync its log before it fetches, and publishes that for its next fetcher.
    ///
    /// The leader's sync of an abort marker is not enough, because this replica may be the next leader. The sync of a
    /// truncation would otherwise block the shard at the next append.
    pub(in crate::broker::partition) fn publish_need_for_sync(&self) -> bool {
        let needs_sync = self.durability == Durability::Fsync || self.has_unsynced_removal();
        if needs_sync != self.handle.needs_sync_before_fetch() {
            self.handle.needs_sync_before_fetch.store(needs_sync, Ordering::Relaxed);
        }
        needs_sync
    }

    /// Returns whether a power failure could bring back records that were aborted or truncated.
    pub(super) fn has_unsynced_removal(&self) -> bool {
        self.log.has_unsynced_abort() || self.log.has_unsynced_truncation()
    }

    /// Arranges for the written records to become durable. [`Self::synced`] follows.
    pub(super) fn request_sync(&self) {
        if !self.log.awaits_commit() {
            self.sync.syncer.request(&self.handle);
        }
    }

    /// Has the journal commit the log's entries. It must follow every write to the log.
    pub(in crate::broker::partition) fn wake_journal(&self) {
        if let Some(waker) = &self.journal {
            self.handle.shard.wake_after_drain(waker);
        }
    }

    /// Requests a sync of unsynced records in fsync mode, and of an abort marker or a truncation in any mode. The high
    /// watermark and a mirror's steps depend on it even if no acknowledgement is pending.
    pub(super) fn sync_if_durable(&self) {
        let is_unsynced = self.log.durable_offset() < self.log.log_end_offset();
        if self.durability == Durability::Fsync && is_unsynced || self.has_unsynced_removal() {
            self.request_sync();
        }
    }
}
