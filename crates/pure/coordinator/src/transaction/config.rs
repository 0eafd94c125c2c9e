//! The transaction coordinator's configs.

use ottla_model::NodeId;

/// The values of the broker's `transaction.*` configs. Times are in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionConfig {
    /// The broker that runs the coordinator and allocates its producer ids.
    pub node_id: NodeId,
    /// `transaction.max.timeout.ms`
    pub timeout_ms_max: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`
    pub timeout_check_interval_ms: i64,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub expiration_check_interval_ms: i64,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long a request waits for the previous change of its id before
    /// it fails with CONCURRENT_TRANSACTIONS.
    pub concurrent_wait_ms: i64,
    /// The memory for the transactional ids of the whole topic. Each partition has an equal share, so that the limit
    /// also holds when one broker leads them all.
    pub memory_bytes_max: usize,
}

impl TransactionConfig {
    /// How long a response waits for its record to be committed. The record may still be committed afterwards.
    pub const WRITE_TIMEOUT_MS: i64 = 5_000;
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self {
            node_id: NodeId(1),
            timeout_ms_max: 900_000,
            timeout_check_interval_ms: 10_000,
            id_expiration_ms: 604_800_000,
            expiration_check_interval_ms: 3_600_000,
            concurrent_wait_ms: 100,
            memory_bytes_max: 512 << 20,
        }
    }
}
