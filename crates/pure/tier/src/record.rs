//! The records of `__remote_log_metadata`, in Apache Kafka's format.
//!
//! A value is three unsigned varints (1, the type, and the version 0) and a flexible struct from
//! `ottla_protocol::records::storage`. Type 0 is a new segment, and type 1 a new state of one: 0 COPY_STARTED, 1
//! COPY_FINISHED, 2 DELETE_STARTED or 3 DELETE_FINISHED. Ottla ignores other types, a state that goes back, and the
//! update of an unknown segment. The plug-in may add custom metadata, whose tagged fields 1 and 2 replace the prefix
//! and the rest of the objects' keys.
//!
//! The records of a partition go to `(murmur2(h) & 0x7fffffff) mod partitions`. `h` is Java's `Objects.hash` of the
//! topic id's low 64 bits, its high 64 bits and the partition, as four bytes. Ottla skips a record in any other
//! partition.

use std::sync::Arc;

use bytes::Bytes;
use ottla_model::hash::murmur2;
use ottla_model::{LeaderEpoch, Millis, NodeId, Offset, Uuid};
use ottla_protocol::records::storage::{
    RemoteLogSegmentMetadataRecord as SegmentRecord,
    RemoteLogSegmentMetadataRecordRemoteLogSegmentIdEntry as SegmentId,
    RemoteLogSegmentMetadataRecordSegmentLeaderEpochEntry as EpochEntry,
    RemoteLogSegmentMetadataRecordTopicIdPartitionEntry as SegmentPartition,
    RemoteLogSegmentMetadataUpdateRecord as UpdateRecord,
    RemoteLogSegmentMetadataUpdateRecordRemoteLogSegmentIdEntry as UpdateId,
    RemoteLogSegmentMetadataUpdateRecordTopicIdPartitionEntry as UpdatePartition,
};
use ottla_protocol::{DecodeError, Decoder, Encoder, Message};
use thiserror::Error;

use crate::segment::{PartitionId, RemoteSegment, SegmentState};

/// The topic that says which segments are in the store.
pub const METADATA_TOPIC: &str = "__remote_log_metadata";

const FRAME_VERSION: u32 = 1;
const SEGMENT: u32 = 0;
const UPDATE: u32 = 1;

/// The value of a record. Its key is null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TierRecord {
    /// A new segment. Kafka accepts it only in the state [`SegmentState::CopyStarted`].
    Segment(Arc<RemoteSegment>, SegmentState),
    Update(SegmentUpdate),
}

/// A change of a segment's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentUpdate {
    pub id: Uuid,
    pub topic: Arc<str>,
    pub partition: PartitionId,
    pub broker: NodeId,
    pub time: Millis,
    pub custom_metadata: Option<Bytes>,
    pub state: SegmentState,
}

/// A value that is no record of this topic.
#[derive(Debug, Error)]
pub enum TierRecordError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("{0}")]
    Invalid(&'static str),
}

impl TierRecord {
    /// Returns the record that moves `segment` to `state`.
    pub fn of(segment: &Arc<RemoteSegment>, state: SegmentState, broker: NodeId, time: Millis) -> Self {
        if state == SegmentState::CopyStarted {
            return Self::Segment(segment.clone(), state);
        }
        let RemoteSegment { id, topic, partition, custom_metadata, .. } = (**segment).clone();
        Self::Update(SegmentUpdate { id, topic, partition, broker, time, custom_metadata, state })
    }

    pub fn partition(&self) -> PartitionId {
        match self {
            Self::Segment(segment, _) => segment.partition,
            Self::Update(update) => update.partition,
        }
    }

