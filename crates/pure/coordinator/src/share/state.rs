//! The state of one share-partition, as the replay of its snapshot and updates.

use ottla_model::Millis;
use ottla_protocol::records::share::{
    ShareRecordValue, ShareSnapshotValue, ShareSnapshotValueStateBatch as SnapshotBatch,
};

use super::batches::{StateBatch, convert, merge};

/// The value of a start offset, leader epoch or delivery complete count that is not known, or that an update keeps.
pub(super) const UNSET: i32 = -1;

/// The stored delivery state of a share-partition.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct PartitionState {
    /// The group epoch at which the share-partition was last initialized.
    pub state_epoch: i32,
    /// The epoch of the last partition leader that has read the state. Zero after initialization.
    pub leader_epoch: i32,
    /// The first offset whose delivery is not complete, or -1 until the first write.
    pub start_offset: i64,
    /// The number of acknowledged and archived records from `start_offset` on, or -1 if unknown.
    pub delivery_complete_count: i32,
    /// Sorted, disjoint, and not below `start_offset`. Acquired records are not stored.
    pub batches: Vec<StateBatch>,
    /// The highest `leader_epoch` that the loaded log has. Unlike that, it survives initialization.
    pub(super) leader_epoch_max: i32,
    /// Rises by one with each snapshot, and may wrap. An update repeats it.
    pub(super) snapshot_epoch: i32,
    /// The time of the last snapshot that changed the state.
    pub(super) created: Millis,
    /// The time of the last snapshot.
    pub(super) written: Millis,
    /// The number of updates since the last snapshot.
    pub(super) updates: i32,
}

impl PartitionState {
    /// Returns the state after a record. In a pruned log, an update may have no `previous` state; a later snapshot or
    /// tombstone then replaces the result.
    pub(super) fn replay(previous: Option<&Self>, value: &ShareRecordValue) -> Self {
        let absent = Self { start_offset: UNSET.into(), ..Self::default() };
        let previous = previous.unwrap_or(&absent);
        match value {
            ShareRecordValue::ShareSnapshot(snapshot) => Self {
                state_epoch: snapshot.state_epoch,
                leader_epoch: snapshot.leader_epoch,
                start_offset: snapshot.start_offset,
                delivery_complete_count: snapshot.delivery_complete_count,
                batches: merge(convert!(snapshot.state_batches, StateBatch), snapshot.start_offset),
                leader_epoch_max: previous.leader_epoch_max.max(snapshot.leader_epoch),
                snapshot_epoch: snapshot.snapshot_epoch,
                created: Millis(snapshot.create_timestamp),
                written: Millis(snapshot.write_timestamp),
                updates: 0,
            },
            ShareRecordValue::ShareUpdate(update) => {
                let start_offset = if update.start_offset == i64::from(UNSET) {
                    previous.start_offset
                } else {
                    update.start_offset
                };
                let batches =
                    previous.batches.iter().cloned().chain(convert!(update.state_batches, StateBatch));
                Self {
                    leader_epoch: if update.leader_epoch == UNSET {
                        previous.leader_epoch
                    } else {
                        update.leader_epoch
                    },
                    start_offset,
                    delivery_complete_count: update.delivery_complete_count,
                    batches: merge(batches, start_offset),
                    leader_epoch_max: previous.leader_epoch_max.max(update.leader_epoch),
                    updates: previous.updates.saturating_add(1),
                    ..*previous
                }
            }
        }
    }

    /// Returns the next snapshot of this state.
    pub(super) fn snapshot(&self, created: Millis, now: Millis) -> ShareRecordValue {
        ShareRecordValue::ShareSnapshot(ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch.wrapping_add(1),
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            create_timestamp: created.0,
            write_timestamp: now.0,
            state_batches: convert!(self.batches, SnapshotBatch).collect(),
        })
    }
}
