//! The segments that `__remote_log_metadata` lists, by partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_model::{LeaderEpoch, Offset, Uuid};

use crate::record::TierRecord;
use crate::segment::{PartitionId, RemoteSegment, SegmentState};

/// The state after replaying records. It has no segment whose deletion has finished.
#[derive(Debug, Default)]
pub struct Catalog {
    partitions: BTreeMap<PartitionId, BTreeMap<Uuid, CatalogEntry>>,
    /// No entry of a partition has both a lower epoch and a lower end than another, so there is usually one.
    deleted_ends: BTreeMap<PartitionId, Vec<DeletedEnd>>,
}

/// The end of a segment that was deleted after it had been readable. It is the evidence that a leader has given up the
/// offsets below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletedEnd {
    /// The leader epoch of the segment's last offset.
    pub epoch: LeaderEpoch,
    pub end: Offset,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogEntry {
    pub segment: Arc<RemoteSegment>,
    pub state: SegmentState,
}

impl CatalogEntry {
    pub fn is_readable(&self) -> bool {
        self.state == SegmentState::CopyFinished
    }
}

impl Catalog {
    /// Applies a record. A state never goes back, so a repeated or late record has no effect. Neither has the update of
    /// an unknown segment, whose first record the topic's retention may have deleted.
    pub fn replay(&mut self, record: TierRecord) {
        let partition = record.partition();
        let segments = self.partitions.entry(partition).or_default();
        let id = match record {
            TierRecord::Segment(segment, state) => {
                segments.entry(segment.id).or_insert(CatalogEntry { segment, state }).segment.id
            }
            TierRecord::Update(update) => {
                if let Some(entry) = segments.get_mut(&update.id).filter(|it| it.state < update.state) {
                    if entry.is_readable() {
                        let new = DeletedEnd { epoch: entry.segment.last_epoch(), end: entry.segment.end };
                        let implies = |a: &DeletedEnd, b: &DeletedEnd| a.epoch >= b.epoch && a.end >= b.end;
                        let ends = self.deleted_ends.entry(partition).or_default();
                        if !ends.iter().any(|known| implies(known, &new)) {
                            ends.retain(|known| !implies(&new, known));
                            ends.push(new);
                        }
                    }
                    entry.state = update.state;
                    if update.custom_metadata.is_some() {
                        Arc::make_mut(&mut entry.segment).custom_metadata = update.custom_metadata;
                    }
                }
                update.id
            }
        };
        if segments.get(&id).is_some_and(|entry| entry.state == SegmentState::DeleteFinished) {
            segments.remove(&id);
        }
        if segments.is_empty() {
            self.partitions.remove(&partition);
        }
    }

    /// Returns the partitions that have segments, each with the name of its topic.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Arc<str>)> {
        self.partitions.iter().filter_map(|(id, all)| Some((*id, &all.values().next()?.segment.topic)))
    }

    pub fn segments(&self, partition: PartitionId) -> impl Iterator<Item = &CatalogEntry> {
        self.partitions.get(&partition).into_iter().flat_map(BTreeMap::values)
    }

    pub fn deleted_ends(&self, partition: PartitionId) -> &[DeletedEnd] {
        self.deleted_ends.get(&partition).map_or(&[], Vec::as_slice)
    }

    /// Returns the state of a segment, or `None` if it is unknown or deleted.
    pub fn state(&self, segment: &RemoteSegment) -> Option<SegmentState> {
        Some(self.entry(segment.partition, segment.id)?.state)
    }

    pub fn entry(&self, partition: PartitionId, id: Uuid) -> Option<&CatalogEntry> {
        self.partitions.get(&partition)?.get(&id)
    }
}
