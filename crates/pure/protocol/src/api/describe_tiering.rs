//! DescribeTiering, API key 20002. It is [private to Ottla](crate::PrivateKey).

use crate::{Message, Str};

/// Defines the messages with further fields. Programs construct the existing structs, so those cannot gain any.
macro_rules! messages {
    ($request:ident, $response:ident, $store:ident { $($more:tt)* }) => {
        /// Describes a broker's object store and its replicas of tiered topics.
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(request, key = 20002, versions = "0", flexible = "0+")]
        pub struct $request {
            /// The topics' names, or null for all topics.
            pub topics: Option<Vec<Str>>,
            /// Whether to omit the replicas that have no problem.
            pub problems_only: bool,
        }

        /// The response to [`DescribeTieringRequest`].
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(response, key = 20002, versions = "0", flexible = "0+")]
        pub struct $response {
            pub throttle_time_ms: i32,
            /// UNSUPPORTED_VERSION from a broker without tiered storage.
            pub error_code: i16,
            /// Null without DESCRIBE on the cluster.
            pub store: Option<$store>,
            /// The tiered topics with a replica on this broker, as far as the sender may describe them.
            pub topics: Vec<TieringTopic>,
        }

        /// The object store as one broker sees it. No field contains a credential.
        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $store {
            /// Such as `s3://bucket/prefix`.
            pub location: Str,
            /// Why the store is unavailable or not confirmed as the cluster's, or null.
            pub outage: Option<Str>,
            /// The descriptions of the missing and damaged objects that readers have needed recently.
            pub damages: Vec<Str>,
            pub cache_used_bytes: i64,
            pub cache_limit_bytes: i64,
            $($more)*
        }
    };
}

messages!(DescribeTieringRequest, DescribeTieringResponse, TieringStore {});

messages! {
    ExtendedDescribeTieringRequest, ExtendedDescribeTieringResponse, ExtendedTieringStore {
        /// Whether `outage` says that the brokers use different copies of the store, each of which works.
        #[field(versions = "0+", tag = 0)]
        pub is_split: bool,
    }
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct TieringTopic {
    pub name: Str,
    pub partitions: Vec<TieringPartition>,
}

/// A tiered replica.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct TieringPartition {
    pub partition_index: i32,
    pub is_leader: bool,
    pub local_bytes: i64,
    pub local_start_offset: i64,
    /// Null until the broker has read the tier's metadata.
    pub remote: Option<TieringRemote>,
    /// Why segments are not being copied or deleted, or null. The cause needs DESCRIBE on the cluster.
    pub problem: Option<Str>,
}

/// The part of a replica that is in the store, and the part that is waiting to be copied.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct TieringRemote {
    pub bytes: i64,
    /// -1 if the store has no segment of the partition.
    #[field(default = -1)]
    pub last_tiered_offset: i64,
    /// The closed segments that have not been copied yet.
    pub lag_segments: i32,
    pub lag_bytes: i64,
}
