//! The memory that all tables share.
//!
//! No table waits for another, which may be stuck in an outage. At `iceberg.buffer.bytes`, the tables that hold at least
//! the average write their largest buffer. An eighth above it, all do that hold more than their part of another eighth.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ottla_client::consumer::{EncodedBatch, RecordBatch};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::{Error, Result};

/// The data files that are built at once.
const BUILDERS_MAX: usize = 2;
/// Only one batch at a time is decompressed to more than this.
pub const SMALL_BATCH_BYTES: usize = 4 << 20;
/// The size that a decompressed batch may have with any buffer.
const LARGE_BATCH_BYTES_MIN: usize = 64 << 20;

pub struct Memory {
    /// `iceberg.buffer.bytes`.
    pub limit: usize,
    pub builders: Semaphore,
    large_batch: Semaphore,
    used: AtomicUsize,
    /// The tables that use any.
    users: AtomicUsize,
}

/// The memory of one table's rows.
pub struct Share {
    pub memory: Arc<Memory>,
    bytes: usize,
}

impl Memory {
    pub fn new(limit: usize) -> Arc<Self> {
        let (builders, large_batch) = (Semaphore::new(BUILDERS_MAX), Semaphore::new(1));
        Arc::new(Self { limit, builders, large_batch, used: 0.into(), users: 0.into() })
    }

    pub fn share(self: &Arc<Self>) -> Share {
        Share { memory: Arc::clone(self), bytes: 0 }
    }

    /// Decompresses a batch. The caller keeps the permit as long as the records.
    pub async fn decode(&self, batch: &EncodedBatch) -> Result<(RecordBatch, Option<SemaphorePermit<'_>>)> {
        if let Some(records) = batch.decode(SMALL_BATCH_BYTES)? {
            return Ok((records, None));
        }
        let (permit, bytes_max) =
            (self.large_batch.acquire().await.ok(), (self.limit / 2).max(LARGE_BATCH_BYTES_MIN));
        let records = batch.decode(bytes_max)?.ok_or_else(|| {
            Error::Permanent(format!(
                "the batch at offset {} of {} decompresses to more than {bytes_max} bytes; raise iceberg.buffer.bytes \
                 to twice its size",
                batch.offsets().start,
                batch.partition()
            ))
        })?;
        Ok((records, permit))
    }
}

impl Share {
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            self.memory.used.fetch_add(bytes.wrapping_sub(before), Relaxed);
            self.memory.users.fetch_add(bytes.min(1).wrapping_sub(before.min(1)), Relaxed);
        }
    }

    /// Returns whether this table must write a data file before it buffers more.
    #[inline]
    pub fn is_excessive(&self) -> bool {
        let (limit, used) = (self.memory.limit, self.memory.used.load(Relaxed));
        let allowed = if used < limit + limit / 8 { used } else { limit / 8 };
        used >= limit && self.bytes * self.memory.users.load(Relaxed) >= allowed
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_table_writes_first_and_the_others_keep_some_room_if_it_cannot() {
        let memory = Memory::new(8000);
        let (mut stuck, mut small, idle) = (memory.share(), memory.share(), memory.share());
        stuck.set(7900);
        assert!(!stuck.is_excessive());
        small.set(1000);
        assert!(stuck.is_excessive() && !small.is_excessive());
        small.set(1100);
        assert!(small.is_excessive() && !idle.is_excessive());
        drop(stuck);
        assert!(!small.is_excessive());
    }
}
