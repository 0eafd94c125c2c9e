//! The topics that the workloads, the hosts and the invariants share.

pub const TOPIC: &str = "numbers";
/// Comes and goes.
pub const PASSING_TOPIC: &str = "passing";
/// Of both.
pub const PARTITIONS: i32 = 3;
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub const OFFSETS_PARTITIONS: i32 = 2;
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";
pub const SHARE_STATE_PARTITIONS: i32 = 2;
pub const DEAD_LETTER_TOPIC: &str = "dlq.numbers";
pub const STATE_TOPIC: &str = "__transaction_state";
pub const STATE_PARTITIONS: i32 = 2;
pub const COMPACTED_TOPIC: &str = "compacted";
/// Has `acks.durability=fsync`.
pub const SYNCED_TOPIC: &str = "synced";
/// Has `retention.bytes`.
pub const SIZED_TOPIC: &str = "sized";
/// Has `retention.ms`.
pub const TIMED_TOPIC: &str = "timed";
/// Receives DeleteRecords requests.
pub const TRIMMED_TOPIC: &str = "trimmed";
/// Has its tiering switched off and on.
pub const SWITCHED_TOPIC: &str = "switched";
/// Receives a steady load before the faults begin.
pub const STEADY_TOPIC: &str = "steady";
pub const TIER_METADATA_PARTITIONS: i32 = 2;
