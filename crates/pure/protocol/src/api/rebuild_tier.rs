//! RebuildTier, API key 20008. It is [private to Ottla](crate::PrivateKey).

use ottla_model::Uuid;

use crate::{Message, Str};

/// The step that changes nothing. A follower returns only its log start offset.
pub const PREVIEW: i8 = 0;
/// The step that lowers a replica's log start offset. It goes to the leader first, and then to all followers.
pub const LOWER: i8 = 1;
/// The step in which a leader lists the segments from its log start offset on.
pub const REGISTER: i8 = 2;
/// The step in which a leader ends a conflict by giving up the store's segments that its log does not have.
pub const KEEP_LOG: i8 = 3;
/// The step in which a leader ends a conflict by continuing after the store's segments. [`REGISTER`] must follow.
pub const KEEP_TIER: i8 = 4;

/// Defines the messages with further fields. Programs construct the existing structs, so those cannot gain any.
macro_rules! messages {
    (
        $request:ident, $partition:ident { $($partition_more:tt)* },
        $response:ident, $result:ident, $outline:ident { $($outline_more:tt)* }
    ) => {
        /// Lists the segments that are in the object store in `__remote_log_metadata` again.
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(request, key = 20008, versions = "0", flexible = "0+")]
        pub struct $request {
            /// [`PREVIEW`], [`LOWER`], [`REGISTER`], [`KEEP_LOG`] or [`KEEP_TIER`].
            pub step: i8,
            pub partitions: Vec<$partition>,
        }

        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $partition {
            pub topic_id: Uuid,
            pub partition_index: i32,
            /// The lower log start offset to set or to preview, or -1.
            #[field(default = -1)]
            pub log_start_offset: i64,
            $($partition_more)*
        }

        /// The response to [`RebuildTierRequest`].
        #[derive(Message, Clone, Debug, PartialEq)]
        #[message(response, key = 20008, versions = "0", flexible = "0+")]
        pub struct $response {
            pub throttle_time_ms: i32,
            /// UNSUPPORTED_VERSION from a broker without tiered storage.
            pub error_code: i16,
            /// In the order of the request.
            pub partitions: Vec<$result>,
        }

        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $result {
            pub error_code: i16,
            pub error_message: Option<Str>,
            /// The replica's log start offset after the step.
            pub log_start_offset: i64,
            /// Null from a follower, and for other steps than [`PREVIEW`] and [`REGISTER`].
            pub plan: Option<$outline>,
        }

        /// What [`REGISTER`] does or has done.
        #[derive(Message, Clone, Debug, PartialEq)]
        pub struct $outline {
            /// The log start offset that the other fields assume.
            pub log_start_offset: i64,
            /// The lowest log start offset from which the store has all records.
            pub lowest_offset: i64,
            /// The segments to list, and the first offset of the first, or -1.
            pub segments: i32,
            pub bytes: i64,
            #[field(default = -1)]
            pub first_offset: i64,
            /// The offset below which retention then deletes the records.
            pub retained_offset: i64,
            /// The first range of offsets that the store does not have either, without its end, or twice -1.
            #[field(default = -1)]
            pub hole_start_offset: i64,
            #[field(default = -1)]
            pub hole_end_offset: i64,
            /// Why some of the manifests cannot be used.
            pub unusable: Vec<Str>,
            $($outline_more)*
        }
    };
}

messages!(RebuildTierRequest, RebuildPartition {}, RebuildTierResponse, RebuildResult, RebuildOutline {});

messages! {
    ExtendedRebuildTierRequest, ExtendedRebuildPartition {
        /// The conflict that the preview has shown. The steps that end one fail if it has changed.
        #[field(versions = "0+", tag = 0)]
        pub conflict: Option<RebuildConflict>,
    },
    ExtendedRebuildTierResponse, ExtendedRebuildResult, ExtendedRebuildOutline {
        /// No segment is listed while there is one.
        #[field(versions = "0+", tag = 0)]
        pub conflict: Option<RebuildConflict>,
    }
}

/// Two logs of one partition: the leader's, and that in the store.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct RebuildConflict {
    pub log_end_offset: i64,
    /// The first offset of the leader's log that [`KEEP_TIER`] gives up. It is the end if there is none.
    pub log_loss_offset: i64,
    pub tier_end_offset: i64,
    /// The first offset of the segments that [`KEEP_LOG`] gives up, and their number. That is -1 if only [`KEEP_TIER`]
    /// is possible, because the log is just behind a tier whose last segment cannot be read.
    pub tier_loss_offset: i64,
    pub tier_loss_segments: i32,
    /// Whether either step also takes the store over from another copy of the cluster.
    pub takes_store: bool,
}
