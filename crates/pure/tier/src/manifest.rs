//! The `.rsm-manifest` object of a segment, in the JSON of Aiven's plug-in.
//!
//! | field | value |
//! |---|---|
//! | `version` | `"1"` |
//! | `compression` | whether the chunks of `.log` are compressed; the offset index refers to the uncompressed file |
//! | `chunkIndex` | `type`, `originalChunkSize`, `originalFileSize`, and the fields of the type |
//! | `segmentIndexes` | the `position` and `size` of each part of `.indexes` |
//! | `remoteLogSegmentMetadata` | the ids, offsets, times and leader epochs of the segment's record |
//!
//! The type `fixed` has `transformedChunkSize` and `finalTransformedChunkSize`, and `variable` has `transformedChunks`.
//! The parts are `offset`, `timestamp`, `producerSnapshot`, `leaderEpoch` and `transaction`, which may be null.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_model::{LeaderEpoch, Millis, NodeId, Offset, Uuid};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::chunks::{ChunkIndex, decode_sizes};
use crate::segment::{PartitionId, RemoteSegment};

/// The most chunks of a compressed segment.
const CHUNKS_MAX: usize = 1 << 20;

/// The contents of a segment's other two objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub chunks: ChunkIndex,
    pub indexes: IndexRanges,
    /// The segment as `__remote_log_metadata` lists it. Early versions of the plug-in omit it.
    pub segment: Option<RemoteSegment>,
}

/// The parts of the `.indexes` object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexRanges {
    pub offset: Range<u64>,
    pub timestamp: Range<u64>,
    pub producer_snapshot: Range<u64>,
    pub leader_epochs: Range<u64>,
    pub transactions: Range<u64>,
}

impl IndexRanges {
    /// Returns the ranges of parts that follow each other, given their sizes in the order of the fields.
    pub fn consecutive(sizes: [usize; 5]) -> Self {
        let mut end = 0;
        let [offset, timestamp, producer_snapshot, leader_epochs, transactions] = sizes.map(|size| {
            end += size as u64;
            end - size as u64..end
        });
        Self { offset, timestamp, producer_snapshot, leader_epochs, transactions }
    }

    /// Returns the size of the object.
    pub fn size_bytes(&self) -> u64 {
        let all =
            [&self.offset, &self.timestamp, &self.producer_snapshot, &self.leader_epochs, &self.transactions];
        all.iter().map(|range| range.end).max().unwrap_or(0)
    }
}

#[derive(Debug, Error)]
pub enum ManifestError {
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{0}")]
    Invalid(&'static str),
}

impl Manifest {
    pub fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let json: ManifestJson = serde_json::from_slice(bytes)?;
        if json.version != "1" {
            return Err(ManifestError::Invalid("the version is not 1"));
        } else if json.encryption.is_some() {
            return Err(ManifestError::Invalid("the segment is encrypted, which is not supported"));
        }
        let chunks = json.chunk_index.resolve(json.compression);
        let chunks = chunks.ok_or(ManifestError::Invalid("the chunk index is inconsistent"))?;
        let range = |it: RangeJson| u64::from(it.position)..u64::from(it.position) + u64::from(it.size);
        let found = json.segment_indexes;
        let mut indexes = IndexRanges {
            offset: range(found.offset),
            timestamp: range(found.timestamp),
            producer_snapshot: range(found.producer_snapshot),
            leader_epochs: range(found.leader_epoch),
            transactions: 0..0,
        };
        indexes.transactions = found.transaction.map_or(indexes.size_bytes()..indexes.size_bytes(), range);
        let segment = json.remote_log_segment_metadata.map(|it| {
            let segment = it.resolve(chunks.file_bytes, indexes.transactions.is_empty());
            segment.ok_or(ManifestError::Invalid("the segment's ids or offsets are invalid"))
        });
        Ok(Self { chunks, indexes, segment: segment.transpose()? })
    }

