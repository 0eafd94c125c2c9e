//! ReportLogs, API key 20004. It is [private to Ottla](crate::PrivateKey).

use ottla_model::Uuid;

use crate::Message;

/// The `lost_end_offset` of a log with batches that has replaced a lost one of unknown length.
pub const UNKNOWN_END: i64 = i64::MAX;

/// Defines the messages with further fields. Programs construct the existing structs, so those cannot gain any.
macro_rules! messages {
    ($request:ident, $topic:ident, $log:ident { $($more:tt)* }) => {
        /// Reports to the active controller where a broker's logs end, for the partitions that have no leader. If a
        /// partition has no ISR and no eligible leader replica, the controller elects the best log.
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(request, key = 20004, versions = "0", flexible = "0+")]
        pub struct $request {
            pub broker_id: i32,
            pub broker_epoch: i64,
            pub topics: Vec<$topic>,
        }

        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $topic {
            pub topic_id: Uuid,
            pub partitions: Vec<$log>,
        }

        /// The end of one replica's log, before any gap above its recovery point.
        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $log {
            pub partition_index: i32,
            /// The partition's leader epoch in the broker's metadata.
            pub leader_epoch: i32,
            /// The leader epoch of the last batch, or -1 if there is none. It is -2 for an empty log that has replaced
            /// a lost one of unknown length.
            pub last_epoch: i32,
            pub end_offset: i64,
            $($more)*
        }
    };
}

messages!(ReportLogsRequest, ReportedTopic, ReportedLog {});

messages! {
    ExtendedReportLogsRequest, ExtendedReportedTopic, ExtendedReportedLog {
        /// The end of the committed records that the log has lost after `end_offset`, [`UNKNOWN_END`], or 0.
        #[field(versions = "0+", tag = 0, ignorable)]
        pub lost_end_offset: i64,
    }
}

/// The response to [`ReportLogsRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20004, versions = "0", flexible = "0+")]
pub struct ReportLogsResponse {
    pub throttle_time_ms: i32,
    /// NOT_CONTROLLER, or STALE_BROKER_EPOCH if the controller's metadata does not have this registration.
    pub error_code: i16,
}
