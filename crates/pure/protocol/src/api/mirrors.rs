//! Mirrors, API key 20000. It is [private to Ottla](crate::PrivateKey).
//!
//! A broker describes the mirrors, and the mirror partitions that it leads. Offsets and times are -1 if they are
//! unknown. Times are milliseconds since the epoch.

use crate::{Message, Str};

/// Describes mirrors and their partitions, or adds partitions to mirror topics.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 20000, versions = "0", flexible = "0+")]
pub struct MirrorsRequest {
    /// The mirror's name, or null for all mirrors.
    pub mirror: Option<Str>,
    /// The topics to describe, or null for all topics of the selected mirrors, including the stopped ones.
    pub topics: Option<Vec<Str>>,
    /// Whether to compare the logs with the source of `mirror`, and to report where an alignment would cut them. This
    /// changes nothing. The topics must be named, and need not belong to the mirror yet. It needs ALTER on the cluster.
    pub preview_alignment: bool,
    /// The mirror topics to extend. A broker passes them on to the controller. It needs ALTER on the cluster.
    pub add_partitions: Vec<MirrorPartitionCount>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct MirrorPartitionCount {
    pub topic: Str,
    /// The new total. A topic that has at least this many partitions stays as it is.
    pub count: i32,
}

/// The response to [`MirrorsRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20000, versions = "0", flexible = "0+")]
pub struct MirrorsResponse {
    pub throttle_time_ms: i32,
    /// CLUSTER_AUTHORIZATION_FAILED without DESCRIBE on the cluster.
    pub error_code: i16,
    pub error_message: Option<Str>,
    pub mirrors: Vec<MirrorDescription>,
    /// The selected topics that the sender may describe, also those of which the broker leads no partition.
    pub topics: Vec<MirrorTopic>,
    /// One for each entry of `add_partitions`.
    pub added_partitions: Vec<MirrorPartitionsAdded>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct MirrorDescription {
    pub name: Str,
    pub configs: Vec<MirrorConfigEntry>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct MirrorConfigEntry {
    /// The key without `mirrors.NAME.`.
    pub key: Str,
    /// Null if the value may be a credential.
    pub value: Option<Str>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct MirrorTopic {
    pub name: Str,
    /// Null only in a preview.
    pub mirror: Option<Str>,
    /// The topic's `mirror.state` in the broker's metadata. Null only in a preview.
    pub state: Option<Str>,
    pub partition_count: i32,
    /// The partitions that the broker leads in an epoch of that state.
    pub partitions: Vec<MirrorPartition>,
}

/// What a leader knows about a mirror partition.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct MirrorPartition {
    pub partition_index: i32,
    pub leader_epoch: i32,
    /// Whether the leader has finished the work of `LOG_ALIGNMENT` or `STOPPING`, so that the topic can move on.
    pub is_step_done: bool,
    /// Whether the partition is `FAILED`, and waits for an operator.
    pub is_failed: bool,
    /// Why the partition has failed or does not advance, or null.
    pub error: Option<Str>,
    /// The source's high watermark. It is unknown before the first fetch and while the source is unreachable.
    #[field(default = -1)]
    pub source_end_offset: i64,
    /// The source's last high watermark that the leader has seen, however long ago.
    #[field(default = -1)]
    pub last_known_source_end_offset: i64,
    /// When the source last responded for this partition.
    #[field(default = -1)]
    pub last_response_time_ms: i64,
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
    pub log_end_offset: i64,
    /// How long ago the copy last had all of the source's records: 0 if it has them now.
    #[field(default = -1)]
    pub lag_ms: i64,
    /// The offsets that the source deleted before they were copied, in this leader's time.
    pub skipped_offsets: i64,
    pub open_transactions: Vec<MirrorTransaction>,
    /// The transactions that were aborted when the topic was stopped.
    pub aborted_transactions: Vec<MirrorTransaction>,
    /// In a preview: the end of the common prefix, or the log start offset if the partition would be copied again.
    #[field(default = -1)]
    pub alignment_offset: i64,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct MirrorTransaction {
    /// The id in the local log.
    pub producer_id: i64,
    pub first_offset: i64,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct MirrorPartitionsAdded {
    pub topic: Str,
    pub error_code: i16,
    pub error_message: Option<Str>,
}
