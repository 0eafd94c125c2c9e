//! The record batches that a restore writes: those of the two internal topics, and abort markers.
//!
//! They contain no time of the restore itself, so that all replicas get the same bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_backup::GroupOffset;
use ottla_commit_log::producer_state::SnapshotEntry;
use ottla_model::{Millis, ProducerEpoch, ProducerId};
use ottla_protocol::EncodeError;
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue, OffsetCommitKey, OffsetCommitValue};
use ottla_record::BatchBuilder;
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_tier::{SegmentState, TierRecord, metadata_partition};

use crate::lineage::Lineage;

/// A batch is closed when it has reached this size, which is well below the default `max.message.bytes`.
pub const BATCH_BYTES_TARGET: usize = 256 << 10;
/// The first version with the topic id.
const OFFSET_COMMIT_VERSION: i16 = 4;

/// The batches of one topic, by partition. They have no offsets yet.
#[derive(Default)]
pub struct TopicBatches {
    closed: BTreeMap<i32, Vec<Bytes>>,
    open: BTreeMap<i32, BatchBuilder>,
}

impl TopicBatches {
    /// Removes the batches of a partition.
    pub fn take(&mut self, index: i32) -> Vec<Bytes> {
        let mut batches = self.closed.remove(&index).unwrap_or_default();
        batches.extend(self.open.remove(&index).map(BatchBuilder::build));
        batches
    }

    /// Lists the segments of a partition in a `__remote_log_metadata` of `count` partitions.
    pub fn add_segments(&mut self, lineage: &Lineage, count: usize, time: Millis) {
        for segment in &lineage.segments {
            for state in [SegmentState::CopyStarted, SegmentState::CopyFinished] {
                let value = TierRecord::of(segment, state, segment.broker, time).encode();
                self.append(metadata_partition(segment.partition, count), time, None, &value);
            }
        }
    }

    /// Adds a commit to a partition of `__consumer_offsets`. It has no leader epoch, because the restored log may lack
    /// the one that the consumer saw.
    pub fn add_group_offset(&mut self, index: i32, it: GroupOffset, time: Millis) -> Result<(), EncodeError> {
        let key = OffsetCommitKey { group: it.group, topic: it.topic, partition: it.partition };
        let value = OffsetCommitValue {
            offset: it.offset.0,
            metadata: it.metadata,
            commit_timestamp: time.0,
            topic_id: it.topic_id,
            ..OffsetCommitValue::default()
        };
        let value = GroupRecordValue::OffsetCommit(value).encode(OFFSET_COMMIT_VERSION)?;
        self.append(index, time, Some(&GroupRecordKey::OffsetCommit(key).encode()?), &value);
        Ok(())
    }

    fn append(&mut self, index: i32, time: Millis, key: Option<&[u8]>, value: &[u8]) {
        let batch = self.open.entry(index).or_default();
        batch.append(time, key, Some(value));
        if batch.size_bytes() >= BATCH_BYTES_TARGET {
            self.closed.entry(index).or_default().extend(self.open.remove(&index).map(BatchBuilder::build));
        }
    }
}

/// Returns a marker for each open transaction. No coordinator of the new cluster knows them.
pub fn abort_markers(producers: &[SnapshotEntry], time: Millis) -> Vec<Bytes> {
    let marker = |it: &SnapshotEntry| {
        let marker =
            EndTxnMarker { result: TransactionResult::Abort, coordinator_epoch: it.coordinator_epoch.max(0) };
        marker.to_batch(ProducerId(it.producer_id), ProducerEpoch(it.epoch), time)
    };
    producers.iter().filter(|it| it.current_txn_first_offset >= 0).map(marker).collect()
}
