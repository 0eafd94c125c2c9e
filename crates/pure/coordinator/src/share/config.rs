//! The share coordinator's configs.

/// The values of the broker's `share.coordinator.*` configs. Times are in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`
    pub updates_per_snapshot: i32,
    /// `share.coordinator.write.timeout.ms`: how long a response waits for its record, which may be committed later.
    pub write_timeout_ms: i64,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`
    pub cold_snapshot_interval_ms: i64,
    /// `share.coordinator.state.topic.prune.interval.ms`
    pub prune_interval_ms: i64,
    /// The memory for the share-partitions of the whole topic, without their state batches. Each partition has an equal
    /// share, so that the limit also holds when one broker leads them all.
    pub memory_bytes_max: usize,
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            updates_per_snapshot: 500,
            write_timeout_ms: 5_000,
            cold_snapshot_interval_ms: 300_000,
            prune_interval_ms: 300_000,
            memory_bytes_max: 256 << 20,
        }
    }
}
