//! The memory that all tables share.
//!
//! A table never waits for another table to free memory, because that table may be stuck in an outage. Instead, when
//! the total reaches `iceberg.buffer.bytes`, each table that uses at least the average writes its largest buffer to a
//! file. If the total still grows, smaller tables write too: each keeps only its part of one eighth of the limit.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ottla_client::consumer::{EncodedBatch, RecordBatch};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::{Error, Result};
use crate::system::OwnThread;

/// The number of permits for data files that are being built or uploaded. A small file takes one permit.
///
/// The allocator cannot reuse the memory of a file's rows for the file itself, so files in flight need memory in
/// addition to the buffer.
const FILE_PLACES: usize = 16;
/// The most permits that one large file takes.
const LARGE_FILE_PLACES: usize = 12;
/// Only one batch at a time is decompressed to more than this.
pub const SMALL_BATCH_BYTES: usize = 4 << 20;
/// The size that a decompressed batch may always have, however small `iceberg.buffer.bytes` is.
const LARGE_BATCH_BYTES_MIN: usize = 64 << 20;

pub struct Memory {
    /// `iceberg.buffer.bytes`.
    pub limit: usize,
    /// The one thread that builds all data files. The allocator keeps the memory that a thread has freed, so each
    /// thread of a pool would hold many megabytes.
    pub builder: OwnThread,
    large_batch: Semaphore,
    files: Semaphore,
    used: AtomicUsize,
    /// The number of tables that currently use memory for rows.
    users: AtomicUsize,
}

/// The memory of one table's rows.
pub struct Share {
    pub memory: Arc<Memory>,
    bytes: usize,
}

impl Memory {
    pub fn new(limit: usize) -> Arc<Self> {
        let (builder, large_batch) = (OwnThread::default(), Semaphore::new(1));
        Arc::new(Self {
            limit,
            builder,
            large_batch,
            files: Semaphore::new(FILE_PLACES),
            used: 0.into(),
            users: 0.into(),
        })
    }

    pub fn share(self: &Arc<Self>) -> Share {
        Share { memory: Arc::clone(self), bytes: 0 }
    }

    /// Waits for room to build a file from rows of this size, and to try its upload once.
    pub async fn reserve_file(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let place_bytes = (self.limit / 4 / FILE_PLACES).max(1 << 20);
        self.files.acquire_many(bytes.div_ceil(place_bytes).min(LARGE_FILE_PLACES) as u32).await.ok()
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
        let allowed = if used < limit + limit / 16 { used } else { limit / 8 };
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
        small.set(550);
        assert!(stuck.is_excessive() && !small.is_excessive());
        small.set(600);
        assert!(small.is_excessive() && !idle.is_excessive());
        drop(stuck);
        assert!(!small.is_excessive());
    }
}
