//! Scrub, API key 20003. It is [private to Ottla](crate::PrivateKey).

use crate::{Message, Str};

/// Only describes the state. Needs DESCRIBE on the cluster.
pub const ACTION_STATUS: i8 = 0;
/// Checkpoints the selected replicas and makes their passes due. Needs ALTER on the cluster.
pub const ACTION_RUN: i8 = 1;
/// Gives up the lost offsets of exactly one partition. Needs ALTER on the cluster and DELETE on the topic.
pub const ACTION_ACCEPT_LOSS: i8 = 2;
/// Lists the files that are kept aside in [`ScrubResponse::damage`], and nothing else. Needs DESCRIBE on the cluster.
pub const ACTION_LIST_KEPT: i8 = 3;

/// Makes every selected tiered replica list its objects again, and responds as [`ACTION_TIER_STATUS`] does. Needs ALTER
/// on the cluster.
pub const ACTION_LIST_TIER: i8 = 4;
/// Describes only the state of the listings that [`ACTION_LIST_TIER`] has started. [`ScrubResponse::damage`] has the
/// offsets of the segments that the store lacks, `pending_replicas` counts the listings in progress, and
/// `offline_replicas` the failed ones. Needs DESCRIBE on the cluster.
pub const ACTION_TIER_STATUS: i8 = 5;

/// A kept file with batches that were removed from a log.
pub const KEPT_RECORDS: &str = "records";
/// An empty kept file. It records a range of offsets that is missing from a log, while the partition is served without
/// them.
pub const KEPT_MISSING: &str = "missing";
/// An empty kept file, for a log that was lost while no other replica was in sync. It has no offsets.
pub const KEPT_UNKNOWN: &str = "unknown";
/// A kept file of a damaged journal. It has no topic and no offsets.
pub const KEPT_JOURNAL: &str = "journal";

/// The first attempt at a repair is running.
pub const STATE_REPAIRING: &str = "repairing";
/// A source has not responded or is behind, or the disk is full.
pub const STATE_WAITING: &str = "waiting";
/// Every source has responded, and none has the offsets.
pub const STATE_LOST: &str = "lost";

/// The cause of a lost range that may reach further than its last offset.
pub const CAUSE_OPEN_END: &str = "the log may have had later offsets too, so it accepts no writes";

/// The `cause` of a [`ScrubDamage`] for committed records that a replica has lost at the end of its log, while the
/// partition has no leader.
pub const CAUSE_LOST_END: &str = "the log has lost these committed records; unless another replica has them, the partition \
    has no leader until you restore its files, or give up the offsets with `ottla elect unclean`";
/// The `cause` of a [`ScrubDamage`] for a replica that has lost its whole log, while the partition has no leader.
pub const CAUSE_LOST_LOG: &str = "the log is lost, and may have had later offsets too; unless another eligible replica \
    has kept its log, the partition has no leader until you restore its files, or run `ottla elect unclean`";

/// Describes or starts the scrub of one broker's replicas, or gives up offsets of which no copy is left.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 20003, versions = "0", flexible = "0+")]
pub struct ScrubRequest {
    pub action: i8,
    /// Null selects all replicas and the metadata log. A partition without a replica on this broker is ignored.
    pub topics: Option<Vec<ScrubTopic>>,
    /// Whether [`ACTION_ACCEPT_LOSS`] also gives up ranges that are `waiting`, and guesses unknown outcomes of
    /// transactions. Without it, such a transaction causes INVALID_TXN_STATE.
    pub force: bool,
    /// For [`ACTION_ACCEPT_LOSS`], the offsets that the operator has confirmed. The broker gives up no others.
    pub confirmed: Vec<ScrubOffsets>,
}

#[derive(Message, Clone, Debug, PartialEq)]
pub struct ScrubTopic {
    pub name: Str,
    /// Null selects all partitions.
    pub partitions: Option<Vec<i32>>,
}

/// A range of offsets. Both bounds are inclusive.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct ScrubOffsets {
    pub first_offset: i64,
    pub last_offset: i64,
}

/// The response to [`ScrubRequest`]: the state after the action.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20003, versions = "0", flexible = "0+")]
pub struct ScrubResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<Str>,
    /// The online log directories, regardless of the selection.
    pub directories: Vec<ScrubDirectory>,
    /// The damaged ranges of the selected replicas, as far as the sender may describe their topics.
    pub damage: Vec<ScrubDamage>,
    /// The number of selected replicas that are damaged, and whose topics the sender may not describe.
    pub hidden_damaged_replicas: i32,
    /// The number of selected replicas whose logs are open.
    pub replicas: i32,
    /// The number of open replicas that are still busy: the requested pass has not ended, or a repair has not had its
    /// first attempt since.
    pub pending_replicas: i32,
    /// The number of selected replicas that cannot be scrubbed, because their logs are offline or not loaded yet.
    pub offline_replicas: i32,
    /// What [`ACTION_ACCEPT_LOSS`] has given up, also if it then failed.
    pub losses: Vec<ScrubLoss>,
    /// Whether [`ACTION_ACCEPT_LOSS`] has changed a compacted range, so that deleted keys can return.
    pub keys_can_return: bool,
}

/// The scrub of one log directory.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct ScrubDirectory {
    pub path: Str,
    /// The bytes that the passes of the due replicas have yet to read.
    pub bytes_left: i64,
    /// The earliest start among the replicas' last complete passes, or -1 if no replica has had one.
    #[field(default = -1)]
    pub oldest_pass_ms: i64,
    /// How long the most overdue pass has been due, or 0.
    pub overdue_ms: i64,
    /// The broker's `log.scrub.interval.ms`.
    pub interval_ms: i64,
}

/// A damaged range of one replica. The offsets are inclusive, and a `lost` range has only those that no source has.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct ScrubDamage {
    /// `__cluster_metadata` for the metadata log, which is not repaired automatically and stays `waiting`.
    pub topic: Str,
    pub partition_index: i32,
    pub first_offset: i64,
    pub last_offset: i64,
    /// `batch`, `unreadable` or `gap`.
    pub kind: Str,
    pub state: Str,
    /// The absolute path of the segment.
    pub file: Str,
    pub since_ms: i64,
    /// The brokers that have not responded, or are behind.
    pub waiting_for: Vec<i32>,
    /// Why the last attempt did not repair the range, or null.
    pub cause: Option<Str>,
    /// Whether the range is compacted, so that deleted keys can return if it is given up.
    pub is_compacted: bool,
}

/// Offsets that an empty batch now covers. Both bounds are inclusive.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct ScrubLoss {
    pub first_offset: i64,
    pub last_offset: i64,
    /// The absolute path of the file that keeps the damaged bytes.
    pub kept_file: Str,
}
