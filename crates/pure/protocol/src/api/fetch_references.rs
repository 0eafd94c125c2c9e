//! Fetch with Ottla's tagged fields: those of remote replication, and the one that lifts a topic's delay.
//!
//! These messages are [Fetch](super::fetch) on the wire: without the tags from 10000 on they have the same bytes, and
//! Apache Kafka skips those. They are types of their own so that Kafka's structs keep exactly Kafka's fields.

use ottla_model::Uuid;

use super::fetch::{
    AbortedTransaction, EpochEndOffset, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse,
    ForgottenTopic, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ReplicaState, SnapshotId,
};
use crate::{Message, Records, Str};

/// Defines a request with further fields. Programs construct the existing structs, so those cannot gain any.
macro_rules! tagged_request {
    ($(#[$doc:meta])* $name:ident { $($more:tt)* }) => {
        $(#[$doc])*
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(request, key = 1, versions = "4-18", flexible = "12+")]
        pub struct $name {
            #[field(versions = "12+", tag = 0, ignorable)]
            pub cluster_id: Option<Str>,
            #[field(versions = "0-14", default = -1)]
            pub replica_id: i32,
            #[field(versions = "15+", tag = 1)]
            pub replica_state: ReplicaState,
            pub max_wait_ms: i32,
            pub min_bytes: i32,
            #[field(default = i32::MAX)]
            pub max_bytes: i32,
            pub isolation_level: i8,
            #[field(versions = "7+", ignorable)]
            pub session_id: i32,
            #[field(versions = "7+", default = -1, ignorable)]
            pub session_epoch: i32,
            pub topics: Vec<FetchTopic>,
            #[field(versions = "7+")]
            pub forgotten_topics_data: Vec<ForgottenTopic>,
            #[field(versions = "11+", ignorable)]
            pub rack_id: Str,
            /// A hash of the URL of the follower's object store, or 0 if it accepts no extents.
            #[field(versions = "15+", tag = 10000, ignorable)]
            pub store_hash: i64,
            $($more)*
        }
    };
}

tagged_request! {
    /// A [`FetchRequest`] whose sender may accept extents instead of records.
    TaggedFetchRequest {}
}

tagged_request! {
    /// A [`FetchRequest`] with all of Ottla's tagged fields, as a broker decodes it.
    ExtendedFetchRequest {
        /// Whether a consumer also reads the records of a delayed or scheduled topic that are not due.
        #[field(versions = "12+", tag = 10001, ignorable)]
        pub include_delayed: bool,
    }
}

/// The response to [`TaggedFetchRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 1, versions = "4-18", flexible = "12+")]
pub struct TaggedFetchResponse {
    pub throttle_time_ms: i32,
    #[field(versions = "7+", ignorable)]
    pub error_code: i16,
    #[field(versions = "7+")]
    pub session_id: i32,
    pub responses: Vec<TaggedTopicResponse>,
    #[field(versions = "16+", tag = 0)]
    pub node_endpoints: Vec<NodeEndpoint>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct TaggedTopicResponse {
    #[field(versions = "0-12", ignorable)]
    pub topic: Str,
    #[field(versions = "13+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<TaggedPartitionData>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct TaggedPartitionData {
    pub partition_index: i32,
    pub error_code: i16,
    pub high_watermark: i64,
    #[field(default = -1)]
    pub last_stable_offset: i64,
    #[field(versions = "5+", default = -1, ignorable)]
    pub log_start_offset: i64,
    #[field(versions = "12+", tag = 0)]
    pub diverging_epoch: EpochEndOffset,
    #[field(versions = "12+", tag = 1)]
    pub current_leader: LeaderIdAndEpoch,
    #[field(versions = "12+", tag = 2)]
    pub snapshot_id: SnapshotId,
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    #[field(versions = "11+", default = -1)]
    pub preferred_read_replica: i32,
    pub records: Option<Records>,
    /// Consecutive extents, in place of records.
    #[field(versions = "15+", tag = 10000)]
    pub extents: Vec<FetchExtent>,
}

/// The place of consecutive complete batches in an object of the responding broker.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct FetchExtent {
    pub base_offset: i64,
    /// The offset after the last batch.
    pub end_offset: i64,
    pub object_time_ms: i64,
    pub object_id: i64,
    pub position: u32,
    pub length: u32,
    /// The CRC-32C of the `length` bytes.
    pub crc: u32,
}

impl ExtendedFetchRequest {
    /// Returns a consumer's request that also reads the records that are not due.
    pub fn with_delayed(plain: FetchRequest) -> Self {
        Self::new(plain, 0, true)
    }
}

/// Converts between a struct and its tagged twin. The lists are exhaustive, so a new field cannot be forgotten.
macro_rules! twins {
    ($plain:ident, $tagged:ident, $($extra:ident: $type:ty,)+ [$($field:ident),*]) => {
        impl $tagged {
            /// Adds the tagged fields to Kafka's struct.
            pub fn new(plain: $plain, $($extra: $type),+) -> Self {
                Self { $($field: plain.$field,)* $($extra),+ }
            }

            /// Returns Kafka's struct and the tagged fields.
            #[inline]
            pub fn split(self) -> ($plain, $($type),+) {
                ($plain { $($field: self.$field),* }, $(self.$extra),+)
            }
        }
    };
}

twins!(FetchRequest, TaggedFetchRequest, store_hash: i64, [
    cluster_id, replica_id, replica_state, max_wait_ms, min_bytes, max_bytes, isolation_level, session_id,
    session_epoch, topics, forgotten_topics_data, rack_id
]);
twins!(FetchRequest, ExtendedFetchRequest, store_hash: i64, include_delayed: bool, [
    cluster_id, replica_id, replica_state, max_wait_ms, min_bytes, max_bytes, isolation_level, session_id,
    session_epoch, topics, forgotten_topics_data, rack_id
]);
twins!(PartitionData, TaggedPartitionData, extents: Vec<FetchExtent>, [
    partition_index, error_code, high_watermark, last_stable_offset, log_start_offset, diverging_epoch,
    current_leader, snapshot_id, aborted_transactions, preferred_read_replica, records
]);

impl TaggedFetchResponse {
    /// Converts Kafka's response. `tag` converts each partition of the topic with the given id.
    pub fn new(
        plain: FetchResponse,
        mut tag: impl FnMut(Uuid, PartitionData) -> TaggedPartitionData,
    ) -> Self {
        let FetchResponse { throttle_time_ms, error_code, session_id, responses, node_endpoints } = plain;
        let responses =
            responses.into_iter().map(|FetchableTopicResponse { topic, topic_id, partitions }| {
                let partitions = partitions.into_iter().map(|data| tag(topic_id, data)).collect();
                TaggedTopicResponse { topic, topic_id, partitions }
            });
        Self { throttle_time_ms, error_code, session_id, responses: responses.collect(), node_endpoints }
    }

    /// Returns Kafka's response. `untag` converts each partition of the topic with the given id.
    pub fn split(self, mut untag: impl FnMut(Uuid, TaggedPartitionData) -> PartitionData) -> FetchResponse {
        let Self { throttle_time_ms, error_code, session_id, responses, node_endpoints } = self;
        let responses = responses.into_iter().map(|TaggedTopicResponse { topic, topic_id, partitions }| {
            let partitions = partitions.into_iter().map(|data| untag(topic_id, data)).collect();
            FetchableTopicResponse { topic, topic_id, partitions }
        });
        FetchResponse {
            throttle_time_ms,
            error_code,
            session_id,
            responses: responses.collect(),
            node_endpoints,
        }
    }
}