    /// Decodes a value. Returns `None` for the types that say nothing about a segment. The result shares no memory
    /// with `value`.
    pub fn decode(value: Bytes) -> Result<Option<Self>, TierRecordError> {
        let mut d = Decoder::new(value);
        if d.uvarint()? != FRAME_VERSION {
            return Err(TierRecordError::Invalid("the frame version is not 1"));
        }
        let (kind, version) = (d.uvarint()?, d.uvarint_i16()?);
        match kind {
            SEGMENT => decode_segment(SegmentRecord::decode(&mut d, version)?).map(Some),
            UPDATE => {
                let record = UpdateRecord::decode(&mut d, version)?;
                let UpdateId { topic_id_partition: partition, id } = record.remote_log_segment_id;
                Ok(Some(Self::Update(SegmentUpdate {
                    id,
                    topic: partition.name.as_str().into(),
                    partition: PartitionId { topic_id: partition.id, index: partition.partition },
                    broker: NodeId(record.broker_id),
                    time: Millis(record.event_timestamp_ms),
                    custom_metadata: record.custom_metadata.as_deref().map(Bytes::copy_from_slice),
                    state: state_of(record.remote_log_segment_state)?,
                })))
            }
            _ => Ok(None),
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut e = Encoder::new();
        e.uvarint(FRAME_VERSION);
        e.uvarint(if matches!(self, Self::Segment(..)) { SEGMENT } else { UPDATE });
        e.uvarint(0);
        let encoded = match self {
            Self::Segment(segment, state) => segment_record(segment, *state).encode(&mut e, 0),
            Self::Update(update) => update_record(update).encode(&mut e, 0),
        };
        encoded.and_then(|()| e.finish_bytes()).expect("invariant: a topic name fits a record")
    }
}

fn state_of(state: i8) -> Result<SegmentState, TierRecordError> {
    SegmentState::from_wire(state).ok_or(TierRecordError::Invalid("the segment's state is unknown"))
}

fn decode_segment(record: SegmentRecord) -> Result<TierRecord, TierRecordError> {
    let SegmentId { topic_id_partition: partition, id } = record.remote_log_segment_id;
    let is_valid = (0..=record.end_offset).contains(&record.start_offset) && record.end_offset < i64::MAX;
    let Some(size_bytes) = u32::try_from(record.segment_size_in_bytes).ok().filter(|_| is_valid) else {
        return Err(TierRecordError::Invalid("the segment's offsets or size are out of range"));
    };
    let epochs = record.segment_leader_epochs.iter();
    let mut epochs: Vec<_> = epochs.map(|it| (LeaderEpoch(it.leader_epoch), Offset(it.offset))).collect();
    epochs.sort_unstable();
    let segment = RemoteSegment {
        id,
        topic: partition.name.as_str().into(),
        partition: PartitionId { topic_id: partition.id, index: partition.partition },
        start: Offset(record.start_offset),
        end: Offset(record.end_offset + 1),
        broker: NodeId(record.broker_id),
        max_timestamp: Millis(record.max_timestamp_ms),
        copied_at: Millis(record.event_timestamp_ms),
        epochs,
        size_bytes,
        is_txn_index_empty: record.txn_index_empty,
        custom_metadata: record.custom_metadata.as_deref().map(Bytes::copy_from_slice),
    };
    Ok(TierRecord::Segment(Arc::new(segment), state_of(record.remote_log_segment_state)?))
}

fn segment_record(segment: &RemoteSegment, state: SegmentState) -> SegmentRecord {
    let PartitionId { topic_id: id, index: partition } = segment.partition;
    let topic_id_partition = SegmentPartition { name: (&*segment.topic).into(), id, partition };
    let epochs = segment.epochs.iter();
    SegmentRecord {
        remote_log_segment_id: SegmentId { topic_id_partition, id: segment.id },
        start_offset: segment.start.0,
        end_offset: segment.end.0 - 1,
        broker_id: segment.broker.0,
        max_timestamp_ms: segment.max_timestamp.0,
        event_timestamp_ms: segment.copied_at.0,
        segment_leader_epochs: epochs.map(|it| EpochEntry { leader_epoch: it.0.0, offset: it.1.0 }).collect(),
        segment_size_in_bytes: segment.size_bytes as i32,
        custom_metadata: segment.custom_metadata.clone(),
        remote_log_segment_state: state as i8,
        txn_index_empty: segment.is_txn_index_empty,
    }
}

fn update_record(update: &SegmentUpdate) -> UpdateRecord {
    let PartitionId { topic_id: id, index: partition } = update.partition;
    let topic_id_partition = UpdatePartition { name: (&*update.topic).into(), id, partition };
    UpdateRecord {
        remote_log_segment_id: UpdateId { topic_id_partition, id: update.id },
        broker_id: update.broker.0,
        event_timestamp_ms: update.time.0,
        custom_metadata: update.custom_metadata.clone(),
        remote_log_segment_state: update.state as i8,
    }
}

/// Returns the partition of [`METADATA_TOPIC`] that has the records of `partition`, out of `count` partitions.
pub fn metadata_partition(partition: PartitionId, count: usize) -> i32 {
    let id = u128::from_be_bytes(partition.topic_id.0);
    let long_hash = |long: u64| (long ^ long >> 32) as i32;
    // Java's `Objects.hash`.
    let fields = [long_hash(id as u64), long_hash((id >> 64) as u64), partition.index];
    let hash = fields.iter().fold(1i32, |hash, field| hash.wrapping_mul(31).wrapping_add(*field));
    ((murmur2(&hash.to_be_bytes()) & 0x7fff_ffff) as usize % count.max(1)) as i32
}
