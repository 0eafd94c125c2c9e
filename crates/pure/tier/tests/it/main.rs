//! The decisions and formats of tiered storage. The `ottla` binary's tests read a tier that Apache Kafka wrote.

mod decisions;
mod formats;
mod missing;
mod recovery;

use std::sync::Arc;

use ottla_model::{LeaderEpoch, Millis, NodeId, Offset, Uuid};
use ottla_tier::{PartitionId, RemoteSegment};

/// Returns a segment with one byte per offset, whose largest timestamp is its end.
fn segment(start: i64, end: i64, epochs: &[(i32, i64)]) -> Arc<RemoteSegment> {
    Arc::new(RemoteSegment {
        id: Uuid::from_u128((start as u128) << 80 | (end as u128) << 32 | epochs[0].0 as u128),
        topic: "t".into(),
        partition: PartitionId { topic_id: Uuid::from_u128(7 << 80), index: 0 },
        start: Offset(start),
        end: Offset(end),
        broker: NodeId(1),
        max_timestamp: Millis(end),
        copied_at: Millis(5),
        epochs: epochs.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))).collect(),
        size_bytes: (end - start) as u32,
        is_txn_index_empty: true,
        custom_metadata: None,
    })
}
