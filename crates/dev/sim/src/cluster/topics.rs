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
/// Receives DeleteRecords requests.
pub const TRIMMED_TOPIC: &str = "trimmed";
/// Has other features than [`TOPIC`] in the combined world.
pub const SECOND_TOPIC: &str = "second";
pub const TIER_METADATA_PARTITIONS: i32 = 2;
/// `retention.bytes` of the topics that have it.
pub const RETENTION_BYTES: i64 = 8_000;
pub const EXTRA_TOPIC: &str = "extra-0";
/// A topic that is created during the faults, and that consumer groups subscribe to.
pub const LATE_TOPIC: &str = "extra-1";
/// The topic on which a replica diverges by a script.
pub const UNCLEAN_TOPIC: &str = "unclean";
/// Topics without clients, which are created and deleted during the faults.
pub const IDLE_TOPICS: [&str; 6] = ["idle-a", "idle-b", "idle-c", "idle-d", "idle-e", "idle-f"];

/// Returns the constant with the name of a topic of the combined world.
pub fn constant(name: &str) -> Option<&'static str> {
    let of_clients =
        [TOPIC, SECOND_TOPIC, PASSING_TOPIC, EXTRA_TOPIC, LATE_TOPIC, DEAD_LETTER_TOPIC, UNCLEAN_TOPIC];
    let internal = [OFFSETS_TOPIC, STATE_TOPIC, SHARE_STATE_TOPIC, ottla_tier::METADATA_TOPIC];
    of_clients.into_iter().chain(internal).chain(IDLE_TOPICS).find(|known| *known == name)
}
