//! ListOffsets, API key 2.
//!
//! Versions:
//! - 1: one offset with its timestamp
//! - 2: `IsolationLevel`, `ThrottleTimeMs`
//! - 4: `LeaderEpoch`
//! - 5: may return OFFSET_NOT_AVAILABLE
//! - 6: flexible
//! - 7: timestamp -3: the offset of the record with the largest timestamp
//! - 8: timestamp -4: the earliest local offset
//! - 9: timestamp -5: the latest tiered offset
//! - 10: `TimeoutMs`
//! - 11: timestamp -6: the earliest offset not yet tiered

use std::collections::BTreeMap;

use crate::{Message, Str};

/// The timestamp that stands for the end of the log.
pub const LATEST: i64 = -1;
/// The timestamp that stands for the start of the log.
pub const EARLIEST: i64 = -2;
/// The timestamp that stands for the record with the largest timestamp.
pub const MAX_TIMESTAMP: i64 = -3;
/// The timestamp that stands for the start of the local log.
pub const EARLIEST_LOCAL: i64 = -4;
/// The timestamp that stands for the last tiered offset.
pub const LATEST_TIERED: i64 = -5;
/// The timestamp that stands for the first offset that is not tiered yet.
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// The replica id of a client. Any other caller also sees the records above the high watermark.
pub const CONSUMER: i32 = -1;

/// Finds offsets of partitions by timestamp, or the special ones (earliest, latest, tiered).
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 2, versions = "1-11", flexible = "6+")]
pub struct ListOffsetsRequest {
    pub replica_id: i32,
    #[field(versions = "2+")]
    pub isolation_level: i8,
    pub topics: Vec<ListOffsetsTopic>,
    #[field(versions = "10+", ignorable)]
    pub timeout_ms: i32,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct ListOffsetsTopic {
    pub name: Str,
    pub partitions: Vec<ListOffsetsPartition>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct ListOffsetsPartition {
    pub partition_index: i32,
    #[field(versions = "4+", default = -1, ignorable)]
    pub current_leader_epoch: i32,
    pub timestamp: i64,
}

/// The response to [`ListOffsetsRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 2, versions = "1-11", flexible = "6+")]
pub struct ListOffsetsResponse {
    #[field(versions = "2+", ignorable)]
    pub throttle_time_ms: i32,
    pub topics: Vec<ListOffsetsTopicResponse>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct ListOffsetsTopicResponse {
    pub name: Str,
    pub partitions: Vec<ListOffsetsPartitionResponse>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct ListOffsetsPartitionResponse {
    pub partition_index: i32,
    pub error_code: i16,
    #[field(default = -1)]
    pub timestamp: i64,
    #[field(default = -1)]
    pub offset: i64,
    #[field(versions = "4+", default = -1)]
    pub leader_epoch: i32,
}

impl ListOffsetsRequest {
    /// Returns a request for these partitions, each with the name of its topic.
    pub fn of<'a>(
        replica_id: i32,
        partitions: impl IntoIterator<Item = (&'a str, ListOffsetsPartition)>,
    ) -> Self {
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for (topic, partition) in partitions {
            topics.entry(topic).or_default().push(partition);
        }
        let topics =
            topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name: name.into(), partitions });
        Self { replica_id, topics: topics.collect(), ..Self::default() }
    }
}