    /// Returns the manifest of an uncompressed segment, whose chunks only set the size of the plug-in's reads.
    pub fn encode(segment: &RemoteSegment, chunk_bytes: u32, indexes: &IndexRanges) -> Vec<u8> {
        let range =
            |it: &Range<u64>| RangeJson { position: it.start as u32, size: (it.end - it.start) as u32 };
        let (chunk_bytes, file_bytes) = (chunk_bytes.max(1), segment.size_bytes);
        let json = ManifestJson {
            version: "1".to_owned(),
            chunk_index: ChunksJson::Fixed {
                original_chunk_size: chunk_bytes,
                original_file_size: file_bytes,
                transformed_chunk_size: chunk_bytes,
                final_transformed_chunk_size: file_bytes.checked_sub(1).map_or(0, |it| it % chunk_bytes + 1),
            },
            segment_indexes: IndexesJson {
                offset: range(&indexes.offset),
                timestamp: range(&indexes.timestamp),
                producer_snapshot: range(&indexes.producer_snapshot),
                leader_epoch: range(&indexes.leader_epochs),
                transaction: (!indexes.transactions.is_empty()).then(|| range(&indexes.transactions)),
            },
            compression: false,
            encryption: None,
            remote_log_segment_metadata: Some(SegmentJson::of(segment)),
        };
        serde_json::to_vec(&json).expect("invariant: a manifest has only strings and integers")
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestJson {
    version: String,
    chunk_index: ChunksJson,
    segment_indexes: IndexesJson,
    compression: bool,
    #[serde(skip_serializing)]
    encryption: Option<serde::de::IgnoredAny>,
    remote_log_segment_metadata: Option<SegmentJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase", rename_all_fields = "camelCase")]
enum ChunksJson {
    Fixed {
        original_chunk_size: u32,
        original_file_size: u32,
        transformed_chunk_size: u32,
        final_transformed_chunk_size: u32,
    },
    Variable {
        original_chunk_size: u32,
        original_file_size: u32,
        transformed_chunks: String,
    },
}

impl ChunksJson {
    fn resolve(&self, is_compressed: bool) -> Option<ChunkIndex> {
        let (Self::Fixed { original_chunk_size: chunk_bytes, original_file_size: file_bytes, .. }
        | Self::Variable { original_chunk_size: chunk_bytes, original_file_size: file_bytes, .. }) = *self;
        if !is_compressed {
            return Some(ChunkIndex::plain(chunk_bytes, file_bytes));
        }
        let count = (chunk_bytes > 0).then(|| file_bytes.div_ceil(chunk_bytes) as usize);
        let count = count.filter(|count| *count <= CHUNKS_MAX)?;
        let sizes = match self {
            Self::Variable { transformed_chunks, .. } => decode_sizes(transformed_chunks, count)?,
            Self::Fixed { transformed_chunk_size: size, final_transformed_chunk_size: last, .. } => {
                (1..=count).map(|number| if number < count { *size } else { *last }).collect()
            }
        };
        // A frame is never empty, and hardly larger than its chunk.
        if !sizes.iter().all(|size| (1..=2 * u64::from(chunk_bytes) + 1024).contains(&u64::from(*size))) {
            return None;
        }
        let ends = sizes.iter().scan(0, |end, size| {
            *end += u64::from(*size);
            Some(*end)
        });
        Some(ChunkIndex { chunk_bytes, file_bytes, frame_ends: Some(ends.collect()) })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IndexesJson {
    offset: RangeJson,
    timestamp: RangeJson,
    producer_snapshot: RangeJson,
    leader_epoch: RangeJson,
    transaction: Option<RangeJson>,
}

#[derive(Serialize, Deserialize)]
struct RangeJson {
    position: u32,
    size: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentJson {
    remote_log_segment_id: SegmentIdJson,
    start_offset: i64,
    end_offset: i64,
    max_timestamp_ms: i64,
    broker_id: i32,
    event_timestamp_ms: i64,
    segment_leader_epochs: BTreeMap<i32, i64>,
    #[serde(default)]
    txn_idx_empty: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentIdJson {
    topic_id_partition: TopicIdPartitionJson,
    id: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicIdPartitionJson {
    topic_id: String,
    topic_partition: TopicPartitionJson,
}

#[derive(Serialize, Deserialize)]
struct TopicPartitionJson {
    topic: String,
    partition: i32,
}

impl SegmentJson {
    fn of(segment: &RemoteSegment) -> Self {
        let PartitionId { topic_id, index: partition } = segment.partition;
        let topic_partition = TopicPartitionJson { topic: segment.topic.to_string(), partition };
        let topic_id_partition = TopicIdPartitionJson { topic_id: topic_id.to_string(), topic_partition };
        Self {
            remote_log_segment_id: SegmentIdJson { topic_id_partition, id: segment.id.to_string() },
            start_offset: segment.start.0,
            end_offset: segment.end.0 - 1,
            max_timestamp_ms: segment.max_timestamp.0,
            broker_id: segment.broker.0,
            event_timestamp_ms: segment.copied_at.0,
            segment_leader_epochs: segment.epochs.iter().map(|(epoch, start)| (epoch.0, start.0)).collect(),
            txn_idx_empty: segment.is_txn_index_empty,
        }
    }

    fn resolve(self, size_bytes: u32, is_txn_index_empty: bool) -> Option<RemoteSegment> {
        let SegmentIdJson { topic_id_partition: TopicIdPartitionJson { topic_id, topic_partition }, id } =
            self.remote_log_segment_id;
        let epochs = self.segment_leader_epochs.iter();
        Some(RemoteSegment {
            id: id.parse::<Uuid>().ok()?,
            topic: topic_partition.topic.into(),
            partition: PartitionId { topic_id: topic_id.parse().ok()?, index: topic_partition.partition },
            start: Some(Offset(self.start_offset))
                .filter(|start| (0..=self.end_offset).contains(&start.0))?,
            end: Offset(self.end_offset.checked_add(1)?),
            broker: NodeId(self.broker_id),
            max_timestamp: Millis(self.max_timestamp_ms),
            copied_at: Millis(self.event_timestamp_ms),
            epochs: epochs.map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))).collect(),
            size_bytes,
            is_txn_index_empty,
            custom_metadata: None,
        })
    }
}
