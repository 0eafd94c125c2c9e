//! Diagnose, API key 20001. It is [private to Ottla](crate::PrivateKey).
//!
//! A request selects sections, and the response leaves the others empty. Counters only grow while a node runs, so a
//! client derives rates from two responses. Times are milliseconds since the epoch, or -1 if they are unknown.
//!
//! All versions have the same fields. A broker that advertises version 1 honours `delivery.delay.ms` and
//! `delivery.mode`. With version 2, it also honours `paused.partitions` and `share.delivery.order`.

use bytes::Bytes;
use ottla_model::Uuid;

use crate::{Message, Str};

/// Defines a request with further fields. Programs construct the existing struct, so it cannot gain any.
macro_rules! diagnose_request {
    ($(#[$doc:meta])* $name:ident { $($more:tt)* }) => {
        $(#[$doc])*
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(request, key = 20001, versions = "0-2", flexible = "0+")]
        pub struct $name {
            pub clients: bool,
            pub load: bool,
            pub history: bool,
            pub events: bool,
            /// The time of the oldest sample and of the oldest event to return.
            pub since_ms: i64,
            pub lag: bool,
            /// The groups whose lag to return, or null for all that the broker coordinates.
            pub groups: Option<Vec<Str>>,
            /// The offsets at which to look up the next record, in partitions that the broker leads.
            pub next_records: Vec<NextRecordQuery>,
            pub metrics: bool,
            pub certificates: bool,
            #[field(tag = 0)]
            pub remote_replication: bool,
            $($more)*
        }
    };
}

diagnose_request! {
    /// Describes one node's clients, load, history, events, consumer lag, metrics or certificates.
    DiagnoseRequest {}
}

diagnose_request! {
    /// A [`DiagnoseRequest`] with all sections, as a node decodes it.
    ExtendedDiagnoseRequest {
        #[field(tag = 1)]
        pub findings: bool,
    }
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct NextRecordQuery {
    pub topic: Str,
    pub partition_index: i32,
    pub offset: i64,
}

/// Defines a response with further fields. Programs construct the existing struct, so it cannot gain any.
macro_rules! diagnose_response {
    ($(#[$doc:meta])* $name:ident { $($more:tt)* }) => {
        $(#[$doc])*
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(response, key = 20001, versions = "0-2", flexible = "0+")]
        pub struct $name {
            pub throttle_time_ms: i32,
            /// CLUSTER_AUTHORIZATION_FAILED without DESCRIBE on the cluster.
            pub error_code: i16,
            pub node_id: i32,
            /// When the node started. Its counters began at zero then.
            pub start_time_ms: i64,
            /// The time from the start until the counters were read, on a monotonic clock.
            pub uptime_us: i64,
            /// The open connections, and the totals of the closed ones.
            pub clients: Vec<ClientCounters>,
            pub load: NodeLoad,
            /// Oldest first.
            pub history: Vec<LoadSample>,
            /// Oldest first.
            pub events: Vec<ClusterEvent>,
            pub lag: Vec<GroupLag>,
            /// One for each query, in the order of the request.
            pub next_records: Vec<NextRecord>,
            /// The node's metrics in Prometheus's text format, as UTF-8.
            pub metrics: Bytes,
            pub certificates: Vec<CertificateExpiry>,
            #[field(tag = 0)]
            pub remote_replication: RemoteReplicationTotals,
            $($more)*
        }
    };
}

diagnose_response! {
    /// The response to [`DiagnoseRequest`]. It omits the topics and groups that the sender may not describe.
    DiagnoseResponse {}
}

diagnose_response! {
    /// The response to [`ExtendedDiagnoseRequest`].
    ExtendedDiagnoseResponse {
        #[field(tag = 1)]
        pub findings: Vec<NodeFinding>,
    }
}

/// A condition that only the node knows, for `cluster health`.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct NodeFinding {
    /// Such as `listener`.
    pub kind: Str,
    /// Whether it lowers the cluster's status. Otherwise it is a note.
    pub is_problem: bool,
    /// It names the node, unless it is about the whole cluster, and ends with the remedy.
    pub message: Str,
}

/// The bytes that a broker has sent to followers for topics with `remote.replication.enable`.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct RemoteReplicationTotals {
    pub reference_bytes: i64,
    /// Only the causes that have occurred.
    pub direct: Vec<DirectBytes>,
    /// Whether an upload has failed, and no probe has succeeded since.
    pub is_store_unavailable: bool,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct DirectBytes {
    /// Such as `store_unavailable`.
    pub cause: Str,
    pub bytes: i64,
}

/// The counters of one connection, or the sum over a client's closed connections.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct ClientCounters {
    /// Unique while the node runs. -1 for closed connections.
    pub connection_id: i64,
    pub client_id: Str,
    /// Such as `User:alice`.
    pub principal: Str,
    /// An IP address.
    pub host: Str,
    /// -1 for closed connections.
    pub port: i32,
    /// From ApiVersions (KIP-511), or null.
    pub software: Option<Str>,
    pub software_version: Option<Str>,
    /// The last topics written or read, the most recent first.
    pub topics: Vec<Str>,
    pub bytes_in: i64,
    pub bytes_out: i64,
    pub requests: i64,
    pub throttled_ms: i64,
}

/// The traffic of a broker's clients, without replication.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct NodeLoad {
    pub bytes_in: i64,
    pub bytes_out: i64,
    pub records_in: i64,
    pub requests: i64,
    /// The local size of all replicas, including those of omitted topics.
    pub size_bytes: i64,
    pub topics: Vec<TopicLoad>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct TopicLoad {
    pub name: Str,
    pub topic_id: Uuid,
    pub partitions: Vec<PartitionLoad>,
}

/// A replica, and its traffic during the times in which it was the leader.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct PartitionLoad {
    pub partition_index: i32,
    pub is_leader: bool,
    pub size_bytes: i64,
    pub records_in: i64,
    pub bytes_in: i64,
    pub bytes_out: i64,
}

