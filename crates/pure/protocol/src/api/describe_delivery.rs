//! DescribeDelivery, API key 20010. It is [private to Ottla](crate::PrivateKey).
//!
//! Times are milliseconds since the epoch by the broker's clock. A time or a count is -1 if there is none, or if it is
//! unknown.

use crate::{Message, Str};

/// Defines the messages with further fields. Programs construct the existing structs, so those cannot gain any.
macro_rules! messages {
    ($request:ident, $response:ident, $topic:ident, $partition:ident { $($more:tt)* }) => {
        /// Describes when the records of topics are due, and which of them a share group is waiting for.
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(request, key = 20010, versions = "0", flexible = "0+")]
        pub struct $request {
            /// A share group, or null for the topics alone.
            pub group_id: Option<Str>,
            pub topics: Vec<Str>,
        }

        /// The response to [`DescribeDeliveryRequest`].
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(response, key = 20010, versions = "0", flexible = "0+")]
        pub struct $response {
            pub throttle_time_ms: i32,
            /// GROUP_AUTHORIZATION_FAILED without DESCRIBE on the group.
            pub error_code: i16,
            /// The group's pause after each failed delivery but the last. Empty without a back-off.
            pub pauses_ms: Vec<i64>,
            /// Omits the topics that do not exist, or that the sender may not describe.
            pub topics: Vec<$topic>,
        }

        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $topic {
            pub name: Str,
            /// `delivery.delay.ms`
            pub delay_ms: i64,
            /// Whether `delivery.mode` is `scheduled`.
            pub is_scheduled: bool,
            /// The partitions that the broker leads and can read.
            pub partitions: Vec<$partition>,
        }

        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $partition {
            pub partition_index: i32,
            /// The offset up to which consumers can fetch.
            pub limit_offset: i64,
            /// The offsets from the limit to the high watermark.
            pub pending_records: i64,
            /// When the last of them is due, at the latest.
            #[field(default = -1)]
            pub pending_until_ms: i64,
            /// The records that the group gets only after a pause, when they are due, or after others of their key.
            #[field(default = -1)]
            pub waiting_records: i64,
            /// When the first of their waits ends.
            #[field(default = -1)]
            pub next_due_ms: i64,
            /// Whether the group gets no later records, because too many wait for separate times or their keys.
            pub is_blocked: bool,
            /// Whether it gets no later records, because those that pause hold all record locks.
            pub is_full: bool,
            $($more)*
        }
    };
}

messages!(DescribeDeliveryRequest, DescribeDeliveryResponse, TopicDelivery, PartitionDelivery {});

messages! {
    ExtendedDescribeDeliveryRequest, ExtendedDescribeDeliveryResponse, ExtendedTopicDelivery, ExtendedPartitionDelivery {
        /// In key order, the record that holds the most others.
        #[field(tag = 0, default = -1)]
        pub held_by_offset: i64,
    }
}