/// A node's mean rates in the interval that ended at `time_ms`.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct LoadSample {
    pub time_ms: i64,
    pub bytes_in_per_second: f64,
    pub bytes_out_per_second: f64,
    pub records_in_per_second: f64,
    pub requests_per_second: f64,
}

/// A change of the cluster, derived from the metadata log.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct ClusterEvent {
    pub time_ms: i64,
    /// Such as `broker_fenced`.
    pub kind: Str,
    /// -1 if the event is not about one node.
    #[field(default = -1)]
    pub broker_id: i32,
    /// Null if the event is not about one topic.
    pub topic: Option<Str>,
    pub message: Str,
}

/// The lag of a group that the broker coordinates.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct GroupLag {
    pub group_id: Str,
    pub error_code: i16,
    pub members: i32,
    pub partitions: Vec<PartitionLag>,
}

/// The lag behind one committed offset.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct PartitionLag {
    pub topic: Str,
    pub partition_index: i32,
    /// Why the leader's part is unknown.
    pub error_code: i16,
    pub committed_offset: i64,
    /// The high watermark, or -1.
    #[field(default = -1)]
    pub end_offset: i64,
    /// The timestamp of the first record at or after the committed offset, plus the topic's `delivery.delay.ms`.
    #[field(default = -1)]
    pub record_timestamp_ms: i64,
    /// The age of that record: 0 if there is none, and -1 if it is unknown.
    #[field(default = -1)]
    pub lag_ms: i64,
    /// Such as `stuck`. Null below the threshold.
    pub cause: Option<Str>,
    /// The producer of the open transaction that holds the group back, or -1.
    #[field(default = -1)]
    pub producer_id: i64,
    pub transactional_id: Option<Str>,
    #[field(default = -1)]
    pub last_commit_ms: i64,
    /// When the committed offset last changed.
    #[field(default = -1)]
    pub last_progress_ms: i64,
}

/// The first record at or after the offset of a [`NextRecordQuery`].
#[derive(Message, Clone, Debug, PartialEq)]
pub struct NextRecord {
    pub error_code: i16,
    /// -1 if only markers follow, or nothing.
    #[field(default = -1)]
    pub offset: i64,
    #[field(default = -1)]
    pub timestamp_ms: i64,
    #[field(default = -1)]
    pub high_watermark: i64,
    #[field(default = -1)]
    pub last_stable_offset: i64,
    /// The producer of the oldest open transaction, or -1.
    #[field(default = -1)]
    pub open_producer_id: i64,
}

/// The certificate of a key store or trust store that expires first.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct CertificateExpiry {
    pub listener: Str,
    /// `key` or `trust`.
    pub store: Str,
    pub subject: Str,
    pub expiry_time_ms: i64,
}
